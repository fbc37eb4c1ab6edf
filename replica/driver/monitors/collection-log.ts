/** Logs the events of tombstone collection. */
import type { Logger } from "#base/logger.ts";
import type { CollectionEvent } from "../../core/collection/collection-types.ts";

export function logCollection(event: CollectionEvent, log: Logger): void {
  switch (event.kind) {
    case "started":
      return log.info?.(
        "collection-started",
        "automatic tombstone collection has started; this host no longer replicates with" +
          " Corrosion nodes",
      );
    case "peerRejected":
      return log.error(
        "collection-peer-rejected",
        `the member ${event.address} runs Corrosion or an unsupported Patina, which could bring back` +
          " deleted rows in a cluster that collects tombstones, so replication with it is" +
          " rejected; upgrade it to this version of Patina, or remove it from the cluster",
        { peer: event.peer, address: event.address },
      );
    case "peerIgnored":
      return log.error(
        "collection-peer-ignored",
        `the member ${event.address} already collects tombstones, for example because it was a` +
          " standalone edge, but this cluster cannot, so sync with it may stop; upgrade," +
          " reconfigure or stop the hosts that patina status names, and restart this host if" +
          " they have left permanently",
        { peer: event.peer, address: event.address },
      );
    case "repairStarted":
      return log.info?.(
        "collection-repair-started",
        "this replica lacks transactions whose tombstones a peer has collected, so it is comparing" +
          " its rows with that peer; it keeps serving, and resumes sync afterwards",
        { peer: event.peer },
      );
    case "auditEnded":
      return logAudit(event, log);
    case "repairEnded": {
      const { dropped } = event;
      if (!event.isComplete) {
        const text = "the comparison of rows with a peer was interrupted, and will start again";
        return log.warn?.("collection-repair-interrupted", text, { dropped });
      }
      return log.info?.(
        "collection-repair-finished",
        `the comparison of rows with a peer has finished: ${dropped} deleted rows were removed`,
        { dropped },
      );
    }
  }
}

function logAudit(event: Extract<CollectionEvent, { kind: "auditEnded" }>, log: Logger): void {
  const { peer, address, removed, unresolved, unresolvedRows } = event;
  if (removed > 0) {
    const text = `${removed} rows consisted only of late updates to deleted rows, and were removed from this host`;
    log.warn?.("collection-audit-corrected", text, { peer, rows: removed });
  }
  if (unresolved === 0) return;
  log.error(
    "collection-audit-failed",
    `${unresolved} rows differ between this host and the member ${address}, although both have the same` +
      " transactions; nothing was changed. On each row's owner, publish it if it is missing there, delete" +
      ` it, and publish it again if it should exist: ${unresolvedRows.join(", ")}`,
    { peer, address, rows: unresolved },
  );
}

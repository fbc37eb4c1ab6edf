/** Logs the events of tombstone collection. */
import type { Logger } from "#base/logger.ts";
import type { CollectionEvent } from "../../core/collection/collection-types.ts";

export function logCollection(event: CollectionEvent, log: Logger): void {
  switch (event.kind) {
    case "started":
      return log.info?.(
        "collection-started",
        "automatic tombstone collection has started; this host no longer replicates with" +
          " Corrosion nodes or Patina 0.1",
      );
    case "peerRejected":
      return log.error(
        "collection-peer-rejected",
        `the member ${event.address} runs Corrosion or Patina 0.1, which could bring back` +
          " deleted rows in a cluster that collects tombstones, so replication with it is" +
          " rejected; upgrade it to Patina 0.2, or remove it from the cluster",
        { peer: event.peer, address: event.address },
      );
    case "peerIgnored":
      return log.error(
        "collection-peer-ignored",
        `the member ${event.address} already collects tombstones, for example because it was a` +
          " standalone edge, but this cluster cannot, so sync with it may stop; upgrade or" +
          " reconfigure the hosts that patina status names, or delete that member's database",
        { peer: event.peer, address: event.address },
      );
    case "repairStarted":
      return log.info?.(
        "collection-repair-started",
        "this replica lacks transactions whose tombstones a peer has collected, so it is comparing" +
          " its rows with that peer; it keeps serving, and resumes sync afterwards",
        { peer: event.peer },
      );
    case "auditEnded": {
      const { peer, rows } = event;
      if (event.isApplied) {
        const text = `${rows} rows differed from a peer's after a long outage, and were corrected`;
        return log.warn?.("collection-audit-corrected", text, { peer, rows });
      }
      return log.error(
        "collection-audit-failed",
        `${rows} rows differ from a peer that has the same transactions, which is too many to` +
          " correct automatically; compare the two hosts, and delete the database that is wrong",
        { peer, rows },
      );
    }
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

/** `patina collect enable`, and the lines of `patina status` about automatic tombstone collection. */
import { setTimeout as wait } from "node:timers/promises";
import { DAY_MS, HOUR_MS } from "#base/text/duration.ts";
import type { CollectionReport } from "#replica/admin/admin-views.ts";
import type { RemovedSummary } from "#replica/store/collection/removed-row.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print } from "../../terminal/output.ts";
import { adminRequest } from "../admin.ts";
import type { GlobalOptions } from "../client/targets.ts";

/** Turns collection on, waits briefly for it to start, and prints its state. */
export async function enable(options: GlobalOptions & { readonly yes?: boolean }): Promise<void> {
  await confirm(
    "this turns on tombstone collection for the whole cluster; once it has started, Corrosion" +
      " nodes and Patina 0.1 cannot replicate with the cluster, and no host can be rolled back",
    options,
  );
  await adminRequest("EnableCollection", options);
  for (let polls = 1; ; polls += 1) {
    await wait(POLL_MS);
    const { collection } = (await adminRequest("Status", options)) as {
      collection: CollectionReport;
    };
    const isBlocked = collection.blockers.some(({ reason }) => reason !== "unconfirmed");
    const isDecided = collection.epoch > 0 || (collection.state === "waiting" && isBlocked);
    if (isDecided || polls === POLLS_MAX) return print(collectionText(collection, new Map()));
  }
}

/** Returns the status lines. `nameById` has the members' node names. */
export function collectionText(
  report: CollectionReport,
  nameById: ReadonlyMap<string, string>,
): string[] {
  const count = `about ${report.tombstones.toLocaleString("en")} tombstones`;
  const label = report.epoch > 0 ? "REJECTED" : "BLOCKED ";
  const blockers = report.blockers.slice(0, BLOCKERS_MAX).map(({ actorId, address, reason }) => {
    return [label, address, actorId && nameById.get(actorId), REASONS[reason]]
      .filter(Boolean)
      .join(" ");
  });
  const more = report.blockers.length - blockers.length;
  if (more > 0) blockers.push(`${label} ${more} more members; see patina status --json`);
  return [`collect  ${count}; ${stateText(report)}`, ...blockers, ...unresolvedText(report)];
}

/** Returns the status line about saved rows, in capitals for a day after a removal. */
export function removedText(removed: RemovedSummary | undefined): string[] {
  if (removed === undefined || removed.rows === 0) return [];
  const { rows, lastAtMs, isRecent, isTruncated } = removed;
  const count = `${isTruncated ? "at least " : ""}${rows} ${rows === 1 ? "row" : "rows"}`;
  if (lastAtMs === 0) return [`imported ${count}; see patina collect removed`];
  return [
    `${isRecent ? "REMOVED" : "removed"}  ${count} by repairs or audits, most recently at` +
      ` ${new Date(lastAtMs).toISOString()}; see patina collect removed`,
  ];
}

function unresolvedText({ unresolved, unresolvedRows }: CollectionReport): string[] {
  if (unresolved === 0) return [];
  const count = unresolved === 1 ? "1 row differs" : `${unresolved} rows differ`;
  const more = unresolved - unresolvedRows.length;
  return [
    `DIFFERS  ${count} from a peer's; on each row's owner, publish it if it is missing there, delete it, and publish it again if it should exist`,
    ...[...unresolvedRows, ...(more > 0 ? [`and ${more} more`] : [])].map(
      (row) => `         ${row}`,
    ),
  ];
}

function stateText({ state, epoch, retentionMs, tombstones, blockers }: CollectionReport): string {
  switch (state) {
    case "on":
      return `collected automatically after ${durationText(retentionMs)}`;
    case "paused":
      return "collection is paused, because fewer than half of the members are reachable";
    case "repairing":
      return "this host may have missed collected deletes, and is comparing its rows with a peer";
    case "disabled":
      if (epoch > 0) {
        return "collection has started, but only other hosts advance it, because replica.tombstone_retention_secs is 0";
      }
      return "collection is off, because replica.tombstone_retention_secs is 0";
    case "starting":
    case "waiting":
      if (blockers.length > 0) return "collection starts when no member blocks it";
      return state === "waiting" ? "collection is starting" : "collection starts within an hour";
    case "off":
      if (blockers.length > 0)
        return "collection is off, and cannot start while a member blocks it";
      return tombstones < SUGGESTED_FROM
        ? "collection is off"
        : "collection is off; turn it on with patina collect enable";
  }
}

function durationText(ms: number): string {
  if (ms >= 2 * DAY_MS) return `${Math.round(ms / DAY_MS)} days`;
  return ms >= 2 * HOUR_MS ? `${Math.round(ms / HOUR_MS)} hours` : `${ms / 1000} seconds`;
}

const SEE_LOG = "look for peer-refused and bootstrap-unresolved in the log";
const REASONS: Readonly<Record<CollectionReport["blockers"][number]["reason"], string>> = {
  unsupported:
    "runs Corrosion or an unsupported Patina, which cannot collect tombstones; upgrade or remove it",
  off: "has replica.tombstone_retention_secs = 0",
  unconfirmed: "has not yet confirmed that it can collect tombstones",
  unreached: `is in gossip.bootstrap, but no member has this address; ${SEE_LOG}, or run patina collect enable if that host no longer exists`,
  unresolved: `a name in gossip.bootstrap does not resolve; ${SEE_LOG}`,
  joining: "has not reached all peers in its gossip.bootstrap; see its status",
};
/** Number of tombstones, about 1 MB, from which the status suggests turning collection on. */
const SUGGESTED_FROM = 10_000;
const BLOCKERS_MAX = 5;
const POLL_MS = 200;
const POLLS_MAX = 50;

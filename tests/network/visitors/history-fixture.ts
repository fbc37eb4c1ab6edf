/**
 * Builds histories for the oracle's tests, with times in seconds. The public app `shop` runs on two worker
 * hosts, and the cluster never settles, so only the fixed limits end an exception.
 */
import type { Change, Fault, History, Receipt, Rule, Visit } from "./history.ts";
import { checkPromises } from "./oracle.ts";

/** By default, a guest's GET through `edge-1` takes 0.1 s, and `shop` serves it on `worker-1`. */
interface Request extends Partial<Visit> {
  readonly at: number;
  readonly until?: number;
  readonly receipts?: readonly Partial<Receipt>[];
}

interface Outline extends Partial<Omit<History, "visits" | "receipts">> {
  readonly requests: readonly Request[];
}

export const ALICE_ONLY: Rule = { kind: "password", visitor: "alice" };
export const NO_MACHINE = { failure: "503 ROUTE_NO_MACHINE", receipts: [] };
export const RESET = { failure: "502 UPSTREAM_RESET", receipts: [] };

/** Returns the exceptions that the requests have used, followed by the promises that they have violated. */
export function findingsOf(outline: Outline): (string | number)[] {
  const { violations, uses } = checkPromises(historyOf(outline));
  return [...uses.map(({ exception }) => exception), ...violations.map(({ promise }) => promise)];
}

export function historyOf({ requests, faults = [], gateways = {}, ...changes }: Outline): History {
  const visits: Visit[] = [];
  const receipts: Receipt[] = [];
  for (const { at, until = at + 0.1, receipts: arrivals = [{}], ...fields } of requests) {
    const id = `v${visits.length}`;
    const span = { startMs: 1_000 * at, endMs: 1_000 * until };
    visits.push({ ...VISIT, ...span, id, ...fields });
    receipts.push(...arrivals.map((arrival) => ({ ...RECEIPT, ...span, visitId: id, ...arrival })));
  }
  return {
    visits,
    receipts,
    faults: faults.toSorted((one, other) => one.startMs - other.startMs),
    gateways,
    owners: [change("shop.test", "shop", 0), ...(changes.owners ?? [])],
    rules: [change("shop", null, 0), change("blog", null, 0), ...(changes.rules ?? [])],
    placements: [change("shop", ["worker-1", "worker-2"], 0), ...(changes.placements ?? [])],
  };
}

/** Returns a change that is made on `worker-1`. */
export function change<Value>(key: string, value: Value, at: number): Change<Value> {
  return { key, value, atMs: 1_000 * at, hosts: ["worker-1"], settledMs: Infinity };
}

/** Returns a fault that takes effect immediately. */
export function fault(kind: Fault["kind"], host: string, start: number, end = start): Fault {
  const startMs = 1_000 * start;
  return { kind, host, startMs, appliedMs: startMs, endMs: 1_000 * end, settledMs: Infinity };
}

const CHECKSUMS = { requestChecksum: 7, responseChecksum: 8 };
const VISIT = {
  kind: "get",
  protocol: "http1",
  hostname: "shop.test",
  visitor: "guest",
  refusedBy: [],
  edge: "edge-1",
  isReused: false,
  failure: null,
  ...CHECKSUMS,
} as const;
const RECEIPT = { app: "shop", host: "worker-1", port: 3000, privateSinceMs: null, ...CHECKSUMS };

/** Checks that the oracle detects a violation of each promise, and allows no more than each exception. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { ROOT } from "../../support/source-tree.ts";
import type { Change, Fault, History, Receipt, Visit } from "./history.ts";
import { checkPromises, EXCEPTIONS } from "./oracle.ts";

const VISIT = { startMs: 20_000, endMs: 20_100 };
const LONG_AGO = { startMs: 0, endMs: 1_000 };
const JUST_BEFORE = { startMs: 18_000, endMs: 18_500 };
const ONGOING = { startMs: 19_000, endMs: 21_000 };

interface Case extends Partial<Omit<History, "visits" | "receipts">> {
  readonly visit?: Partial<Visit>;
  /** By default, `shop` receives the request on `worker-1`. */
  readonly receipts?: readonly Partial<Receipt>[];
}

/** Returns the findings for one request to the public app `shop`, which runs on two worker hosts. */
function check({ visit, receipts = [{}], faults = [], ...changes }: Case): (string | number)[] {
  const request = { id: "v1", kind: "get", hostname: "shop.test", hasCredentials: false } as const;
  const backend = { app: "shop", host: "worker-1", port: 3000, isPrivate: false };
  const { violations, exceptions } = checkPromises({
    visits: [{ ...VISIT, ...request, edge: "edge-1", failure: null, ...visit }],
    receipts: receipts.map((fields) => ({ ...VISIT, ...backend, visitId: "v1", ...fields })),
    faults,
    owners: [change("shop.test", "shop"), ...(changes.owners ?? [])],
    passwords: [change("shop", false), change("blog", false), ...(changes.passwords ?? [])],
    placements: [change("shop", ["worker-1", "worker-2"]), ...(changes.placements ?? [])],
  });
  return [...violations.map(({ promise }) => promise), ...exceptions];
}

function change<Value>(key: string, value: Value, span = LONG_AGO): Change<Value> {
  return { key, value, ...span };
}

function fault(kind: Fault["kind"], host: string, appliedMs = 19_100): Fault {
  return { kind, host, appliedMs, ...ONGOING };
}

test("the oracle finds nothing in a request that its app has served once", () => {
  expect(check({})).toEqual([]);
});

test.each(Object.entries(EXCEPTIONS))("the manual states the exception %s", (_, sentence) => {
  expect(readFileSync(join(ROOT, "docs/concepts/promises.md"), "utf8")).toContain(sentence);
});

describe("promise 1", () => {
  const moved = (span: typeof VISIT) => [change("shop.test", "blog", span)];

  test("a request that reaches another app is a violation", () => {
    expect(check({ receipts: [{ app: "blog" }] })).toEqual([1]);
  });

  test("a hostname's earlier app may receive a request only until the move has settled", () => {
    expect(check({ owners: moved(ONGOING) })).toEqual(["earlier route"]);
    expect(check({ owners: moved(JUST_BEFORE) })).toEqual([1]);
  });

  test("a restarted edge may use a route that has just changed, but a wiped edge may not", () => {
    const owners = moved(JUST_BEFORE);
    expect(check({ owners, faults: [fault("kill", "edge-1")] })).toEqual(["earlier route"]);
    expect(check({ owners, faults: [fault("wipe", "edge-1")] })).toEqual([1]);
    expect(check({ owners: moved(LONG_AGO), faults: [fault("kill", "edge-1")] })).toEqual([1]);
  });
});

describe("promise 2", () => {
  const [settled, spreading] = [[change("shop", true)], [change("shop", true, ONGOING)]];

  test("a protected app may receive only requests with credentials, also from a new edge", () => {
    const faults = [fault("wipe", "edge-1")];
    expect(check({ passwords: settled, faults })).toEqual([2]);
    expect(check({ passwords: settled, faults, visit: { hasCredentials: true } })).toEqual([]);
  });

  test("while a password spreads, only a backend that preceded it may be served without it", () => {
    expect(check({ passwords: spreading })).toEqual(["rule in transit"]);
    expect(check({ passwords: spreading, receipts: [{ isPrivate: true }] })).toEqual([2]);
  });

  test("an edge may deny an app whose rule it lacks only while that rule spreads", () => {
    const denied = { visit: { failure: "403 ACCESS_RULE_INVALID" }, receipts: [] };
    expect(check({ ...denied, passwords: spreading })).toEqual(["backend before its rule"]);
    expect(check({ ...denied, passwords: settled })).toEqual([4]);
  });
});

describe("promise 3", () => {
  const receipts = [{}, { host: "worker-2" }];

  test("a request that two healthy machines receive is a violation", () => {
    expect(check({ receipts })).toEqual([3]);
    expect(check({ receipts, faults: [fault("throttle", "worker-1")] })).toEqual([3]);
    expect(check({ receipts, faults: [fault("kill", "edge-2")] })).toEqual([3]);
  });

  test("after its machine's host has failed, a GET may be sent again, but a POST may not", () => {
    const faults = [fault("kill", "worker-1")];
    expect(check({ receipts, faults })).toEqual(["retry after a failure"]);
    expect(check({ receipts, faults, visit: { kind: "post" } })).toEqual([3]);
  });
});

describe("promise 4", () => {
  const unserved = { visit: { failure: "503 ROUTE_NO_MACHINE" }, receipts: [] };

  test("a failure is a violation while the app has a healthy machine", () => {
    const faults = [fault("stop", "worker-1")];
    expect(check({ ...unserved, faults })).toEqual([4]);
    expect(check({ ...unserved, faults: [...faults, fault("kill", "worker-2")] })).toEqual([
      "no healthy machine",
    ]);
  });

  test("a 401 is a violation unless the app has a password that the visitor has not sent", () => {
    const [failure, passwords] = ["401 AUTH_REQUIRED", [change("shop", true)]];
    expect(check({ visit: { failure }, receipts: [], passwords })).toEqual([]);
    expect(check({ visit: { failure }, receipts: [] })).toEqual([4]);
    expect(check({ visit: { failure, hasCredentials: true }, passwords })).toEqual([4]);
  });

  test("a kill excuses only the requests that were in flight on that host", () => {
    const visit = { failure: "aborted" };
    expect(check({ visit, faults: [fault("kill", "edge-1", 20_050)] })).toEqual(["in flight"]);
    expect(check({ visit, faults: [fault("kill", "worker-1", 20_050)] })).toEqual(["in flight"]);
    expect(check({ visit, faults: [fault("kill", "worker-2", 20_050)] })).toEqual([4]);
    expect(check({ visit, faults: [fault("kill", "edge-1")] })).toEqual([4]);
  });

  test("an interruption excuses a request that was sent into it, but not one that could go elsewhere", () => {
    const interrupted = { faults: [fault("interrupt", "worker-1")], receipts: [] };
    const failWith = (failure: string) => check({ ...interrupted, visit: { failure } });
    expect(failWith("502 UPSTREAM_RESET")).toEqual(["in flight"]);
    expect(failWith("504 UPSTREAM_CONNECT_TIMEOUT")).toEqual([4]);
  });

  test("a stopping edge may close a WebSocket, but may not abort a download", () => {
    const faults = [fault("stop", "edge-1", 20_050)];
    expect(check({ visit: { failure: "closed with 1001" }, faults })).toEqual([
      "outlasted a drain",
    ]);
    expect(check({ visit: { failure: "aborted" }, faults })).toEqual([4]);
  });

  test("an isolated edge may reach no machine, but a wiped edge must", () => {
    expect(check({ ...unserved, faults: [fault("interrupt", "edge-1")] })).toEqual([
      "isolated edge",
    ]);
    expect(check({ ...unserved, faults: [fault("wipe", "edge-1")] })).toEqual([4]);
  });

  test("a restarted edge may reach no machine only if the app's machines have just changed", () => {
    const faults = [fault("stop", "edge-1")];
    const placements = [change("shop", ["worker-2"], JUST_BEFORE)];
    expect(check({ ...unserved, faults, placements })).toEqual(["restarted edge"]);
    expect(check({ ...unserved, faults })).toEqual([4]);
  });

  test("a connect timeout is a violation even if the edge has just restarted", () => {
    const timedOut = { visit: { failure: "504 UPSTREAM_CONNECT_TIMEOUT" }, receipts: [] };
    const faults = [fault("kill", "edge-1")];
    expect(check({ ...timedOut, faults })).toEqual([4]);
    expect(check(timedOut)).toEqual([4]);
  });

  test("an overloaded edge may reject a request", () => {
    expect(check({ visit: { failure: "503 PROXY_OVERLOAD" } })).toEqual(["limit or overload"]);
  });
});

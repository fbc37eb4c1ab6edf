/** Checks that the oracle detects a violation of each promise, and allows no more than each exception. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { ROOT } from "../../support/source-tree.ts";
import {
  EXCEPTIONS,
  LIMITS,
  multiplyLimits,
  RELAY_WAIT_MS,
  TOLERATED_OUTAGE_MS,
  UNUSED_EXCEPTIONS,
} from "./exceptions.ts";
import {
  ALICE_ONLY,
  change,
  fault,
  findingsOf,
  historyOf,
  NO_MACHINE,
  RESET,
} from "./history-fixture.ts";
import { type Access, type Change, CONFLICT, type Fault, type Rule } from "./history.ts";
import { checkPromises } from "./oracle.ts";
import { describeTotals } from "./report.ts";

describe("the manual", () => {
  const manual = readFileSync(join(ROOT, "docs/concepts/promises.md"), "utf8");

  test.each(Object.entries(EXCEPTIONS))("states the exception %s", (_, sentence) => {
    expect(manual).toContain(sentence);
  });

  test("has no exception to promise 4 that the oracle does not know", () => {
    const section = manual.slice(manual.indexOf("## 4."), manual.indexOf("## How long"));
    const items = section.split("\n- ").slice(1);
    const known = [...Object.values(EXCEPTIONS), ...UNUSED_EXCEPTIONS];
    expect(items).not.toEqual([]);
    expect(items.filter((item) => !known.some((one) => item.includes(one)))).toEqual([]);
  });

  test("states each time limit that the oracle applies", () => {
    const limitOf = (words: string) =>
      1_000 * Number(new RegExp(`(\\d+) seconds? ${words}`).exec(manual)?.[1]);
    expect({
      spreadMs: limitOf("after the change"),
      saveMs: limitOf("after the edge first used it"),
      recoveryMs: limitOf("after the host is started again"),
      closeMs: limitOf("after the crash"),
      silenceMs: limitOf("after the outage began"),
      drainMs: limitOf("after the drain began"),
    }).toEqual(LIMITS);
    expect(limitOf("fails none")).toBe(TOLERATED_OUTAGE_MS);
    expect(limitOf("for a \\[crashed relay's")).toBe(RELAY_WAIT_MS);
  });
});

describe("a cluster that never settles gets no more time", () => {
  test("edges that ignore a restarted worker for 100 s violate promise 4", () => {
    const history = {
      placements: [change("shop", ["worker-1"], 1)],
      faults: [fault("stop", "worker-1", 20, 22)],
      requests: [21, 36, 38, 122].map((at) => ({ at, ...NO_MACHINE })),
    };
    expect(findingsOf(history)).toEqual(["no healthy machine", "no healthy machine", 4, 4]);
  });

  test("an edge that enforces a password and then serves without it violates promise 2", () => {
    const rules = [change("shop", ALICE_ONLY, 20)];
    const requests = [{ at: 20.1 }, { at: 20.3, ...DENIED }, { at: 20.5 }];
    expect(findingsOf({ rules, requests })).toEqual(["rule in transit", 2]);
  });

  test("an edge that uses a new route and then the old one violates promise 1", () => {
    const owners = [change("shop.test", "blog", 20)];
    const requests = [{ at: 20.1 }, { at: 20.3, receipts: [{ app: "blog" }] }, { at: 20.5 }];
    expect(findingsOf({ owners, requests })).toEqual(["earlier route", 1]);
  });

  test("an isolated edge that fails requests for its own healthy backend violates promise 4", () => {
    const history = {
      faults: [fault("interrupt", "edge-1", 20, 29)],
      requests: [{ at: 25, ...NO_MACHINE }],
    };
    const placements = [change("shop", ["worker-1", "edge-1"], 1)];
    expect(findingsOf(history)).toEqual(["isolated edge"]);
    expect(findingsOf({ ...history, placements })).toEqual([4]);
  });

  test.each([3, 20])("an outage of %i s that resets a download violates promise 4", (seconds) => {
    const faults = [fault("interrupt", "worker-1", 20, 20 + seconds)];
    const requests = [{ at: 19, until: 22, kind: "download", failure: "aborted" } as const];
    expect(findingsOf({ faults, requests })).toEqual([4]);
  });

  test("a new process that closes new WebSockets violates promise 4", () => {
    const faults = [{ ...fault("upgrade", "edge-1", 20, 22), appliedMs: 22_000 }];
    const requests = [
      { at: 19, until: 21, ...CLOSED },
      { at: 24, ...CLOSED },
    ];
    expect(findingsOf({ faults, requests })).toEqual(["outlasted a drain", 4]);
  });

  test("a GET that is sent ten times after one fault violates promise 3", () => {
    const faults = [fault("interrupt", "worker-1", 20, 29)];
    const requests = [2, 10].map((length) => ({
      at: 21,
      receipts: Array.from({ length }, () => ({})),
    }));
    expect(findingsOf({ faults, requests })).toEqual(["retry after a failure", 3]);
  });

  test("a stop that takes minutes does not extend the time for which an edge may refuse connections", () => {
    const faults = [{ ...fault("stop", "edge-2", 20, 142), appliedMs: 140_000 }];
    const requests = [66, 68].map((at) => ({ at, refusedBy: ["edge-2"] }));
    expect(findingsOf({ faults, requests })).toEqual(["refused connection", 4]);
  });
});

describe("promise 1", () => {
  const owners = [change("shop.test", "blog", 20)];

  test("a request that its app has served once needs no exception", () => {
    expect(findingsOf({ requests: [{ at: 20 }] })).toEqual([]);
  });

  test.each([
    ["another app has received", [{ app: "blog" }]],
    ["no backend has received", []],
    ["has another response body than its backend sent", [{ responseChecksum: 1 }]],
    ["has another request body than its backend received", [{ requestChecksum: 1 }]],
  ])("a successful request that %s is a violation", (_, receipts) => {
    expect(findingsOf({ requests: [{ at: 20, receipts }] })).toEqual([1]);
  });

  test("an earlier route expires after five seconds, or sooner if the cluster has settled", () => {
    const requests = [{ at: 24 }, { at: 26 }];
    expect(findingsOf({ owners, requests })).toEqual(["earlier route", 1]);
    const settled = [{ ...owners[0]!, settledMs: 21_000 }];
    expect(findingsOf({ owners: settled, requests })).toEqual([1, 1]);
  });

  test("a multiple of the limits extends an exception", () => {
    const history = historyOf({ owners, requests: [{ at: 26 }, { at: 31 }] });
    const { violations } = checkPromises(history, multiplyLimits(2));
    expect(violations.map(({ visit }) => visit.startMs)).toEqual([31_000]);
  });

  test("only a fault of the edge or of the change's host delays a change, but a wipe of the edge does not", () => {
    const after = (one: Fault) => findingsOf({ owners, faults: [one], requests: [{ at: 30 }] });
    expect(after(fault("kill", "edge-1", 21, 23))).toEqual(["earlier route"]);
    expect(after(fault("interrupt", "worker-1", 19, 23))).toEqual(["earlier route"]);
    expect(after(fault("kill", "edge-2", 21, 23))).toEqual([1]);
    expect(after(fault("freeze-relay", "worker-1", 19, 23))).toEqual([1]);
    expect(after(fault("wipe", "edge-1", 21, 23))).toEqual([1]);
    expect(after(fault("kill", "edge-1", 26, 28))).toEqual([1]);
  });
});

describe("promise 2", () => {
  const rules = [change("shop", ALICE_ONLY, 20)];

  test.each([
    ["password", "401 AUTH_REQUIRED"],
    ["allow", "403 IP_DENIED"],
    ["block", "451 without an error code"],
  ] as const)("a %s rule must admit its visitor and deny the others", (kind, failure) => {
    const check = (visitor: "alice" | "bob", fields = {}) =>
      findingsOf({
        rules: [change<Rule>("shop", { kind, visitor: "alice" }, 1)],
        requests: [{ at: 20, visitor, ...fields }],
      });
    const denied = { failure, receipts: [] };
    expect([check("alice"), check("bob", denied)]).toEqual([[], []]);
    expect([check("bob"), check("alice", denied)]).toEqual([[2], [4]]);
  });

  test("while a rule spreads, only a backend that preceded it may be served without it", () => {
    const requests = [{ at: 21 }, { at: 21, receipts: [{ privateSinceMs: 20_001 }] }];
    expect(findingsOf({ rules, requests })).toEqual(["rule in transit", 2]);
  });

  test("a rule's old value and a removed rule apply only while the change spreads", () => {
    const requests = [41, 46].map((at) => ({ at, visitor: "alice" as const }));
    const changed = [...rules, change<Rule>("shop", { ...ALICE_ONLY, visitor: "bob" }, 40)];
    expect(findingsOf({ rules: changed, requests })).toEqual(["rule in transit", 2]);
    const removed = [...rules, change("shop", null, 40)];
    const denials = [41, 46].map((at) => ({ at, ...DENIED }));
    expect(findingsOf({ rules: removed, requests: denials })).toEqual(["rule in transit", 4]);
  });

  test("an edge may deny an app whose rule it lacks only while that rule spreads", () => {
    const requests = [21, 26].map((at) => ({ at, ...DENIED, failure: "403 ACCESS_RULE_INVALID" }));
    expect(findingsOf({ rules, requests })).toEqual(["backend before its rule", 4]);
  });

  test("conflicting rules must close the app to the visitors of both, until the conflict is resolved", () => {
    const closed = { failure: "403 ACCESS_RULE_INVALID", receipts: [] };
    const conflicting = [...rules, change<Access>("shop", CONFLICT, 21)];
    const check = (changes: Change<Access>[], fields = {}) =>
      findingsOf({ rules: changes, requests: [{ at: 50, visitor: "alice", ...fields }] });
    expect([check(conflicting, closed), check(conflicting)]).toEqual([[], [2]]);
    const resolved = [...conflicting, change("shop", ALICE_ONLY, 40)];
    expect([check(resolved, closed), check(resolved)]).toEqual([[4], []]);
  });

  test("one edge's response does not bind the other edge", () => {
    const requests = [{ at: 20.3, ...DENIED, edge: "edge-2" }, { at: 21 }];
    expect(findingsOf({ rules, requests })).toEqual(["rule in transit"]);
  });

  test("a crash may lose a rule that the edge has just enforced, but not one that it had time to save", () => {
    const requests = [{ at: 20.3, ...DENIED }, { at: 24 }];
    const crashAt = (at: number) => [fault("crash-main", "edge-1", at)];
    expect(findingsOf({ rules, requests, faults: crashAt(21) })).toEqual(["rule in transit"]);
    expect(findingsOf({ rules, requests, faults: crashAt(23) })).toEqual([2]);
  });

  test("a draining process has two seconds to follow a rule, also if it is of the previous release", () => {
    const requests = [{ at: 20.3, ...DENIED }, { at: 21 }, { at: 23 }, { at: 50 }];
    const during = (kind: Fault["kind"]) =>
      findingsOf({ rules, requests, faults: [fault(kind, "edge-1", 18, 19)] });
    expect(during("upgrade")).toEqual(["rule in transit", 2, 2]);
    expect(during("new-release")).toEqual(during("upgrade"));
  });
});

describe("promise 3", () => {
  const twice = { at: 20, receipts: [{}, { host: "worker-2" }] };

  test.each([
    fault("throttle", "worker-1", 19, 22),
    fault("kill", "edge-2", 20, 22),
    fault("kill", "worker-1", 15, 22),
    fault("crash-main", "worker-1", 20),
  ])("a $kind of $host that has not hit a request allows no retry", (one) => {
    expect(findingsOf({ requests: [twice], faults: [one] })).toEqual([3]);
  });

  test("after its machine's host has failed, a GET may be sent again, but a POST may not", () => {
    const faults = [fault("kill", "worker-1", 20, 22)];
    const requests = [twice, { ...twice, kind: "post" } as const];
    expect(findingsOf({ requests, faults })).toEqual(["retry after a failure", 3]);
  });
});

describe("promise 4", () => {
  test("a failure is a violation while the app has a healthy machine", () => {
    const requests = [{ at: 21, ...NO_MACHINE }];
    const faults = [fault("stop", "worker-1", 20, 22), fault("kill", "worker-2", 19, 22)];
    expect(findingsOf({ requests, faults: faults.slice(0, 1) })).toEqual([4]);
    expect(findingsOf({ requests, faults })).toEqual(["no healthy machine"]);
  });

  test("an exception ends early when the cluster has settled", () => {
    const faults = [{ ...fault("interrupt", "edge-1", 20, 22), settledMs: 23_000 }];
    expect(findingsOf({ faults, requests: [{ at: 24, ...NO_MACHINE }] })).toEqual([4]);
  });

  test.each([
    [fault("kill", "edge-1", 20, 22), "in flight"],
    [fault("kill", "worker-1", 20, 22), "in flight"],
    [fault("crash-main", "edge-1", 20), "in flight"],
    [fault("crash-relay", "worker-1", 20), "in flight"],
    [{ ...fault("crash-backend", "worker-1", 20, 22), app: "shop" }, "in flight"],
    [{ ...fault("crash-backend", "worker-1", 20, 22), app: "blog" }, 4],
    [fault("kill", "worker-2", 20, 22), 4],
    [fault("kill", "edge-1", 15, 22), 4],
    [fault("crash-main", "worker-1", 20), 4],
    [fault("crash-relay", "edge-1", 20), 4],
    [fault("stop", "edge-1", 20, 22), 4],
  ])("only a crash on a request's path may abort it, case %#", (one, finding) => {
    const requests = [{ at: 19, until: 21, failure: "aborted" }];
    expect(findingsOf({ requests, faults: [one] })).toEqual([finding]);
  });

  test.each([
    [20.5, 24, ["worker-1"], 4],
    [20.5, 25.5, ["worker-1"], "late relay"],
    [34, 34.1, ["worker-1"], "late relay"],
    [36, 36.1, ["worker-1"], 4],
    [20.5, 25.5, ["worker-1", "worker-2"], 4],
  ])(
    "a relay's crash may fail a new request only after the wait, and only without another host, case %#",
    (at, until, hosts, finding) => {
      const history = {
        placements: [change("shop", hosts, 1)],
        faults: [fault("crash-relay", "worker-1", 20)],
        requests: [{ at, until, failure: "502 UPSTREAM_CONNECT", receipts: [] }],
      };
      expect(findingsOf(history)).toEqual([finding]);
    },
  );

  test("a frozen edge process may fail requests on kept connections, but not on new ones", () => {
    const faults = [fault("freeze-main", "edge-1", 20, 32)];
    const requests = [true, false].map((isReused) => ({ at: 25, isReused, ...HUNG_UP }));
    expect(findingsOf({ requests, faults })).toEqual(["in flight", 4]);
  });

  test("the standby may close the WebSockets that it has accepted, once the frozen process has recovered", () => {
    const faults = [fault("freeze-main", "edge-1", 20, 27)];
    const requests = [
      { at: 22, until: 28, ...CLOSED },
      { at: 23, until: 26, ...CLOSED },
      { at: 24, until: 28, ...CLOSED, edge: "edge-2" },
      { at: 29, ...CLOSED },
    ];
    expect(findingsOf({ requests, faults })).toEqual(["outlasted a drain", 4, 4, 4]);
  });

  test("only a long outage may lose a request, and only until the edge must have noticed it", () => {
    const requests = [21, 31].map((at) => ({ at, ...RESET }));
    const until = (end: number) => [fault("interrupt", "worker-1", 20, end)];
    expect(findingsOf({ requests, faults: until(40) })).toEqual(["in flight", 4]);
    expect(findingsOf({ requests, faults: until(23) })).toEqual([4, 4]);
  });

  test("a stopping edge may close an idle HTTP/1.1 connection, but must announce that over HTTP/2", () => {
    const faults = [fault("stop", "edge-1", 20, 22)];
    const requests = (["http1-kept", "http2"] as const).map((protocol) => {
      return { at: 20.5, protocol, isReused: true, ...HUNG_UP };
    });
    expect(findingsOf({ requests, faults })).toEqual(["outlasted a drain", 4]);
  });

  test("a drain may abort a download only at its timeout, and only if an outage has stalled it", () => {
    const requests = [30, 50].map((until) => ({ at: 18, until, failure: "aborted" }));
    const stop = { ...fault("stop", "edge-1", 20, 52), appliedMs: 50_000 };
    const outage = fault("interrupt", "worker-1", 19, 39);
    expect(findingsOf({ requests, faults: [outage, stop] })).toEqual(["outlasted a drain", 4]);
    expect(findingsOf({ requests, faults: [stop] })).toEqual([4, 4]);
  });

  test("a restarted edge may reach no machine only after it has waited for a change of the app's machines", () => {
    const history = {
      faults: [fault("stop", "edge-1", 20, 22)],
      requests: [{ at: 30, ...NO_MACHINE }],
    };
    const placements = [change("shop", ["worker-2"], 21)];
    expect(findingsOf({ ...history, placements })).toEqual(["late first sync"]);
    expect(findingsOf(history)).toEqual([4]);
    const requests = [{ at: 23, ...NO_MACHINE }];
    expect(findingsOf({ ...history, placements, requests })).toEqual([4]);
  });

  test("an edge may refuse connections after a stop, but not during an upgrade or a crash", () => {
    const requests = [{ at: 20.5, refusedBy: ["edge-2"] }];
    const findings = (["stop", "upgrade", "crash-main"] as const).flatMap((kind) =>
      findingsOf({ requests, faults: [fault(kind, "edge-2", 20, 22)] }),
    );
    expect(findings).toEqual(["refused connection", 4, 4]);
  });

  test("another region's machines are unreachable while its only edge is down", () => {
    const history = {
      faults: [fault("stop", "edge-2", 20, 22)],
      requests: [{ at: 21, ...NO_MACHINE }],
    };
    const gateways = { "worker-1": "edge-2", "worker-2": "edge-2" };
    expect(findingsOf({ ...history, gateways })).toEqual(["no healthy machine"]);
    expect(findingsOf(history)).toEqual([4]);
  });

  test("overload is a violation, even during a fault", () => {
    const faults = [fault("interrupt", "edge-1", 20, 29)];
    const requests = [{ at: 21, failure: "503 PROXY_OVERLOAD", receipts: [] }];
    expect(findingsOf({ requests, faults })).toEqual([4]);
  });
});

test("the report gives the requests, and the uses and longest duration of each exception", () => {
  const faults = [fault("interrupt", "edge-1", 20, 29)];
  const requests = [21, 31].map((at) => ({ at, ...NO_MACHINE }));
  const verdict = checkPromises(historyOf({ faults, requests }));
  const run = { name: "1", plan: [], error: null, logFile: "", requestCount: 2 };
  const report = describeTotals([{ ...verdict, ...run }]);
  expect(report).toContain("1 of 1 seeds passed, with 2 requests in all.");
  expect(report).toMatch(/^isolated edge +2 +11\.100 +2\.000$/m);
  expect(report).toMatch(/^in flight +0 +- +-$/m);
});

const DENIED = { failure: "401 AUTH_REQUIRED", receipts: [] };
const HUNG_UP = { failure: "socket hang up", receipts: [] };
const CLOSED = { kind: "websocket", failure: "closed with 1001" } as const;

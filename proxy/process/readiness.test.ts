import { expect, test } from "vitest";
import type { ReadyState } from "#watchdog/types.ts";
import { Readiness } from "./readiness.ts";

test("by default, a replica's isolation from its peers is reported in the readiness details but does not change readiness", () => {
  const reported: ReadyState[] = [];
  const readiness = new Readiness((state) => reported.push(state));
  const isolated = { since: "2026-01-01T00:00:00.000Z", cause: "192.0.2.1:8787: no answer" };
  readiness.handleEvent({ kind: "isolation", state: isolated });
  readiness.ready("last known table", { table: "stale" });
  readiness.handleEvent({ kind: "storeFault", reason: "disk full" });
  readiness.handleEvent({ kind: "storeFault", reason: null });
  readiness.handleEvent({ kind: "isolation", state: null });
  const stale = { reason: "last known table", details: { table: "stale", isolated } };
  expect(reported).toEqual([
    { isReady: false, reason: "starting", details: { isolated } },
    { ...stale, isReady: true },
    { ...stale, isReady: false, reason: "disk full" },
    { ...stale, isReady: true },
    { isReady: true, reason: "last known table", details: { table: "stale" } },
  ]);
});

test("an edge withdrawn from service for stale routes is not ready but still available, and becomes ready when its replica is replaced", () => {
  const reported: unknown[] = [];
  const readiness = new Readiness(({ isReady, reason }, isAvailable) => {
    reported.push({ isReady, reason, isAvailable });
  });
  const stale = { cause: "behind", floor: 1 } as const;
  readiness.ready("caught up");
  readiness.handleEvent({
    kind: "staleness",
    state: { ...stale, isWithdrawn: false, othersReady: 0 },
  });
  readiness.handleEvent({
    kind: "staleness",
    state: { ...stale, isWithdrawn: true, othersReady: 1 },
  });
  readiness.replicaChanged();
  readiness.handleEvent({ kind: "storeFault", reason: "disk full" });
  readiness.draining();
  expect(reported).toEqual([
    { isReady: true, reason: "caught up", isAvailable: true },
    { isReady: true, reason: "behind", isAvailable: true },
    { isReady: false, reason: "behind", isAvailable: true },
    { isReady: true, reason: "caught up", isAvailable: true },
    { isReady: false, reason: "disk full", isAvailable: false },
    { isReady: false, reason: "draining", isAvailable: false },
  ]);
});

test("an edge that cannot write names the fault, and withdraws only when the floor allows it", () => {
  const reported: ReadyState[] = [];
  const readiness = new Readiness((state) => reported.push(state), { isEdge: true });
  readiness.ready("caught up");
  readiness.handleEvent({ kind: "storeFault", reason: "disk full" });
  for (const isWithdrawn of [false, true]) {
    const state = {
      cause: "behind",
      floor: 1,
      isWithdrawn,
      othersReady: Number(isWithdrawn),
    } as const;
    readiness.handleEvent({ kind: "staleness", state });
  }
  expect(reported.map(({ isReady }) => isReady)).toEqual([true, true, true, false]);
  expect(reported[1]?.details).toEqual({ storeFault: "disk full" });
});

test.each([
  ["an isolated worker", {}, undefined, "isolated from the cluster"],
  ["an isolated signer", {}, null, null],
  ["a signer that cannot listen", {}, "port in use", "port in use"],
  ["an isolated edge whose signer cannot listen", { isEdge: true }, "port in use", null],
])("the readiness of %s shows whether it can do its job", (_title, role, signer, expected) => {
  let last: ReadyState | undefined;
  const readiness = new Readiness((state) => (last = state), { needsPeers: true, ...role });
  readiness.ready("caught up");
  if (signer !== undefined)
    readiness.handleEvent({ kind: "impaired", job: "signer", reason: signer });
  readiness.handleEvent({ kind: "isolation", state: { since: "", cause: "no response" } });
  expect(last?.isOutOfService === true ? last.reason : null).toBe(expected);
  expect(last?.details?.["signer"]).toBe(signer ?? undefined);
});

test("an edge that awaits the check of its endpoints is out of service until the check has finished", () => {
  const reported: unknown[] = [];
  const readiness = new Readiness((state) => reported.push(state.isOutOfService && state.reason), {
    isEdge: true,
    awaitsEndpoints: true,
  });
  readiness.ready("last known table");
  readiness.endpointsChecked();
  expect(reported).toEqual(["checking the saved pod addresses", undefined]);
});

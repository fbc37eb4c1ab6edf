/** Tests that sweeping guards costs as much as the change, on a store with more guards than fit in a page. */
import { beforeAll, expect, test, vi } from "vitest";
import { AccessReader } from "#replica/store/access/access-reader.ts";
import { CHANGED_APPS_MAX } from "#replica/store/access/access-sweep.ts";
import { TS } from "#replica/store/store-fixture.ts";
import type { Store } from "#replica/store/store.ts";
import { guardsOf, hostname, protect, useStores } from "./guards-fixture.ts";

const APPS = Array.from({ length: 300 }, (_, at) => `app-${at}`);
const open = useStores();
let store: Store;

beforeAll(() => {
  store = open("one");
  for (const app of APPS) for (const step of [protect, hostname]) step(store, app);
});

test("after the first round, a sweep without changes reads only a few apps", () => {
  expect(sweepUntilIdle([])).toBeGreaterThan(1);
  using history = vi.spyOn(AccessReader.prototype, "history");
  expect(sweepUntilIdle([])).toBe(1);
  expect(history.mock.calls.length).toBeLessThanOrEqual(30);
});

test("one sweep removes the obsolete guard of a changed app, wherever the cursor is", () => {
  sweepUntilIdle([]);
  for (const app of ["app-0", "app-99"]) {
    deleteHostname(app);
    expect([sweepUntilIdle([app]), hasHostnameGuard(app)]).toEqual([1, false]);
  }
});

test("more changed apps than the caller lists start a round over all apps", () => {
  sweepUntilIdle([]);
  for (const app of ["app-1", "app-98"]) deleteHostname(app);
  sweepUntilIdle(Array.from({ length: CHANGED_APPS_MAX + 1 }, (_, at) => `other-${at}`));
  expect(["app-1", "app-98"].filter(hasHostnameGuard)).toEqual([]);
});

/** Sweeps like `GuardSweeper` until the store has no urgent work, and returns the number of sweeps. */
function sweepUntilIdle(changed: readonly string[]): number {
  for (let sweeps = 1; sweeps < 20; sweeps++) {
    const changedApps = sweeps === 1 ? changed : [];
    if (!store.actOnObject({ kind: "sweepGuards", changedApps }, TS).existed) return sweeps;
  }
  return expect.unreachable("the sweeps do not end");
}

function deleteHostname(app: string): void {
  store.transact([{ sql: "DELETE FROM hostnames WHERE app_id = ?", params: [app] }], TS);
  expect(hasHostnameGuard(app)).toBe(true);
}

function hasHostnameGuard(app: string): boolean {
  return guardsOf(store).some((id) => id.startsWith(`${app}/hostnames/`));
}

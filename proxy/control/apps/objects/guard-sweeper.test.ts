import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import { ConditionsFixture } from "#model/conditions/conditions-fixture.ts";
import { BLOCK_LIST_ROWS } from "#model/rows/block-list.ts";
import { guardToId } from "#model/rows/route-guards.ts";
import type { ContestedApp } from "#replica/store/access/access-sweep.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { GUARD_SWEEP_MS, GuardSweeper } from "./guard-sweeper.ts";

afterEach(() => void vi.useRealTimers());

test("without work, the sweeper runs every five seconds, and within a second of a change", async () => {
  const { act, sweeper } = start(() => false);
  expect(await sweepsWithin(11, act)).toBe(3);
  const guard = guardToId({ appId: "blog", kind: "hostnames", id: "blog.test" }, "ip_allow");
  sweeper.rowsChanged(["shop", "shop", guard, ...BLOCK_LIST_ROWS]);
  expect(await sweepsWithin(1, act)).toBe(1);
  expect(act).toHaveBeenLastCalledWith({ kind: "sweepGuards", changedApps: ["shop", "blog"] });
  expect(await sweepsWithin(4, act)).toBe(0);
});

test("while the store has work, the sweeper runs every second until it is stopped", async () => {
  const { act, sweeper } = start(() => true);
  expect(await sweepsWithin(5, act)).toBe(5);
  sweeper.stop();
  expect(await sweepsWithin(5, act)).toBe(0);
});

test("a change during a sweep that finds no guards causes another sweep", async () => {
  const { act, sweeper } = start((): boolean => {
    if (act.mock.calls.length === 1) sweeper.rowsChanged(["shop"]);
    return false;
  });
  expect(await sweepsWithin(4, act)).toBe(2);
});

test("a sweep that fails is retried with the same apps", async () => {
  const { act, sweeper } = start(() => false);
  sweeper.rowsChanged(["shop"]);
  act.mockRejectedValueOnce(new Error("the store is busy"));
  expect(await sweepsWithin(4, act)).toBe(2);
  expect(act).toHaveBeenLastCalledWith({ kind: "sweepGuards", changedApps: ["shop"] });
});

test.each([
  [
    "access-rule-conflict",
    ["192.0.2.0/24", "10.0.0.0/8"],
    /on one, .*"patina apps unset shop ip_allow"/,
  ],
  ["access-rule-overruled", ["10.0.0.0/8"], /another ip_allow than its row.* on one/],
])(
  "%s is logged once, and listed with its commands until the app is settled",
  async (code, networks, text) => {
    const { act, host, lost } = start(() => true);
    const survivors = networks.map((network, at) => {
      const settings = APP_SETTINGS.toColumn({ ip_allow: [network] }) as string;
      return { id: `1.digest${at}.random`, settings, replaces: [], column: [1, 1] };
    });
    const unsettled = { column: null, isDeleted: false, survivors };
    lost.push({ app: "shop", owner: "one", unsettled, droppedRules: [] });
    await sweepsWithin(3, act);
    await vi.waitFor(() => expect(host.codes()).toEqual([code]));
    await sweepsWithin(3, act);
    expect(host.events).toEqual([code]);
    expect(host.messages()[0]).toMatch(text);
    lost.length = 0;
    await sweepsWithin(1, act);
    expect(host.codes()).toEqual([]);
  },
);

test("the status names every closed app, although it shows only three conflicts", async () => {
  const { act, host, lost } = start(() => true);
  for (const app of ["a", "b", "c", "d", "e"])
    lost.push({ app, owner: "one", unsettled: null, droppedRules: ["ip_allow"] });
  await sweepsWithin(1, act);
  expect(host.messages().join()).toContain("also closed: b, c, d, e");
  lost.shift();
  await sweepsWithin(1, act);
  expect(host.messages().join()).toContain("also closed: c, d, e");
});

function start(hasGuards: () => boolean) {
  vi.useFakeTimers();
  const act = vi.fn(() => Promise.resolve({ version: null, existed: hasGuards() }));
  const host = new ConditionsFixture();
  const lost: ContestedApp[] = [];
  const sweeper = new GuardSweeper({
    backend: { act },
    store: { readContestedApps: () => Promise.resolve([...lost]) },
    log: host.log,
  });
  onTestFinished(() => sweeper.stop());
  return { act, sweeper, host, lost };
}

async function sweepsWithin(periods: number, act: { mock: { calls: unknown[] } }): Promise<number> {
  const before = act.mock.calls.length;
  await vi.advanceTimersByTimeAsync(periods * GUARD_SWEEP_MS);
  return act.mock.calls.length - before;
}

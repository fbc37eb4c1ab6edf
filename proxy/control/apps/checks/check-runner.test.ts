import { afterEach, beforeEach, expect, onTestFinished, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { packKey } from "#replica/core/wire/packed-key.ts";
import { PORT_CHECK } from "#replica/store/write/check-definition.ts";
import type { DefinedCheck } from "#replica/store/write/check-definitions.ts";
import type { LocalCommit } from "#replica/types.ts";
import { CheckRunner } from "./check-runner.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const PUBLISHED = { service: "web", name: "up", status: "passing" };

test.each([
  ["has no checks", { id: "other", checks: [] }, 0],
  ["has only checks without a definition", { id: "other", checks: [PUBLISHED] }, 0],
  ["gains a definition", { id: "other", checks: [{ ...PUBLISHED, definition: PORT_CHECK }] }, 1],
  ["loses its definition", { id: "checked", checks: [] }, 1],
])(
  "only its own checks are read, and only if needed, after writing a machine that %s",
  async (_, machine, reloads) => {
    const { runner, readChecks, readMachineChecks } = startRunner();
    await vi.advanceTimersByTimeAsync(1_000);
    runner.machineWritten(machine);
    await vi.advanceTimersByTimeAsync(1_000);
    expect(readChecks).toHaveBeenCalledTimes(1);
    expect(readMachineChecks).toHaveBeenCalledTimes(reloads);
  },
);

test("a check that is removed while it is being loaded for the first time does not stay scheduled", async () => {
  const { runner, readMachineChecks } = startRunner();
  const reload = Promise.withResolvers<DefinedCheck[]>();
  readMachineChecks.mockReturnValue(reload.promise);
  runner.machineWritten({ id: "checked", checks: [] });
  await vi.advanceTimersByTimeAsync(0);
  expect(runner.figures.checks).toBe(1);
  reload.resolve([]);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(runner.figures.checks).toBe(0);
});

test("a new machine that is deleted while its checks are read loses them, and other machines keep theirs", async () => {
  const { runner, readMachineChecks, check } = startRunner();
  await vi.advanceTimersByTimeAsync(0);
  const second = Promise.withResolvers<DefinedCheck[]>();
  readMachineChecks
    .mockResolvedValueOnce([{ ...check, machineId: "new" }])
    .mockReturnValueOnce(second.promise);
  runner.machineWritten({ id: "new", checks: [check] });
  runner.machineWritten({ id: "new", checks: [] });
  await vi.advanceTimersByTimeAsync(0);
  expect(runner.figures.checks).toBe(2);
  second.resolve([]);
  await vi.advanceTimersByTimeAsync(0);
  expect(runner.figures.checks).toBe(1);
});

test("writes of many machines during one read cause one reload of all checks", async () => {
  const { runner, readChecks, readMachineChecks, check } = startRunner();
  for (let id = 0; id < 1_000; id += 1) runner.machineWritten({ id: `${id}`, checks: [check] });
  await vi.advanceTimersByTimeAsync(1_000);
  expect(readChecks).toHaveBeenCalledTimes(2);
  expect(readMachineChecks).not.toHaveBeenCalled();
});

test.each([
  ["a checked machine", "machines", ["checked"], [[["checked"]]]],
  ["a service of a checked machine", "services", ["checked", "web"], [[["checked"]]]],
  ["the status of a check", "checks", ["checked", "web", "up"], [[["checked"]]]],
  ["a machine without checks", "machines", ["other"], []],
  ["another table", "apps", ["checked"], []],
])("a transaction that changes %s reads only the affected checks", async (_, table, key, reads) => {
  const { runner, readChecks, readMachineChecks } = startRunner();
  await vi.advanceTimersByTimeAsync(1_000);
  const changes = [1, 2].map(() => ({ table, pk: packKey(key) }));
  runner.committed({ changesets: [{ changes }] } as unknown as LocalCommit);
  await vi.advanceTimersByTimeAsync(1_000);
  expect(readMachineChecks.mock.calls).toEqual(reads);
  expect(readChecks).toHaveBeenCalledTimes(1);
});

test("a transaction that is too large to list its changes reloads all checks", async () => {
  const { runner, readChecks } = startRunner();
  await vi.advanceTimersByTimeAsync(1_000);
  runner.committed({ version: 1, lastSeq: 0, ts: 0n, changesets: [], rowsInAll: 50_000 });
  await vi.advanceTimersByTimeAsync(1_000);
  expect(readChecks).toHaveBeenCalledTimes(2);
});

test("a burst of SQL writes is reloaded without a pause, and a longer stream four times per second", async () => {
  const { runner, readChecks } = startRunner();
  await vi.advanceTimersByTimeAsync(10_000);
  const countReloads = async (writes: number): Promise<number> => {
    readChecks.mockClear();
    for (let count = 0; count < writes; count += 1) {
      runner.refresh();
      await vi.advanceTimersByTimeAsync(10);
    }
    return readChecks.mock.calls.length;
  };
  expect(await countReloads(8)).toBe(8);
  expect(await countReloads(1_000)).toBe(40);
});

/** Returns a runner that has begun to load one check of the stopped machine `checked`. */
function startRunner() {
  const check: DefinedCheck = {
    ...PUBLISHED,
    machineId: "checked",
    appId: "shop",
    definition: { ...PORT_CHECK, intervalMs: 10_000 },
    state: "stopped",
    changedAtMs: 0,
    address: null,
    protocol: null,
  };
  const readChecks = vi.fn(() => Promise.resolve([check]));
  const readMachineChecks = vi.fn(() => Promise.resolve<DefinedCheck[]>([]));
  const runner = new CheckRunner({
    store: { readChecks, readMachineChecks },
    write: () => Promise.resolve(true),
    log: createLogger({ level: "warn", nowMs: () => 0, write: (line) => expect.fail(line) }),
    probeHttp: () => Promise.resolve(null),
    ownListeners: { listenerAt: () => null },
  });
  onTestFinished(() => runner.stop());
  runner.refresh();
  return { runner, readChecks, readMachineChecks, check };
}

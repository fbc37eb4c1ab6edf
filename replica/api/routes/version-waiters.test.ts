import { expect, test } from "vitest";
import { Bookkeeping } from "../../core/bookkeeping/bookkeeping.ts";
import { Quarantine } from "../../core/quarantine.ts";
import type { TableOmissions } from "../../types.ts";
import { type VersionSources, VersionWaiters } from "./version-waiters.ts";

const actorId = "00000000-0000-4000-8000-000000000001";
const NO_OMISSIONS: TableOmissions = { versions: [], origins: [], isFull: false };

test("wait resolves only after the version and all earlier versions of its actor are stored", async () => {
  const { waiters, store, wait } = create();
  store(1, 3);
  const third = wait(3);
  await wait(1);
  expect(waiters.size).toBe(1);
  store(2);
  expect(await third).toEqual({ reached: "database", quarantined: [] });
});

test("a confirmation that the routing table has caught up does not cover versions stored after it was requested", async () => {
  const first = Promise.withResolvers<TableOmissions>();
  const answers = [first.promise, null, NO_OMISSIONS];
  const { store, wait } = create(async () => (await answers.shift()) ?? null);
  store(1);
  const both = Promise.all([wait(1), wait(2)]);
  store(2);
  first.resolve(NO_OMISSIONS);
  expect(await both).toMatchObject([{ reached: "table" }, { reached: "table" }]);
  expect(answers).toEqual([]);
});

test("wait rejects a quarantined version and lists it in the results for later versions", async () => {
  const { quarantine, store, wait } = create();
  store(1, 3);
  quarantine.hold([{ actorId, version: 2 }]);
  expect(await wait(1)).toMatchObject({ quarantined: [] });
  await expect(wait(2)).rejects.toMatchObject({ code: "WAIT_QUARANTINED" });
  expect(await wait(3)).toMatchObject({ quarantined: [2] });
});

test.each([
  [{ origins: [actorId] }, "WAIT_QUARANTINED"],
  [{ isFull: true }, "WAIT_TABLE_FULL"],
])("wait rejects if the routing table reports %j", async (omissions, code) => {
  const { store, wait } = create(async () => ({ ...NO_OMISSIONS, ...omissions }));
  store(1);
  await expect(wait(1)).rejects.toMatchObject({ code });
});

test.each([
  [[], "check that it belongs to this cluster"],
  [[1], "the latest version received is 1"],
  [[2], "an earlier one is missing"],
  [[1, 2], "the routing table is lagging"],
])(
  "with versions %j stored, the timeout error for version 2 contains: %s",
  async (versions, text) => {
    const { store, wait } = create(async () => null);
    store(...versions);
    await expect(wait(2, AbortSignal.timeout(1))).rejects.toThrow(text);
  },
);

test("close rejects pending and subsequent waits with WAIT_CLOSED", async () => {
  const { waiters, wait } = create();
  const waiting = wait(1);
  waiters.close();
  await expect(waiting).rejects.toMatchObject({ code: "WAIT_CLOSED" });
  await expect(wait(0)).rejects.toMatchObject({ code: "WAIT_CLOSED" });
});

function create(awaitTable?: VersionSources["awaitTable"]) {
  const [bookkeeping, quarantine] = [new Bookkeeping(), new Quarantine()];
  const waiters = new VersionWaiters({ bookkeeping, quarantine, awaitTable });
  return {
    waiters,
    quarantine,
    store: (...versions: number[]) => {
      for (const start of versions) bookkeeping.recordComplete(actorId, { start, end: start });
    },
    wait: (version: number, signal = new AbortController().signal) =>
      waiters.wait({ actorId, version }, signal),
  };
}

/** Tests the admin repair commands on a real store whose database was modified externally. */
import { afterAll, expect, test } from "vitest";
import { Bookkeeping } from "../core/bookkeeping/bookkeeping.ts";
import type { ApplyOutcome, Changeset, FullChangeset } from "../types.ts";
import { actorBytes } from "../store/merge/ledger.ts";
import { actor, apply, rowsOf, StoreFolder, writeAll } from "../store/store-fixture.ts";
import type { Store } from "../store/store.ts";
import { performAdmin, type AdminContext } from "./admin-commands.ts";
import type { AdminRequest } from "./admin-messages.ts";
import type { AdminNote } from "./admin-server.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("processBufferedChanges merges a fully buffered version and rejects one with missing changes", async () => {
  const { target, whole } = buffered("merge");
  const { context, bookkeeping } = contextOf(target);
  const request = { kind: "processBufferedChanges", actorId: whole.actorId, version: 1 } as const;
  await expect(perform(context, request)).rejects.toMatchObject({
    code: "ADMIN_REFUSED",
    message: expect.stringContaining("is missing seqs 1-1"),
  });
  // Simulate a process that exited after buffering the last rows but before merging them.
  const database = target.databaseForTests;
  const { table, pk, cid, val, colVersion, seq, cl } = whole.changes[1]!;
  const numbers = [BigInt(colVersion), actorBytes(whole.actorId), BigInt(seq), BigInt(cl)];
  const values = [table, pk, cid, val, ...numbers];
  database
    .prepare("INSERT INTO __corro_buffered_changes VALUES (?, ?, ?, ?, ?, 1, ?, ?, ?)")
    .run(values);
  database.exec("UPDATE __corro_seq_bookkeeping SET end_seq = 1");
  target.ledger.undo();
  bookkeeping.load(target.ledger.bookkeeping.snapshot());
  expect(await perform(context, request)).toEqual([
    { kind: "log", msg: expect.stringContaining("rows changed: 1") },
  ]);
  expect(rowsOf(target, "SELECT id, a, b FROM t")).toEqual([["x", 5n, "b"]]);
  expect(bookkeeping.contains(whole.actorId, { start: 1, end: 1 })).toBe(true);
  await expect(perform(context, request)).rejects.toThrow(/nothing is buffered/);
});

test("the consistency check fails on inconsistent bookkeeping and passes after reconcileGaps", async () => {
  const { target, whole } = buffered("check");
  const { context, bookkeeping } = contextOf(target);
  target.databaseForTests.exec("DELETE FROM __corro_seq_bookkeeping");
  const found: AdminNote[] = [];
  const check = async (): Promise<void> => {
    for await (const note of performAdmin(context, { kind: "checkBookieConsistency" })) {
      found.push(note);
    }
  };
  await expect(check()).rejects.toThrow(/value_mismatch=1, .* findings=1/);
  expect(found.at(-1)).toMatchObject({
    kind: "json",
    value: { ok: false, value_mismatch_actors: [whole.actorId] },
  });
  expect(await perform(context, { kind: "reconcileGaps" })).toContainEqual({
    kind: "log",
    msg: expect.stringContaining(`reconciled ${whole.actorId}`),
  });
  expect(bookkeeping.gaps(whole.actorId)).toEqual([{ start: 1, end: 1 }]);
  await expect(check()).resolves.toBeUndefined();
});

/** Creates a store that has buffered the first of a version's two changes. */
function buffered(name: string): { target: Store; whole: FullChangeset } {
  const source = folder.open(`${name}-source`, { actorId: actor(3) });
  const target = folder.open(name, { actorId: actor(4) });
  const sql = "INSERT INTO t VALUES ('x', 5, 'b')";
  const [whole] = writeAll(source, [{ sql }]) as FullChangeset[];
  apply(target, [{ ...whole!, seqs: { start: 0, end: 0 }, changes: whole!.changes.slice(0, 1) }]);
  return { target, whole: whole! };
}

/** Creates a minimal `AdminContext` on a store that runs in this thread. */
function contextOf(store: Store): { context: AdminContext; bookkeeping: Bookkeeping } {
  const bookkeeping = new Bookkeeping(store.ledger.bookkeeping.snapshot());
  const client = {
    checkBookkeeping: () => Promise.resolve(store.checkBookkeeping()),
    checkRows: (slice: Parameters<Store["checkRows"]>[0]) =>
      Promise.resolve(store.checkRows(slice)),
    repairBookkeeping: () => Promise.resolve(store.repairBookkeeping()),
    apply: (changesets: readonly Changeset[]) =>
      Promise.resolve(
        apply(store, changesets).map(
          (record, at) => ({ ...record, changeset: changesets[at] }) as unknown as ApplyOutcome,
        ),
      ),
  };
  const context = { core: { bookkeeping }, driver: { run: () => undefined }, store: client };
  return { context: context as unknown as AdminContext, bookkeeping };
}

async function perform(context: AdminContext, request: AdminRequest): Promise<AdminNote[]> {
  return Array.fromAsync(performAdmin(context, request));
}

/** Tests audits between two stores that do not collect tombstones, with exact orders of delivery. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { packKey } from "../../core/wire/packed-key.ts";
import { actor, apply, rowsOf, serve, SMALL_SCHEMA, StoreFolder, write } from "../store-fixture.ts";
import type { Store } from "../store.ts";
import { audit, auditStep, recheck, run, startEpochs, syncFrom } from "./collection-fixture.ts";

let folder: StoreFolder;
let one: Store;
let other: Store;
beforeEach(() => {
  folder = new StoreFolder();
  [one, other] = [
    folder.open("one", { actorId: actor(1) }),
    folder.open("other", { actorId: actor(2) }),
  ];
});
afterEach(() => folder.remove());

test("both replicas report the rows of a version number that was used twice", () => {
  const copy = folder.open("copy", { actorId: actor(1) });
  write(one, "INSERT INTO t (id, a) VALUES ('both', 1), ('first', 1)");
  apply(other, write(copy, "INSERT INTO t (id, a) VALUES ('both', 2), ('second', 1)"));
  expect(reported(one, other)).toEqual(['t "both"', 't "first"', 't "second" (missing here)']);
  expect(reported(other, one)).toEqual(['t "both"', 't "first" (missing here)', 't "second"']);
});

test.each([
  ["UPDATE t SET a = 7 WHERE id = '2500'", 't "2500"'],
  ["UPDATE t SET a = x'00' WHERE id = '0'", 't "0"'],
  ["DELETE FROM t WHERE id = '999'", 't "999" (missing here)'],
  ["INSERT INTO k VALUES ('added')", 'k "added"'],
  ["UPDATE p SET v = 0.1000000000000001", 'p 1 "y"'],
])("an audit over several ranges finds the local damage %s", (damage, row) => {
  apply(other, [...insertRows(one, 4_100), ...write(one, "INSERT INTO p VALUES (1, 'y', 0.1)")]);
  expect(audit(other, one).unresolved).toBe(0);
  editByHand(other, damage);
  expect(reported(other, one)).toEqual([row]);
});

test("equal replicas exchange one digest for each range, and large rows make the ranges shorter", () => {
  apply(other, insertRows(one, 4_100));
  expect(responsesOfPass()).toEqual(Array(5).fill("sameRange"));
  apply(
    other,
    write(one, "UPDATE t SET a = zeroblob(300000) WHERE id IN ('1', '10', '100', '1000', '1001')"),
  );
  expect(responsesOfPass()).toEqual(Array(7).fill("sameRange"));
});

test("a replica that has lost a whole table reports a limited number of its rows", () => {
  apply(other, insertRows(one, 4_100));
  editByHand(other, "DELETE FROM t");
  const { unresolved, unresolvedRows } = audit(other, one);
  expect([unresolved, unresolvedRows.length]).toEqual([1_000, 10]);
});

test("a damaged row is found behind thousands that differ only because the replica lags", () => {
  apply(other, write(one, "INSERT INTO t (id, a) VALUES ('z', 1)"));
  insertRows(one, 4_100);
  editByHand(other, "UPDATE t SET a = 2");
  expect([reported(one, other), reported(other, one)]).toEqual([['t "z"'], ['t "z"']]);
});

test("a version that has arrived as overwritten is not reported if its successor arrives in time", () => {
  const writer = folder.open("writer", { actorId: actor(3) });
  const insert = write(writer, "INSERT INTO t (id, a) VALUES ('x', 1)");
  apply(one, [...insert, ...write(writer, "UPDATE t SET a = 2")]);
  const last = write(writer, "UPDATE t SET a = 3");
  apply(other, [...insert, ...serve(writer, actor(3), { start: 2, end: 2 })]);
  responsesOfPass();
  expect(run(one, "endAudit")).toMatchObject({ hasFindings: true, unresolved: 0 });
  apply(other, last);
  expect(recheck(one, other)).toMatchObject({ hasFindings: false, unresolved: 0 });
});

test("during a schema rollout, an audit reports only damage to the columns that both replicas have", () => {
  const schemaOf = (value: number) => [
    { name: "small.sql", text: SMALL_SCHEMA[0]!.text.replace("a, b", `a, c DEFAULT ${value}, b`) },
    { name: "more.sql", text: "CREATE TABLE more (id TEXT NOT NULL PRIMARY KEY, v)" },
  ];
  apply(other, insertRows(one, 3));
  one.applySchema(schemaOf(1), 0n);
  apply(other, [
    ...write(one, "UPDATE t SET c = 5 WHERE id = '0'"),
    ...write(one, "INSERT INTO more VALUES ('m', 1)"),
  ]);
  editByHand(other, "UPDATE t SET a = 9 WHERE id = '1'");
  expect([reported(one, other), reported(other, one)]).toEqual([[], ['t "1"']]);
  other.applySchema(schemaOf(2), 0n);
  expect([reported(one, other), reported(other, one)]).toEqual([['t "1"'], ['t "1"']]);
});

test("a row that does not fit the peer's schema is not reported", () => {
  const index = { name: "index.sql", text: "CREATE INDEX t_item ON t (json_extract(b, '$.item'))" };
  other.applySchema([...SMALL_SCHEMA, index], 0n);
  apply(other, write(one, "INSERT INTO t (id, b) VALUES ('x', '{}')"));
  apply(other, write(one, "UPDATE t SET b = 'not JSON'"));
  expect(rowsOf(other, "SELECT b FROM t")).toEqual([["{}"]]);
  expect([reported(one, other), reported(other, one)]).toEqual([[], []]);
});

test("a row is not reported while only one replica has collected its delete", () => {
  apply(other, insertRows(one, 1));
  write(one, "DELETE FROM t");
  startEpochs(one, 4);
  expect(one.countTombstones()).toBe(0);
  expect([reported(one, other), reported(other, one)]).toEqual([[], []]);
});

test("a report survives a restart, and ends when the row has been deleted and published again", () => {
  apply(other, insertRows(one, 1));
  editByHand(other, "DELETE FROM t");
  audit(one, other);
  one.close();
  one = folder.open("one");
  run(one, "resumeAudit");
  run(one, "endAudit");
  expect(one.collector.view.unresolved).toBe(1);
  audit(one, other);
  write(one, "DELETE FROM t");
  insertRows(one, 1);
  syncFrom(other, one);
  recheck(one, other);
  expect([one.collector.view.unresolved, rowsOf(other, "SELECT id FROM t")]).toEqual([0, [["0"]]]);
});

test("a replica rejects unknown columns, keys that do not fit, and responses that it has not requested", () => {
  const range = { table: "t", columns: ["a"], after: null, last: null };
  for (const wrong of [
    { table: "sqlite_master" },
    { columns: ["a) FROM t --"] },
    { after: packKey([1, 2]) },
    { last: Uint8Array.of(9) },
  ]) {
    const request = { kind: "getRange", range: { ...range, ...wrong }, digest: 0 } as const;
    expect(run(one, "answerAudit", request)).toEqual({ kind: "otherSchema" });
  }
  expect(run(one, "settleAudit", { kind: "sameRange" })).toBe(false);
});

function reported(store: Store, peer: Store): string[] {
  return audit(store, peer).unresolvedRows.toSorted();
}

function responsesOfPass(): string[] {
  run(one, "resumeAudit");
  const kinds: string[] = [];
  for (let next = auditStep(one, other); next !== null; next = auditStep(one, other))
    kinds.push(next.kind);
  return kinds;
}

function insertRows(store: Store, count: number) {
  const ids = JSON.stringify([...Array(count).keys()]);
  return write(store, "INSERT INTO t (id) SELECT value FROM json_each(?)", ids);
}

/** Changes rows without creating a version. */
function editByHand(store: Store, sql: string): void {
  store.databaseForTests.exec(
    `SELECT crsql_internal_sync_bit(1); ${sql}; SELECT crsql_internal_sync_bit(0)`,
  );
}

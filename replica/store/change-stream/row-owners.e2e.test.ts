/**
 * Tests row ownership enforcement on real stores. The `owner` and `edge` stores enforce it, while
 * `other` does not and can write any row.
 */
import { afterEach, beforeEach, expect, test } from "vitest";
import { FOREIGN_VALUE } from "#model/rows/foreign-value.ts";
import { createPrng } from "#base/prng.ts";
import { GUARDED_COLUMNS } from "../../core/change-stream/owner-rule.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { readTableSnapshot } from "../../database/table-snapshot-fixture.ts";
import type { RowChange } from "../../types.ts";
import {
  apply,
  copyAll,
  pick,
  pullVersions,
  rowsOf,
  StoreFolder,
  TS,
  write,
  writeAll,
} from "../store-fixture.ts";
import type { Store } from "../store.ts";

const TABLES = [...GUARDED_COLUMNS.keys()];
const ADDRESS = "192.0.2.1:80";
const REDIRECT = "UPDATE patina_services SET address = '192.0.2.66:80'";
/**
 * Statements run by a host that does not own the rows, each with the affected row and the values
 * that routing should then see.
 */
const FOREIGN: readonly (readonly [string, string, object | null])[] = [
  [REDIRECT, "services m,web", { address: FOREIGN_VALUE, protocol: "http" }],
  ["UPDATE machines SET node_id = 'other'", "machines m", { state: FOREIGN_VALUE }],
  ["UPDATE checks SET status = 'passing'", "checks m,,up", { status: FOREIGN_VALUE }],
  ["UPDATE hostnames SET app_id = 'b', node_id = 'other'", "hostnames a.test", null],
  [
    "UPDATE apps SET settings = '{}'",
    "apps a",
    { settings: '{"required_regions":["needs:owner_rule"]}' },
  ],
  ["UPDATE apps SET name = 'b'", "apps a", { name: "b" }],
  ["DELETE FROM services", "services m,web", null],
  ["UPDATE OR REPLACE services SET name = 'moved'", "services m,moved", { address: FOREIGN_VALUE }],
  [
    "REPLACE INTO services (machine_id, name, node_id, protocol) VALUES ('m', 'http', 'other', 'http')",
    "services m,http",
    { protocol: FOREIGN_VALUE },
  ],
  [
    "REPLACE INTO checks VALUES ('m', '', 'added', 'owner', 'critical', 0)",
    "checks m,,added",
    null,
  ],
  ["REPLACE INTO hostnames VALUES ('b.test', 'a', NULL, 'owner', 0)", "hostnames b.test", null],
  ["REPLACE INTO hostnames VALUES ('c.test', 'a', NULL, NULL, 0)", "hostnames c.test", null],
  [
    "UPDATE nodes SET actor_id = (SELECT actor_id FROM nodes WHERE id = 'other') WHERE id = 'owner'",
    "services m,web",
    { address: ADDRESS },
  ],
];

let folder: StoreFolder;
let owner: Store;
let other: Store;
let edge: Store;
let seen: Map<string, RowChange["row"]>;

beforeEach(() => {
  folder = new StoreFolder();
  owner = open("owner");
  other = open("other", { hasOwnerRule: false });
  edge = open("edge");
  seen = follow(edge);
  publish(owner);
  spread();
});

afterEach(() => folder.remove());

test("a write by a non-owner is stored but not trusted for routing, and is repaired when the owner republishes", () => {
  const before = [...seen].map(([id, row]) => [id, { ...row, updated_at: expect.anything() }]);
  for (const [sql, id, expected] of FOREIGN) {
    write(other, sql);
    spread();
    expect({ sql, row: seen.get(id) ?? null }).toMatchObject({ sql, row: expected });
    expect(stored(edge)).toEqual(stored(other));
    publish(owner);
    spread();
    expect(Object.fromEntries(seen)).toEqual(Object.fromEntries(before));
  }
});

test("a takeover of another host's row stays valid for routing, and wins against a concurrent write by the previous owner", () => {
  const action = { kind: "takeOver", objectKind: "hostnames", id: "a.test" } as const;
  expect(() => edge.actOnObject(action, TS, { takeOverFrom: "other" })).toThrow("node owner");
  edge.actOnObject(action, TS, { takeOverFrom: "owner" });
  for (const appId of ["b", "c"]) owner.putObject("hostnames", { id: "a.test", appId }, TS);
  spread();
  for (const store of [edge, owner]) {
    expect(follow(store).get("hostnames a.test")).toMatchObject({ app_id: "a", node_id: "edge" });
  }
  expect(() => publish(owner)).toThrow("patina hostnames take-over a.test");
});

test("a row takeover by a host that does not enforce ownership is valid on edges that do", () => {
  const action = { kind: "takeOver", objectKind: "hostnames", id: "a.test" } as const;
  other.actOnObject(action, TS, { takeOverFrom: "owner" });
  spread();
  expect(seen.get("hostnames a.test")).toMatchObject({ app_id: "a", node_id: "other" });
});

test("taking over a row does not make routing trust a value that a third host wrote", () => {
  write(other, "UPDATE hostnames SET app_id = 'forged'");
  spread();
  const conditions = { takeOverFrom: "owner" };
  const action = { kind: "takeOver", objectKind: "hostnames", id: "a.test" } as const;
  expect(() => edge.actOnObject(action, TS, conditions)).toThrow("publish the complete object");
  edge.putObject("hostnames", { id: "a.test", appId: "a" }, TS, conditions);
  expect(follow(edge).get("hostnames a.test")).toMatchObject({ app_id: "a", node_id: "edge" });
});

test("taking over an app also takes over the extra row that holds its oversized settings, unless a third host has modified that row", () => {
  const settings = JSON.stringify({ long: "x".repeat(9_000) });
  for (const id of ["a", "b"]) owner.putObject("apps", { id, name: id, settings }, TS);
  spread();
  write(other, "UPDATE apps SET settings = '{}' WHERE id GLOB 'settings/b/*'");
  spread();
  const takeOver = (id: string) =>
    edge.actOnObject({ kind: "takeOver", objectKind: "apps", id }, TS, { takeOverFrom: "owner" });
  expect(() => takeOver("b")).toThrow("publish the complete object");
  takeOver("a");
  expect([...follow(edge).values()]).toContainEqual(
    expect.objectContaining({ settings, node_id: "edge" }),
  );
});

test("a write fails if the object no longer has the expected values", () => {
  const remove = (appId: string) =>
    owner.deleteObject("machines", "m", TS, { expected: { appId } });
  expect(() => remove("b")).toThrow(expect.objectContaining({ code: "STORE_CHANGED" }));
  expect(remove("a").existed).toBe(true);
});

test("SQL that touches another host's rows fails the whole transaction, while merges still apply", () => {
  const before = stored(edge);
  const own = { sql: "INSERT INTO apps (id, node_id) VALUES ('own', 'edge')" };
  for (const sql of [
    ...FOREIGN.map(([text]) => text),
    "REPLACE INTO apps (id, node_id) VALUES ('a', 'edge')",
    "UPDATE OR REPLACE apps SET id = 'a' WHERE id = 'own'",
    "UPDATE OR IGNORE apps SET node_id = 'owner' WHERE id = 'own'",
    `INSERT INTO nodes (id) VALUES ('actor/${edge.actorId}/owner')`,
  ]) {
    expect(() => writeAll(edge, [own, { sql }])).toThrow(
      expect.objectContaining({ code: "STORE_OWNER" }),
    );
  }
  expect(() => write(edge, REDIRECT)).toThrow('services m belongs to node "owner", not to "edge"');
  expect(stored(edge)).toEqual(before);
  apply(edge, write(owner, "UPDATE machines SET state = 'stopped'"));
  expect(seen.get("machines m")).toMatchObject({ state: "stopped" });
  expect(edge.transact([own], TS).results).toMatchObject([{ rowsAffected: 1 }]);
});

test("a value written by a non-owner is trusted only after the owner publishes that same value", () => {
  write(other, REDIRECT);
  spread();
  apply(edge, write(owner, "UPDATE services SET soft_limit = 5"));
  expect(seen.get("services m,web")).toMatchObject({ address: FOREIGN_VALUE });
  publish(owner, "192.0.2.66:80");
  spread();
  expect(seen.get("services m,web")).toMatchObject({ address: "192.0.2.66:80" });
  const position = owner.ledger.lastLocal;
  publish(owner, "192.0.2.66:80");
  expect(owner.ledger.lastLocal).toBe(position);
});

test("patching an app is rejected if another host has written to it", () => {
  apply(owner, write(other, "UPDATE apps SET default_service = 'admin'"));
  expect(() => owner.patchApp("a", { before: null, after: '{"via":true}' }, TS)).toThrow(
    "publish the complete app",
  );
});

test("inserts and deletes of a hostname with uppercase letters are omitted from the change stream", () => {
  const { rows } = edge.publisher.stats;
  apply(edge, write(other, "INSERT INTO hostnames VALUES ('A.test', 'b', NULL, 'other', 0)"));
  apply(edge, write(other, "DELETE FROM hostnames WHERE hostname = 'A.test'"));
  expect(edge.publisher.stats.rows).toBe(rows);
});

test("after a host loses its database, rows written under both its old and its new actor ID are trusted for routing", () => {
  const next = open("next", { nodeId: "owner" });
  copyAll(edge, next);
  write(next, "UPDATE services SET soft_limit = 5");
  copyAll(next, edge);
  expect(seen.get("services m,web")).toMatchObject({ address: ADDRESS, soft_limit: 5n });
  expect(edge.objects.list("nodes", { after: "", limit: 9 })).toHaveLength(3);
});

test("a host's rows remain trusted after it is assigned a new actor ID", () => {
  owner.requestNewIdentity();
  owner.close();
  const renewed = open("owner");
  expect(renewed.actorId).not.toBe(owner.actorId);
  copyAll(renewed, edge);
  expect(seen.get("services m,web")).toMatchObject({ address: ADDRESS });
});

test("an unregistered host's rows are trusted, but another host cannot claim them by overwriting actor_id", () => {
  write(other, "INSERT INTO hostnames VALUES ('o.test', 'a', NULL, 'other', 0)");
  spread();
  expect(seen.has("hostnames o.test")).toBe(true);
  const third = open("third", { hasOwnerRule: false });
  copyAll(other, third);
  write(third, "UPDATE nodes SET actor_id = ? WHERE id = 'other'", third.actorId);
  write(third, "INSERT INTO hostnames VALUES ('t.test', 'a', NULL, 'other', 0)");
  copyAll(third, edge);
  expect([seen.has("hostnames o.test"), seen.has("hostnames t.test")]).toEqual([false, false]);
});

test("the change stream is reset when a host that owns many rows changes its actor IDs", () => {
  write(
    edge,
    "WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)" +
      " INSERT INTO apps (id, node_id) SELECT i, 'edge' FROM n",
  );
  expect(seen.has("apps 7")).toBe(true);
  write(edge, "DELETE FROM nodes WHERE id LIKE '%edge'");
  expect(edge.publisher.hasWork()).toBe(true);
  while (edge.publisher.hasWork()) edge.publisher.step();
  expect([seen.has("apps 7"), seen.has("apps a")]).toEqual([false, true]);
});

test("row ownership is enforced on a built-in table that was renamed to make way for a user table, but not on the user table", () => {
  const text = "CREATE TABLE machines (k TEXT NOT NULL PRIMARY KEY, node_id TEXT);";
  edge.applySchema([{ name: "user.sql", text }], TS);
  expect(write(edge, "INSERT INTO machines VALUES ('k', 'owner')")).toHaveLength(1);
  expect(() => write(edge, "DELETE FROM patina_machines")).toThrow("belongs to");
  expect(() => write(edge, REDIRECT)).toThrow("belongs to");
  expect(follow(edge).get("services m,web")).toMatchObject({ address: ADDRESS });
});

test.each([1, 2])(
  "the live stream, paged reads and snapshots agree for any arrival order (seed %i)",
  (seed) => {
    const prng = createPrng(seed);
    const late = open("late");
    const followed = follow(late);
    const statements = [
      ...FOREIGN.slice(0, -1).map(([sql]) => sql),
      "DELETE FROM nodes",
      "DELETE FROM machines",
    ];
    for (let round = 0; round < 25; round += 1) {
      write(other, pick(prng, statements));
      if (prng.below(3) === 0) publish(owner);
      if (prng.below(2) === 0) spread();
      pullVersions({ reader: late, peers: [owner, other], prng, isThorough: false });
      const { rows = [] } =
        readTableSnapshot(folder.options("late").path, TABLES, { hasOwnerRule: true }) ?? {};
      expect(followed).toEqual(fold(new Map(), rows));
    }
    spread();
    pullVersions({ reader: late, peers: [edge], prng, isThorough: true });
    copyAll(late, edge);
    expect(followed).toEqual(seen);
    expect(follow(late)).toEqual(seen);
  },
);

function open(name: string, { hasOwnerRule = true, nodeId = name } = {}): Store {
  const schemaFiles = readSchemaFolder(`${import.meta.dirname}/../../schema`).map((file) => ({
    ...file,
    isOwn: true,
  }));
  const store = folder.open(name, { schemaFiles, hasOwnerRule, nodeId });
  publishNode(store);
  return store;
}

function publishNode(store: Store): void {
  const place = { region: "", latitude: null, longitude: null, address: "" };
  store.putObject(
    "nodes",
    { id: store.nodeId, actorId: store.actorId, kind: "worker", ...place },
    TS,
  );
}

function publish(store: Store, address = ADDRESS): void {
  const services = [{ name: "web", address, protocol: "http", softLimit: 0, hardLimit: 0 }];
  const checks = [{ service: "", name: "up", status: "critical" }];
  publishNode(store);
  store.putObject("apps", { id: "a", name: "a" }, TS);
  store.putObject("hostnames", { id: "a.test", appId: "a" }, TS);
  store.putObject(
    "machines",
    { id: "m", appId: "a", region: "", state: "started", services, checks },
    TS,
  );
}

/** Syncs all stores through the edge, which must also relay the changes that it does not trust. */
function spread(): void {
  for (const store of [owner, other]) copyAll(store, edge);
  for (const store of [owner, other]) copyAll(edge, store);
}

function stored(store: Store): unknown[] {
  return TABLES.map((table) => rowsOf(store, `SELECT * FROM ${table} ORDER BY 1, 2, 3`));
}

/** Subscribes to the change stream and returns a map of rows that stays up to date. */
function follow({ publisher }: Store): typeof seen {
  const held: typeof seen = new Map();
  publisher.streams.add({ from: null, tables: TABLES, credit: Infinity }, (event) => {
    if (event.kind === "reset") held.clear();
    if (event.kind === "rows") fold(held, event.rows);
  });
  while (publisher.hasWork()) publisher.step();
  return held;
}

function fold(held: typeof seen, rows: readonly RowChange[]): typeof seen {
  for (const { table, key, row } of rows) {
    if (row === null) held.delete(`${table} ${key.join()}`);
    else held.set(`${table} ${key.join()}`, row);
  }
  return held;
}

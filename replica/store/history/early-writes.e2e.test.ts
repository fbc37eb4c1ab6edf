/** Tests that the writes of an empty database or an old copy take effect, on real stores. */
import { copyFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "vitest";
import { protect } from "#model/settings/protected-settings.ts";
import { ntp64ToUnixMs } from "../../core/hlc.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { repair, startEpochs, syncFrom } from "../collection/collection-fixture.ts";
import { rowsOf, SMALL_SCHEMA, StoreFolder, TS, write } from "../store-fixture.ts";
import type { Store } from "../store.ts";
import type { MachineDocument } from "../write/objects.ts";
import { writeHistory } from "./history-state.ts";

const LATER = TS + (10n << 32n);
const COPY_START = LATER + (1_000n << 32n);
const KEEPS_RULE = {
  app: "shop",
  unsettled: { survivors: [{ settings: expect.stringContaining("ip_allow") as string }] },
};
const PROTECTED = JSON.stringify(protect({ ip_allow: ["192.0.2.0/24"] }, ["ip_allow"]));

let folder: StoreFolder;
/** A host's database before it is wiped or rolled back, and another member. */
let original: Store;
let peer: Store;
beforeEach(() => {
  folder = new StoreFolder();
  [original, peer] = [open("original"), open("peer", "peer")];
  for (const store of [original, peer]) startEpochs(store, 1);
});
afterEach(() => folder.remove());

test("a wiped host's machine replaces the old one as a whole, and a deleted ID can be used again", () => {
  original.putObject(
    "machines",
    machine("moved", { web: "10.0.0.9:80", admin: "10.0.0.9:81" }),
    TS,
  );
  original.putObject("machines", machine("reused", { web: "10.0.0.9:80" }), TS);
  original.deleteObject("machines", "reused", TS);
  const wiped = startEmpty();
  for (const id of ["moved", "reused"])
    wiped.putObject("machines", machine(id, { web: "10.0.0.1:80" }), TS);
  expect(meet(wiped)).toEqual([]);
  expect(rowsOf(peer, "SELECT machine_id, name, address FROM services ORDER BY 1")).toEqual([
    ["moved", "web", "10.0.0.1:80"],
    ["reused", "web", "10.0.0.1:80"],
  ]);
});

test("a wiped host's delete also removes the services that it had not received", () => {
  original.putObject("machines", machine("m", { web: "10.0.0.9:80" }), TS);
  const wiped = startEmpty();
  syncFrom(wiped, original);
  original.putObject("machines", machine("m", { web: "10.0.0.9:80", admin: "10.0.0.9:81" }), TS);
  wiped.deleteObject("machines", "m", TS);
  expect(meet(wiped)).toEqual([]);
  expect(rowsOf(peer, "SELECT id FROM machines UNION SELECT name FROM services")).toEqual([]);
});

test("a wiped host's SQL insert takes effect after a repair has removed it for an older tombstone", () => {
  write(original, "INSERT INTO k VALUES ('missed')");
  syncFrom(peer, original);
  startEpochs(peer, 3);
  write(peer, "INSERT INTO t (id) VALUES ('x')");
  write(peer, "DELETE FROM t");
  const wiped = startEmpty();
  write(wiped, "INSERT INTO t (id, a) VALUES ('x', 'new')");
  repair(wiped, peer);
  expect(rowsOf(wiped, "SELECT a FROM t")).toEqual([]);
  meet(wiped);
  expect(rowsOf(peer, "SELECT a FROM t")).toEqual([["new"]]);
});

test.each([
  ["another host owns", () => peer, undefined],
  ["another customer's app has", () => original, { expected: { appId: "thief" } }],
])("a wiped host cannot take a hostname that %s", (_, owner, conditions) => {
  owner().putObject("hostnames", { id: "shop.example", appId: "shop" }, TS);
  const wiped = startEmpty();
  wiped.putObject("hostnames", { id: "shop.example", appId: "thief" }, TS, conditions);
  expect(meet(wiped)).toEqual(['hostnames "shop.example"']);
  for (const store of [wiped, peer]) {
    expect(rowsOf(store, "SELECT app_id FROM hostnames")).toEqual([["shop"]]);
  }
});

test.each([
  ["is added to the app's other settings", '{"via":false}', [], { via: false }],
  ["is rejected if it would replace a setting", '{"ip_allow":["0.0.0.0/0"]}', ['patch "shop"'], {}],
])("a wiped host's patch %s", (_, after, rejected, added) => {
  original.putObject("apps", { id: "shop", name: "", settings: PROTECTED }, TS);
  const wiped = startEmpty();
  wiped.putObject("machines", machine("m", { web: "10.0.0.1:80" }), TS);
  wiped.patchApp("shop", { before: null, after }, TS);
  expect(meet(wiped)).toEqual(rejected);
  const settings = peer.objects.get("apps", "shop")?.settings ?? "";
  expect(JSON.parse(settings)).toEqual({ ...JSON.parse(PROTECTED), ...added });
});

test("a wiped host's rejected writes leave another host's rows intact, even if their values would win", () => {
  // Rows from before collection started have the same causal length as the wiped host's.
  peer = open("early", "peer");
  peer.putObject("machines", machine("m", { web: "10.0.0.1:80" }), TS);
  peer.putObject("hostnames", { id: "shop.example", appId: "shop" }, TS);
  const wiped = startEmpty();
  wiped.putObject(
    "machines",
    { ...machine("m", { web: "10.0.0.9:80", extra: "10.0.0.9:81" }), appId: "zz" },
    TS,
  );
  wiped.putObject("hostnames", { id: "shop.example", appId: "zz" }, TS);
  wiped.deleteObject("hostnames", "shop.example", TS);
  expect(meet(wiped)).toEqual(['machines "m"', 'hostnames "shop.example"']);
  for (const store of [wiped, peer]) {
    expect(store.objects.get("machines", "m")).toMatchObject(machine("m", { web: "10.0.0.1:80" }));
    expect(store.objects.get("hostnames", "shop.example")).toMatchObject({ appId: "shop" });
  }
});

test("a former standalone edge neither deletes nor takes the cluster's objects with its own names", () => {
  for (const id of ["deleted", "live"]) peer.putObject("hostnames", { id, appId: "shop" }, TS);
  const lone = open("lone", "lone");
  lone.early.start(true);
  startEpochs(lone, 5, 60_000);
  for (const id of ["deleted", "live", "own"]) lone.putObject("hostnames", { id, appId: "zz" }, TS);
  lone.deleteObject("hostnames", "deleted", TS);
  lone.close();
  const joined = open("lone", "lone");
  joined.early.start(false);
  expect(meet(joined)).toEqual(['hostnames "live"']);
  for (const store of [joined, peer]) {
    const rows = rowsOf(store, "SELECT hostname, app_id FROM hostnames ORDER BY 1");
    expect(rows).toEqual([
      ["deleted", "shop"],
      ["live", "shop"],
      ["own", "zz"],
    ]);
  }
});

test("a repeated write does not remove an access rule that the wiped host had never seen", () => {
  original.putObject("apps", { id: "shop", name: "", settings: PROTECTED }, TS);
  const wiped = startEmpty();
  wiped.putObject("apps", { id: "shop", name: "", settings: "{}" }, TS);
  meet(wiped);
  peer.actOnObject({ kind: "sweepGuards" }, TS);
  expect(peer.objects.sweep.contestedApps()).toMatchObject([KEEPS_RULE]);
});

test("the cluster reports an access rule that a former standalone edge has for its public app", () => {
  peer.putObject("apps", { id: "shop", name: "", settings: "{}" }, TS);
  const lone = open("lone", "lone");
  lone.early.start(true);
  for (const settings of ["{}", PROTECTED])
    lone.putObject("apps", { id: "shop", name: "", settings }, TS);
  lone.close();
  const joined = open("lone", "lone");
  joined.early.start(false);
  expect(meet(joined)).toEqual(['apps "shop"']);
  joined.actOnObject({ kind: "sweepGuards" }, TS);
  syncFrom(peer, joined);
  peer.actOnObject({ kind: "sweepGuards" }, TS);
  expect(peer.objects.sweep.contestedApps()).toMatchObject([KEEPS_RULE]);
});

test("a former standalone edge's rejected allow list does not compete with the cluster's", () => {
  const settings = JSON.stringify({
    required_regions: ["needs:ip_allow"],
    ip_allow: ["192.0.2.0/24"],
  });
  peer.putObject("apps", { id: "shop", name: "", settings }, TS);
  const lone = open("lone", "lone");
  lone.early.start(true);
  lone.putObject("apps", { id: "shop", name: "", settings: PROTECTED }, TS);
  lone.close();
  const joined = open("lone", "lone");
  joined.early.start(false);
  expect(meet(joined)).toEqual(['apps "shop"']);
  expect(peer.objects.get("apps", "shop")).toMatchObject({ settings });
  expect(peer.objects.get("apps", "shop")).not.toHaveProperty("unsettled");
});

test("a wiped host's additions to the block list keep the cluster's entries", () => {
  const block = (store: Store, address: string) =>
    store.actOnObject({ kind: "blockList", change: { add: [address], remove: [] } }, TS);
  block(original, "192.0.2.1");
  const wiped = startEmpty();
  block(wiped, "192.0.2.2");
  meet(wiped);
  expect(rowsOf(peer, "SELECT settings FROM apps").join()).toMatch(/192\.0\.2\.1.*192\.0\.2\.2/);
});

test("an old copy's PUT takes effect even though it changed nothing locally", () => {
  const put = (store: Store, id: string, web: string) =>
    store.putObject("machines", machine(id, { web }), TS);
  for (const id of ["changed", "deleted", "untouched"]) put(original, id, "10.0.0.1:80");
  const rollBack = snapshot();
  for (const id of ["changed", "untouched"]) put(original, id, "10.0.0.2:80");
  original.deleteObject("machines", "deleted", TS);
  const copy = rollBack((store) => {
    for (const id of ["changed", "deleted"]) expect(put(store, id, "10.0.0.1:80")).toBeNull();
  });
  meet(copy);
  expect(rowsOf(peer, "SELECT machine_id, address FROM services ORDER BY 1")).toEqual([
    ["changed", "10.0.0.1:80"],
    ["deleted", "10.0.0.1:80"],
    ["untouched", "10.0.0.2:80"],
  ]);
});

test("an old copy's update changes only its columns, and does not bring back a deleted row", () => {
  write(
    original,
    "INSERT INTO t (id, a, b) VALUES ('kept', 0, ''), ('deleted', 0, ''), ('again', 0, '')",
  );
  const rollBack = snapshot();
  for (const a of [1n, 2n]) write(original, "UPDATE t SET a = ?, b = 'lost'", a);
  write(original, "DELETE FROM t WHERE id <> 'kept'");
  write(original, "INSERT INTO t (id) VALUES ('again')");
  const copy = rollBack((store) => {
    write(store, "UPDATE t SET a = 'latest'");
    write(store, "DELETE FROM t WHERE id = 'again'");
  });
  meet(copy);
  expect(rowsOf(peer, "SELECT * FROM t")).toEqual([["kept", "latest", "lost"]]);
  expect(copy.checkBookkeeping().findings).toEqual([]);
  expect(copy.checkRows({ table: "t", afterKey: 0 }).findings).toEqual([]);
});

test.each([
  ["immediately", 0],
  ["after a restart", 1],
])(
  "an old copy that an equally old peer has confirmed repeats its writes if it is revealed %s",
  (_, restarts) => {
    const put = (store: Store, id: string, appId: string) =>
      store.putObject("hostnames", { id, appId }, LATER);
    const startCopy = snapshot((store) => {
      for (const id of ["again", "deleted"]) put(store, id, "old");
      write(store, "INSERT INTO t (id, a, b) VALUES ('again', 0, 'b'), ('updated', 0, 'b')");
      meet(store);
    });
    const beforeRollback = COPY_START - (1n << 32n);
    for (const id of ["again", "deleted"]) original.deleteObject("hostnames", id, beforeRollback);
    put(original, "unseen", "old");
    original.transact([{ sql: "DELETE FROM t" }], beforeRollback);
    const work = (copy: Store): void => {
      copy.shareOwnVersions(1, COPY_START);
      expect(copy.early.repeat(COPY_START).isDone).toBe(true);
      put(copy, "again", "new");
      copy.deleteObject("hostnames", "unseen", COPY_START);
      write(copy, "INSERT INTO t (id, a) VALUES ('again', 1) ON CONFLICT DO UPDATE SET a = 1");
      write(copy, "UPDATE t SET a = 1 WHERE id = 'updated'");
      for (let run = 0; run < restarts; run += 1) copy.early.start(false);
    };
    meet(startCopy(work, COPY_START), COPY_START);
    expect(rowsOf(peer, "SELECT hostname, app_id FROM hostnames")).toEqual([["again", "new"]]);
    expect(rowsOf(peer, "SELECT * FROM t")).toEqual([["again", 1n, "b"]]);
  },
);

test("a repair keeps the PUT that an old copy has sent after the fork, but not those from before it", () => {
  const put = (store: Store, id: string, appId: string) =>
    store.putObject("hostnames", { id, appId }, LATER);
  const startCopy = snapshot((store) => {
    for (const id of ["again", "deleted"]) put(store, id, "old");
    writeHistory(store.connection, "early_started_at", String(TS));
    meet(store);
  });
  const beforeRollback = COPY_START - (1n << 32n);
  for (const id of ["again", "deleted"]) original.deleteObject("hostnames", id, beforeRollback);
  const { actorId, ledger } = original;
  syncFrom(peer, original);
  startEpochs(peer, 3);
  const copy = startCopy((store) => {
    store.shareOwnVersions(1, COPY_START);
    put(store, "again", "new");
    const [end, source] = [store.ledger.bookkeeping.head(actorId), { actorId, address: "" }];
    expect(ledger.bookkeeping.head(actorId)).toBeGreaterThan(end);
    const forkUnixMs = ntp64ToUnixMs(beforeRollback);
    store.requestNewIdentity(end - 1, { actorId, start: end, end, source, forkUnixMs });
  }, COPY_START);
  repair(copy, peer);
  meet(copy, COPY_START);
  expect(rowsOf(peer, "SELECT hostname, app_id FROM hostnames")).toEqual([["again", "new"]]);
});

test("an old copy repeats its PUT although a peer returns that same write under the former ID", () => {
  const startCopy = snapshot();
  for (const web of ["10.0.0.8:80", "10.0.0.9:80"])
    original.putObject("machines", machine("m", { web }), LATER);
  const { actorId } = original;
  syncFrom(peer, original);
  const addresses = { admin: "10.0.0.1:81", web: "10.0.0.1:80" };
  const copy = startCopy((store) => {
    const start = store.ledger.bookkeeping.head(actorId) + 1;
    store.shareOwnVersions(1, COPY_START);
    for (const id of ["a", "b"]) store.putObject("hostnames", { id, appId: "shop" }, COPY_START);
    store.putObject("machines", machine("m", addresses), COPY_START);
    syncFrom(peer, store);
    const [source, forkUnixMs] = [{ actorId, address: "" }, ntp64ToUnixMs(LATER)];
    store.requestNewIdentity(start - 1, { actorId, start, end: start + 2, source, forkUnixMs });
  }, COPY_START);
  meet(copy, COPY_START + (1n << 32n));
  const services = rowsOf(peer, "SELECT name, address FROM services ORDER BY 1");
  expect(services).toEqual(Object.entries(addresses));
});

test("a replica stores no further writes after it has stopped recording", () => {
  const store = startEmpty();
  meet(store);
  const countAfterPut = (id: string) => {
    store.putObject("hostnames", { id, appId: "shop" }, TS);
    return store.connection.prepare("SELECT count(*) FROM __patina_early_objects").pluck().get();
  };
  expect(countAfterPut("first")).toBe(1n);
  store.early.stopRecording();
  expect(countAfterPut("second")).toBe(0n);
});

test("the owner rule accepts the rows of both IDs of an old copy", () => {
  const copy = snapshot()(() => {});
  const node = { id: "host", actorId: copy.actorId, region: "", kind: "worker", address: "" };
  copy.putObject("nodes", { ...node, latitude: null, longitude: null }, TS);
  expect(rowsOf(copy, "SELECT id FROM nodes WHERE kind = 'actor' ORDER BY id").flat()).toEqual(
    [original, copy].map(({ actorId }) => `actor/${actorId}/host`).toSorted(),
  );
});

test("an early write does not replace a change that another host made after seeing it", () => {
  original.putObject("machines", machine("m", { web: "10.0.0.9:80" }), TS);
  write(original, "INSERT INTO t (id, a) VALUES ('x', 'old')");
  const wiped = startEmpty();
  wiped.putObject("machines", machine("m", { web: "10.0.0.1:80" }), TS);
  write(wiped, "INSERT INTO t (id, a) VALUES ('x', 'early')");
  wiped.shareOwnVersions(1, LATER);
  syncFrom(wiped, original);
  syncFrom(peer, original);
  peer.deleteObject("machines", "m", LATER, { takeOverFrom: "host" });
  peer.transact([{ sql: "UPDATE t SET a = 'newer'" }], LATER);
  meet(wiped);
  expect([peer.objects.get("machines", "m"), rowsOf(peer, "SELECT a FROM t")]).toEqual([
    null,
    [["newer"]],
  ]);
});

test.each([
  ["an update", "UPDATE t SET a = 'old' WHERE id = 'x'"],
  ["an upsert", "INSERT INTO t (id, a) VALUES ('x', 'old') ON CONFLICT DO UPDATE SET a = 'old'"],
  [
    "a conditional upsert",
    "INSERT INTO t (id, a) VALUES ('x', 'old') ON CONFLICT DO UPDATE SET a = excluded.a WHERE a <> excluded.a",
  ],
])("%s that sets an older value waits until the overwritten write is repeated", (_, sql) => {
  write(original, "INSERT INTO t (id, a) VALUES ('x', 0), ('y', 0), ('same', 0)");
  write(original, "UPDATE t SET a = 'old'");
  const wiped = startEmpty();
  const writeEarly = (text: string) => wiped.transact([{ sql: text }], TS, 0, "incomplete");
  writeEarly("INSERT INTO t (id, a) VALUES ('x', 'first'), ('y', 'first'), ('same', 'old')");
  wiped.shareOwnVersions(1, LATER);
  syncFrom(wiped, original);
  expect(() => writeEarly(sql)).toThrow(expect.objectContaining({ code: "STORE_INCOMPLETE" }));
  writeEarly(sql.replace("'x'", "'same'"));
  writeEarly(sql.replace("'x'", "'y'").replaceAll("'old'", "'second'"));
  meet(wiped);
  write(wiped, sql);
  syncFrom(peer, wiped);
  expect(rowsOf(peer, "SELECT a FROM t ORDER BY id").flat()).toEqual(["old", "old", "second"]);
});

test("early writes survive a restart between the merge and their repetition", () => {
  original.putObject("machines", machine("m", { web: "10.0.0.9:80" }), TS);
  const wiped = startEmpty();
  wiped.putObject("machines", machine("m", { web: "10.0.0.1:80" }), TS);
  wiped.shareOwnVersions(1, LATER);
  syncFrom(wiped, original);
  wiped.close();
  meet(startEmpty());
  expect(rowsOf(peer, "SELECT address FROM services")).toEqual([["10.0.0.1:80"]]);
});

test("a copy that was made before its original had caught up does not repeat writes that were superseded since", () => {
  const startCopy = snapshot((store) => {
    for (const id of ["deleted", "moved", "again"])
      store.putObject("machines", machine(id, { web: "10.0.0.1:80" }), LATER);
  });
  for (const id of ["deleted", "again"]) original.deleteObject("machines", id, LATER);
  original.putObject("machines", machine("moved", { web: "10.0.0.2:80" }), LATER);
  meet(
    startCopy((copy) =>
      copy.putObject("machines", machine("again", { web: "10.0.0.1:80" }), LATER),
    ),
  );
  expect(rowsOf(peer, "SELECT machine_id, address FROM services ORDER BY 1")).toEqual([
    ["again", "10.0.0.1:80"],
    ["moved", "10.0.0.2:80"],
  ]);
});

test("a copy that was made before its original had a peer does not repeat writes that the original has superseded", () => {
  const startCopy = snapshot(
    (store) => {
      for (const id of ["deleted", "moved"]) store.putObject("hostnames", { id, appId: "old" }, TS);
      write(store, "INSERT INTO t (id, a) VALUES ('x', 'old')");
    },
    { isShared: false },
  );
  const muchLater = LATER + (1_000n << 32n);
  original.deleteObject("hostnames", "deleted", muchLater);
  original.putObject("hostnames", { id: "moved", appId: "new" }, muchLater);
  original.transact([{ sql: "DELETE FROM t" }], muchLater);
  meet(startCopy(() => {}));
  expect(rowsOf(peer, "SELECT hostname, app_id FROM hostnames UNION SELECT id, a FROM t")).toEqual([
    ["moved", "new"],
  ]);
});

test("a wiped first host's delete of an object that it does not have yet takes effect", () => {
  original.putObject("hostnames", { id: "shop.example", appId: "shop" }, TS);
  const wiped = startEmpty();
  expect(wiped.deleteObject("hostnames", "shop.example", TS).existed).toBe(false);
  expect([meet(wiped), rowsOf(peer, "SELECT * FROM hostnames")]).toEqual([[], []]);
});

test("a replica that is not complete rejects exactly the SQL that depends on rows it may lack", () => {
  const store = startEmpty();
  const statesThatReject = (sql: string): string[] =>
    (["incomplete", "unconfirmed", "alone"] as const).filter((state) => {
      for (const table of ["t", "k"]) write(store, `DELETE FROM ${table}`);
      write(store, "INSERT INTO t (id, a) VALUES ('here', 0)");
      try {
        store.transact([{ sql }], TS, 0, state);
        return false;
      } catch (error) {
        expect([error, rowsOf(store, "SELECT id, a FROM t")]).toMatchObject([
          { code: "STORE_INCOMPLETE" },
          [["here", 0n]],
        ]);
        return true;
      }
    });
  const expected = {
    "INSERT INTO t (id) VALUES ('delete')": [],
    "INSERT INTO t (id) VALUES ('here') ON CONFLICT (id) DO UPDATE SET a = t.a + 1": ["incomplete"],
    "INSERT INTO t (id) VALUES ('new') ON CONFLICT DO UPDATE SET b = coalesce(excluded.b, b)": [
      "incomplete",
    ],
    "INSERT INTO t (id) VALUES ('new') ON CONFLICT DO UPDATE SET a = 1 WHERE a < excluded.a": [
      "incomplete",
    ],
    "INSERT INTO t (id) VALUES ('new') ON CONFLICT DO UPDATE SET a = excluded.a, b = 'a'": [],
    "INSERT INTO t (id) VALUES ('new') ON CONFLICT DO UPDATE SET a = 1 WHERE t.a <> excluded.a": [],
    "INSERT OR IGNORE INTO t (id) VALUES ('here')": [],
    "UPDATE t SET a = 1 WHERE id = 'here' AND a = 0": [],
    "delete from \"T\" where t.id = 'here'": [],
    "INSERT OR IGNORE INTO t (id) VALUES ('new')": ["incomplete"],
    "INSERT INTO k SELECT id FROM t": ["incomplete"],
    "DELETE FROM t": ["incomplete"],
    "DELETE FROM t WHERE id >= 'here'": ["incomplete"],
    "UPDATE OR REPLACE t SET a = 1 WHERE id = 'here' OR a = 2": ["incomplete"],
    "DELETE FROM t WHERE id = 'missing'": ["incomplete", "unconfirmed"],
    "WITH x AS (SELECT 2 AS n) UPDATE main.t SET a = 1 WHERE a IN x": ["incomplete", "unconfirmed"],
  };
  expect(
    Object.fromEntries(Object.keys(expected).map((sql) => [sql, statesThatReject(sql)])),
  ).toEqual(expected);
});

test("after a restart, early writes that a peer has seen and deleted do not return through a repair", () => {
  write(original, "INSERT INTO k VALUES ('missed')");
  const wiped = startEmpty();
  wiped.shareOwnVersions(1, TS);
  wiped.putObject("hostnames", { id: "shop.example", appId: "shop" }, TS);
  write(wiped, "INSERT INTO t (id, a) VALUES ('x', 'early')");
  for (const store of [original, wiped]) syncFrom(peer, store);
  wiped.close();
  peer.deleteObject("hostnames", "shop.example", LATER, { takeOverFrom: "host" });
  write(peer, "DELETE FROM t");
  startEpochs(peer, 3);
  const restarted = startEmpty();
  repair(restarted, peer);
  meet(restarted);
  expect(rowsOf(peer, "SELECT id FROM t UNION SELECT hostname FROM hostnames")).toEqual([]);
});

function open(name: string, nodeId = "host"): Store {
  const own = readSchemaFolder(`${import.meta.dirname}/../../schema`);
  const schemaFiles = [...own.map((file) => ({ ...file, isOwn: true })), ...SMALL_SCHEMA];
  return folder.open(name, { schemaFiles, nodeId });
}

function startEmpty(): Store {
  const store = open("wiped");
  store.early.start(false);
  return store;
}

/**
 * Copies `original`, after it has caught up or has made `earlyWrites`. The returned function starts the
 * copy, lets it write, and gives it a new ID.
 */
function snapshot(
  earlyWrites?: (store: Store) => void,
  { isShared = true } = {},
): (work: (copy: Store) => void, startTs?: bigint) => Store {
  original.early.start(false);
  if (earlyWrites === undefined) meet(original);
  else {
    if (isShared) original.shareOwnVersions(1, LATER);
    earlyWrites(original);
  }
  original.close();
  for (const suffix of ["", ".run"]) {
    copyFileSync(folder.options("original").path + suffix, folder.options("copy").path + suffix);
  }
  original = open("original");
  return (work, startTs) => {
    const copy = open("copy");
    const sharedHead = copy.early.start(false);
    if (startTs !== undefined) writeHistory(copy.connection, "early_started_at", String(startTs));
    work(copy);
    copy.requestNewIdentity(sharedHead);
    copy.close();
    const renewed = open("copy");
    renewed.early.start(false);
    return renewed;
  };
}

/** Lets a store catch up with the cluster and repeat its early writes. Returns the rejected ones. */
function meet(store: Store, ts = LATER): string[] {
  syncFrom(peer, original);
  store.shareOwnVersions(1, ts);
  syncFrom(store, peer);
  const rejected: string[] = [];
  for (let step = store.early.repeat(ts); !step.isDone; step = store.early.repeat(ts)) {
    if (step.rejected !== null) rejected.push(step.rejected.write);
  }
  syncFrom(peer, store);
  return rejected;
}

function machine(id: string, addresses: Readonly<Record<string, string>>): MachineDocument {
  const limits = { protocol: "http", softLimit: 0, hardLimit: 0 };
  const services = Object.entries(addresses).map(([name, address]) => ({
    name,
    address,
    ...limits,
  }));
  return { id, appId: "shop", region: "ams", state: "started", services, checks: [] };
}

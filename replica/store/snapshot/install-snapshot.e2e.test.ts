/** Creates, prepares and installs snapshots on real stores, without a network. */
import { copyFileSync, cpSync, createReadStream, existsSync, mkdirSync } from "node:fs";
import { closeSync, openSync, readFileSync, renameSync, rmSync, writeSync } from "node:fs";
import Database from "better-sqlite3";
import { afterEach, beforeEach, expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { unpackCheckpoint } from "../../checkpoints/checkpoint-file.ts";
import { NO_LINEAGE } from "../../core/collection/lineage.ts";
import { packKey } from "../../core/wire/packed-key.ts";
import { joinPaths } from "../../database/join-files.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import { createSnapshot, prepareSnapshot } from "../../snapshots/snapshot-file.ts";
import { repair, run, startEpochs, syncFrom } from "../collection/collection-fixture.ts";
import { rowsOf, SMALL_SCHEMA, StoreFolder, TS, write } from "../store-fixture.ts";
import type { Store, StoreOptions } from "../store.ts";
import type { MachineDocument } from "../write/objects.ts";
import { installSnapshot } from "./install-snapshot.ts";
import { readSnapshotFacts } from "./snapshot-facts.ts";
import { readColumnsByTable } from "./snapshot-tables.ts";
import { toOriginRow } from "../write/origins.ts";

const LATER = TS + (10n << 32n);
const OWN_SCHEMA = readSchemaFolder(`${import.meta.dirname}/../../schema`);
const SCHEMA = [...OWN_SCHEMA.map((file) => ({ ...file, isOwn: true })), ...SMALL_SCHEMA];

let folder: StoreFolder;
let peer: Store;
/** The schema of the new host. */
let schemaFiles: StoreOptions["schemaFiles"];
beforeEach(() => {
  folder = new StoreFolder();
  schemaFiles = SCHEMA;
  peer = folder.open("peer", { schemaFiles });
});
afterEach(() => folder.remove());

test.each([1, 2, 3, 4])(
  "random early writes have the same result with a snapshot as with sync (seed %i)",
  async (seed) => {
    const results = [];
    for (const hasSnapshot of [false, true]) {
      folder.remove();
      folder = new StoreFolder();
      const prng = createPrng(seed);
      peer = folder.open("peer", { schemaFiles });
      const former = folder.open("former", { schemaFiles, nodeId: "host" });
      if (seed % 2 === 0) for (const store of [peer, former]) startEpochs(store, 1);
      for (let count = 0; count < 30; count += 1) {
        writeRandomly(prng.below(4) === 0 ? peer : former, prng);
        syncFrom(peer, former);
        syncFrom(former, peer);
      }
      let host = startHost();
      for (let count = 0; count < 15; count += 1) writeRandomly(host, prng);
      host.shareOwnVersions(1, LATER);
      if (seed % 4 < 2) host.early.stopWithdrawing();
      if (hasSnapshot) host = await join(host);
      const rejected = catchUp(host);
      expect(contentsOf(host)).toEqual(contentsOf(peer));
      expect(host.checkBookkeeping().findings).toEqual([]);
      results.push({ rejected: rejected.toSorted(), contents: contentsOf(host) });
    }
    expect(results[1]).toEqual(results[0]);
  },
);

test("a machine that is deleted during the transfer leaves no service, even if the snapshot has updated it", async () => {
  const former = folder.open("former", { schemaFiles, nodeId: "host" });
  const moveTo = (address: string): void => {
    const services = [{ name: "web", address, protocol: "http", softLimit: 0, hardLimit: 0 }];
    const machine = { id: "m", appId: "a", region: "r", state: "started", services, checks: [] };
    former.putObject("machines", machine, TS);
    syncFrom(peer, former);
  };
  const before = startHost();
  before.shareOwnVersions(1, LATER);
  moveTo("10.0.0.1:80");
  syncFrom(before, peer);
  moveTo("10.0.0.2:80");
  before.deleteObject("machines", "m", TS);
  expect(catchUp(await join(before))).toEqual([]);
  expect(contentsOf(peer).flat()).toEqual([]);
});

test("the new host keeps its ID and its local tables, and numbers its next write after its earlier ones", async () => {
  write(peer, "INSERT INTO t (id) VALUES ('cluster')");
  const before = startHost();
  write(before, "INSERT INTO t (id) VALUES ('own')");
  const origin = {
    kind: "apps",
    id: "a",
    claim: { source: "s", unit: "u", digest: "d" },
    names: [],
  } as const;
  before.saveOrigins([toOriginRow(origin)]);
  const host = await join(before);
  expect([host.actorId, host.needsVersionRecovery]).toEqual([before.actorId, false]);
  expect(host.databaseId).not.toBe(before.databaseId);
  expect(host.readOrigins()).toEqual([origin]);
  expect(write(host, "INSERT INTO t (id) VALUES ('next')")).toMatchObject([{ version: 2 }]);
  expect(idsOf(host)).toEqual(["cluster", "next", "own"]);
  expect(isReplaceable(host)).toBe(false);
});

test("a snapshot contains no byte of its source's local tables or deleted rows", async () => {
  const secret = "TOP-SECRET";
  peer.saveOrigins([
    toOriginRow({
      kind: "apps",
      id: secret,
      claim: { source: "s", unit: "u", digest: "" },
      names: [],
    }),
  ]);
  peer.connection.exec(
    `CREATE TABLE later_feature ("${secret}"); CREATE VIEW v AS SELECT '${secret}'`,
  );
  for (const length of [1, 1_000, 20_000]) {
    peer.connection.prepare("INSERT INTO later_feature VALUES (?)").run(secret.repeat(length));
    write(peer, "INSERT INTO t (id, a) VALUES (?, ?)", `row${length}`, secret.repeat(length));
  }
  peer.connection.exec(`INSERT INTO __patina_state VALUES ('key', '${secret}')`);
  write(peer, "UPDATE t SET a = 'public'");
  const bytes = readFileSync(await receive());
  expect([
    bytes.includes("public"),
    bytes.includes(secret),
    bytes.includes(peer.databaseId),
  ]).toEqual([true, false, false]);
});

test("a kill at any step of the installation leaves the host's database complete", async () => {
  write(peer, "INSERT INTO t (id) VALUES ('cluster')");
  const host = startHost();
  write(host, "INSERT INTO t (id) VALUES ('own')");
  await stage(host);
  const disks: string[] = [];
  const copyDisk = (): void => {
    const disk = new StoreFolder();
    cpSync(folder.path, disk.path, { recursive: true });
    disks.push(disk.path);
  };
  expect(installSnapshot(hostOptions(), { progressed: copyDisk, applied: copyDisk })).toEqual({
    problem: null,
  });
  expect(disks.length).toBeGreaterThan(3);
  for (const disk of disks) {
    const path = `${disk}/host.db`;
    expect(installSnapshot({ ...hostOptions(), path }, {})).toBeNull();
    const restarted = folder.open("host", { ...hostOptions(), path });
    expect([idsOf(restarted), restarted.needsVersionRecovery, isReplaceable(restarted)]).toEqual([
      ["own"],
      false,
      true,
    ]);
    expect(existsSync(joinPaths(path).folder)).toBe(false);
    restarted.close();
    rmSync(disk, { recursive: true });
  }
});

test.each([
  ["has withheld its versions keeps withholding them", false, [0, true]],
  ["has sent its versions does not withdraw them", true, [1, false]],
])("after an interrupted transfer, a host that %s", (_, hasSent, expected) => {
  const host = startHost();
  write(host, "INSERT INTO t (id) VALUES ('own')");
  host.shareOwnVersions(1, LATER);
  if (hasSent) host.early.stopWithdrawing();
  mkdirSync(joinPaths(hostOptions().path).folder);
  host.close();
  expect(installSnapshot(hostOptions(), {})).toBeNull();
  const { early } = folder.open("host", { schemaFiles });
  expect([early.start(false), early.isBlind]).toEqual(expected);
});

test("a staged snapshot is discarded if the database was not closed cleanly", async () => {
  const host = startHost();
  await stage(host);
  rmSync(`${hostOptions().path}.run`);
  expect(installSnapshot(hostOptions(), {})?.problem).toContain("interrupted");
});

test("a snapshot with versions that another copy of the database wrote is rejected, and sync takes over", async () => {
  const host = startHost();
  host.close();
  for (const suffix of ["", ".run"])
    copyFileSync(hostOptions().path + suffix, folder.options("twin").path + suffix);
  const twin = folder.open("twin", { schemaFiles });
  write(twin, "INSERT INTO t (id) VALUES ('twin')");
  syncFrom(peer, twin);
  const restarted = startHost();
  write(restarted, "INSERT INTO t (id) VALUES ('own')");
  await stage(restarted);
  expect(installSnapshot(hostOptions(), {})?.problem).toContain("this replica's ID");
  const after = startHost();
  expect([idsOf(after), isReplaceable(after)]).toEqual([["own"], false]);
});

test("a stale snapshot's deleted row is repaired, and the host's early write to its key survives", async () => {
  startEpochs(peer, 1);
  write(peer, "INSERT INTO t (id, a) VALUES ('deleted', 'old'), ('reused', 'old')");
  const host = startHost();
  write(host, "INSERT INTO t (id, a) VALUES ('reused', 'new'), ('own', 'new')");
  host.shareOwnVersions(1, LATER);
  host.early.stopWithdrawing();
  await stage(host);
  write(peer, "DELETE FROM t");
  startEpochs(peer, 4);
  const joined = install();
  repair(joined, peer);
  catchUp(joined);
  for (const store of [joined, peer])
    expect(rowsOf(store, "SELECT id, a FROM t ORDER BY 1")).toEqual([
      ["own", "new"],
      ["reused", "new"],
    ]);
});

test("a snapshot is rejected if the host has updated a row whose tombstone the source has collected", async () => {
  startEpochs(peer, 1);
  write(peer, "INSERT INTO t (id) VALUES ('deleted')");
  const host = startHost();
  syncFrom(host, peer);
  write(host, "UPDATE t SET a = 1");
  write(peer, "DELETE FROM t");
  startEpochs(peer, 4);
  await stage(host);
  expect(installSnapshot(hostOptions(), {})?.problem).toContain("may have deleted");
});

test("another host's version that only the new host has received is kept", async () => {
  const [host, other] = [startHost(), folder.open("other", { schemaFiles })];
  write(other, "INSERT INTO t (id) VALUES ('other')");
  syncFrom(host, other);
  expect(idsOf(await join(host))).toEqual(["other"]);
});

test("a snapshot keeps the proof that the winning write of an app has never seen its access rule", async () => {
  const other = folder.open("other", { schemaFiles });
  const put = (store: Store, settings: object) =>
    store.putObject("apps", { id: "shop", name: "", settings: JSON.stringify(settings) }, TS);
  put(other, { required_regions: ["needs:ip_allow"], ip_allow: [] });
  for (const via of [true, false]) put(peer, { via });
  syncFrom(peer, other);
  const host = await join(startHost());
  expect(host.actOnObject({ kind: "sweepGuards" }, TS).commit).toBeNull();
  expect(host.objects.get("apps", "shop")?.unsettled?.survivors).toMatchObject([
    { settings: expect.stringContaining("ip_allow") as string },
  ]);
});

test("a host with a newer schema merges the changes that the source has deferred", async () => {
  schemaFiles = [
    ...SCHEMA,
    { name: "u.sql", text: "CREATE TABLE u (id TEXT NOT NULL PRIMARY KEY, v)" },
  ];
  const writer = folder.open("writer", { schemaFiles });
  write(writer, "INSERT INTO u VALUES ('x', 'deferred')");
  syncFrom(peer, writer);
  expect(rowsOf(await join(startHost()), "SELECT v FROM u")).toEqual([["deferred"]]);
});

test("a copy inherits its source's incomplete versions, and does not vouch for its unconfirmed ones", async () => {
  const text = "CREATE TABLE u (id TEXT NOT NULL PRIMARY KEY, doc);";
  const writer = folder.open("writer", { schemaFiles: [...SCHEMA, { name: "u.sql", text }] });
  write(writer, "INSERT INTO u VALUES ('x', 'not JSON')");
  schemaFiles = [...SCHEMA, { name: "u.sql", text: `${text} CREATE INDEX i ON u (doc ->> 'a');` }];
  peer.applySchema(schemaFiles, TS);
  syncFrom(peer, writer);
  for (const id of ["first", "second"]) write(peer, "INSERT INTO k VALUES (?)", id);
  const { actorId } = peer;
  const lineage = { relatives: [actorId], unconfirmed: [{ actorId, start: 2, end: 2 }] };
  await stage(startHost(), { lineage });
  const host = install();
  expect(host.collectionStorage.truncatedVersions()).toEqual([
    { actorId: writer.actorId, version: 1 },
  ]);
  expect(host.collector.view.relatives).toEqual([actorId]);
  const queries = [1, 2].map((version) => ({
    table: "k",
    pk: packKey(["absent"]),
    witnesses: [{ actorId, version }],
  }));
  expect(run(host, "report", queries)?.map(({ witnesses }) => witnesses)).toEqual([1, 0]);
});

test("a host that has met an existing cluster does not become a new one through its source", async () => {
  const host = startHost();
  run(host, "setMode", "existing");
  expect([peer.collector.view.mode, (await join(host)).collector.view.mode]).toEqual([
    "new",
    "existing",
  ]);
});

test.each([
  ["a trigger", "CREATE TRIGGER x AFTER INSERT ON k BEGIN DELETE FROM t; END", "trigger x"],
  ["a local table", "CREATE TABLE __patina_origins (x)", "table __patina_origins"],
  ["an undeclared column", "ALTER TABLE t ADD COLUMN extra", "column t.extra"],
])("a received database with %s is rejected", async (_, sql, reason) => {
  const change = (path: string): void => void new Database(path).exec(sql).close();
  await expect(stage(startHost(), { change })).rejects.toThrow(reason);
});

test("a received database with a damaged page is rejected", async () => {
  write(peer, "INSERT INTO t (id) VALUES ('x')");
  const change = (path: string): void => {
    const database = new Database(path);
    const page = database
      .prepare("SELECT rootpage FROM sqlite_master WHERE name = 'k'")
      .pluck()
      .get();
    database.close();
    const file = openSync(path, "r+");
    writeSync(file, Buffer.alloc(100, 0xff), 0, 100, (Number(page) - 1) * 4_096);
    closeSync(file);
  };
  await expect(stage(startHost(), { change })).rejects.toThrow(/damaged|malformed/);
});

function hostOptions(): StoreOptions {
  return folder.options("host", { schemaFiles });
}

function startHost(): Store {
  const store = folder.open("host", { schemaFiles });
  store.early.start(false);
  return store;
}

/** Returns the path of the peer's unpacked snapshot. */
async function receive(): Promise<string> {
  const paths = joinPaths(hostOptions().path);
  mkdirSync(paths.folder);
  const [packed, received] = [`${paths.folder}/packed`, `${paths.folder}/received`];
  await createSnapshot({ source: folder.options("peer").path, target: packed, clusterId: 0 });
  await unpackCheckpoint({ bytes: createReadStream(packed), name: "it", target: received });
  return received;
}

/** Stages the peer's snapshot, and closes the host's store. */
async function stage(
  host: Store,
  { lineage = NO_LINEAGE, change = (_path: string): void => undefined } = {},
) {
  const path = await receive();
  change(path);
  const tables = readColumnsByTable(host.connection);
  prepareSnapshot({ store: { ...hostOptions(), path, actorId: host.actorId }, tables, lineage });
  renameSync(path, joinPaths(hostOptions().path).staged);
  host.close();
}

function install(): Store {
  expect(installSnapshot(hostOptions(), {})).toEqual({ problem: null });
  return startHost();
}

async function join(host: Store): Promise<Store> {
  expect(isReplaceable(host)).toBe(true);
  await stage(host);
  return install();
}

function isReplaceable({ connection, actorId, collector }: Store): boolean {
  return readSnapshotFacts(connection, { actorId, horizon: collector.horizon }).isReplaceable;
}

/** Syncs with the peer in both directions, and returns the early writes that were rejected. */
function catchUp(host: Store): string[] {
  host.shareOwnVersions(1, LATER);
  syncFrom(host, peer);
  const rejected: string[] = [];
  for (let step = host.early.repeat(LATER); !step.isDone; step = host.early.repeat(LATER)) {
    if (step.rejected !== null) rejected.push(step.rejected.write);
  }
  syncFrom(peer, host);
  return rejected;
}

/** Makes one write to one of a few keys. Every value is unique, so that no merge depends on an actor ID. */
function writeRandomly(store: Store, prng: Prng): void {
  const [id, value] = [`k${prng.below(4)}`, 1 + prng.below(60_000)];
  const service = { name: `s${prng.below(2)}`, address: `10.0.0.1:${value}`, protocol: "http" };
  const services = [{ ...service, softLimit: 0, hardLimit: 0 }];
  const machine: MachineDocument = {
    id,
    appId: `a${value}`,
    region: "r",
    state: "started",
    services,
    checks: [],
  };
  const writes = [
    () => store.putObject("machines", machine, TS),
    () => store.putObject("hostnames", { id, appId: `a${value}` }, TS),
    () => store.deleteObject("machines", id, TS),
    () => store.deleteObject("hostnames", id, TS),
    () =>
      write(
        store,
        "INSERT INTO t (id, a) VALUES (?, ?) ON CONFLICT DO UPDATE SET a = excluded.a",
        id,
        value,
      ),
    () => write(store, "DELETE FROM t WHERE id = ?", id),
    () =>
      store.actOnObject(
        { kind: "blockList", change: { add: [`192.0.2.${value % 250}`], remove: [] } },
        TS,
      ),
  ];
  try {
    prng.pick(writes)?.();
  } catch (error) {
    expect(error).toMatchObject({ code: "STORE_OWNER" });
  }
}

function contentsOf(store: Store): unknown[] {
  return [
    "SELECT id, app_id, node_id FROM machines",
    "SELECT machine_id, name, address FROM services",
    "SELECT hostname, app_id, node_id FROM hostnames",
    "SELECT id, settings FROM apps",
    "SELECT id, a FROM t",
  ].map((sql) => rowsOf(store, `${sql} ORDER BY 1, 2`));
}

function idsOf(store: Store): unknown[] {
  return rowsOf(store, "SELECT id FROM t ORDER BY 1").flat();
}

import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { protect } from "#model/settings/protected-settings.ts";
import { readSchemaFolder } from "../../database/schema-folder.ts";
import type { LocalCommit } from "../../types.ts";
import { apply, rowsOf, StoreFolder, TS } from "../store-fixture.ts";
import type { Store } from "../store.ts";

const schemaFiles = readSchemaFolder(join(import.meta.dirname, "../../schema"));
let folder: StoreFolder;
beforeEach(() => void (folder = new StoreFolder()));
afterEach(() => folder.remove());

test.each([false, true])(
  "an expiry deletes every row of a host, and none of another host (owner rule: %s)",
  (hasOwnerRule) => {
    const [edge, worker] = [open("edge", hasOwnerRule), open("w", hasOwnerRule)];
    share([protectApp(edge), ...publish(edge)], worker);
    const before = dump(edge);
    share(publish(worker), edge);
    expect(dump(edge).join()).toContain("@guard/app/machines/w-1/");
    expect(edge.hosts.change(expiryOf(worker), TS).machines).toBe(1);
    expect(dump(edge)).toEqual(before);
  },
);

test("an expiry changes nothing if a successor has the host's name", () => {
  const [edge, worker] = [open("edge"), open("w")];
  share(publish(worker), edge);
  expect(edge.hosts.change({ ...expiryOf(worker), actorId: edge.actorId }, TS).commit).toBeNull();
});

test("an expired host's apps stay valid under the owner rule, and its registration goes with them", () => {
  const [edge, worker] = [open("edge", true), open("w")];
  share([protectApp(worker), ...publish(worker)], edge);
  edge.hosts.change(expiryOf(worker), TS);
  const takeOver = { kind: "takeOver", objectKind: "apps", id: "app" } as const;
  expect(rowsOf(edge, "SELECT address FROM nodes")).toEqual([['{"retired":true}']]);
  // A take-over rejects an app whose writer is not registered.
  edge.actOnObject(takeOver, TS, { takeOverFrom: "w" });
  edge.hosts.change({ kind: "retire", name: "w", actors: [worker.actorId] }, TS);
  expect(rowsOf(edge, "SELECT id FROM nodes")).toEqual([]);
});

test("a renewal supersedes a concurrent expiry in either order, and keeps the check definitions", () => {
  const [edge, worker, other] = [open("edge"), open("w"), open("other")];
  const app = protectApp(edge);
  share([app], worker, other);
  share(publish(worker), edge, other);
  const [rows, machine] = [dump(worker), worker.objects.get("machines", "w-1")];
  const expiry = edge.hosts.change(expiryOf(worker), TS).commit;
  share([worker.hosts.change({ kind: "renew", name: "w" }, TS).commit], edge, other);
  share([expiry], worker, other);
  for (const store of [edge, worker, other]) expect(dump(store)).toEqual(rows);
  expect(worker.objects.get("machines", "w-1")).toEqual(machine);
});

test("a host's former addresses expire with its machines, and return in the same transaction", () => {
  const [edge, worker] = [open("edge"), open("w")];
  const sql = "INSERT INTO apps (id) VALUES ('settings/@grant/moved/w')";
  share([...publish(worker), worker.transact([{ sql }], TS).commit], edge);
  edge.hosts.change(expiryOf(worker), TS);
  expect(dump(edge)).toEqual([]);
  share([worker.hosts.change({ kind: "renew", name: "w" }, TS).commit], edge);
  expect(dump(edge)).toEqual(dump(worker));
});

test("a host's displacements expire in the same transaction as its machines", () => {
  const [edge, worker] = [open("edge"), open("w")];
  share(publish(worker), edge);
  edge.transact([{ sql: "INSERT INTO apps (id) VALUES ('settings/@grant/displaced/w')" }], TS);
  edge.hosts.change(expiryOf(worker), TS);
  expect(dump(edge)).toEqual([]);
});

test("deleting a restricted host's row deletes its leases and identity, but not its grant", () => {
  const [old, current] = [open("old"), open("current")];
  const sql =
    "INSERT INTO apps (id) VALUES ('settings/@grant/identity/r'), ('settings/@grant/host/r')";
  share([lease(old), old.transact([{ sql }], TS).commit], current);
  lease(current);
  current.deleteObject("nodes", "r", TS, { takeOverFrom: "r" });
  expect(rowsOf(current, "SELECT id FROM nodes UNION ALL SELECT id FROM apps")).toEqual([
    ["settings/@grant/host/r"],
  ]);
});

test("retiring a former member deletes its lease, although it wrote the restricted host's row", () => {
  const [old, current] = [open("old"), open("current")];
  share([lease(old)], current);
  lease(current);
  current.hosts.change({ kind: "retire", name: "r", actors: [old.actorId] }, TS);
  const ids = rowsOf(current, "SELECT id FROM nodes").flat().map(String);
  expect(ids.toSorted()).toEqual([`actor/${current.actorId}/r`, `actor/${R}/r`, "r"].toSorted());
});

test("a host that has taken a name deletes the registration of its predecessor, which wrote its row", () => {
  const [old, successor] = [open("w"), folder.open("successor", { schemaFiles, nodeId: "w" })];
  share(publish(old).slice(0, 2), successor);
  publish(successor);
  successor.hosts.change({ kind: "retire", name: "w", actors: [old.actorId] }, TS);
  const ids = rowsOf(successor, "SELECT id FROM nodes ORDER BY id").flat();
  expect(ids).toEqual([`actor/${successor.actorId}/w`, "w"]);
});

function open(name: string, hasOwnerRule = false): Store {
  return folder.open(name, { schemaFiles, hasOwnerRule, nodeId: name });
}

function protectApp(store: Store): LocalCommit | null {
  const settings = JSON.stringify(protect({ ip_allow: ["192.0.2.0/24"] }, ["ip_allow"]));
  return store.putObject("apps", { id: "app", name: "", settings }, TS);
}

function publish(store: Store): (LocalCommit | null)[] {
  const { nodeId: id, actorId } = store;
  const service = { name: "web", address: "192.0.2.1:80", protocol: "http" };
  const machine = {
    id: `${id}-1`,
    appId: "app",
    region: "ams",
    state: "started",
    version: "v1",
    services: [{ ...service, softLimit: 0, hardLimit: 0 }],
    checks: [{ service: "web", name: "up", status: "", definition: { type: "tcp" } as never }],
  };
  const stall = { sql: "INSERT INTO edge_stalls (node_id) VALUES (?)", params: [id] };
  return [
    store.hosted.putLease({ host: id, lease: "identity", node: null }, TS).commit,
    store.putObject("nodes", { ...NODE, id, actorId, kind: "worker" }, TS),
    store.putObject("machines", machine, TS),
    store.transact([stall], TS).commit,
  ];
}

function lease(member: Store): LocalCommit | null {
  const node = { ...NODE, id: "r", actorId: R, kind: "restricted" };
  return member.hosted.putLease({ host: "r", lease: "lease", node, identity: "signed" }, TS).commit;
}

function expiryOf({ nodeId: name, actorId }: Store) {
  return { kind: "expire", name, actorId } as const;
}

function share(commits: readonly (LocalCommit | null)[], ...stores: Store[]): void {
  for (const store of stores)
    apply(
      store,
      commits.flatMap((commit) => commit?.changesets ?? []),
    );
}

function dump(store: Store): string[] {
  return ["nodes", "apps", "machines", "services", "checks", "edge_stalls"]
    .flatMap((table) => rowsOf(store, `SELECT * FROM ${table}`).map((row) => String(row)))
    .toSorted();
}

const NODE = { region: "ams", latitude: null, longitude: null, address: "192.0.2.1:8787" };
const R = "00000000-0000-8000-8000-000000000001";

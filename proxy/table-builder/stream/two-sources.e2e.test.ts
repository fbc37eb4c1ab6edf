/**
 * Tests a routing table that is fed by two databases, using real stores, change streams and
 * snapshots.
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { isStoreClosed } from "#replica/store/errors.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import { startStore } from "#replica/store/thread/store-thread.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { attachLoop } from "#watchdog/watchdog.ts";
import { configFile } from "../../config/config.ts";
import { PROXY_METRICS } from "../../data-plane/metrics.ts";
import { loadFirstImage } from "../saved-table/first-image.ts";
import { TableWorker } from "../table-worker.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-two-sources-"));
const closers: (() => Promise<void>)[] = [];
const closeByName = new Map<string, () => Promise<void>>();

afterEach(async () => {
  for (const close of closers.splice(0).toReversed()) await close();
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("after a restart, both databases' change streams resume from the snapshot, and rebuilding one database does not reset the other", async () => {
  const region = await openStore("region");
  const global = await openStore("global");
  await publish(region, ["r1", "r2"]);
  await publish(global, ["g1"]);
  for (const store of [region, global]) {
    await store.putObject("hostnames", { id: "shop.test", appId: "shop" }, 1n);
  }
  const before = createWorker();
  expect(before.worker.first).toBe(null);
  await before.follow({ region, global });
  expect(before.machines()).toEqual(["g1", "r1", "r2"]);
  before.worker.startSaving();
  await before.worker.stop();

  await publish(region, ["r3"]);
  await region.deleteObject("machines", "r1", 2n);
  await publish(global, ["g2"]);
  const after = createWorker();
  expect(after.worker.first).toMatchObject({ source: "file" });
  expect(after.machines()).toEqual(["g1", "r1", "r2"]);
  await after.follow({ region, global });
  expect(after.machines()).toEqual(["g1", "g2", "r2", "r3"]);
  expect(after.worker.builder.table.stats.resets).toBe(0);

  await closeStore("global");
  const rebuilt = await openStore("global-rebuilt");
  await publish(rebuilt, ["g3"]);
  await after.follow({ global: rebuilt });
  expect(after.machines()).toEqual(["g3", "r2", "r3"]);
  expect(after.worker.builder.table.stats.resets).toBe(1);
  await rebuilt.putObject("hostnames", { id: "shop.test", appId: "shop" }, 1n);
  await after.worker.builder.caughtUp(rebuilt, { source: "global" });
  await region.deleteObject("hostnames", "shop.test", 3n);
  await after.worker.builder.caughtUp(region);
  expect(after.worker.builder.table.appOf("shop.test")).toBe("shop");
  await after.worker.stop();
});

test("without a snapshot, the routing table is loaded from both databases", async () => {
  const region = await openStore("region-alone");
  const global = await openStore("global-alone");
  await publish(region, ["r1"]);
  await publish(global, ["g1"]);
  await region.putObject("hostnames", { id: "shop.test", appId: "shop" }, 1n);
  const next = createWorker({ region: "region-alone", global: "global-alone" });
  expect(next.worker.first).toEqual({ source: "database" });
  expect(next.machines()).toEqual(["g1", "r1"]);
  await next.follow({ region, global });
  expect(next.worker.builder.table.stats.resets).toBe(0);
  await next.worker.stop();
});

/**
 * Creates a `TableWorker` as an edge process would. The snapshot is stored next to the regional
 * database.
 */
function createWorker(names = { region: "region", global: "global" }) {
  const pem = "unused.pem";
  const config = configFile.parse({
    db: { path: pathOf(names.region) },
    gossip: {
      addr: "127.0.0.1:0",
      tls: {
        cert_file: pem,
        key_file: pem,
        ca_file: pem,
        client: { cert_file: pem, key_file: pem },
      },
    },
    proxy: { http: "127.0.0.1:0" },
    replica: { node: "n", region: "here" },
  });
  const loop = attachLoop({ buffer: allocateLoops(1), loop: 0 });
  closers.push(async () => loop.leave());
  const log = createLogger({
    level: "error",
    nowMs: () => 0,
    write: (line) => expect(line).toBe(""),
  });
  const size = { bytesMax: 2 ** 22, servicesMax: 100, hostsMax: 100, readers: 1 };
  const table = allocateSharedTable({ ...size, salt: [1, 2] });
  const saved = loadFirstImage(table, {
    databasePath: config.db.path,
    routing: config.routing,
    log,
    cautiousUntil: null,
  });
  const worker = new TableWorker(
    {
      config,
      metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
      beat: loop.beat,
      log,
      table,
      quarantine: NO_QUARANTINE,
      events: { superseded: () => undefined, cautionEnded: () => undefined },
      sources: Object.entries(names).map(([name, of]) => ({ name, databasePath: pathOf(of) })),
    },
    { saved, rows: saved === null && names.region === "region" ? "none" : "database" },
  );
  /** Returns the IDs of the machines that can receive requests for the app's hostname. */
  const machines = (): string[] =>
    worker.builder.table
      .explain("shop.test", 0)
      .candidates.map(({ candidate }) => candidate.machineId)
      .toSorted();
  /** Follows these stores and resolves when the routing table has caught up with all of them. */
  const follow = async (stores: Readonly<Record<string, StoreClient>>): Promise<void> => {
    const { builder } = worker;
    for (const [source, store] of Object.entries(stores)) {
      const following = builder.follow(store, { source }).catch((error: unknown) => {
        if (!isStoreClosed(error)) throw error;
      });
      closers.push(() => following);
      await builder.caughtUp(store, { source });
    }
  };
  return { worker, machines, follow };
}

async function publish(store: StoreClient, ids: readonly string[]): Promise<void> {
  const limits = { softLimit: 0, hardLimit: 0 };
  const service = { name: "web", protocol: "http", address: "127.0.0.1:80", ...limits };
  const machine = { appId: "shop", region: "here", state: "started", checks: [] };
  for (const id of ids) {
    await store.putObject("machines", { ...machine, id, services: [service] }, 1n);
  }
}

async function openStore(name: string): Promise<StoreClient> {
  const schema = new URL("../../../replica/schema/", import.meta.url);
  const schemaFiles = readdirSync(schema)
    .filter((file) => file.endsWith(".sql"))
    .map((file) => ({ name: file, text: readFileSync(new URL(file, schema), "utf8") }));
  const store = await startStore({
    path: pathOf(name),
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId: name,
    schemaFiles,
  });
  const client = await StoreClient.connect(store.connect());
  closeByName.set(name, async () => {
    closeByName.delete(name);
    await store.close();
    client.close();
  });
  closers.push(() => closeStore(name));
  return client;
}

async function closeStore(name: string): Promise<void> {
  await closeByName.get(name)?.();
}

function pathOf(name: string): string {
  return join(folder, `${name}.db`);
}

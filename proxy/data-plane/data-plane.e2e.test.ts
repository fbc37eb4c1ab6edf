/**
 * Tests a data plane and its routing table with a real database thread: readiness, snapshots,
 * shutdown, and the quarantine of changes that stalled a thread.
 */
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import type { ServiceDocument } from "#replica/store/write/objects.ts";
import { StoreClient } from "#replica/store/thread/store-client.ts";
import { startStore, type StoreThread } from "#replica/store/thread/store-thread.ts";
import { ConnectionSlots } from "../upstream/core/connection-slots.ts";
import { NO_QUARANTINE, type QuarantineState } from "#routing/quarantine/quarantine.ts";
import {
  allocateSharedTable,
  attachReader,
  type SharedTablePlan,
} from "#routing/table/shared-table.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { attachLoop } from "#watchdog/watchdog.ts";
import { configFile } from "../config/config.ts";
import { UnattendedFeed } from "../table-builder/stream/unattended-feed.ts";
import { loadFirstImage } from "../table-builder/saved-table/first-image.ts";
import { DataPlane } from "./data-plane.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import { PROXY_METRICS } from "./metrics.ts";
import type { RouteBuilder } from "../table-builder/route-builder.ts";
import { TableWorker } from "../table-builder/table-worker.ts";
import { TestStack } from "../testing/test-stack.ts";

const folder = mkdtempSync(join(tmpdir(), "patina-data-plane-"));
const closers: (() => Promise<void>)[] = [];

afterEach(async () => {
  for (const close of closers.splice(0).toReversed()) await close();
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("caughtUp resolves once the routing table has everything that was committed before the call", async () => {
  const { builder, client } = await createPlane("ready");
  const ready = builder.caughtUp(client);
  await publish(client, 50);
  // The stream has not started, so none of the 50 machines is in the routing table yet.
  const later = builder.caughtUp(client).then(() => builder.table.machineCount);
  const following = builder.follow(client);
  expect(await ready).toBe(true);
  expect(await later).toBe(50);
  await builder.stop();
  await following;
});

test("a machine at the edge's own ephemeral HTTP port gets no requests, and this is logged once", async () => {
  const { plane, builder, client, logged } = await createPlane("self");
  plane.prepare({ http: null, https: null });
  await plane.listen();
  const following = builder.follow(client);
  const address = `127.0.0.1:${plane.address?.port}`;
  const service = { name: "web", protocol: "http", softLimit: 0, hardLimit: 0 };
  await publish(client, 1, [{ ...service, address }]);
  await client.putObject("hostnames", { id: "a.test", appId: "a" }, 1n);
  await publish(client, 2, [{ ...service, address }]);
  await builder.caughtUp(client);
  expect(builder.table.pick("a.test", [], 0).reason).toBe("noMachine");
  // Once the listener is on another port, its former address is valid for a machine.
  const { port } = plane.address ?? { port: 0 };
  builder.handleUpdate({ kind: "bound", name: "HTTP", places: [{ port: port + 1 }] });
  expect(builder.table.pick("a.test", [], 0).reason).toBe("nearest");
  builder.handleUpdate({ kind: "bound", name: "API", places: [{ host: "::", port }] });
  expect(builder.table.pick("a.test", [], 0).reason).toBe("noMachine");
  // Sort the log lines, because both machines may have entered the routing table in the same batch.
  expect(logged.map(({ event, service }) => `${event} ${service}`).toSorted()).toEqual([
    `machine-is-edge m0/web@${address}`,
    `machine-is-edge m1/web@${address}`,
  ]);
  await builder.stop();
  await plane.drain(0);
  await following;
});

test.each([false, true])(
  "an untrusted client's request ID is kept only if keep_request_id is true: %s",
  async (keeps) => {
    const stack = new TestStack();
    closers.push(() => stack.close());
    const port = await stack.http((request, response) => {
      response.setHeader("patina-error", "ROUTE_NO_APP");
      response.end(JSON.stringify(request.headers));
    });
    const proxy = { keep_request_id: keeps };
    const { plane, builder, client } = await createPlane(`strangers-${keeps}`, { proxy });
    plane.prepare({ http: null, https: null });
    await plane.listen();
    const following = builder.follow(client);
    const service = { name: "web", protocol: "http", softLimit: 0, hardLimit: 0 };
    await client.putObject("hostnames", { id: "127.0.0.1", appId: "a" }, 1n);
    await publish(client, 1, [{ ...service, address: `127.0.0.1:${port}` }]);
    await builder.caughtUp(client);
    const answer = await fetch(`http://127.0.0.1:${plane.address?.port}/`, {
      headers: { "x-request-id": "theirs", "x-forwarded-user": "admin", connection: "close" },
    });
    const seen = (await answer.json()) as Record<string, string>;
    expect(seen["x-request-id"]).toMatch(keeps ? /^theirs$/ : /^[0-9a-f]{24}$/);
    expect(seen["x-forwarded-user"]).toBeUndefined();
    expect(answer.headers.get("x-request-id")).toBe(seen["x-request-id"]);
    expect(answer.headers.get("patina-error")).toBe(null);
    await builder.stop();
    await plane.drain(0);
    await following;
  },
);

test("changes that do not affect routing do not prevent caughtUp from resolving", async () => {
  const { builder, client } = await createPlane("others");
  const following = builder.follow(client);
  await builder.caughtUp(client);
  await client.putObject("apps", { id: "a", name: "rows of this table are not followed" }, 1n);
  expect(await builder.caughtUp(client)).toBe(true);
  await builder.stop();
  await following;
});

test("stop ends the change stream and resolves pending caughtUp calls with false", async () => {
  const { builder, client } = await createPlane("drain");
  const ready = builder.caughtUp(client);
  await publish(client, 1);
  const following = builder.follow(client);
  await builder.stop();
  await following;
  await ready;
  const unready = await createPlane("drain-unready");
  const never = unready.builder.caughtUp(unready.client);
  await unready.client.stats();
  await unready.builder.stop();
  expect(await never).toBe(false);
});

test("after a restart, the routing table is loaded from its snapshot and resumes the stream from there", async () => {
  const { worker, builder, client, path } = await createPlane("saved");
  worker.startSaving();
  const following = builder.follow(client);
  await publish(client, 20);
  await builder.caughtUp(client);
  await worker.stop();
  await following;
  await publish(client, 30);
  const quarantine = { ...NO_QUARANTINE, cautiousUntil: 9 };
  const next = await createPlane("saved-next", { tableOf: path, quarantine });
  expect(next.worker.first).toMatchObject({ source: "file" });
  expect(next.builder.table.machineCount).toBe(20);
  // An unchanged routing table is not saved again.
  const { ino } = statSync(`${path}.table`);
  next.worker.startSaving();
  await next.worker.stopSaving();
  expect(statSync(`${path}.table`).ino).toBe(ino);
  const followingAgain = next.builder.follow(client);
  await next.builder.caughtUp(client);
  expect(next.builder.table.machineCount).toBe(30);
  expect(next.builder.table.stats.resets).toBe(0);
  await next.builder.stop();
  await followingAgain;
});

test("a snapshot without machines is ignored in favour of the database", async () => {
  const { worker, builder, client, path, logged } = await createPlane("saved-early");
  worker.startSaving();
  const following = builder.follow(client);
  await client.putObject("hostnames", { id: "a.test", appId: "a" }, 1n);
  await builder.caughtUp(client);
  await worker.stop();
  await following;
  await publish(client, 3);
  const next = await createPlane("saved-early-next", { tableOf: path });
  expect(next.worker.first).toEqual({ source: "database" });
  expect(next.builder.table.machineCount).toBe(3);
  expect(existsSync(`${path}.table`)).toBe(true);
  expect(logged).toEqual([]);
});

test("a quarantined change is withheld while other changes are applied, and is applied after its release", async () => {
  const writer = await createPlane("held");
  await publish(writer.client, 4);
  const { actorId } = writer.client;
  const change = { actorId, version: 3, table: "machines", key: "m2", app: "a" };
  const hold = {
    id: "c1",
    change,
    isDown: false,
    previous: null,
    stallId: "s",
    heldMs: 0,
    stalls: 1,
  };
  const quarantine = { ...NO_QUARANTINE, holds: [{ ...hold, expiresMs: null }] };
  const { builder, notices } = await createPlane("held-reader", { quarantine });
  const following = builder.follow(writer.client);
  await builder.caughtUp(writer.client);
  expect(builder.table.machineCount).toBe(3);
  builder.setQuarantine(NO_QUARANTINE, true);
  await publish(writer.client, 6);
  // Wait for the row that was released from quarantine, because `caughtUp` may resolve before the
  // rows are read again.
  while (builder.table.row({ table: "machines", key: ["m2"] }) === null) {
    await builder.caughtUp(writer.client);
  }
  await builder.caughtUp(writer.client);
  expect(builder.table.machineCount).toBe(6);
  expect(notices).toEqual([]);
  await builder.stop();
  await following;
});

test("the rows of a batch suspected of causing a stall are applied one at a time until the batch is finished", async () => {
  const { client } = await createPlane("caution");
  await publish(client, 5);
  const quarantine = { ...NO_QUARANTINE, cautiousUntil: 0 };
  const { builder, notices } = await createPlane("caution-reader", { quarantine });
  const following = builder.follow(client);
  await builder.caughtUp(client);
  expect(builder.table.machineCount).toBe(5);
  // Expect the app's routes to be rebuilt once per machine, whereas a batch would rebuild them only
  // once.
  expect(builder.table.stats.rebuilds).toBeGreaterThanOrEqual(5);
  expect(notices).toEqual(["caution over"]);
  await builder.stop();
  await following;
});

test("while no thread is building the routing table, removals take effect and additions wait", async () => {
  const { builder, table, client } = await createPlane("unattended");
  const service = { name: "web", protocol: "http", softLimit: 0, hardLimit: 0 };
  await client.putObject("hostnames", { id: "a.test", appId: "a" }, 1n);
  await publish(client, 2, [{ ...service, address: "127.0.0.1:80" }]);
  const following = builder.follow(client);
  await builder.caughtUp(client);
  await builder.stop();
  await following;
  const reader = attachReader(table);
  const machines = (): string[] =>
    reader.candidates("a.test", 0).flatMap(({ candidate, avoidedFor }) => {
      return avoidedFor === "" ? candidate.machineId : [];
    });
  expect(machines().toSorted()).toEqual(["m0", "m1"]);
  const feed = new UnattendedFeed({ changes: (options) => client.changes(options) });
  const watching = feed.follow(table);
  await client.deleteObject("machines", "m1", 2n);
  await publish(client, 3, [{ ...service, address: "127.0.0.1:80" }]);
  await vi.waitFor(() => expect(machines()).toEqual(["m0"]));
  await client.deleteObject("hostnames", "a.test", 3n);
  await vi.waitFor(() => expect(reader.pick("a.test", [], 0).reason).toBe("noApp"));
  feed.stop();
  expect(await watching).toBeGreaterThanOrEqual(2);
});

test("while a snapshot is being written, only removals take effect, and other changes follow afterwards", async () => {
  const { builder, table, client } = await createPlane("still");
  const service = { name: "web", protocol: "http", softLimit: 0, hardLimit: 0 };
  const at = (port: number) => [{ ...service, address: `127.0.0.1:${port}` }];
  for (const id of ["a.test", "b.test"]) {
    await client.putObject("hostnames", { id, appId: "a" }, 1n);
  }
  await publish(client, 3, at(80));
  const following = builder.follow(client);
  await builder.caughtUp(client);
  const reader = attachReader(table);
  const machines = (host = "a.test"): string[] =>
    reader.candidates(host, 0).flatMap(({ candidate, avoidedFor }) => {
      return avoidedFor === "" ? `${candidate.machineId}:${candidate.port}` : [];
    });
  const before = imageBytes(table);
  await builder.whileFrozen(async () => {
    await client.deleteObject("machines", "m1", 2n);
    await publish(client, 1, at(81));
    await client.deleteObject("hostnames", "b.test", 3n);
    await vi.waitFor(() => expect(machines("b.test")).toEqual([]));
    expect(machines().toSorted()).toEqual(["m0:80", "m2:80"]);
    builder.handleUpdate({ kind: "host", actorId: "nobody", isDown: true });
    // Only the pointer from the hostname to its app may have changed.
    const changed = imageBytes(table).filter((byte, index) => byte !== before[index]);
    expect(changed.length).toBeLessThanOrEqual(4);
  });
  await builder.caughtUp(client);
  expect(machines().toSorted()).toEqual(["m0:81", "m2:80"]);
  await client.putObject("hostnames", { id: "b.test", appId: "a" }, 4n);
  await publish(client, 2, at(80));
  await builder.caughtUp(client);
  expect(machines("b.test").toSorted()).toEqual(["m0:80", "m1:80", "m2:80"]);
  await builder.stop();
  await following;
});

test("a damaged snapshot is renamed, and the routing table is loaded from the database", async () => {
  const { client, path } = await createPlane("damaged");
  await publish(client, 5);
  writeFileSync(`${path}.table`, '{"format":"patina-table","version":1,"databaseId":"x"');
  const { worker, logged } = await createPlane("damaged-next", { tableOf: path });
  expect(worker.first).toEqual({ source: "database" });
  expect(worker.builder.table.machineCount).toBe(5);
  // The database is not loaded in bulk if it may contain a batch of rows that stalled the previous
  // process.
  for (const cautiousUntil of [3, 0]) {
    const quarantine = { ...NO_QUARANTINE, cautiousUntil };
    const next = await createPlane(`damaged-${cautiousUntil}`, { tableOf: path, quarantine });
    expect(next.worker.first).toBe(null);
  }
  expect(logged.map(({ event }) => event)).toEqual(["table-file-damaged"]);
  expect(existsSync(`${path}.table`)).toBe(false);
  expect(existsSync(`${path}.table.damaged`)).toBe(true);
});

/** Returns a copy of the start of the routing table's memory, which holds the rows. */
function imageBytes({ memory }: SharedTablePlan): Uint8Array {
  return new Uint8Array(memory).slice(0, 2 ** 16);
}

async function createPlane(
  name: string,
  options: {
    quarantine?: QuarantineState;
    proxy?: object;
    /** The database whose snapshot and rows are used for the initial routing table. */
    tableOf?: string;
  } = {},
): Promise<{
  plane: DataPlane;
  worker: TableWorker;
  table: SharedTablePlan;
  builder: RouteBuilder;
  client: StoreClient;
  path: string;
  /** The quarantine events that the builder has reported. */
  notices: string[];
  /** The warnings that were logged. */
  logged: { event: string; service?: string }[];
}> {
  const notices: string[] = [];
  const logged: { event: string; service?: string }[] = [];
  const path = join(folder, `${name}.db`);
  const store = await openStore(path);
  const client = await StoreClient.connect(store.connect());
  const loop = attachLoop({ buffer: allocateLoops(1), loop: 0 });
  closers.push(async () => {
    loop.leave();
    client.close();
    await store.close();
  });
  const pem = "unused.pem";
  const clientTls = { cert_file: pem, key_file: pem };
  const config = configFile.parse({
    db: { path: options.tableOf ?? path },
    gossip: {
      addr: "127.0.0.1:0",
      tls: { cert_file: pem, key_file: pem, ca_file: pem, client: clientTls },
    },
    proxy: { http: "127.0.0.1:0", ...options.proxy },
    replica: { node: "n", region: "here" },
  });
  const log = createLogger({
    level: "warn",
    nowMs: () => 0,
    write: (line) => logged.push(JSON.parse(line) as { event: string }),
  });
  const metrics = MetricSlots.allocate(PROXY_METRICS, 1).writer(0);
  const size = { bytesMax: 2 ** 24, servicesMax: 1_000, hostsMax: 100, readers: 1 };
  const table = allocateSharedTable({ ...size, salt: [1, 2] });
  const parts = { config, metrics, beat: loop.beat, log, table };
  const { quarantine = NO_QUARANTINE, tableOf } = options;
  const events = {
    superseded: (ids: readonly string[]) =>
      void notices.push(...ids.map((id) => `superseded ${id}`)),
    cautionEnded: () => void notices.push("caution over"),
  };
  const source = {
    databasePath: config.db.path,
    routing: config.routing,
    log,
    cautiousUntil: quarantine.cautiousUntil,
  };
  const saved = tableOf === undefined ? null : loadFirstImage(table, source);
  const rows = tableOf === undefined ? "none" : "database";
  const worker = new TableWorker({ ...parts, quarantine, events }, { saved, rows });
  const plane = new DataPlane({
    loop: "main",
    ...parts,
    load: ConnectionSlots.allocate({}),
    limits: ProcessLimits.allocate([1, 2]),
    rates: RateTable.allocate([1, 2], 256),
    ticketKeys: new Uint8Array(48),
    onHostMoved: (nodeId) => worker.builder.handleUpdate({ kind: "hostMoved", nodeId }),
    onWake: () => undefined,
    onBound: (news) => worker.builder.handleUpdate(news),
  });
  closers.push(async () => void (await plane.drain(0)));
  return { plane, worker, table, builder: worker.builder, client, path, notices, logged };
}

async function publish(
  client: StoreClient,
  count: number,
  services: readonly ServiceDocument[] = [],
): Promise<void> {
  for (let index = 0; index < count; index += 1) {
    await client.putObject(
      "machines",
      {
        id: `m${index}`,
        appId: "a",
        region: "here",
        state: "started",
        services,
        checks: [],
      },
      1n,
    );
  }
}

function openStore(path: string): Promise<StoreThread> {
  const schema = new URL("../../replica/schema/", import.meta.url);
  const schemaFiles = readdirSync(schema)
    .filter((name) => name.endsWith(".sql"))
    .map((name) => ({ name, text: readFileSync(new URL(name, schema), "utf8") }));
  return startStore({
    path,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId: "n",
    schemaFiles,
  });
}

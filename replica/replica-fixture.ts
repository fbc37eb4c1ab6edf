/** Runs real replicas on loopback inside the test process. Each has a table `t`. */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { sendAdminRequest } from "./admin/admin-client.ts";
import type { ApiHandlers } from "./api/server/api-server.ts";
import { apiSection, dbSection, gossipSection, perfSection, replicaSection } from "./config.ts";
import type { VersionName } from "./core/quarantine.ts";
import { StoreClient } from "./store/thread/store-client.ts";
import { startStore } from "./store/thread/store-thread.ts";
import { REPLICA_METRICS } from "./metrics.ts";
import { type Replica, startReplica } from "./replica.ts";

export type Host = Awaited<ReturnType<typeof startHost>>;

const closers: (() => Promise<void>)[] = [];
let folder: string | undefined;

/** Stops all hosts and deletes their files. Call this after each test. */
export async function removeHosts(): Promise<void> {
  for (const close of closers.splice(0).toReversed()) await close();
  if (folder !== undefined) rmSync(folder, { recursive: true, force: true });
  folder = undefined;
}

/** Starts a host. Names that differ only in the suffix `-before` or `-copy` have the same node name. */
export async function startHost(
  node: string,
  options: {
    readonly bootId?: string;
    readonly bootstrap?: readonly string[];
    readonly aloneMs?: number;
    readonly address?: string;
    /** Further keys of the `[gossip]` section. */
    readonly gossip?: object;
    /** Further tables. */
    readonly schema?: string;
    readonly held?: readonly VersionName[];
    /** Returns further routes and hooks for the API, which then requires a token. */
    readonly handlers?: (replica: Replica) => ApiHandlers;
    readonly beforeJoin?: (replica: Replica, metrics: MetricSlots) => unknown;
  },
) {
  const path = pathOf(node);
  const nodeId = node.replace(/-(before|copy)$/, "");
  const { bootId = "only", bootstrap = [], aloneMs = 60_000, address = "127.0.0.1:0" } = options;
  const schemaFiles = [...SCHEMA_FILES, { name: "more.sql", text: options.schema ?? "" }];
  const store = await startStore({
    path,
    bootId,
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    nodeId,
    schemaFiles,
  });
  const { events, record, waitFor } = createEventLog();
  const adminSocket = { path: `${path}.sock` };
  const authz = options.handlers
    ? { "bearer-token": "admin-token-of-the-host" }
    : { required: false };
  const metrics = MetricSlots.allocate(REPLICA_METRICS, 1);
  const replica = await startReplica({
    db: dbSection.parse({ path }),
    gossip: gossipSection.parse({
      addr: address,
      bootstrap,
      preset: "lan",
      plaintext: true,
      ...options.gossip,
    }),
    api: apiSection.parse({ addr: "127.0.0.1:0", authz }),
    perf: perfSection.parse({}),
    identity: replicaSection.parse({ node: nodeId, region: "here" }),
    kind: "worker",
    held: options.held ?? [],
    storePort: store.connect(),
    extensionPath: crsqlitePath(),
    deadlinePath: sqlDeadlinePath(),
    log: createLogger({
      level: "info",
      nowMs: () => 0,
      write: (line) => record((JSON.parse(line) as { event: string }).event),
    }),
    metrics: metrics.writer(0),
    recovery: { aloneMs, calmMs: 50, silentMs: 20_000, retryMs: 100 },
    admin: {
      ...adminSocket,
      isDefaultPath: true,
      log: { set: () => undefined, reset: () => undefined },
      edge: () => Promise.resolve(null),
      readSchema: () => schemaFiles,
    },
    snapshotJoin: { readSchema: () => schemaFiles, onStaged: () => record("staged") },
    events: {
      rtt: () => undefined,
      host: () => undefined,
      synced: () => record("synced"),
      storeFault: () => undefined,
      isolation: () => undefined,
      failed: (error) => record(`failed ${"code" in error ? String(error.code) : error.message}`),
    },
  }).catch(async (error: unknown) => {
    await store.close();
    throw error;
  });
  await options.beforeJoin?.(replica, metrics);
  await replica.listen(options.handlers?.(replica));
  const client = await StoreClient.connect(store.connect());
  let isStopped = false;
  const stop = async ({ leave = true } = {}): Promise<void> => {
    if (isStopped) return;
    isStopped = true;
    await replica.stop({ leave });
    client.close();
    await store.close();
  };
  closers.push(stop);
  const sql = async (text: string, ...params: string[]): Promise<void> => {
    const answer = await fetch(`http://${replica.apiAddress}/v1/transactions`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify([[text, params]]),
    });
    if (!answer.ok) throw new Error(`${answer.status}: ${await answer.text()}`);
  };
  return {
    actorId: replica.actorId,
    gossip: replica.gossipAddress,
    events,
    waitFor,
    stop,
    /** Renews the replica's SWIM identity, as `patina cluster rejoin` does. */
    rejoin: () => Array.fromAsync(sendAdminRequest(adminSocket, { Cluster: "Rejoin" })),
    /** Returns the head as stored. The in-memory bookkeeping lags slightly. */
    head: async (actorId: string): Promise<number> => {
      const fresh = await StoreClient.connect(store.connect());
      fresh.close();
      return fresh.bookkeeping.get(actorId)?.head ?? 0;
    },
    /**
     * Waits until the `nodes` row has the current gossip address. That is the last automatic write.
     */
    ownNode: () => ownNode(client, replica.gossipAddress),
    sql,
    write: (id: string) => sql("INSERT INTO t (id, v) VALUES (?, 'x')", id),
    /** Returns the rows of table `t`, as an object. */
    values: async () =>
      Object.fromEntries(await client.select("SELECT id, v FROM t", [])) as unknown,
    replica,
    rowOf: (id: string) => rowOf(client, id),
    rowIds: () => rowIds(client),
  };
}

/** Waits until table `t` has the row `id`. */
async function rowOf(client: StoreClient, id: string): Promise<void> {
  for await (const event of client.changes({ from: null, tables: ["t"] })) {
    if (event.kind === "rows" && event.rows.some(({ key }) => key[0] === id)) return;
  }
}

async function ownNode(client: StoreClient, address: string): Promise<void> {
  for await (const event of client.changes({ from: null, tables: ["nodes"] })) {
    if (event.kind !== "rows") continue;
    if (event.rows.some(({ row }) => row?.["address"] === address)) return;
  }
}

async function rowIds(client: StoreClient): Promise<string[]> {
  const rows = await client.select("SELECT id FROM t ORDER BY id", []);
  return rows.map(([id]) => String(id));
}

function createEventLog() {
  const events: string[] = [];
  const waiting = new Set<() => void>();
  return {
    events,
    record: (event: string): void => {
      events.push(event);
      for (const look of waiting) look();
    },
    waitFor: (event: string): Promise<void> =>
      new Promise((resolve) => {
        const look = (): void => {
          if (!events.includes(event)) return;
          waiting.delete(look);
          resolve();
        };
        waiting.add(look);
        look();
      }),
  };
}

export function pathOf(node: string): string {
  folder ??= mkdtempSync(join(tmpdir(), "patina-replicas-"));
  return join(folder, `${node}.db`);
}

const schemaFolder = new URL("schema/", import.meta.url);
const SCHEMA_FILES = [
  ...readdirSync(schemaFolder)
    .filter((name) => name.endsWith(".sql"))
    .map((name) => ({ name, text: readFileSync(new URL(name, schemaFolder), "utf8") })),
  { name: "t.sql", text: "CREATE TABLE t (id TEXT NOT NULL PRIMARY KEY, v TEXT);" },
];

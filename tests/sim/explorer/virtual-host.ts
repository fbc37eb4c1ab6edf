/**
 * One run of a host in virtual time: the production replica, with its driver, its store's work loop and
 * SQLite. Only the threads, the gossip transport and the HTTP listener are replaced.
 */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import type { MessagePort } from "node:worker_threads";
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { createObjectBackend } from "#proxy/control/apps/objects/object-backend.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import type { ApiBackend } from "#replica/api/api-types.ts";
import { ReplicaApi } from "#replica/api/replica-api.ts";
import * as sections from "#replica/config.ts";
import { ReplicaMetrics } from "#replica/driver/monitors/replica-metrics.ts";
import { QuicTransport } from "#replica/driver/quic/quic-transport.ts";
import type { ReplicaDriver } from "#replica/driver/replica-driver.ts";
import { REPLICA_METRICS } from "#replica/metrics.ts";
import { startReplica, type Replica, type ReplicaOptions } from "#replica/replica.ts";
import { Store } from "#replica/store/store.ts";
import { packStatements } from "#replica/store/thread/store-messages.ts";
import { WorkLoop } from "#replica/store/thread/store-worker.ts";
import type { Address, Transport, TransportEvents } from "#replica/types.ts";

/** The contents of a data directory by path. Null marks a directory. */
export type Files = ReadonlyMap<string, Uint8Array | null>;
/** The app of each hostname. */
export type Routes = Readonly<Record<string, string>>;

export interface HostOptions {
  readonly name: string;
  readonly folder: string;
  readonly address: Address;
  readonly bootstrap: readonly Address[];
  readonly offersSnapshot: boolean;
  readonly log: Logger;
  readonly openTransport: (events: TransportEvents) => Transport;
  /** Called when the replica reports that it has caught up, which makes an edge ready. */
  readonly onReady: () => void;
  readonly onFailure: (error: Error) => void;
}

/** The components that a replica does not expose. */
interface Parts {
  readonly api: ApiBackend;
  readonly driver: ReplicaDriver;
}

export class VirtualHost {
  readonly #options: HostOptions;
  readonly #store: Store;
  #running: ({ readonly replica: Replica } & Parts) | null = null;

  constructor(options: HostOptions) {
    this.#options = options;
    // A new boot ID makes every unclean stop a power failure.
    const identity = { nodeId: options.name, bootId: String(Math.random()) };
    this.#store = new Store(
      { ...EXTENSIONS, ...identity, path: join(options.folder, "state.db"), schemaFiles: SCHEMA },
      { nowMs: () => performance.now(), wallMs: () => Date.now() },
    );
  }

  /** A number that changes whenever a row does. */
  get position(): number {
    return this.#store.ledger.lastLocal;
  }

  /** Whether the replica has started, and is not recovering its own versions. */
  get isWritable(): boolean {
    return this.#running !== null && !this.#store.needsVersionRecovery;
  }

  get routes(): Routes {
    const select = "SELECT hostname, app_id FROM hostnames ORDER BY 1";
    return Object.fromEntries(
      this.#store.connection.prepare<[], [string, string]>(select).raw().all(),
    );
  }

  async start(): Promise<void> {
    const { name, folder, address, bootstrap, offersSnapshot, log, onReady, onFailure } =
      this.#options;
    const [storePort, workerPort] = createChannel();
    new WorkLoop(this.#store, {}, null).connect(workerPort);
    const snapshots = offersSnapshot ? { min_database_bytes: 0 } : {};
    const gossip = { addr: address, bootstrap, preset: "lan", plaintext: true, snapshots };
    const ignore = (): void => undefined;
    transports.set(address, this.#options.openTransport);
    const replica = await startReplica({
      ...EXTENSIONS,
      ...DEFAULTS,
      db: sections.dbSection.parse({ path: join(folder, "state.db") }),
      gossip: sections.gossipSection.parse(gossip),
      identity: sections.replicaSection.parse({ node: name, region: "here" }),
      kind: "worker",
      storePort,
      log,
      snapshotJoin: { readSchema: () => SCHEMA, onStaged: ignore },
      events: {
        rtt: ignore,
        host: ignore,
        storeFault: ignore,
        isolation: ignore,
        synced: onReady,
        failed: onFailure,
      },
    });
    await replica.listen();
    this.#running = { replica, ...opened.get(name)! };
  }

  /** Points a hostname at an app, or deletes it. Returns false if the API responds with an error. */
  async write(hostname: string, appId: string | null, isSql: boolean): Promise<boolean> {
    if (this.#running === null) return false;
    const { replica, api } = this.#running;
    const objects = createObjectBackend({
      settings: APP_SETTINGS,
      store: replica.store,
      versions: replica.versions,
      awaitEdges: () => Promise.reject(new Error("the explorer has no machines")),
      isProtectedOwner: () => false,
      onCommit: (commit) => replica.committed(commit),
      stamp: () => replica.stamp(),
    });
    const statement =
      appId === null
        ? { sql: "DELETE FROM hostnames WHERE hostname = ?", params: [hostname] }
        : { sql: UPSERT, params: [hostname, appId, this.#options.name] };
    try {
      if (isSql) await api.transact(packStatements([statement]), 0);
      else if (appId === null) await objects.remove("hostnames", hostname);
      else await objects.put("hostnames", { id: hostname, appId });
      return true;
    } catch (error) {
      if (error instanceof PatinaError && error.code !== "STORE_SQL") return false;
      throw error;
    }
  }

  /** Does what `patina sync accept-loss` does. */
  async acceptLoss(): Promise<void> {
    await this.#running?.driver.history.acceptLoss();
  }

  async stop(options: { leave: boolean }): Promise<void> {
    const running = this.#running;
    this.#running = null;
    await running?.replica.stop(options);
  }

  /** Closes the database. Call this after `stop`. */
  close(): void {
    this.#store.close();
  }
}

export function readFiles(folder: string): Files {
  const files = new Map<string, Uint8Array | null>();
  for (const entry of readdirSync(folder, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name);
    if (/(?:-shm|\.lock|-journal)$/.test(path)) continue;
    files.set(relative(folder, path), entry.isDirectory() ? null : readFileSync(path));
  }
  return files;
}

export function writeFiles(folder: string, files: Files): void {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder);
  for (const [name, bytes] of files) {
    const path = join(folder, name);
    mkdirSync(bytes === null ? path : dirname(path), { recursive: true });
    if (bytes !== null) writeFileSync(path, bytes);
  }
}

/** Returns two connected ports that deliver their messages in virtual time. */
function createChannel(): [MessagePort, MessagePort] {
  const listeners: ((message: unknown) => void)[] = [];
  const ignore = (): void => undefined;
  const portOf = (at: number) =>
    ({
      on: (event: string, listener: (message: unknown) => void) => {
        if (event === "message") listeners[at] = listener;
      },
      postMessage: (message: unknown) => {
        const copy = structuredClone(message);
        setImmediate(() => listeners[1 - at]?.(copy));
      },
      removeAllListeners: () => listeners.fill(ignore),
      ref: ignore,
      unref: ignore,
      close: ignore,
    }) as unknown as MessagePort;
  return [portOf(0), portOf(1)];
}

const transports = new Map<Address, HostOptions["openTransport"]>();
const opened = new Map<string, Parts>();
Object.assign(QuicTransport, {
  open: async ({ local }: { local: Address }, events: TransportEvents) =>
    transports.get(local)?.(events),
});
const openApi = ReplicaApi.open.bind(ReplicaApi);
Object.assign(ReplicaApi, {
  open: async (parts: Parameters<typeof openApi>[0] & Pick<ReplicaOptions, "identity">) => {
    const api = await openApi(parts);
    opened.set(parts.identity.node, { api: api.backend, driver: parts.driver });
    return Object.assign(api, { listen: async () => undefined });
  },
});
// The metrics read the counters of a real transport.
Object.assign(ReplicaMetrics.prototype, { report: () => undefined });

const EXTENSIONS = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
/** Each further table would slow down every start. */
const SCHEMA = readSchemaFiles([]).filter(({ name }) =>
  /\b(?:apps|hostnames|nodes|patina_certificates)\.sql$/.test(name),
);
const DEFAULTS = {
  api: sections.apiSection.parse({ addr: "127.0.0.1:0", authz: { required: false } }),
  perf: sections.perfSection.parse({}),
  metrics: MetricSlots.allocate(REPLICA_METRICS, 1).writer(0),
};
const UPSERT =
  "INSERT INTO hostnames (hostname, app_id, node_id) VALUES (?, ?, ?)" +
  " ON CONFLICT DO UPDATE SET app_id = excluded.app_id";

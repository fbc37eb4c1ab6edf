/** Assembles the HTTP API from its server, the query and subscription threads, and the replica. */
import { dirname, join } from "node:path";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { ApiConfig, DbConfig } from "../config.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { ReplicaDriver } from "../driver/replica-driver.ts";
import { QueryThread } from "../query/query-thread.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import { SubscriptionThread } from "../subscriptions/subscription-thread.ts";
import type { Address, LocalCommit } from "../types.ts";
import { adminTokenOf } from "./api-access.ts";
import type { ApiBackend, Health } from "./api-types.ts";
import { REPLICA_ROUTES } from "./routes/replica-routes.ts";
import { type VersionSources, VersionWaiters } from "./routes/version-waiters.ts";
import { API_CERTIFICATE_PERIOD_MS, ApiCertificate } from "./server/api-certificate.ts";
import type { ApiRequest } from "./server/api-request.ts";
import { ApiServer, type ApiHandlers } from "./server/api-server.ts";
import { createStoreBackend } from "./store-backend.ts";

export interface ApiOptions extends Pick<VersionSources, "awaitTable"> {
  readonly api: ApiConfig;
  readonly db: DbConfig;
  /** Path of the cr-sqlite extension, for queries that read its tables. */
  readonly extensionPath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  readonly log: Logger;
  /** Existing listening sockets, one per configured address. By default the API binds its own. */
  readonly apiFds?: readonly number[];
  /** Maximum number of open API connections. Unlimited by default. */
  readonly apiConnectionsMax?: number;
  /** Called with the bound addresses, in config order, once the API is listening. */
  readonly onApiBound?: (addresses: readonly Address[]) => void;
}

interface ApiParts extends ApiOptions {
  readonly store: StoreClient;
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  /** Returns the JSON-serializable body of `GET /v1/status`. */
  readonly status: () => unknown;
  readonly onQuery: ApiRequest["onQuery"];
  /** See `StoreBackendOptions`. */
  readonly onTransaction: (commit: LocalCommit | null) => void;
}

export class ReplicaApi {
  readonly backend: ApiBackend;
  readonly queries: QueryThread;
  readonly streams: SubscriptionThread;
  /** The TLS certificate, or null if the API serves plain HTTP. */
  readonly certificate: ApiCertificate | null;
  /** Null until `listen` is called. */
  server: ApiServer | null = null;
  /** Bound addresses, in config order. */
  addresses: readonly Address[] = [];
  readonly #parts: ApiParts;
  readonly #versions: VersionWaiters;
  #certificateTimer: NodeJS.Timeout | undefined;

  private constructor(
    parts: ApiParts,
    streams: SubscriptionThread,
    certificate: ApiCertificate | null,
  ) {
    const { db, extensionPath, deadlinePath, core, driver, awaitTable } = parts;
    const { bookkeeping, quarantine } = core;
    this.#parts = parts;
    this.streams = streams;
    this.certificate = certificate;
    this.queries = QueryThread.create({ databasePath: db.path, extensionPath, deadlinePath });
    this.#versions = new VersionWaiters({ bookkeeping, quarantine, awaitTable });
    this.backend = createStoreBackend({
      ...parts,
      streams,
      queries: this.queries,
      versions: this.#versions,
      completeness: driver.history,
      health: () => healthOf(core, driver),
      onCommit: (commit) => driver.committed(commit),
      stamp: () => core.stamp(performance.now()),
    });
  }

  /** Prepares the API without listening. Rejects with a store error or `CERTIFICATE_UNREADABLE`. */
  static async open(parts: ApiParts): Promise<ReplicaApi> {
    const { api, db, deadlinePath, store, log } = parts;
    const certificate = api.tls === undefined ? null : new ApiCertificate(api.tls, log);
    const streams = await SubscriptionThread.start({
      databasePath: db.path,
      deadlinePath,
      folder: db.subscriptions_path ?? join(dirname(db.path), "subscriptions"),
      store,
      onNotice: (text) => log.warn?.("subscriptions", text),
    });
    return new ReplicaApi(parts, streams, certificate);
  }

  /** Serves the replica's routes and the given handlers. Rejects with `API_BIND`. */
  async listen(handlers: ApiHandlers): Promise<void> {
    const { api, apiFds = [], apiConnectionsMax, log, onQuery, onApiBound } = this.#parts;
    const server = new ApiServer({
      ...handlers,
      routes: [...REPLICA_ROUTES, ...handlers.routes],
      connectionsMax: apiConnectionsMax,
      addresses: [api.addr].flat().map((one, at) => ({ ...splitHostPort(one), fd: apiFds[at] })),
      bearerToken: adminTokenOf(api),
      allowedHosts: api.allowed_hosts,
      endpointName: api.endpoint_name ?? null,
      certificate: this.certificate,
      backend: this.backend,
      log,
      onQuery,
    });
    const bound = await server.listen();
    this.server = server;
    this.addresses = bound.map(({ address, port }) => joinHostPort(address, port));
    onApiBound?.(this.addresses);
    const refresh = (): void => server.refreshCertificate();
    refresh();
    this.#certificateTimer = setInterval(refresh, API_CERTIFICATE_PERIOD_MS).unref();
  }

  /** Closes streams and queries, and waits briefly for other responses to finish. */
  async close(): Promise<void> {
    clearInterval(this.#certificateTimer);
    this.#versions.close();
    // Close the streams first, because they never finish on their own.
    await this.streams.close();
    await this.server?.close();
    await this.queries.close();
  }
}

function healthOf(core: ReplicaCore, driver: ReplicaDriver): Health {
  return {
    gaps: missingVersions(core),
    members: core.swim.records.filter(({ state }) => state === "alive").length,
    p99LagSeconds: driver.lags.p99Seconds,
    queueSize: core.inboxSize,
  };
}

/**
 * Counts known versions that have not been received, across all actors. Partially received versions
 * are not counted.
 */
function missingVersions(core: ReplicaCore): number {
  let missing = 0;
  for (const actorId of core.bookkeeping.actors())
    missing += core.bookkeeping.missingVersions(actorId);
  return missing;
}

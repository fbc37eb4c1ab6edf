/** Assembles the HTTP API from its server, the query and subscription threads, and the replica. */
import { dirname, join } from "node:path";
import { joinHostPort, splitHostPort } from "#base/host-port.ts";
import type { Logger } from "#base/logger.ts";
import type { ApiConfig, DbConfig, ReplicaIdentityConfig } from "../config.ts";
import { DNS_DEFAULTS, type SourcesConfig } from "../../proxy/config/sources-section.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import { createLookup, NameResolver } from "../../proxy/control/objects/name-resolver.ts";
import { Publisher } from "../../proxy/control/objects/publisher.ts";
import type { Address } from "../types.ts";
import {
  MachineDrains,
  type MachineDrainsOptions,
} from "../../proxy/control/objects/drain/machine-drains.ts";
import { QueryThread } from "../query/query-thread.ts";
import type { ReplicaDriver } from "../driver/replica-driver.ts";
import type { StoreClient } from "../store/thread/store-client.ts";
import { SubscriptionThread } from "../subscriptions/subscription-thread.ts";
import { ApiTokens } from "../../proxy/control/tokens/api-tokens.ts";
import { API_CERTIFICATE_PERIOD_MS, ApiCertificate } from "./server/api-certificate.ts";
import type { ApiRequest } from "./server/api-request.ts";
import { ApiServer, type ApiServerOptions } from "./server/api-server.ts";
import type { ApiBackend, Health } from "./api-types.ts";
import {
  RequestStore,
  type RequestStoreOptions,
} from "../../proxy/control/requests/request-store.ts";
import { createStoreBackend } from "./store-backend.ts";
import { type VersionSources, VersionWaiters } from "./routes/version-waiters.ts";
import { SettingsSchema } from "#base/settings-schema.ts";

export interface ApiParts
  extends Pick<VersionSources, "awaitTable">, Pick<MachineDrainsOptions, "countInFlight"> {
  readonly api: ApiConfig;
  readonly db: DbConfig;
  readonly certificates?: ApiServerOptions["certificates"];
  readonly dashboardData?: ApiServerOptions["dashboardData"];
  /** The source of `/v1/requests`. A replica without a proxy has no rings. */
  readonly recentRequests?: Omit<RequestStoreOptions, "node">;
  readonly usage?: ApiServerOptions["usage"];
  /** Whether to reject a takeover of objects whose owning host is up. Defaults to false. */
  readonly protectsLiveOwners?: boolean;
  readonly identity: Pick<ReplicaIdentityConfig, "node">;
  /** How to resolve DNS names in service addresses. Defaults to the system's resolver. */
  readonly dns?: SourcesConfig["dns"];
  readonly isMachineHost?: ((host: string) => boolean) | undefined;
  /** Defines the settings that apps can have. Default: none. */
  readonly appSettings?: SettingsSchema;
  /** Path of the cr-sqlite extension, for queries that read its tables. */
  readonly extensionPath: string;
  /** Path of the SQLite extension that enforces SQL deadlines. */
  readonly deadlinePath: string;
  readonly store: StoreClient;
  readonly core: ReplicaCore;
  readonly driver: ReplicaDriver;
  /** Returns the JSON-serializable body of `GET /v1/status`. */
  readonly status: () => unknown;
  readonly log: Logger;
  readonly onQuery: ApiRequest["onQuery"];
  /** Called after a write that can change the checks this host runs. See `StoreBackendOptions`. */
  readonly onMachines?: () => void;
  /** Existing listening sockets, one per configured address. By default the API binds its own. */
  readonly apiFds?: readonly number[];
  /** Maximum number of open API connections. Unlimited by default. */
  readonly apiConnectionsMax?: number;
  /** Called with the bound addresses, in config order, once the API is listening. */
  readonly onApiBound?: (addresses: readonly Address[]) => void;
}

/** A running HTTP API. */
export interface OpenApi {
  readonly server: ApiServer;
  readonly publisher: Publisher;
  /** Bound addresses, in config order. */
  readonly addresses: readonly Address[];
  readonly queries: QueryThread;
  readonly streams: SubscriptionThread;
  /** The TLS certificate, or null if the API serves plain HTTP. */
  readonly certificate: ApiCertificate | null;
  /** Closes streams and queries, and waits briefly for other responses to finish. */
  close(): Promise<void>;
}

/** Starts the API. On failure, cleans up and rejects with `API_BIND` or a store error. */
export async function openApi(parts: ApiParts): Promise<OpenApi> {
  const { api, db, extensionPath, deadlinePath, store, core, driver, log, apiFds = [] } = parts;
  const queries = QueryThread.create({ databasePath: db.path, extensionPath, deadlinePath });
  const { direct } = driver;
  const drains = new MachineDrains({ store, direct, log, countInFlight: parts.countInFlight });
  const { recentRequests: recent, identity } = parts;
  const requests = recent?.rings.length
    ? new RequestStore({ ...recent, node: identity.node })
    : null;
  let streams: SubscriptionThread | null = null;
  try {
    const certificate = api.tls === undefined ? null : new ApiCertificate(api.tls, log);
    streams = await SubscriptionThread.start({
      databasePath: db.path,
      deadlinePath,
      folder: db.subscriptions_path ?? join(dirname(db.path), "subscriptions"),
      store,
      onNotice: (text) => log.warn?.("subscriptions", text),
    });
    const { bookkeeping, quarantine } = core;
    const versions = new VersionWaiters({
      bookkeeping: bookkeeping,
      quarantine,
      awaitTable: parts.awaitTable,
    });
    const backend = createStoreBackend({
      settings: parts.appSettings ?? new SettingsSchema({}),
      versions,
      store,
      queries,
      streams,
      drain: (machineId, signal) => drains.wait(machineId, signal),
      isProtectedOwner: (actorId) =>
        parts.protectsLiveOwners === true && direct.members().includes(actorId),
      log,
      health: () => healthOf(core, driver),
      onCommit: (commit) => driver.committed(commit),
      onMachines: parts.onMachines,
      stamp: () => core.stamp(performance.now()),
      status: parts.status,
    });
    const publisher = await openPublisher(parts, backend);
    const bearerToken = api.authz?.["bearer-token"] ?? null;
    const endpointName = api.endpoint_name ?? null;
    const { onQuery } = parts;
    const server = new ApiServer({
      connectionsMax: parts.apiConnectionsMax,
      addresses: [api.addr].flat().map((one, at) => ({ ...splitHostPort(one), fd: apiFds[at] })),
      bearerToken,
      tokens: bearerToken === null ? null : await ApiTokens.open(`${db.path}.tokens`, log),
      allowedHosts: api.allowed_hosts,
      endpointName,
      certificate,
      certificates: parts.certificates,
      dashboardData: parts.dashboardData,
      requests,
      usage: parts.usage,
      backend: publisher.backend,
      log,
      onQuery,
    });
    const bound = (await server.listen()).map(({ address, port }) => joinHostPort(address, port));
    parts.onApiBound?.(bound);
    const reading = streams;
    server.refreshCertificate();
    const looking = setInterval(() => server.refreshCertificate(), API_CERTIFICATE_PERIOD_MS);
    looking.unref();
    const following = setInterval(
      () => void publisher.followNames(),
      (parts.dns ?? DNS_DEFAULTS).interval_ms,
    );
    return {
      server,
      publisher,
      certificate,
      queries,
      streams,
      addresses: bound,
      close: async () => {
        clearInterval(looking);
        clearInterval(following);
        versions.close();
        requests?.close();
        drains.close();
        // Close the streams first, because they never finish on their own.
        await reading.close();
        await server.close();
        await queries.close();
      },
    };
  } catch (error) {
    requests?.close();
    drains.close();
    await streams?.close();
    await queries.close();
    throw error;
  }
}

function openPublisher(parts: ApiParts, backend: ApiBackend): Promise<Publisher> {
  const { store, core, driver, log, isMachineHost, dns = DNS_DEFAULTS } = parts;
  const lookup = createLookup(dns.servers);
  return Publisher.open({
    backend,
    store,
    log,
    nodeId: parts.identity.node,
    resolver: new NameResolver({ lookup, isMachineHost, cacheMs: dns.interval_ms }),
    write: async (statements) => {
      const { commit } = await store.transact(statements, core.stamp(performance.now()));
      if (commit) driver.committed(commit);
      parts.onMachines?.();
    },
  });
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

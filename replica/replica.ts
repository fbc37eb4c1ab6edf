/**
 * Starts and runs a replica: membership, broadcast and sync over QUIC, state in the store thread,
 * and the HTTP API. It runs on the calling thread, which should be dedicated to it.
 *
 * `startReplica` reads the identity from the store, opens the transport and creates the state machine.
 * The caller then calls `listen` with any routes of its own, which starts the API and joins the
 * cluster. Until then, the replica handles nothing from its peers. The caller also starts the store,
 * because other threads read its change stream too.
 */
import type { IncomingMessage, ServerResponse } from "node:http";
import type { X509Certificate } from "node:crypto";
import { type Duplex, duplexPair } from "node:stream";
import type { MessagePort } from "node:worker_threads";
import { assert, errorText } from "#base/errors.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { withinLimit } from "#base/time-limit.ts";
import { BootstrapNames } from "./bootstrap.ts";
import type { VersionName } from "./core/quarantine.ts";
import type { ReplicaCore } from "./core/replica-core.ts";
import { createCore } from "./create-core.ts";
import { createDriver, type DriverOptions } from "./create-driver.ts";
import { reloadSchema } from "./admin/admin-commands.ts";
import type { AdminServer } from "./admin/admin-server.ts";
import { openAdmin, type AdminOptions } from "./admin/open-admin.ts";
import { withExternalAddress } from "./driver/advertised-host.ts";
import type { ApiRequest } from "./api/server/api-request.ts";
import type { ApiHandlers, Entrance } from "./api/server/api-server.ts";
import type { ApiBackend } from "./api/api-types.ts";
import { ReplicaApi, type ApiOptions } from "./api/replica-api.ts";
import { ApiStreams } from "./driver/api-streams.ts";
import type { CertificateWatch } from "./driver/certificates/certificate-watch.ts";
import { FreshnessWatch, type FreshnessOptions } from "./driver/monitors/freshness-watch.ts";
import { renewIfCloned } from "./driver/clone-probe.ts";
import { LateEvents } from "./driver/late-events.ts";
import { restoreMembers, toRecord } from "./driver/member-records.ts";
import type { OwnHistoryDriver } from "./driver/own-history-driver.ts";
import { OwnNode } from "./driver/own-node.ts";
import { isExpectedActor } from "./driver/quic/peer-identity.ts";
import { QuicTransport } from "./driver/quic/quic-transport.ts";
import type { ReplicaDriver } from "./driver/replica-driver.ts";
import { ReplicaMetrics } from "./driver/monitors/replica-metrics.ts";
import { createStandaloneTransport, type MeteredTransport } from "./driver/standalone-transport.ts";
import { statusOf } from "./driver/replica-status.ts";
import type { SnapshotJoin } from "./snapshots/snapshot-context.ts";
import { Snapshots } from "./snapshots/snapshots.ts";
import type { StoredObject } from "./store/write/objects.ts";
import { StoreClient } from "./store/thread/store-client.ts";
import { StoreWatch } from "./driver/monitors/store-watch.ts";
import { advertisedAddress, urgentColumnsOf } from "./gossip-options.ts";
import { openTransport, type GossipTransportOptions } from "./open-transport.ts";
import { applyBootstrap, logFailure, startPeriodicTasks } from "./periodic-tasks.ts";
import type {
  ActorId,
  Address,
  BiStream,
  Changeset,
  DirectMessages,
  LocalCommit,
  SqlValue,
  Statement,
} from "./types.ts";

export type { VersionName } from "./core/quarantine.ts";
export type { FaultInjection } from "./driver/quic/options.ts";

export type StoredMachine = StoredObject<"machines">;

export interface ReplicaOptions extends ApiOptions, DriverOptions, GossipTransportOptions {
  /** The host's role, as published in its `nodes` row. */
  readonly kind: "edge" | "worker";
  /** A port from `StoreThread.connect`. */
  readonly storePort: MessagePort;
  readonly metrics: MetricWriter;
  /** Enables freshness probes. If omitted, the replica neither sends nor responds to them. */
  readonly freshness?: FreshnessOptions | undefined;
  /** Initially quarantined versions, which are not accepted from any peer. See `Replica.hold`. */
  readonly held?: readonly VersionName[];
  /** Pins of the keys of removed hosts, which are rejected from the start. See `Replica.revokeKeys`. */
  readonly revokedKeys?: ReadonlySet<string>;
  /** Called just before changesets from other replicas are handled. */
  readonly onChangesets?: (changesets: readonly Changeset[]) => void;
  /** Lets a new replica join from a snapshot. If omitted, it fetches everything by sync. */
  readonly snapshotJoin?: SnapshotJoin;
  /**
   * Returns the addresses of the members that the host's other files show. They replace an empty
   * `gossip.bootstrap` while the database has started empty and has not caught up.
   */
  readonly listKnownMembers?: () => Promise<readonly string[]>;
  /** Returns whether a signer has recorded this host's move from an address. It is then not a clone. */
  readonly hasJoinedSince?: (formerAddress: Address) => Promise<boolean>;
  /** Options for the admin socket. If omitted, no socket is opened. */
  readonly admin?: AdminOptions;
}

export interface Replica {
  readonly actorId: ActorId;
  /** The address that peers use to connect to this replica. */
  readonly gossipAddress: Address;
  /** The current cluster ID, which can differ from `gossip.cluster_id`. */
  readonly clusterId: number;
  /** The first address on which the API listens. */
  readonly apiAddress: Address;
  readonly direct: DirectMessages;
  readonly pings: Omit<ReplicaDriver["memberPings"], "received">;
  /** Whether this replica has the cluster's data, and a bounded wait for that. See `Completeness`. */
  readonly completeness: Pick<
    OwnHistoryDriver,
    "state" | "isComplete" | "awaitComplete" | "isStuck" | "acceptLoss"
  >;
  /** Whether this replica expects peers, and none has responded for the isolation limit. */
  readonly isIsolated: boolean;
  /** Whether any peer has responded since this replica started. */
  readonly hasReachedPeer: boolean;
  /** The store. A caller that writes to it must use `stamp`, and pass each commit to `committed`. */
  readonly store: StoreClient;
  /** Waits for versions to arrive, and reports the latest one of each actor. */
  readonly versions: ApiBackend["versions"];
  /**
   * Starts the HTTP API, with these handlers in addition to the replica's routes. Then opens the admin
   * socket, joins the cluster and publishes this host's `nodes` row. On failure, stops the replica and
   * rejects, for example with `API_BIND`.
   */
  listen(handlers?: ApiHandlers): Promise<void>;
  /** See `ApiServer.serve`. Responds with 503 before `listen` has been called. */
  readonly serveApi: (
    request: IncomingMessage,
    response: ServerResponse,
    entrance?: Entrance,
  ) => void;
  /** Opens HTTP/2 connections to the APIs of other members. */
  readonly apiStreams: Pick<ApiStreams, "connect" | "isUp">;
  /** Opens an HTTP/2 connection to this replica's API, without a socket. */
  connectToOwnApi(): Duplex;
  /** Returns a new NTP64 timestamp from the hybrid logical clock. */
  stamp(): bigint;
  /** Records and broadcasts a local commit. Commits must be passed in version order. */
  committed(commit: LocalCommit): void;
  /** Calls `listener` after each transaction that a client has sent to the API. Null means no change. */
  onTransaction(listener: (commit: LocalCommit | null) => void): void;
  /** Returns the round-trip time to a member, or null if it has not been measured. */
  rttMs(member: ActorId): number | null;
  /** Writes this host's `nodes` row if it differs. A failure is logged. */
  publishNode(): void;
  /** Returns the members, heads and needed versions as a JSON-serializable value. */
  status(): unknown;
  /**
   * Commits a local transaction and broadcasts it. Returns false without writing while the replica
   * is recovering its own versions.
   */
  publish(statements: readonly Statement[]): Promise<boolean>;
  /** Runs a read-only query on a query thread, and returns all of its rows. */
  query(statement: Statement): Promise<(readonly SqlValue[])[]>;
  /** Reports the keys of changed rows. See `StoreClient.watchTable`. */
  readonly watchTable: StoreClient["watchTable"];
  readMachine(id: string): Promise<StoredMachine | null>;
  /** Subscribes to the change stream. See `StoreClient.changes`. */
  changes(...options: Parameters<StoreClient["changes"]>): ReturnType<StoreClient["changes"]>;
  /** Replaces the set of quarantined versions, which are not accepted from any peer. */
  hold(versions: readonly VersionName[]): void;
  /** Like `hold`, with a separate list for the versions that must wait for a later one. */
  defer(versions: readonly VersionName[]): void;
  /** Sets the handler that sees changesets just before they are handled. It may call `defer`. */
  onChangesets(handler: (changesets: readonly Changeset[]) => void): void;
  /** Replaces the pins of the keys that are rejected, and closes the connections that use them. */
  revokeKeys(pins: ReadonlySet<string>): void;
  /** Stops reporting isolation until a peer has responded, because all others have been removed. */
  expectNoPeer(): void;
  /** Sets a further test that rejects peers, and applies it to the open connections. It must not throw. */
  rejectCertificates(isRejected: (certificate: X509Certificate) => boolean): void;
  /** Sets the handler for the streams on which `patina hosts remove` delivers removals. */
  onRemovalStream(handler: (stream: BiStream) => void): void;
  /** Sets whether other edges may count on this one to stay ready. */
  setAvailable(isAvailable: boolean): void;
  /** Reloads the certificates, reapplies the schema files atomically, and logs the result. */
  reload(): Promise<void>;
  /**
   * Saves the member list, optionally leaves the cluster, and closes everything except the store.
   */
  stop(options: { leave: boolean }): Promise<void>;
}

/**
 * Starts a replica, which joins its cluster in `listen`. On failure, closes everything except the store
 * and rejects with `TRANSPORT_BIND`, `TRANSPORT_TLS`, `CERTIFICATE_UNREADABLE` or a store error.
 */
export async function startReplica(options: ReplicaOptions): Promise<Replica> {
  const store = await StoreClient.connect(options.storePort);
  store.batchMachineWrites(urgentColumnsOf(options), options.log);
  const gossip = withExternalAddress(options.gossip, options.log);
  const running = new RunningReplica({ ...options, gossip }, store);
  try {
    await running.start();
  } catch (error) {
    await running.stop({ leave: false });
    throw error;
  }
  return running;
}

class RunningReplica implements Replica {
  readonly #options: ReplicaOptions;
  readonly #store: StoreClient;
  readonly #metrics: ReplicaMetrics;
  readonly #storeWatch: StoreWatch;
  readonly #lateEvents = new LateEvents();
  readonly #transactionListeners: ((commit: LocalCommit | null) => void)[] = [];
  #inspect: ((changesets: readonly Changeset[]) => void) | null = null;
  #core: ReplicaCore | null = null;
  #driver: ReplicaDriver | null = null;
  #transport: MeteredTransport | null = null;
  #node: OwnNode | null = null;
  #api: ReplicaApi | null = null;
  #apiStreams: ApiStreams | null = null;
  #admin: AdminServer | null = null;
  #freshness: FreshnessWatch | null = null;
  #snapshots: Snapshots | null = null;
  #revokedKeys: ReadonlySet<string>;
  #isRejected: (certificate: X509Certificate) => boolean = () => false;
  /** Whether the saved members have been restored. Until then, they must not be overwritten. */
  #hasJoined = false;
  #certificates: CertificateWatch | null = null;
  #tasks: ReturnType<typeof startPeriodicTasks> | undefined;

  constructor(options: ReplicaOptions, store: StoreClient) {
    this.#options = options;
    this.#store = store;
    this.#revokedKeys = options.revokedKeys ?? new Set();
    this.#metrics = new ReplicaMetrics(options.metrics);
    this.#storeWatch = new StoreWatch(options);
  }

  get actorId(): ActorId {
    return this.#store.actorId;
  }

  get gossipAddress(): Address {
    return this.#core?.swim.self.addr ?? "";
  }

  get clusterId(): number {
    return this.#core?.swim.self.clusterId ?? this.#options.gossip.cluster_id;
  }

  get apiAddress(): Address {
    return this.#api?.addresses[0] ?? "";
  }

  get direct(): DirectMessages {
    assert(this.#driver !== null, "the replica has not been started");
    return this.#driver.direct;
  }

  get pings(): Replica["pings"] {
    assert(this.#driver !== null, "the replica has not been started");
    return this.#driver.memberPings;
  }

  get completeness(): Replica["completeness"] {
    assert(this.#driver !== null, "the replica has not been started");
    return this.#driver.history;
  }

  get hasReachedPeer(): boolean {
    return this.#driver?.isolation.hasReachedPeer === true;
  }

  get isIsolated(): boolean {
    return (this.#driver?.isolation.state ?? null) !== null;
  }

  get store(): StoreClient {
    return this.#store;
  }

  get versions(): ApiBackend["versions"] {
    assert(this.#api !== null, "the replica has not been started");
    return this.#api.backend.versions;
  }

  async start(): Promise<void> {
    const { standalone } = this.#options.gossip;
    const transport = standalone ? createStandaloneTransport() : await this.#openTransport();
    this.#transport = transport;
    const self = advertisedAddress(this.#options.gossip, transport.local);
    const history = await this.#store.startHistory(standalone);
    const core = createCore(this.#options, { store: this.#store, self, history });
    this.#core = core;
    core.quarantine.hold(this.#options.held ?? []);
    const driver = this.#createDriver(core);
    this.#driver = driver;
    const parts = { core, transport, store: this.#store, run: driver.run.bind(driver) };
    this.#snapshots = new Snapshots({ ...this.#options, ...parts }, this.#options.snapshotJoin);
    const serve = (connection: Duplex): void => this.#serveConnection(connection, "member");
    this.#apiStreams = new ApiStreams({ ...this.#options, swim: core.swim, transport, serve });
    driver.attach(transport);
    if (!standalone) await renewIfCloned({ ...this.#options, ...parts, ...history });
    this.#node = new OwnNode({ ...this.#options, ...parts, driver });
    this.#api = await this.#openApi(core, driver);
  }

  readonly serveApi: Replica["serveApi"] = (request, response, entrance) => {
    if (this.#api?.server) this.#api.server.serve(request, response, entrance);
    else response.writeHead(503).end();
  };

  get apiStreams(): ApiStreams {
    assert(this.#apiStreams !== null, "the replica has not been started");
    return this.#apiStreams;
  }

  connectToOwnApi(): Duplex {
    const [client, server] = duplexPair();
    client.once("close", () => server.destroy());
    server.once("close", () => client.destroy());
    this.#serveConnection(server, "self");
    return client;
  }

  #serveConnection(connection: Duplex, entrance: "self" | "member"): void {
    if (this.#api?.server) this.#api.server.serveConnection(connection, entrance);
    else connection.destroy();
  }

  async listen(handlers: ApiHandlers = { routes: [] }): Promise<void> {
    const core = this.#core;
    const driver = this.#driver;
    const api = this.#api;
    assert(core !== null && driver !== null && api !== null, "the replica has not been started");
    try {
      await api.listen(handlers);
      await this.#openAdmin({ core, driver, api });
      // Joining may wait for DNS, and leads to the `synced` event, which makes an edge ready.
      await this.#join(core, driver);
    } catch (error) {
      await this.stop({ leave: false });
      throw error;
    }
    const { gossip, log } = this.#options;
    const self = this.gossipAddress;
    const place = gossip.standalone ? "standalone, without a gossip port" : `at ${self}`;
    log.info?.("replica-started", `the replica has started ${place}`, {
      replica: this.actorId,
      gossip: self,
      api: api.addresses.join(", "),
      quic: this.#transport?.backend,
    });
  }

  async #join(core: ReplicaCore, driver: ReplicaDriver): Promise<void> {
    const { gossip, freshness, log, metrics, listKnownMembers } = this.#options;
    const members = restoreMembers(await this.#store.loadMembers(), this.#options);
    // `patina rebuild` stores a new cluster ID, under which the former members have no data.
    const mayHaveLostData = (): boolean =>
      core.completeness.record?.cause === "empty" && this.#store.clusterId === null;
    const names = new BootstrapNames(
      gossip.standalone ? [] : gossip.bootstrap,
      this.gossipAddress,
      log,
      async () => (mayHaveLostData() ? await listKnownMembers?.() : []) ?? [],
    );
    const lookup = names.lookUpAll();
    const bootstrap = await withinLimit(lookup, LOOKUP_WAIT_MS, null);
    const facts = await this.#store.snapshotFacts();
    driver.run({
      kind: "start",
      bootstrap: names.addresses,
      hasUnresolved: bootstrap === null || bootstrap.problems.length > 0,
      members,
    });
    this.#snapshots?.start(facts);
    this.#hasJoined = !gossip.standalone;
    if (freshness) this.#freshness = new FreshnessWatch(freshness, { core, driver, log, metrics });
    this.#lateEvents.connect(driver);
    await applyBootstrap(await lookup, { driver, node: this.#node });
    this.#startTimers(names, core, driver);
  }

  stamp(): bigint {
    assert(this.#core !== null, "the replica has not been started");
    return this.#core.stamp(performance.now());
  }

  committed(commit: LocalCommit): void {
    this.#driver?.committed(commit);
  }

  onTransaction(listener: (commit: LocalCommit | null) => void): void {
    this.#transactionListeners.push(listener);
  }

  rttMs(member: ActorId): number | null {
    return this.#core?.rings.rttMs(this.#core.swim.memberById(member)?.actor.addr ?? "") ?? null;
  }

  publishNode(): void {
    void logFailure(this.#node?.publish(), "own-node-not-published", this.#options.log);
  }

  status(): unknown {
    if (!this.#core) return { state: "starting" };
    return statusOf(this.#core, {
      quic: this.#transport?.backend ?? null,
      fault: this.#storeWatch.fault,
      certificate: this.#certificates?.view ?? null,
      isolation: this.#driver?.isolation.state ?? null,
      namesake: this.#node?.namesake ?? null,
      removed: this.#storeWatch.removals.removed,
      snapshot: this.#snapshots?.progress ?? null,
    });
  }

  async publish(statements: readonly Statement[]): Promise<boolean> {
    const core = this.#core;
    if (core === null || core.isRecovering) return false;
    const { commit } = await this.#store.transact(statements, core.stamp(performance.now()));
    if (commit) this.#driver?.committed(commit);
    return true;
  }

  async query(statement: Statement): Promise<(readonly SqlValue[])[]> {
    assert(this.#api !== null, "the replica has not been started");
    return (await Array.fromAsync((await this.#api.backend.query(statement, 0)).pages)).flat();
  }

  readonly watchTable: StoreClient["watchTable"] = (...watch) => this.#store.watchTable(...watch);

  readMachine(id: string): Promise<StoredMachine | null> {
    return this.#store.getObject("machines", id);
  }

  hold(versions: readonly VersionName[]): void {
    this.#driver?.run({ kind: "hold", versions });
  }

  defer(versions: readonly VersionName[]): void {
    this.#core?.quarantine.defer(versions);
  }

  onChangesets(handler: (changesets: readonly Changeset[]) => void): void {
    this.#inspect = handler;
  }

  changes(...options: Parameters<StoreClient["changes"]>): ReturnType<StoreClient["changes"]> {
    return this.#store.changes(...options);
  }

  revokeKeys(pins: ReadonlySet<string>): void {
    this.#revokedKeys = pins;
    if (this.#transport instanceof QuicTransport) this.#transport.closeRevoked();
  }

  expectNoPeer(): void {
    this.#driver?.isolation.expectNoPeer();
  }

  rejectCertificates(isRejected: (certificate: X509Certificate) => boolean): void {
    this.#isRejected = isRejected;
    this.revokeKeys(this.#revokedKeys);
  }

  onRemovalStream(handler: (stream: BiStream) => void): void {
    if (this.#transport instanceof QuicTransport) this.#transport.onRemovalStream = handler;
  }

  setAvailable(isAvailable: boolean): void {
    this.#freshness?.setAvailable(isAvailable);
  }

  async reload(): Promise<void> {
    this.#certificates?.check();
    const { admin, log } = this.#options;
    const core = this.#core;
    const driver = this.#driver;
    if (!admin || !core || !driver) return;
    const store = this.#store;
    const { readSchema } = admin;
    const stamp = (): bigint => core.stamp(performance.now());
    try {
      log.info?.("schema-reloaded", await reloadSchema({ core, store, driver, readSchema, stamp }));
    } catch (error) {
      log.error("schema-not-reloaded", errorText(error));
    }
  }

  async stop(options: { leave: boolean }): Promise<void> {
    this.#tasks?.stop();
    this.#freshness?.stop(options);
    await this.#snapshots?.stop();
    await this.#admin?.close();
    await this.#api?.close();
    // A store failure must not prevent the replica from leaving the cluster.
    await logFailure(this.#saveMembers(), "members-not-saved", this.#options.log);
    this.#driver?.stop(options);
    await this.#transport?.close();
    this.#store.close();
  }

  async #openTransport(): Promise<QuicTransport> {
    const { transport, certificates } = await openTransport(this.#options, {
      actorId: this.actorId,
      late: this.#lateEvents,
      mayBe: (target, id) => isExpectedActor(this.#core?.swim.members ?? [], target, id),
      isRevoked: (pin, leaf) => this.#revokedKeys.has(pin) || (!!leaf && this.#isRejected(leaf)),
    });
    this.#certificates = certificates;
    return transport;
  }

  #createDriver(core: ReplicaCore): ReplicaDriver {
    return createDriver(this.#options, {
      core,
      store: this.#store,
      metrics: this.#metrics,
      snapshots: () => this.#snapshots,
      onApiStream: (stream) => this.apiStreams.accept(stream),
      publishNode: () => this.publishNode(),
      onChangesets: (changesets) => {
        this.#options.onChangesets?.(changesets);
        this.#inspect?.(changesets);
      },
    });
  }

  #openApi(core: ReplicaCore, driver: ReplicaDriver): Promise<ReplicaApi> {
    const status = (): unknown => this.status();
    const onQuery: ApiRequest["onQuery"] = (result, seconds) =>
      this.#metrics.queryTime[result].observe(seconds);
    const onTransaction = (commit: LocalCommit | null): void => {
      for (const listener of this.#transactionListeners) listener(commit);
    };
    const parts = { store: this.#store, core, driver, status, onQuery, onTransaction };
    return ReplicaApi.open({ ...this.#options, ...parts });
  }

  async #openAdmin(parts: {
    core: ReplicaCore;
    driver: ReplicaDriver;
    api: ReplicaApi;
  }): Promise<void> {
    const { core, driver, api } = parts;
    const { admin, log } = this.#options;
    if (!admin) return;
    this.#admin = await openAdmin(admin, {
      core,
      driver,
      store: this.#store,
      status: () => this.status(),
      stamp: () => core.stamp(performance.now()),
      subscriptions: api.streams,
      log,
    });
  }

  #startTimers(names: BootstrapNames, core: ReplicaCore, driver: ReplicaDriver): void {
    const transport = this.#transport;
    const api = this.#api;
    assert(transport !== null && api !== null, "the replica has not been started");
    this.#tasks = startPeriodicTasks({
      core,
      driver,
      transport,
      api,
      names,
      store: this.#store,
      databasePath: this.#options.db.path,
      certificates: this.#certificates,
      snapshots: this.#snapshots,
      node: this.#node,
      storeWatch: this.#storeWatch,
      metrics: this.#metrics,
      saveMembers: () => this.#saveMembers(),
      log: this.#options.log,
    });
  }

  async #saveMembers(): Promise<void> {
    const core = this.#core;
    if (core === null || !this.#hasJoined) return;
    const nowMs = Date.now();
    await this.#store.saveMembers(
      core.swim.records.map((member) => toRecord(member, core.rings, nowMs)),
    );
  }
}

/** Longest wait for DNS before the replica joins through the addresses and members that it already has. */
const LOOKUP_WAIT_MS = 1_000;

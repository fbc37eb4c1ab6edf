/**
 * The member's end of the uplinks. Until a cluster has a restricted host, it only listens and follows the
 * `nodes` table.
 */
import { splitHostPort } from "#base/net/host-port.ts";
import { failure, type Result, success } from "#base/result.ts";
import { repeat } from "#base/periodic-task.ts";
import { parseIdentity } from "#model/rows/grants.ts";
import type { ActorId } from "#replica/types.ts";
import type { AutostartMessage } from "#routing/autostart/autostart-message.ts";
import { acceptsRestrictedHosts, hasRoutingTable } from "#proxy/config/host-role.ts";
import { listHostSessions } from "#proxy/relay/outbound/hub-client.ts";
import { OwnRemoval } from "#proxy/removals/own-removal.ts";
import { blockedNamesOf } from "#proxy/removals/removal.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import type { HostSessions } from "../../../monitoring/dashboard/api-schemas.ts";
import type { Arrival } from "../../addresses/arrival.ts";
import type { Expiry, GoneHosts } from "../../expiry/start-expiry.ts";
import { readGrantRow } from "../../grants/grant-rows.ts";
import type { Grants } from "../../grants/grants.ts";
import type { ObjectBackend } from "../../../apps/objects/object-backend.ts";
import type { ProblemBoard } from "../../../monitoring/problems/problem-board.ts";
import type { ControlContext } from "../../../service.ts";
import type { NamedEdge } from "../messages.ts";
import { QUERY_PROTOCOL } from "../queries.ts";
import type { Carrier } from "./carrier.ts";
import { type ClientEvidence, verifyRestrictedClient } from "./client-verifier.ts";
import { ClusterView } from "./cluster-view.ts";
import { EdgeContact } from "./edge-contact.ts";
import { createCutOffCheck } from "./cut-off.ts";
import { PresenceDriver } from "./presence-driver.ts";
import type { QueryServer } from "./query-server.ts";
import { UplinkListener } from "./uplink-listener.ts";
import { RelayEntrance } from "./relay-entrance.ts";
import { RelayReach } from "./relay-reach.ts";
import { RequestFetcher, type RequestsResponse } from "./request-fetcher.ts";
import { SessionPoll } from "./session-poll.ts";

interface Parts {
  readonly grants: Grants;
  readonly backend: Pick<ObjectBackend, "awaitEdges">;
  readonly expiry: GoneHosts | null;
  readonly isSuperseded: Expiry["isSuperseded"];
  readonly findMove: Expiry["findMove"];
  readonly board: Pick<ProblemBoard, "set"> | null;
}

/** A restricted host according to its lease. */
export interface HostSummary {
  readonly name: string;
  /** The name of the member that holds the lease, or its actor ID if it has no row. */
  readonly member: string;
  readonly state: "up" | "down" | "member down";
}

export class RestrictedHosts {
  /** Returns the signers that this member passes on to its hosts. */
  listSigners: () => readonly string[] = () => [];
  readonly view: ClusterView;
  /** Records that a host has a new address. Returns false if that has failed. */
  onArrival: (arrival: Arrival) => Promise<boolean> = () => Promise.resolve(false);
  readonly #context: ControlContext;
  readonly #parts: Parts;
  readonly #contact: EdgeContact;
  readonly #reach: RelayReach;
  readonly #sessions: SessionPoll;
  readonly #requests: RequestFetcher;
  readonly #presence: PresenceDriver | null;
  readonly #removals: RemovalStore;
  readonly #evidence: ClientEvidence = {
    authorities: () => this.#listener?.authorities ?? [],
    isRemoved: (pin) => this.#removedKeys.has(pin),
    isSuperseded: (certificate) => this.#parts.isSuperseded(certificate),
    findMove: (certificate) => this.#parts.findMove(certificate),
  };
  #removedKeys: ReadonlySet<string>;
  #ownRemoval: OwnRemoval | null = null;
  #listener: UplinkListener | null = null;
  #loading: Promise<Carrier> | null = null;
  #carrier: Carrier | null = null;
  #queries: Promise<QueryServer> | null = null;
  #live = { members: new Set<ActorId>(), atMs: -Infinity };
  #writeFailedMs = -Infinity;
  #sendToEdge: (edge: ActorId, message: AutostartMessage) => void = () => undefined;
  #hasProblems = false;
  #hasSynced = false;

  constructor(context: ControlContext, parts: Parts) {
    const { config, mode, replica, log, stateFolder, resources } = context;
    this.#context = context;
    this.#parts = parts;
    this.view = new ClusterView({
      store: replica.store,
      log,
      onHost: (host) => this.#hostChanged(host),
    });
    this.#contact = new EdgeContact(replica.direct);
    this.#reach = new RelayReach(replica);
    const listOwn = () => listHostSessions(stateFolder);
    this.#sessions = new SessionPoll({ self: replica.actorId, direct: replica.direct, listOwn });
    this.#requests = new RequestFetcher({
      self: replica.actorId,
      direct: replica.direct,
      describe: async (host, app) =>
        (await this.#carrier?.sessionOfHost(host)?.describe(app)) ?? failure(NOT_CONNECTED),
    });
    const members = {
      isUp: (member: ActorId) => this.#isMemberUp(member),
      rttMs: (member: ActorId) => (member === replica.actorId ? 0 : replica.rttMs(member)),
    };
    this.#presence = hasRoutingTable(config, mode)
      ? new PresenceDriver(context, this.view, members)
      : null;
    this.#removals = new RemovalStore(stateFolder);
    this.#removedKeys = this.#removals.keys;
    for (const part of [this.view, this.#requests, this.#sessions, this.#reach, this.#contact])
      resources.defer(() => part.stop());
    resources.defer(() => this.#removals.close());
    resources.defer(() => this.#listener?.close());
    resources.defer(() => this.#carrier?.stop());
    void context.synced.then(() => (this.#hasSynced = true));
  }

  async start(): Promise<void> {
    const { config, replica, log, stateFolder, resources } = this.#context;
    await this.view.start();
    this.#removals.watch(config, () => {
      this.#removedKeys = this.#removals.keys;
      this.#carrier?.removalsChanged();
    });
    resources.use(repeat(TICK_MS, () => this.#tick()));
    const { addr, tls } = config.gossip;
    if (!acceptsRestrictedHosts(config) || tls?.ca_file === undefined) return;
    const { host, port } = splitHostPort(addr);
    this.#ownRemoval = new OwnRemoval(stateFolder, tls.cert_file);
    this.#listener = new UplinkListener({
      address: { host, port: port || splitHostPort(replica.gossipAddress).port },
      entrance: config.relay.mode === "off" ? undefined : new RelayEntrance(config),
      files: { ...tls, ca_file: tls.ca_file },
      log,
      identify: (socket) => {
        const client = verifyRestrictedClient(socket.getPeerX509Certificate(), this.#evidence);
        return client.ok ? client.value.name : null;
      },
      onConnection: (...connection) =>
        void (
          connection[0].alpnProtocol === QUERY_PROTOCOL ? this.#loadQueries() : this.#load()
        ).then((server) => connection[0].destroyed || server.accept(...connection)),
    });
  }

  /** Returns the cluster's restricted hosts for `patina status`. */
  summary(): HostSummary[] {
    const { hosts, book, members } = this.view;
    const nameByActor = new Map(members.values().map(({ actorId, name }) => [actorId, name]));
    return [...hosts].toSorted().flatMap((name): HostSummary[] => {
      const lease = book.holders.get(name);
      if (lease === undefined) return [];
      const state = !lease.isUp ? "down" : this.#isMemberUp(lease.member) ? "up" : "member down";
      return [{ name, member: nameByActor.get(lease.member) ?? lease.member, state }];
    });
  }

  /** Returns the sessions between the outbound-only hosts and the cluster's edges. */
  sessions(): Promise<HostSessions[]> {
    const edges = this.#listEdges().filter(([, id]) => this.#parts.expiry?.isGone(id) !== true);
    const sorted = edges.toSorted(([one], [other]) => one.localeCompare(other));
    return this.#sessions.collect([...this.view.outboundHosts].toSorted(), sorted);
  }

  /** Fetches a host's requests through its member. Returns null for an unknown host. */
  async requestsOf(name: string, app?: string): Promise<Result<RequestsResponse, string> | null> {
    const column = await readGrantRow(this.#context.replica, { kind: "identity", name });
    const identity = parseIdentity(name, column ?? "");
    if (identity === null) return null;
    const lease = this.view.book.holders.get(name);
    if (lease?.isUp !== true || !this.#isMemberUp(lease.member)) return failure(NOT_CONNECTED);
    const fetched = await this.#requests.fetch(lease.member, name, app);
    if (!fetched.ok) return fetched;
    const { api, proxy } = this.#context.config;
    return success({
      ...fetched.value,
      pool: identity.pool,
      reserved_domains: api.reserved_domains ?? [],
      app_defaults: proxy.app_defaults,
    });
  }

  /** Returns the member that carries the restricted host with this actor ID, or null for any other ID. */
  memberOf(actorId: ActorId): ActorId | null {
    return this.view.book.holders.get(this.view.hostByActor.get(actorId) ?? "")?.member ?? null;
  }

  /**
   * Passes an edge's autostart message to the machine's host. Returns false if that is not
   * connected here.
   */
  forward(edge: ActorId, message: AutostartMessage): boolean {
    return this.#carrier?.sessionOf(message.machineId)?.forward(edge, message) ?? false;
  }

  /** See `Carrier.locate`. */
  async locate(host: string, timeoutMs: number): Promise<string | null> {
    return (await this.#carrier?.locate(host, timeoutMs)) ?? null;
  }

  /** Sets the function that sends the hosts' autostart messages to the edges. */
  onAutostart(send: (edge: ActorId, message: AutostartMessage) => void): void {
    this.#sendToEdge = send;
  }

  #hostChanged(host: string): void {
    this.#presence?.review(host);
    if (this.#carrier !== null) this.#carrier.leasesChanged(host);
    else if (this.view.book.holders.get(host)?.member === this.#context.replica.actorId)
      void this.#load();
  }

  #tick(): void {
    const { holders } = this.view.book;
    if (holders.size === 0 && this.#carrier === null) return;
    void this.#presence?.pollSessions();
    for (const host of holders.keys()) this.#presence?.review(host);
    // Before the first sync no host is admitted, so none may be declared down either.
    if (this.#carrier === null || !this.#hasSynced) return;
    const edges = this.#listEdges().flatMap(([, id]) =>
      id === this.#context.replica.actorId ? [] : id,
    );
    this.#contact.tick(
      edges,
      edges.filter((id) => this.#isMemberUp(id)),
    );
    this.#carrier.tick();
    const problems = this.#carrier.problems();
    if (problems.length > 0 || this.#hasProblems)
      this.#parts.board?.set("restricted hosts", problems);
    this.#hasProblems = problems.length > 0;
  }

  /** Loads the code that serves hosts, which includes the validation of documents. */
  #load(): Promise<Carrier> {
    const { config, replica, log, metrics } = this.#context;
    const { machines_max: machinesMax, rows_per_second: rowsPerSecond } = config.restricted_hosts;
    return (this.#loading ??= import("./carrier.ts").then(({ Carrier }) => {
      const carrier = new Carrier({
        self: config.replica,
        replica,
        view: this.view,
        grants: this.#parts.grants,
        quotas: { machinesMax, rowsPerSecond },
        log,
        metrics,
        ...this.#evidence,
        isSelfRemoved: () =>
          replica.store.copyReason !== null ||
          this.#ownRemoval?.isRemoved(this.#removedKeys) === true,
        isCutOff: createCutOffCheck(replica, () => this.#hasPeers()),
        isMemberUp: (member) => this.#isMemberUp(member),
        isImpaired: () =>
          this.#contact.isLost || performance.now() - this.#writeFailedMs < IMPAIRED_MS,
        listEdges: () => this.#listPolledEdges(),
        testRelay: (address) =>
          this.#reach.test(
            address,
            this.#listEdges().flatMap(([, id]) => (this.#isMemberUp(id) ? id : [])),
          ),
        listRemovals: () => this.#removals.all,
        listSigners: () => this.listSigners(),
        onNewHost: ({ name, ip }) => void this.onArrival({ name, ip, gossipPort: null }),
        onWriteFailure: () => (this.#writeFailedMs = performance.now()),
        drain: (...args) => this.#parts.backend.awaitEdges(...args),
        sendToEdge: (edge, message) => {
          const isUnlisted = this.#parts.expiry?.unlistedEdges.some(([, id]) => id === edge);
          if (this.view.edgeActors.has(edge) || isUnlisted) this.#sendToEdge(edge, message);
        },
      });
      if (this.#context.resources.disposed) carrier.stop();
      else for (const host of this.view.book.holders.keys()) carrier.leasesChanged(host);
      return (this.#carrier = carrier);
    }));
  }

  #loadQueries(): Promise<QueryServer> {
    return (this.#queries ??= import("./query-server.ts").then(({ QueryServer }) => {
      return new QueryServer({
        ...this.#evidence,
        removalsOf: (pin) =>
          this.#removedKeys.has(pin)
            ? this.#removals.all.filter(({ keys }) => keys.includes(pin))
            : [],
        liveMembers: () =>
          [...this.view.members.values()].filter(({ actorId }) => this.#isMemberUp(actorId)),
        admit: (arrival) => this.onArrival(arrival),
      });
    }));
  }

  /** Returns the edges that must confirm the stop of a machine. */
  #listPolledEdges(): NamedEdge[] {
    const { expiry } = this.#parts;
    const edges = [...this.#listEdges(), ...(expiry?.unlistedEdges ?? [])];
    return edges.filter(([, id]) => expiry?.isGone(id) !== true);
  }

  #listEdges(): NamedEdge[] {
    const isRemovedByName = blockedNamesOf(this.#removals.all);
    return [...this.view.members.values()]
      .filter(({ name, isEdge }) => isEdge && isRemovedByName.get(name) !== true)
      .map(({ name, actorId }) => [name, actorId]);
  }

  /** Returns whether the cluster has another member that has not been removed, even if it is down. */
  #hasPeers(): boolean {
    const isRemovedByName = blockedNamesOf(this.#removals.all);
    const self = this.#context.replica.actorId;
    return this.view.members
      .values()
      .some(({ name, actorId }) => actorId !== self && isRemovedByName.get(name) !== true);
  }

  #isMemberUp(member: ActorId): boolean {
    const { direct, actorId } = this.#context.replica;
    const atMs = performance.now();
    // Listing the members takes time in proportion to their number, and this runs for every host.
    if (atMs - this.#live.atMs > TICK_MS / 2)
      this.#live = { members: new Set(direct.members()), atMs };
    return member === actorId || this.#live.members.has(member);
  }
}

const NOT_CONNECTED = "it is not connected to a member; run patina status on it";
const TICK_MS = 1_000;
/** Time after a failed write during which hosts prefer other members. */
const IMPAIRED_MS = 30_000;

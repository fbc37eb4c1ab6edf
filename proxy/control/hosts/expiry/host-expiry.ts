/**
 * Tracks which hosts of one cluster are gone, expires the ephemeral ones, and deletes the registrations of
 * former writers. See docs/internals/decisions/0066-host-expiry.md.
 */
import { printDuration } from "#base/text/duration.ts";
import type { Logger } from "#base/logger.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { Replica } from "#replica/replica.ts";
import { RETIRED_WRITER } from "#replica/store/write/host-records.ts";
import type { ActorId } from "#replica/types.ts";
import { RequestChannel } from "../../request-channel.ts";
import { type Absence, Absences, OBSERVED_MS, type WatchedHost } from "./core/absences.ts";
import {
  ABSENCES_PER_MESSAGE,
  EXPIRY_TOPIC,
  type ExpiryRequest,
  type ExpiryResponse,
  NAME_LENGTH_MAX,
} from "./expiry-messages.ts";
import { ExpiryScreen } from "./expiry-screen.ts";
import { HostTable, type KnownHost } from "./host-table.ts";
import { HostWrites } from "./host-writes.ts";

export interface HostExpiryOptions {
  readonly replica: Replica;
  readonly node: string;
  readonly isEdge: boolean;
  readonly isGlobal: boolean;
  /** Time after which a host that is down is gone. */
  readonly goneAfterMs: number;
  /** Returns the replicated form of this host's signed identity, or null if it has none. */
  readonly ownIdentity: () => string | null;
  /** Returns the content of this host's `moved` row, or null if it has no former address. */
  readonly readMoved?: () => Promise<string | null>;
  /** Receives the unverified identities in the cluster's rows. */
  readonly onIdentity?: ((identity: string) => void) | undefined;
  readonly isRemoved: (name: string) => boolean;
  readonly log: Logger;
  /** Only tests override the interval of one second. */
  readonly tickMs?: number;
}

export type NamedActor = readonly [name: string, actorId: ActorId];

export class HostExpiry {
  readonly #options: HostExpiryOptions;
  readonly #table: HostTable;
  readonly #writes: HostWrites;
  readonly #screen: ExpiryScreen;
  readonly #absences = new Absences();
  /** The names of the edges that have announced themselves, because they have no row. */
  readonly #unlisted = new Map<ActorId, string>();
  /** Ephemeral hosts whose rows have been deleted. Their last writes may still arrive. */
  readonly #expired = new Map<string, { host: KnownHost; atMs: number; hasMachines: boolean }>();
  readonly #listeners = new Set<() => void>();
  readonly #copyListeners = new Set<() => void>();
  /** The heads of this host's other writers that were down at the last check. */
  #copyHeads = "[]";
  /** When this host first wanted to take over an object of each expired host. */
  readonly #wantedSinceMs = new Map<string, number>();
  #hosts: readonly KnownHost[] = [];
  #gone: ReadonlySet<ActorId> = new Set();
  #edgeState = "";
  #timer: PeriodicTask | undefined;
  #channel: RequestChannel<ExpiryRequest, ExpiryResponse> | undefined;
  #ticks = 0;
  #peerSeenMs = performance.now();
  #sweptMs = performance.now();
  #queriesSent = 0;
  /** False until this host's first catch-up. */
  #hadRows = false;
  /** Remaining time in which a repair may be removing this host's machines. */
  #restoreTicks = 0;
  #isWriting = false;

  constructor(options: HostExpiryOptions) {
    const { replica, log, node, readMoved } = (this.#options = options);
    this.#table = new HostTable(replica.store, log);
    if (options.onIdentity) this.#table.onIdentity = options.onIdentity;
    this.#writes = new HostWrites(replica, log);
    this.#screen = new ExpiryScreen({
      self: replica.actorId,
      writerOf: (name) => this.#writerOf(name),
      defer: (versions) => replica.defer(versions),
      renew: (name) => this.#writes.renew(name, name === node ? readMoved : undefined),
      requestRenewal: (writer, { name, actorId, version }) =>
        this.#channel?.send(writer, ["expired", name, actorId, version]),
    });
  }

  /** Must finish before the replica joins its cluster, which may have expired this host. */
  async start(): Promise<void> {
    const { replica, node, tickMs = 1_000 } = this.#options;
    await this.#table.start();
    this.#hadRows = this.#table.registrations.has(node);
    replica.onChangesets((changesets) => {
      if (this.#table.registrations.size > 0) this.#screen.inspect(changesets);
    });
    this.#channel = new RequestChannel(EXPIRY_TOPIC, {
      direct: replica.direct,
      serve: (request, sender) => this.#serve(request, sender),
      onResponse: ([, ...list]) => this.#absences.adopt(new Map(list.map(([id, ms]) => [id, ms]))),
    });
    if (!replica.store.copyReason) await this.#register();
    this.#timer = repeat(tickMs, () => this.#tick());
  }

  stop(): void {
    this.#timer?.stop();
    this.#options.replica.onChangesets(() => undefined);
    this.#channel?.close();
    this.#table.stop();
  }

  /** Returns the hosts that have been down for longer than `replica.gone_after_secs`, by name. */
  summary(): Omit<Absence, "isUp">[] {
    return this.#absences
      .list(this.#options.goneAfterMs)
      .map(({ name, kind, actorId, downMs, expiryMs }) => {
        return { name, kind, actorId, downMs: Math.round(downMs), expiryMs };
      })
      .toSorted((one, other) => (one.name < other.name ? -1 : 1));
  }

  /** Returns the unverified identities that hosts have published under a name. */
  identitiesOf(name: string): string[] {
    const all = [...(this.#table.registrations.get(name)?.values() ?? [])];
    return all.flatMap(({ identity }) => identity ?? []);
  }

  /** A missing row is no evidence, so this requires the registrations that an expiry has retired. */
  hasExpired(name: string): boolean {
    const { completeness, isIsolated } = this.#options.replica;
    const writers = [...(this.#table.registrations.get(name) ?? [])];
    const isRetired =
      writers.length > 0 && writers.every(([, one]) => one.column === RETIRED_WRITER);
    if (!isRetired || !completeness.isComplete || isIsolated) return false;
    const live = this.#live();
    return this.#table.find(name, live) === null && !writers.some(([id]) => live.has(id));
  }

  isTurnToSucceed(name: string): boolean {
    if (!this.hasExpired(name)) return false;
    const { direct, actorId } = this.#options.replica;
    const rank = direct.members().filter((member) => member < actorId).length;
    const nowMs = performance.now();
    return nowMs - this.#wantedSinceMs.getOrInsert(name, nowMs) >= rank * TURN_MS;
  }

  isGone(actorId: ActorId): boolean {
    return this.#gone.has(actorId.toLowerCase());
  }

  /** Returns whether a host will expire once it has been down for a while. */
  isEphemeral(name: string, actorId: ActorId): boolean {
    return (this.#table.registrations.get(name)?.get(actorId)?.expiryMs ?? null) !== null;
  }

  /** The edges that have no row in `nodes`, and are not gone. */
  get unlistedEdges(): NamedActor[] {
    return [...this.#unlisted].map(([actorId, name]) => [name, actorId]);
  }

  /** All edges, including those that are down or gone but still have a row. */
  get edges(): NamedActor[] {
    return edgesOf(this.#table.list(this.#live()), this.unlistedEdges);
  }

  /** Calls `listener` whenever `isGone`, `edges` or `unlistedEdges` changes. */
  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /** Calls `listener` when another copy of this host has written rows, and is no longer a member. */
  onCopyGone(listener: () => void): void {
    this.#copyListeners.add(listener);
  }

  #tick(): void {
    const { replica, goneAfterMs } = this.#options;
    const live = this.#live();
    const nowMs = performance.now();
    this.#ticks += 1;
    this.#screen.tick();
    for (const name of this.#wantedSinceMs.keys())
      if (!this.hasExpired(name)) this.#wantedSinceMs.delete(name);
    const hosts = this.#listHosts(live, nowMs);
    const members = this.#hosts.filter(({ kind }) => kind === "edge" || kind === "worker");
    if (live.size > 1) this.#peerSeenMs = nowMs;
    // A replica reports its isolation only after a minute.
    const mayBeIsolated =
      live.size === 1 && members.some(({ isUp }) => !isUp) && nowMs - this.#peerSeenMs < ALONE_MS;
    const isReliable = replica.completeness.isComplete && !replica.isIsolated && !mayBeIsolated;
    const rank = members.filter(({ isUp, actorId }) => isUp && actorId < replica.actorId).length;
    const due = this.#absences.tick({ hosts, isReliable, rank }, nowMs);
    this.#gone = new Set(this.#absences.list(goneAfterMs).map(({ actorId }) => actorId));
    this.#updateEdges(live);
    this.#queryPeers();
    if (isReliable) this.#reclaimRows(live);
    if (this.#isWriting || replica.store.copyReason) return;
    this.#isWriting = true;
    void this.#write(due, live, rank).finally(() => (this.#isWriting = false));
  }

  #listHosts(live: ReadonlySet<ActorId>, nowMs: number): WatchedHost[] {
    const { isGlobal, isRemoved } = this.#options;
    const before = this.#hosts;
    // `patina hosts remove` deletes a host's records only in its regional cluster.
    this.#hosts = this.#table.list(live).map((host) => {
      return isGlobal && isRemoved(host.name) ? { ...host, expiryMs: 0 } : host;
    });
    const names = new Set(this.#hosts.map(({ name }) => name));
    for (const host of before) {
      if (host.expiryMs !== null && !names.has(host.name))
        this.#expired.set(host.name, { host, atMs: nowMs, hasMachines: false });
    }
    for (const [name, { atMs, hasMachines }] of this.#expired) {
      const isOld = !hasMachines && nowMs - atMs > EXPIRED_MS;
      if (names.has(name) || isOld || this.#expired.size > EXPIRED_MAX) this.#expired.delete(name);
    }
    const remains = [...this.#expired.values()].flatMap(({ host, hasMachines }) =>
      hasMachines ? { ...host, isUp: live.has(host.actorId) } : [],
    );
    const unlisted = this.unlistedEdges.map(([name, actorId]) => {
      return { name, actorId, kind: "edge", isUp: live.has(actorId), expiryMs: null };
    });
    return [...unlisted, ...remains, ...this.#hosts];
  }

  #updateEdges(live: ReadonlySet<ActorId>): void {
    const { replica, node, isEdge, isGlobal } = this.#options;
    const listed = new Set(this.#hosts.flatMap(({ kind, actorId }) => (kind ? actorId : [])));
    if (isEdge && !isGlobal && !listed.has(replica.actorId) && replica.completeness.isComplete) {
      const isDue = !this.#unlisted.has(replica.actorId) || this.#ticks % SLOW_TICKS === 0;
      this.#unlisted.set(replica.actorId, node);
      for (const member of isDue ? live : [])
        this.#channel?.send(member, ["edge", node.slice(0, NAME_LENGTH_MAX)]);
    }
    for (const actorId of this.#unlisted.keys())
      if (listed.has(actorId) || this.#gone.has(actorId)) this.#unlisted.delete(actorId);
    const state = JSON.stringify([[...this.#gone], this.unlistedEdges, edgesOf(this.#hosts, [])]);
    if (state === this.#edgeState) return;
    this.#edgeState = state;
    for (const listener of this.#listeners) listener();
  }

  /**
   * A copy can overwrite this host's rows through a member that does not know of the move, or from the same IP
   * address. They are not repaired while the copy is a member, because it would overwrite them again.
   */
  #reclaimRows(live: ReadonlySet<ActorId>): void {
    const { replica, node } = this.#options;
    const writers = [...(this.#table.registrations.get(node)?.keys() ?? [])];
    const gone = writers.filter((id) => !live.has(id));
    const heads = JSON.stringify(gone.map((id) => [id, replica.versions.head(id)]));
    if (heads === this.#copyHeads) return;
    this.#copyHeads = heads;
    if (gone.length === 0) return;
    replica.publishNode();
    for (const listener of this.#copyListeners) listener();
  }

  /** Requests the durations from a few peers, several times after this member has become reliable. */
  #queryPeers(): void {
    const { reliableMs } = this.#absences;
    if (reliableMs === null) this.#queriesSent = 0;
    const atMs = QUERY_TIMES_MS[this.#queriesSent];
    if (reliableMs === null || atMs === undefined || reliableMs < atMs) return;
    this.#queriesSent += 1;
    if (this.#absences.list(0).length === 0) return;
    const members = this.#options.replica.direct.members();
    const first = Math.floor(Math.random() * members.length);
    for (const member of [...members.slice(first), ...members.slice(0, first)].slice(0, PEERS_MAX))
      this.#channel?.send(member, ["query"]);
  }

  async #write(due: WatchedHost | null, live: ReadonlySet<ActorId>, rank: number): Promise<void> {
    const { goneAfterMs } = this.#options;
    await this.#register();
    if (this.#absences.reliableMs === null) return;
    if (due !== null) {
      const time = printDuration(due.expiryMs ?? 0);
      await this.#writes.expire(due, due.expiryMs ? `was down for ${time}` : "has been removed");
    }
    const isSweep = performance.now() - this.#sweptMs >= Math.max(goneAfterMs, SWEEP_MIN_MS);
    if (isSweep) this.#sweptMs = performance.now();
    await this.#retireWriters(live, isSweep && rank === 0);
    if (this.#expired.size === 0 || (due === null && this.#ticks % SLOW_TICKS !== 0)) return;
    const owners = await this.#writes.withMachines([...this.#expired.keys()]);
    for (const [name, entry] of this.#expired) entry.hasMachines = owners.has(name);
  }

  /** Publishes this host's identity. A removed host publishes nothing. */
  async #register(): Promise<void> {
    const { replica, node, ownIdentity, isRemoved } = this.#options;
    const stored = this.#table.registrations.get(node)?.get(replica.actorId);
    const wanted = ownIdentity() ?? (stored?.identity ? "" : null);
    if (wanted === null || isRemoved(node)) return;
    const { isComplete } = replica.completeness;
    if (wanted !== stored?.column) {
      if (this.#hadRows && !stored?.identity) this.#restoreTicks = RESTORE_TICKS;
      return await this.#writes.register(node, wanted);
    }
    this.#hadRows ||= isComplete;
    if (this.#restoreTicks === 0 || stored.expiryMs === null || !isComplete) return;
    if (this.#restoreTicks % SLOW_TICKS === 0) await this.#writes.restoreAfterRepair(node);
    this.#restoreTicks -= 1;
  }

  /**
   * Deletes, for one of the hosts whose rows this member writes, the leases of members that are gone or the
   * identities of its predecessors. With `isSweep`, also retries those that the owner rule still needed.
   */
  async #retireWriters(live: ReadonlySet<ActorId>, isSweep: boolean): Promise<void> {
    const { replica, isRemoved } = this.#options;
    const { registrations } = this.#table;
    for (const [name, byActor] of isSweep ? [...registrations] : []) {
      const actors = [...byActor].flatMap(([id, { column }]) =>
        column === RETIRED_WRITER ? id : [],
      );
      await this.#writes.retire(name, actors);
    }
    const present = new Set(
      this.#hosts.flatMap(({ name, actorId }) => (isRemoved(name) ? [] : actorId)),
    );
    const isFormer = (id: ActorId) => !live.has(id) && (!present.has(id) || this.#gone.has(id));
    for (const { name, kind, actorId, writer, isUp } of this.#hosts) {
      if (writer !== replica.actorId || !isUp) continue;
      const actors = [...(registrations.get(name) ?? [])].flatMap(([id, { column, identity }]) => {
        const isRecord = kind === "restricted" ? column !== RETIRED_WRITER : identity !== null;
        return id !== actorId && isFormer(id) && isRecord ? id : [];
      });
      if (actors.length > 0) return await this.#writes.retire(name, actors);
    }
  }

  #writerOf(name: string): ActorId | null {
    const { replica, node, isRemoved } = this.#options;
    // A new host receives the expiry of its name's predecessor. The replica repeats its early writes.
    if (name === node && !this.#hadRows && !replica.completeness.isComplete) return null;
    if (!this.#table.registrations.has(name) || isRemoved(name)) return null;
    const host = this.#table.find(name, this.#live());
    return host?.isUp === true && host.expiryMs !== null ? host.writer : null;
  }

  #serve(request: ExpiryRequest, sender: ActorId): ExpiryResponse[] {
    if (request[0] === "expired")
      this.#screen.add({ name: request[1], actorId: request[2], version: request[3] });
    if (request[0] === "edge") this.#unlisted.set(sender, request[1]);
    if (request[0] !== "query" || this.#absences.reliableMs === null) return [];
    const all = this.#absences.list(0).slice(0, SHARED_MAX);
    const pairs = all.map(({ actorId, downMs }): [ActorId, number] => [
      actorId,
      Math.round(downMs),
    ]);
    const lists = Map.groupBy(pairs, (_pair, at) => Math.floor(at / ABSENCES_PER_MESSAGE));
    return [...lists.values()].map((list) => ["absences", ...list]);
  }

  #live(): Set<ActorId> {
    const { direct, actorId } = this.#options.replica;
    return new Set([actorId, ...direct.members()]);
  }
}

function edgesOf(hosts: readonly KnownHost[], unlisted: readonly NamedActor[]): NamedActor[] {
  const listed = hosts.filter(({ kind }) => kind === "edge");
  return [
    ...new Map([...unlisted, ...listed.map(({ name, actorId }) => [name, actorId] as const)]),
  ];
}

/** Longer than a replica takes to report its isolation. */
const ALONE_MS = 70_000;
/** A query or its response can be lost, and the peer may have just started too. */
const QUERY_TIMES_MS = [1_000, 10_000, OBSERVED_MS];
/** Longer than two passes of a source and a broadcast. */
const TURN_MS = 5_000;
const PEERS_MAX = 3;
const SHARED_MAX = 1_024;
/** Number of ticks between an unlisted edge's announcements, and between checks for late machines. */
const SLOW_TICKS = 10;
const RESTORE_TICKS = 600;
const SWEEP_MIN_MS = 5_000;
const EXPIRED_MS = 3_600_000;
const EXPIRED_MAX = 4_096;

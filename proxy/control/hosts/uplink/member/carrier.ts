/** Admits the connections of restricted hosts on a member, and holds its state for each host. */
import { randomUUID, type X509Certificate } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { TLSSocket } from "node:tls";
import { errorText, PatinaError } from "#base/errors.ts";
import { failure, type Result } from "#base/result.ts";
import { Repeats } from "#base/repeats.ts";
import { isOutboundOnly, restrictedHostOf } from "#model/rows/grants.ts";
import { type RowKey, watchKeys } from "#replica/store/thread/table-follower.ts";
import type { CertifiedHost } from "#proxy/tls/restricted-claim.ts";
import type { Grants } from "../../grants/grants.ts";
import type { Problem } from "../../../problem.ts";
import { FrameSocket } from "../frame-socket.ts";
import {
  type EdgeRelay,
  type MemberMessage,
  type NamedEdge,
  readHostMessage,
} from "../messages.ts";
import { CarriedHost, type CarrierParts } from "./carried-host.ts";
import { type ClientEvidence, verifyRestrictedClient } from "./client-verifier.ts";
import { type Member, membersFor } from "./cluster-view.ts";
import { type Connection, type HostSession, isAtCertifiedAddress, reject } from "./host-session.ts";
import { isAboutHost, type Removal } from "#proxy/removals/removal.ts";

export interface CarrierOptions extends CarrierParts, ClientEvidence {
  readonly self: { readonly node: string; readonly region: string };
  readonly grants: Pick<Grants, "admit" | "check" | "onChange">;
  /** Returns whether this member has been removed, so that its writes do not reach the cluster. */
  readonly isSelfRemoved: () => boolean;
  readonly isImpaired: () => boolean;
  /** Called when a host that has no row in the cluster connects from its certified address. */
  readonly onNewHost?: (host: CertifiedHost) => void;
  /** Returns the edges that have not been removed, whether or not they are up. */
  readonly listEdges: () => readonly NamedEdge[];
  /** See `RelayReach.test`. */
  readonly testRelay: (address: string) => Promise<boolean | null>;
  readonly listRemovals?: () => readonly Removal[];
  readonly listSigners?: () => readonly string[];
}

export class Carrier {
  readonly #options: CarrierOptions;
  readonly #hosts = new Map<string, CarriedHost>();
  readonly #rejections = new Repeats();
  readonly #cleanups: (() => void)[];
  readonly #watching = new Map<string, Promise<void>>();
  /** Describes the members and edges that the hosts have received. */
  #cluster = "";
  #ticks = 0;
  /** The removals that each session of a host with a relay has yet to receive, and all that were queued. */
  readonly #removals = new WeakMap<HostSession, { unsent: Removal[]; queued: WeakSet<Removal> }>();
  #isStopped = false;

  constructor(options: CarrierOptions) {
    this.#options = options;
    this.#cleanups = [
      options.grants.onChange(() => {
        for (const { session } of this.#hosts.values()) session?.grantsChanged();
      }),
    ];
  }

  /** Sends the offer on a new connection, and waits for the host's hello. */
  accept(socket: TLSSocket, keep: () => void): void {
    const { self, isImpaired } = this.#options;
    let onReadable = (): void => undefined;
    const frames = new FrameSocket<MemberMessage>(socket, () => onReadable());
    const certificate = socket.getPeerX509Certificate();
    const host = this.#authenticate(certificate);
    if (!host.ok) return this.#reject({ socket, frames }, host.error);
    const connection = { socket, frames, certificate, identity: host.value };
    const nonce = randomUUID();
    const sentMs = performance.now();
    onReadable = () => {
      const frame = frames.read();
      if (frame === null) return;
      onReadable = () => undefined;
      const hello = readHostMessage(frame.value);
      if (hello?.kind !== "hello" || hello.nonce !== nonce)
        return this.#reject(connection, "the first message is not a valid hello");
      const { instance, isCopy, isResuming } = hello;
      void this.#open(
        { ...connection, isCopy, isResuming },
        instance,
        performance.now() - sentMs,
      ).then((session) => {
        if (session === null) return;
        keep();
        onReadable = () => session.read();
        this.#sendCluster(session);
        if (hello.hasRelay) this.#removals.set(session, { unsent: [], queued: new WeakSet() });
        this.#queueRemovals(session);
        session.read();
      });
    };
    const isNear = host.value.region === self.region.toLowerCase();
    frames.send({
      kind: "offer",
      nonce,
      member: self.node,
      isNear,
      isImpaired: isImpaired(),
    });
  }

  /** Waits for a host's next pong. See `Location` in `addresses/host-contact.ts` for the result. */
  async locate(name: string, timeoutMs: number): Promise<string | null> {
    const first = this.#hosts.get(name)?.session;
    const pongs = first?.pongs ?? 0;
    for (let leftMs = timeoutMs; leftMs > 0; leftMs -= LOCATE_STEP_MS) {
      await sleep(LOCATE_STEP_MS, undefined, { ref: false });
      const session = this.#hosts.get(name)?.session;
      if (!session || (session === first && session.pongs === pongs)) continue;
      return isAtCertifiedAddress(session.options) ? session.options.identity.ip : "";
    }
    return null;
  }

  sessionOfHost(name: string): HostSession | null {
    return this.#hosts.get(name)?.session ?? null;
  }

  sessionOf(machineId: string): HostSession | null {
    return this.sessionOfHost(restrictedHostOf(machineId) ?? "");
  }

  /**
   * Also takes charge of a lease from before this member's restart, which must expire if it is not
   * renewed.
   */
  leasesChanged(name: string): void {
    const { view, replica } = this.#options;
    const holder = view.book.holders.get(name);
    const isOwn = holder?.member === replica.actorId && holder.isUp;
    (isOwn ? this.#hostOf(name) : this.#hosts.get(name))?.leasesChanged();
  }

  /**
   * Returns the rejected machines and copies of hosts. They are warnings, because a host can
   * cause them.
   */
  problems(): Problem[] {
    return [...this.#hosts].flatMap(([subject, { session, copyProblem }]) => {
      const warning = { kind: "source", severity: "warning", subject } as const;
      const rejected = [...(session?.rejections.values() ?? [])].map(
        ({ id, problem, appId: app }) => {
          return {
            ...warning,
            message: `The machine ${id} of a restricted host was rejected: ${problem}`,
            app,
          };
        },
      );
      // The host is not trusted, so its text is attributed to it and is never critical.
      const reported = (session?.problems ?? []).map(({ message, app }) => {
        return { ...warning, message: `From the restricted host ${subject}: ${message}`, app };
      });
      const ofCopy = copyProblem === null ? [] : [{ ...warning, message: copyProblem }];
      return [...ofCopy, ...rejected, ...reported];
    });
  }

  /** Closes the sessions of hosts that have been removed, or all sessions if this member has. */
  removalsChanged(): void {
    const { isRemoved, isSelfRemoved } = this.#options;
    const closesAll = isSelfRemoved();
    for (const host of this.#hosts.values()) {
      if (host.session && (closesAll || isRemoved(host.session.options.identity.pin)))
        this.#verify(host);
      if (host.session) this.#queueRemovals(host.session);
    }
  }

  /** Runs every second. */
  tick(): void {
    const isImpaired = this.#options.isImpaired();
    let connected = 0;
    this.#ticks += 1;
    const clusterBefore = this.#cluster;
    const { listEdges, listSigners } = this.#options;
    this.#cluster = JSON.stringify([
      this.#liveMembers(),
      listEdges(),
      this.#relays(),
      listSigners?.(),
    ]);
    for (const [name, host] of this.#hosts) {
      host.tick(isImpaired);
      if (host.isIdle) this.#hosts.delete(name);
      if (host.session === null) continue;
      connected += 1;
      this.#sendRemovals(host.session);
      host.session.relayTestTicks -= 1;
      if (host.session.relayTestTicks === 0) void this.#testRelay(host.session);
      if (this.#cluster !== clusterBefore) this.#sendCluster(host.session);
      // The offset spreads the hosts over the period.
      if ((this.#ticks + connected) % VERIFY_TICKS !== 0) continue;
      if (host.session.listing === "done") host.session.listing = "due";
      this.#verify(host);
    }
    this.#options.metrics.gauge("patina_restricted_connections").set(connected);
  }

  /** Leaves the leases as they are, so that the hosts stay in service while they switch. */
  stop(): void {
    this.#isStopped = true;
    for (const cleanup of this.#cleanups) cleanup();
    for (const host of this.#hosts.values()) host.close("the member is stopping");
  }

  async #open(
    connection: Connection,
    instance: string,
    rttMs: number,
  ): Promise<HostSession | null> {
    const { grants } = this.#options;
    const { identity, socket, certificate } = connection;
    let reason: string | null;
    try {
      await Promise.all(WATCHED_TABLES.map((table) => this.#watch(table)));
      if (socket.destroyed) return null;
      // `admit` publishes the certificate's address, which must remain that of the agent in service.
      if (this.#hostOf(identity.name).rejectIfDuplicate(connection, instance)) return null;
      reason = await grants.admit(identity);
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      this.#options.onWriteFailure();
      reason = `the member cannot use its database: ${errorText(error)}`;
    }
    if (socket.destroyed || this.#isStopped) return null;
    // The host may have been removed since its handshake.
    const host = this.#authenticate(certificate);
    reason ??= host.ok ? null : host.error;
    if (reason !== null) {
      this.#reject(connection, reason);
      return null;
    }
    const { view, onNewHost } = this.#options;
    const isNew = !view.hosts.has(identity.name) && isAtCertifiedAddress(connection);
    const session = this.#hostOf(identity.name).open(connection, instance, rttMs);
    if (isNew && session !== null) onNewHost?.(identity);
    return session;
  }

  /** Starts to follow a table, unless that has already succeeded or is in progress. */
  #watch(table: string): Promise<void> {
    const onKeys = (keys: readonly RowKey[]): void => {
      for (const [id] of keys)
        if (typeof id === "string") this.sessionOf(id)?.options.mirror.touched(id);
    };
    // Most changes in a cluster concern no restricted host.
    const watcher = { onKeys, only: /~/ };
    return this.#watching.getOrInsertComputed(table, () =>
      watchKeys(this.#options.replica.store, table, watcher).then(
        (watch) =>
          this.#isStopped ? watch?.close() : void this.#cleanups.push(() => watch?.close()),
        (error: unknown) => {
          this.#watching.delete(table);
          throw error;
        },
      ),
    );
  }

  #sendCluster(session: HostSession): void {
    const { listEdges, listSigners } = this.#options;
    const members = membersFor(session.options.identity, this.#liveMembers());
    session.options.frames.send({
      kind: "cluster",
      members,
      edges: listEdges(),
      signers: listSigners?.(),
      relays: isOutboundOnly(session.options.identity) ? this.#relays() : undefined,
    });
  }

  /** Notifies a host whether the edges can reach its relay. The test is repeated until one can. */
  async #testRelay(session: HostSession): Promise<void> {
    const { identity, mirror, frames } = session.options;
    if (isOutboundOnly(identity)) return;
    // The grant check has confirmed that the endpoint has the host's own IP address.
    const [address] = mirror.machines
      .values()
      .flatMap(({ services }) => services.flatMap(({ via }) => via?.split("@")[1] ?? []));
    if (address === undefined) return void (session.relayTestTicks = NO_RELAY_TICKS);
    const isReachable = await this.#options.testRelay(address);
    if (isReachable !== null) frames.send({ kind: "relayTested", address, isReachable });
    if (isReachable !== true) session.relayTestTicks = RETEST_TICKS;
  }

  /** Includes the edges that are down, because the host may reach an edge that this member cannot. */
  #relays(): EdgeRelay[] {
    const { listEdges, view } = this.#options;
    return listEdges().flatMap(([name]) => {
      const address = view.members.get(name)?.address;
      return address === undefined ? [] : { name, address };
    });
  }

  #queueRemovals(session: HostSession): void {
    const state = this.#removals.get(session);
    if (state === undefined) return;
    for (const removal of this.#options.listRemovals?.() ?? []) {
      if (isAboutHost(removal) && !state.queued.has(removal)) state.unsent.push(removal);
      state.queued.add(removal);
    }
    this.#sendRemovals(session);
  }

  /** Sends one message with the newest removals. The following ticks send the rest. */
  #sendRemovals(session: HostSession): void {
    const batch = this.#removals.get(session)?.unsent.splice(-REMOVALS_PER_MESSAGE) ?? [];
    const removals = batch.map((removal) => JSON.stringify(removal));
    if (removals.length > 0) session.options.frames.send({ kind: "removals", removals });
  }

  #liveMembers(): Member[] {
    const { view, isMemberUp } = this.#options;
    return [...view.members.values()].filter(({ actorId }) => isMemberUp(actorId));
  }

  /** Closes a session whose certificate has expired, has been removed, or is from a retired CA. */
  #verify(host: CarriedHost): void {
    const { session } = host;
    if (session === null) return;
    const { certificate, identity } = session.options;
    const result = this.#authenticate(certificate);
    // A host that has renewed its certificate connects again, so it is not declared down yet.
    if (!result.ok) host.close(result.error, { isFinal: this.#options.isRemoved(identity.pin) });
  }

  #authenticate(certificate: X509Certificate | undefined): Result<CertifiedHost, string> {
    const host = verifyRestrictedClient(certificate, this.#options);
    if (!host.ok || !this.#options.isSelfRemoved()) return host;
    return failure("the member has been removed from the cluster");
  }

  #hostOf(name: string): CarriedHost {
    return this.#hosts.getOrInsertComputed(name, () => new CarriedHost(name, this.#options));
  }

  #reject(connection: Pick<Connection, "socket" | "frames">, reason: string): void {
    const times = this.#rejections.count(performance.now());
    const text = `rejected a restricted host at ${connection.socket.remoteAddress}: ${reason}`;
    if (times > 0) this.#options.log.warn?.("uplink-rejected", text, { times });
    reject(connection, reason);
  }
}

const REMOVALS_PER_MESSAGE = 100;
const NO_RELAY_TICKS = 5;
const RETEST_TICKS = 20;
const VERIFY_TICKS = 60;
const LOCATE_STEP_MS = 50;
const WATCHED_TABLES = ["machines", "services", "checks"];

/**
 * A member's state for one restricted host, which outlives the host's connections. It drives the
 * `LeaseKeeper`, and performs the writes of the current connection's `MachineMirror`.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { Repeats } from "#base/repeats.ts";
import { isOutboundOnly } from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import type { ActorId } from "#replica/types.ts";
import { clientAddress } from "#proxy/sockets/core/client-address.ts";
import { identityColumnOf } from "../../enrollment/identity-column.ts";
import type { Grants } from "../../grants/grants.ts";
import { LeaseKeeper } from "../core/lease-keeper.ts";
import { type Lease, printLease } from "../core/leases.ts";
import {
  type HostQuotas,
  MachineMirror,
  type UpdateResult,
  WriteBudget,
} from "../core/machine-mirror.ts";
import { findDifferences } from "./app-differences.ts";
import { actorOfHost, type ClusterView, RESTRICTED_KIND } from "./cluster-view.ts";
import {
  type Connection,
  HostSession,
  isAtCertifiedAddress,
  priorityOf,
  reject,
  type SessionOptions,
} from "./host-session.ts";

export interface CarrierParts extends Pick<SessionOptions, "drain" | "sendToEdge" | "isCutOff"> {
  readonly replica: Pick<Replica, "actorId" | "store" | "stamp" | "committed">;
  readonly view: ClusterView;
  readonly grants: Pick<Grants, "check">;
  readonly quotas: HostQuotas;
  readonly isMemberUp: (member: ActorId) => boolean;
  readonly log: Logger;
  readonly metrics: MetricWriter;
  readonly onWriteFailure: () => void;
}

export class CarriedHost {
  session: HostSession | null = null;
  readonly #name: string;
  readonly #parts: CarrierParts;
  readonly #keeper: LeaseKeeper;
  readonly #budget: WriteBudget;
  readonly #allowance: { left: number };
  readonly #repeats = new Map<string, Repeats>();
  /** The lease that was written last. Ticks clear it, so that a row that differs is written again. */
  #writtenLease: Lease | null = null;
  #duplicate = { from: "", mayBeOriginal: false, sinceMs: 0, atMs: -Infinity };
  #hasRow: boolean;
  #isWriting = false;
  #idleTicks = 0;

  constructor(name: string, parts: CarrierParts) {
    const { replica, view, isMemberUp, quotas } = parts;
    this.#name = name;
    this.#parts = parts;
    this.#hasRow = view.hosts.has(name);
    this.#keeper = new LeaseKeeper({
      host: name,
      self: replica.actorId,
      book: view.book,
      isMemberUp,
    });
    this.#budget = new WriteBudget(quotas, view.book.recentLeases(name, performance.now()));
    this.#allowance = { left: this.#allowanceMax };
  }

  /** Whether the state can be dropped. Its limits would have been refilled by now. */
  get isIdle(): boolean {
    return this.#idleTicks > IDLE_TICKS;
  }

  /** Describes a second agent of this host that has been rejected for several seconds, or is null. */
  get copyProblem(): string | null {
    const { from, mayBeOriginal, sinceMs, atMs } = this.#duplicate;
    if (performance.now() - atMs >= COPY_MS || atMs - sinceMs <= COPY_MIN_MS) return null;
    const advice = mayBeOriginal
      ? `Its address does not show which is the original, so ${MAY_BE_COPY}.`
      : "Stop it.";
    return `A second agent of the restricted host ${this.#name}, at ${from}, is being rejected. ${advice}`;
  }

  /** Rejects the connection and returns true if another agent of this host is in service. */
  rejectIfDuplicate(connection: Connection, instance: string): boolean {
    const hello = { instance, ...priorityOf(connection) };
    const member = this.#keeper.rivalOf(hello, performance.now());
    if (member !== null) this.#rejectDuplicate(connection, member);
    return member !== null;
  }

  /** Starts a session and returns it, or rejects the connection. */
  open(connection: Connection, instance: string, rttMs: number): HostSession | null {
    const { quotas, grants, drain, sendToEdge, isCutOff, log } = this.#parts;
    const hello = { instance, rttMs, ...priorityOf(connection) };
    const admission = this.#keeper.open(hello, performance.now());
    if (admission.kind !== "accepted") {
      if (admission.kind === "tooSoon") reject(connection, "the host has switched within a second");
      else this.#rejectDuplicate(connection, admission.member);
      return null;
    }
    if (this.session !== null) reject(this.session.options, "the host has opened a new connection");
    const session = new HostSession({
      ...connection,
      mirror: new MachineMirror(quotas, this.#budget),
      keeper: this.#keeper,
      allowance: this.#allowance,
      check: (machine) => grants.check(connection.identity, machine),
      compare: (query) => {
        const problem = grants.check(connection.identity, {
          appId: query.app,
          region: "",
          services: [],
        });
        return findDifferences(query, problem === null, this.#parts.replica.store);
      },
      drain,
      sendToEdge,
      isCutOff,
      onResult: (result) => this.#report(result),
      onWork: () => void this.#write(),
      onLeave: () => this.close("the host is stopping", { isFinal: true }),
    });
    this.session = session;
    connection.socket.once("close", () => {
      if (this.session === session) this.close("the connection was closed");
    });
    connection.frames.send({ kind: "welcome", canApprove: true });
    if (this.#isDue("restricted-host-connected"))
      log.info?.("restricted-host-connected", `the restricted host ${this.#name} has connected`, {
        host: this.#name,
      });
    return session;
  }

  /** Ends the session, if there is one. With `isFinal`, the host is also declared down. */
  close(reason: string, { isFinal = false } = {}): void {
    const session = this.session;
    const host = this.#name;
    this.session = null;
    this.#keeper.closed({ isFinal });
    void this.#write();
    if (session === null) return;
    reject(session.options, reason);
    if (!this.#isDue("restricted-host-disconnected")) return;
    const text = `the restricted host ${host} has disconnected: ${reason}`;
    this.#parts.log.info?.("restricted-host-disconnected", text, { host });
  }

  leasesChanged(): void {
    if (this.#keeper.leasesChanged()) this.close("the host has connected to another member");
    const hadRow = this.#hasRow;
    this.#hasRow = this.#parts.view.hosts.has(this.#name);
    if (!hadRow || this.#hasRow) return;
    // A new connection restores the host's identity and machines, which were deleted with its row.
    this.#keeper.forget();
    this.close("the host's records have been deleted");
  }

  /** Runs every second. */
  tick(isImpaired: boolean): void {
    this.#idleTicks = this.#keeper.lease === null ? this.#idleTicks + 1 : 0;
    this.#writtenLease = null;
    if (this.#keeper.tick()) this.close("the host does not respond to pings");
    const allowance = this.#allowance;
    allowance.left = Math.min(allowance.left + UNITS_PER_SECOND, this.#allowanceMax);
    // Otherwise a host could multiply its rate by rotating through the members.
    if (this.session !== null) this.#budget.tick();
    this.session?.tick(isImpaired);
    void this.#write();
  }

  /** Enough for the host to send its largest list twice. */
  get #allowanceMax(): number {
    return 2 * UNITS_PER_SECOND + 6 * this.#parts.quotas.machinesMax;
  }

  async #write(): Promise<void> {
    if (this.#isWriting) return;
    this.#isWriting = true;
    try {
      for (let step = this.#nextStep(); step !== null; step = this.#nextStep()) await step;
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      const text = `cannot write the rows of the restricted host ${this.#name}: ${errorText(error)}`;
      this.#warn("uplink-not-written", `${text}; it will switch to another member or retry`);
      this.#parts.onWriteFailure();
      this.close("the member cannot write to its database");
    } finally {
      this.#isWriting = false;
    }
  }

  /** Starts the next operation on the store. The lease is first, because it stops the previous member. */
  #nextStep(): Promise<void> | null {
    const { replica, view } = this.#parts;
    const host = this.#name;
    const session = this.session;
    const lacksRow = session !== null && !view.hosts.has(host) && !view.members.has(host);
    const lease = lacksRow ? this.#keeper.lease : this.#keeper.unwritten;
    if (lease !== null && lease !== this.#writtenLease) return this.#writeLease(lease);
    if (session === null) return null;
    const { mirror } = session.options;
    if (session.listing === "due") {
      session.listing = "done";
      return replica.store.listHostedIds(host).then((ids) => mirror.listed(ids));
    }
    const write = mirror.nextWrite();
    if (write === null) return null;
    const writing = replica.store.putHostedMachine({ ...write, host }, replica.stamp());
    return writing.then(({ commit, outcome, rows }) => {
      if (commit !== null) replica.committed(commit);
      mirror.written(write, outcome, rows);
      if (this.session === session) session.sendResults();
    });
  }

  #writeLease(lease: Lease): Promise<void> {
    const { replica, log } = this.#parts;
    const host = this.#name;
    const identity = this.session?.options.identity;
    this.#writtenLease = lease;
    const node = identity && {
      id: host,
      actorId: actorOfHost(host),
      region: identity.region,
      kind: RESTRICTED_KIND,
      latitude: null,
      longitude: null,
      address: identity.ip,
    };
    const signed = identityColumnOf(this.session?.options.certificate, host);
    const write = { host, lease: printLease(lease), node: node ?? null, identity: signed };
    return replica.store.putLease(write, replica.stamp()).then(({ commit }) => {
      if (commit === null) return;
      replica.committed(commit);
      if (!lease.isUp && this.#isDue("restricted-host-down"))
        log.warn?.("restricted-host-down", `the restricted host ${host} is down`, { host });
    });
  }

  #rejectDuplicate(connection: Connection, member: string): void {
    const { view, replica } = this.#parts;
    const from = clientAddress(connection.socket.remoteAddress ?? "");
    const holder = view.members.values().find(({ actorId }) => actorId === member);
    const text =
      `another agent with the name and key of ${this.#name} uses the member` +
      ` ${holder?.name ?? member}; stop the copy, or join it under its own name`;
    const mayBeOriginal =
      isOutboundOnly(connection.identity) ||
      isAtCertifiedAddress(connection) ||
      view.book.holders.get(this.#name)?.isCertified !== true;
    const before = this.#duplicate;
    const atMs = performance.now();
    this.#duplicate = {
      from,
      mayBeOriginal,
      atMs,
      sinceMs: atMs - before.atMs < COPY_MS ? before.sinceMs : atMs,
    };
    // Only the lease's holder can distinguish a copy from a restart, and the agent is redirected there.
    if (member === replica.actorId || this.copyProblem !== null)
      this.#warn(
        "uplink-duplicate",
        `rejected ${from}: ${text}${mayBeOriginal ? `; ${MAY_BE_COPY}` : ""}`,
      );
    reject(connection, text, { redirect: holder?.address, isDuplicate: true });
  }

  #report({ id, status, problem }: UpdateResult): void {
    this.#parts.metrics.counter("patina_restricted_updates_total", { result: status }).add();
    if (status === "rejected")
      this.#warn("restricted-machine-rejected", `rejected the machine ${id}: ${problem}`);
    if (status === "delayed")
      this.#warn(
        "restricted-host-throttled",
        `delaying the changes of ${this.#name}, which exceed restricted_hosts.rows_per_second`,
      );
  }

  #warn(event: string, text: string): void {
    if (this.#isDue(event)) this.#parts.log.warn?.(event, text, { host: this.#name });
  }

  /** Throttles each log event, because the host decides how often it occurs. */
  #isDue(event: string): boolean {
    return this.#repeats.getOrInsert(event, new Repeats()).count(performance.now()) > 0;
  }
}

/** About 200 typical machines or 100 KiB per second, which takes a member a few percent of a core. */
const UNITS_PER_SECOND = 400;
/** A copy retries every 2 s, whereas a restarted agent is rejected at most briefly. */
const COPY_MIN_MS = 3_000;
const COPY_MS = 15_000;
/** A copy has the original's key and data, and behind NAT also its address. */
const MAY_BE_COPY =
  "the agent in service may be the copy; check which one is connected with patina status on both";
const IDLE_TICKS = 600;

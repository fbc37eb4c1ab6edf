/**
 * Reports when no other replica accepts this one, and logs peers that this replica rejects. It
 * feeds transport events and SWIM packets to `core/isolation.ts` and `core/rejections.ts`, which
 * decide what to report.
 */
import { listCondition } from "#model/conditions/conditions.ts";
import type { Logger } from "#base/logger.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { ResolvedBootstrap } from "../../bootstrap.ts";
import { Isolation, type IsolationOutput } from "../../core/isolation.ts";
import { Rejections } from "../../core/rejections.ts";
import { isPeerOf, isSameActor, placeholderActor, type Actor } from "../../core/swim/actor.ts";
import type { SwimEvent } from "../../core/swim/events.ts";
import type { SwimPacket } from "../../core/swim/packet.ts";
import type { Address, FailureCause, IsolationState } from "../../types.ts";
import { parseAddress } from "../quic/address.ts";
import { logIdentityConflict } from "./swim-log.ts";

interface IsolationWatchOptions {
  readonly log: Logger;
  /** Returns this replica's current identity. */
  readonly self: () => Actor;
  readonly send: (target: Address, packet: SwimPacket) => void;
  /** Called when isolation starts or its cause changes, and with null when it ends. */
  readonly onChange: (state: IsolationState | null) => void;
  /** How long isolation must last before it is reported. Defaults to one minute. */
  readonly limitMs?: number | undefined;
}

export class IsolationWatch {
  readonly #options: IsolationWatchOptions;
  /** Whether any peer has responded since this replica started. */
  hasReachedPeer = false;
  readonly #isolation: Isolation;
  readonly #refusals = new Rejections();
  readonly #timer: PeriodicTask;
  /**
   * The last member that announced it was leaving. `#hasLastLeft` is true if that member was also
   * the last one to go down.
   */
  #leaver: Actor | null = null;
  #hasLastLeft = false;
  /**
   * The last reported state. It starts as undefined so that the first state is always reported,
   * because the owner may still hold the state of a previous replica instance.
   */
  #state: IsolationState | null | undefined;

  constructor(options: IsolationWatchOptions) {
    this.#options = options;
    this.#isolation = new Isolation(options.limitMs ?? LIMIT_MS);
    this.#timer = repeat(CHECK_PERIOD_MS, () => this.#check());
  }

  /** The start time and cause of the current isolation, or null if a peer accepts this replica. */
  get state(): IsolationState | null {
    return this.#state ?? null;
  }

  /** See `Isolation.silentSinceMs`. */
  get silentSinceMs(): number | null {
    return this.#isolation.silentSinceMs;
  }

  /** Sets the bootstrap peers that this replica expects to reach. */
  expect({ addresses, problems }: ResolvedBootstrap): void {
    this.#isolation.handle({ kind: "bootstrap", addresses, problems }, performance.now());
  }

  expectNoPeer(): void {
    this.#isolation.handle({ kind: "othersRemoved" }, performance.now());
  }

  /** Handles a SWIM membership event. */
  swimEvent(event: SwimEvent): void {
    if (event.kind === "memberDown")
      this.#hasLastLeft = this.#leaver !== null && isSameActor(event.actor, this.#leaver);
    if (event.kind !== "connected" && event.kind !== "disconnected") return;
    const hasLeft = event.kind === "disconnected" && this.#hasLastLeft;
    this.#isolation.handle({ kind: hasLeft ? "lastLeft" : "memberKnown" }, performance.now());
  }

  /** Handles a state change of an outgoing connection. A timeout is logged only as part of an isolation. */
  connection(address: Address, state: "up" | "down", reason: string, cause?: FailureCause): void {
    if (cause === "tls") this.#logRefusal({ host: address, peer: address, reason });
    const text = state === "down" ? withHint(reason, cause) : this.#unansweredText();
    this.#isolation.handle({ kind: "unreached", address, reason: text }, performance.now());
  }

  /** Logs a failed incoming handshake. */
  refused(remote: Address, reason: string): void {
    const host = parseAddress(remote)?.host ?? remote;
    this.#logRefusal({ host, peer: remote, reason });
  }

  packet({ source, target, message, members }: SwimPacket): void {
    // A leaving replica reports its own identity as down. A replica that switches to a new SWIM
    // identity reports only its old identity, which does not match `source`.
    const isLeaving = members?.some(({ actor, state }) => {
      return state === "down" && isSameActor(actor, source);
    });
    if (isLeaving === true) this.#leaver = source;
    const self = this.#self;
    const { addr: address } = source;
    const nowMs = performance.now();
    if (source.id === self.id) {
      if (address !== self.addr) return this.#onSameActor(address, self);
      this.#isolation.handle({ kind: "itself", address: target.addr }, nowMs);
    } else if (!isPeerOf(self, source)) {
      const reason = idMismatchText(source, self);
      this.#isolation.handle({ kind: "stranger", address, reason }, nowMs);
      // Different member IDs within one cluster are intentional, so they are not logged.
      if (source.clusterId !== self.clusterId) {
        this.#logRefusal({ host: address, peer: address, reason });
      }
    } else if (RESPONSE_KINDS.has(message.kind)) {
      this.hasReachedPeer = true;
      this.#isolation.handle({ kind: "answered", address }, nowMs);
      if (this.state !== null) this.#check();
    }
  }

  close(): void {
    this.#timer.stop();
  }

  get #self(): Actor {
    return this.#options.self();
  }

  #check(): void {
    this.#isolation.handle({ kind: "tick" }, performance.now());
    for (const output of this.#isolation.drain()) this.#log(output);
    const { view } = this.#isolation;
    if (this.#state !== undefined && view?.cause === this.#state?.cause) return;
    this.#state = view && { since: timeOf(view.sinceMs), cause: view.cause };
    const text =
      this.#state && `no peer has responded since ${this.#state.since}: ${this.#state.cause}`;
    listCondition(this.#options.log, "replica-isolated", text);
    this.#options.onChange(this.#state);
  }

  #log(output: IsolationOutput): void {
    const { log } = this.#options;
    if (output.kind === "joined") {
      const afterMs = Math.round(output.afterMs);
      const msg =
        `this replica is no longer isolated: ${output.address} has accepted it, and it` +
        " receives changes again";
      return log.info?.("replica-joined", msg, { peer: output.address, afterMs });
    }
    const { cause } = output;
    const forMs = Math.round(output.forMs);
    const msg = `no other replica has accepted this one for ${Math.round(forMs / 1000)} s: ${cause}`;
    log.error("replica-isolated", msg, { forMs, cause });
  }

  /**
   * Handles a packet from another host with our actor ID. Logs the conflict and sends an
   * announcement so that the other host detects it too.
   */
  #onSameActor(address: Address, self: Actor): void {
    const reason = "it has the same actor ID as this replica";
    const nowMs = performance.now();
    this.#isolation.handle({ kind: "stranger", address, reason }, nowMs);
    if (this.#refusals.note(address, reason, nowMs) === null) return;
    const { log, send } = this.#options;
    logIdentityConflict(log, { actorId: self.id, ownAddress: self.addr, address });
    send(address, {
      source: self,
      sourceIncarnation: 0,
      target: placeholderActor(address),
      message: { kind: "announce" },
      members: null,
    });
  }

  #logRefusal({ host, peer, reason }: Readonly<Record<"host" | "peer" | "reason", string>>): void {
    const times = this.#refusals.note(host, reason, performance.now());
    if (times === null) return;
    const msg = `not replicating with ${peer}: ${reason}`;
    this.#options.log.warn?.("peer-refused", msg, { peer, reason, times });
  }

  #unansweredText(): string {
    const { addr } = this.#self;
    return `accepts the connection but does not respond; check that it can reach this replica at ${addr}`;
  }
}

function idMismatchText(source: Actor, self: Actor): string {
  if (source.clusterId !== self.clusterId) {
    return `its cluster id is ${source.clusterId}, but the local one is ${self.clusterId}`;
  }
  return `its member id is ${source.memberId ?? "none"}, but the local one is ${self.memberId ?? "none"}`;
}

/** Appends troubleshooting hints to a timeout, which can have many causes. */
function withHint(reason: string, cause: FailureCause | undefined): string {
  if (cause !== "silence") return reason;
  return (
    `${reason}; check that the peer is running, that UDP reaches it, and that` +
    " gossip.plaintext is the same on both replicas"
  );
}

/** Converts a monotonic time to an ISO wall-clock timestamp. */
function timeOf(atMs: number): string {
  return new Date(Date.now() - (performance.now() - atMs)).toISOString();
}

/** Message kinds that prove the connection works in both directions. */
const RESPONSE_KINDS: ReadonlySet<SwimPacket["message"]["kind"]> = new Set([
  "ack",
  "forwardedAck",
  "feed",
]);
const CHECK_PERIOD_MS = 1_000;
/**
 * Default isolation limit. Joining takes seconds, and a seed node restarts in less than a minute.
 */
const LIMIT_MS = 60_000;

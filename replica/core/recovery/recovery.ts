/**
 * Determines this replica's highest version (transaction number) when the store may have lost
 * recent commits, after a power failure or a database restore. No new local version is assigned
 * until recovery finishes.
 *
 * Recovery has these phases:
 * - `waiting`: no peer has reported yet which of our versions it knows.
 * - `asking`: sync rounds fetch our missing versions. This ends when every member has been queried,
 *   and either all versions have arrived or a round fetched none.
 * - `finishing`: the store persists the new highest version, after which recovery is `over`.
 * - `renewing`: no member was found, or none responded. The process exits and restarts with a new
 *   actor ID.
 *
 * Every member that is reachable within ten seconds is queried, because our last commit may have
 * reached only one of them. Recovery also waits briefly for further members, because a starting
 * replica discovers them one at a time. A version that peers know of but cannot deliver remains a
 * gap that any peer may fill later. Its number is not reused.
 *
 * Finding no peers never proves that there are none, even if none are configured. A seed host has
 * no bootstrap list, and has no saved members during its first minutes.
 *
 * Known limitation: if a lost version reached only replicas that are unreachable during recovery,
 * its number is reused. This replica cannot detect that.
 */
import type { StateMachine } from "#base/state-machine.ts";
import type { ActorId } from "../../types.ts";

export type RecoveryInput =
  | { readonly kind: "start" }
  /** A peer reported the highest version of this replica that it knows. */
  | { readonly kind: "compared"; readonly peer: ActorId; readonly head: number }
  /** A sync round has finished, and the changes that it fetched are stored. */
  | ({ readonly kind: "roundFinished" } & RecoveryView)
  | ({ readonly kind: "tick" } & RecoveryView)
  /** The result of a `finish` output. */
  | { readonly kind: "finished"; readonly isStored: boolean };

/** A snapshot of the replica state that is needed to recover lost commits from peers. */
interface RecoveryView {
  readonly own: OwnBookkeeping;
  /** Active members. */
  readonly members: readonly ActorId[];
}

/**
 * The highest known version of this replica's own writes, and how many of its versions are missing.
 */
interface OwnBookkeeping {
  readonly head: number;
  /** Number of versions up to the highest known one that are missing or partial. */
  readonly missing: number;
}

type RecoveryOutput =
  /** Start another sync round soon. */
  | { readonly kind: "askAgain" }
  /** Number future local versions above `head`, then respond with a `finished` input. */
  | { readonly kind: "finish"; readonly head: number }
  /** Switch to a new actor ID, which requires a restart. */
  | { readonly kind: "renew" };

/** Timeouts for recovering lost commits from peers, in milliseconds. */
export interface RecoveryConfig {
  /** Time to wait for the first member to appear, and for all members to respond. */
  readonly aloneMs: number;
  /** Time without a new member after which no more are expected. */
  readonly calmMs: number;
  /** Time to wait for a first response when members are known. */
  readonly silentMs: number;
  /** Delay before retrying when the store was busy. */
  readonly retryMs: number;
}

/** The recovery timeouts used in production. */
export const RECOVERY_DEFAULTS: RecoveryConfig = {
  aloneMs: 10_000,
  // Enough for two membership exchanges over the slowest links, with a probe between them.
  calmMs: 2_000,
  silentMs: 60_000,
  retryMs: 1_000,
};

/**
 * The state machine that recovers this replica's lost commits from peers. It runs at most once per
 * process.
 */
export class Recovery implements StateMachine<RecoveryInput, RecoveryOutput> {
  readonly #config: RecoveryConfig;
  #phase: "idle" | "waiting" | "asking" | "finishing" | "renewing" | "over" = "idle";
  #startedMs = 0;
  #deadlineMs = Number.POSITIVE_INFINITY;
  readonly #compared = new Set<ActorId>();
  readonly #seen = new Set<ActorId>();
  /** Time at which the most recent new member was discovered. */
  #newMemberMs = 0;
  /** Highest version of this replica that any peer has reported. */
  #greatest = 0;
  /**
   * Number of versions missing after the previous round. Tracked only once no member remains to be
   * queried.
   */
  #missingBefore = Number.POSITIVE_INFINITY;
  /** True if the last round fetched none of the missing versions. */
  #isStuck = false;
  #outbox: RecoveryOutput[] = [];

  constructor(config: RecoveryConfig) {
    this.#config = config;
  }

  /** Whether some of this replica's own versions may still be missing. */
  get isRunning(): boolean {
    return this.#phase !== "over";
  }

  handle(input: RecoveryInput, nowMs: number): void {
    switch (input.kind) {
      case "start":
        this.#phase = "waiting";
        this.#startedMs = nowMs;
        this.#deadlineMs = nowMs + this.#config.aloneMs;
        return;
      case "compared":
        return this.#onCompared(input.peer, input.head);
      case "roundFinished":
        return this.#onRoundFinished(input, nowMs);
      case "tick":
        if (nowMs >= this.#deadlineMs) this.#onDeadline(input, nowMs);
        return;
      case "finished":
        if (this.#phase !== "finishing") return;
        if (input.isStored) this.#phase = "over";
        this.#deadlineMs = input.isStored ? Number.POSITIVE_INFINITY : nowMs + this.#config.retryMs;
        return;
    }
  }

  drain(): RecoveryOutput[] {
    const outputs = this.#outbox;
    this.#outbox = [];
    return outputs;
  }

  deadlineMs(): number {
    return this.#deadlineMs;
  }

  #onCompared(peer: ActorId, head: number): void {
    if (this.#phase !== "waiting" && this.#phase !== "asking") return;
    this.#phase = "asking";
    this.#compared.add(peer);
    this.#greatest = Math.max(this.#greatest, Math.min(head, OWN_HEAD_ACCEPTED_MAX));
  }

  #onRoundFinished(view: RecoveryView, nowMs: number): void {
    if (this.#phase !== "asking") return;
    this.#notice(view.members, nowMs);
    const missing = this.#missing(view.own);
    const hasQueriedEveryPeer = this.#hasQueriedAll(view.members);
    this.#isStuck = missing >= this.#missingBefore;
    const isOut = nowMs >= this.#startedMs + this.#config.aloneMs;
    this.#missingBefore = hasQueriedEveryPeer || isOut ? missing : Number.POSITIVE_INFINITY;
    const isDone = missing === 0 || this.#isStuck;
    const calmMs = this.#newMemberMs + this.#config.calmMs;
    if (isDone && (isOut || (hasQueriedEveryPeer && nowMs >= calmMs)))
      return this.#finish(view.own);
    if (isDone && hasQueriedEveryPeer) this.#deadlineMs = Math.min(this.#deadlineMs, calmMs);
    else this.#outbox.push({ kind: "askAgain" });
  }

  #onDeadline(view: RecoveryView, nowMs: number): void {
    this.#deadlineMs = Number.POSITIVE_INFINITY;
    if (this.#phase === "finishing") return this.#finish(view.own);
    if (this.#phase === "asking") return this.#onRequestDeadline(view, nowMs);
    if (this.#phase !== "waiting") return;
    const silentMs = this.#startedMs + this.#config.silentMs;
    if (view.members.length > 0 && nowMs < silentMs) {
      this.#deadlineMs = silentMs;
      this.#outbox.push({ kind: "askAgain" });
      return;
    }
    this.#phase = "renewing";
    this.#outbox.push({ kind: "renew" });
  }

  #onRequestDeadline(view: RecoveryView, nowMs: number): void {
    const { members, own } = view;
    this.#notice(members, nowMs);
    const outMs = this.#startedMs + this.#config.aloneMs;
    const isDone = this.#missing(own) === 0 || this.#isStuck;
    const isCalm = nowMs >= this.#newMemberMs + this.#config.calmMs;
    if (nowMs < outMs && isDone && isCalm && this.#hasQueriedAll(members)) return this.#finish(own);
    // Every peer that responded has since left. Still skip the versions that they reported.
    if (nowMs >= outMs && members.length === 0) return this.#finish(own);
    this.#deadlineMs = nowMs < outMs ? outMs : nowMs + this.#config.aloneMs;
    this.#outbox.push({ kind: "askAgain" });
  }

  #notice(members: readonly ActorId[], nowMs: number): void {
    for (const member of members) {
      if (this.#seen.has(member)) continue;
      this.#seen.add(member);
      this.#newMemberMs = nowMs;
    }
  }

  #hasQueriedAll(members: readonly ActorId[]): boolean {
    return members.every((member) => this.#compared.has(member));
  }

  #missing(own: OwnBookkeeping): number {
    return own.missing + Math.max(0, this.#greatest - own.head);
  }

  #finish(own: OwnBookkeeping): void {
    this.#phase = "finishing";
    this.#outbox.push({ kind: "finish", head: Math.max(own.head, this.#greatest) });
  }
}

/**
 * Highest version number of our own that is accepted from a peer while recovering lost commits. No
 * replica writes this much, and a higher claim could push our versions past `VERSION_ACCEPTED_MAX`,
 * above which peers reject them.
 */
export const OWN_HEAD_ACCEPTED_MAX = 2 ** 48;

/**
 * Whether any other replica lets this one in: a bad certificate, another cluster id or a closed port
 * keep it from all news, while everything on the host itself looks well.
 *
 * ```
 *  others are expected ──limit, no answer──► isolated ──answer──► joined
 *                ▲                           │  ▲                   │
 *                │                           └──┘ told at 1, 10,    │
 *                └──────────────────────────────  100, ... limits ──┘
 * ```
 *
 * Only an answer of a peer counts, to a probe or to an announcement: it shows that both directions
 * work, which neither a connection nor a saved member does. Whoever has nobody to expect, the first
 * host of a cluster, is not isolated. Time in which this process was not run counts for nothing.
 */
import type { Machine } from "#base/machine.ts";
import type { Address } from "../types.ts";

export type IsolationInput =
  /** Whom the config names: addresses, our own left out, and why other entries lead nowhere. */
  | {
      readonly kind: "bootstrap";
      readonly addresses: readonly Address[];
      readonly problems: readonly string[];
    }
  /** Another member is known, from before or by hearsay. */
  | { readonly kind: "memberKnown" }
  /** The last other member has left in good order. */
  | { readonly kind: "lastLeft" }
  /** Why an address is no way into the cluster, as far as is known. */
  | { readonly kind: "unreached"; readonly address: Address; readonly reason: string }
  /** A replica answered that exchanges nothing with this one. */
  | { readonly kind: "stranger"; readonly address: Address; readonly reason: string }
  /** An address turned out to be our own. */
  | { readonly kind: "itself"; readonly address: Address }
  | { readonly kind: "answered"; readonly address: Address }
  | { readonly kind: "tick" };

/** What people are to hear; `cause` says of whom it expected an answer, and what became of it. */
export type IsolationOutput =
  | { readonly kind: "isolated"; readonly forMs: number; readonly cause: string }
  | { readonly kind: "joined"; readonly address: Address; readonly afterMs: number };

interface Cause {
  readonly reason: string;
  /** Somebody is there: worth more than any silence. */
  readonly isStranger: boolean;
}

/** Follows one replica. To be ticked at its deadline, or every second. */
export class Isolation implements Machine<IsolationInput, IsolationOutput> {
  readonly #limitMs: number;
  readonly #outbox: IsolationOutput[] = [];
  #bootstrap: readonly Address[] = [];
  #problems: readonly string[] = [];
  #knowsMembers = false;
  readonly #own = new Set<Address>();
  /** By address, the latest last. */
  readonly #causes = new Map<Address, Cause>();
  /** The last answer, or since when there is somebody to wait for; null = there is nobody. */
  #sinceMs: number | null = null;
  /** Silence after which it is told next. */
  #tellAfterMs: number;

  /** `limitMs`: silence until it counts as isolated. */
  constructor(limitMs: number) {
    this.#limitMs = limitMs;
    this.#tellAfterMs = limitMs;
  }

  handle(input: IsolationInput, nowMs: number): void {
    switch (input.kind) {
      case "bootstrap":
        [this.#bootstrap, this.#problems] = [input.addresses, input.problems];
        return this.#expect(nowMs);
      case "memberKnown":
      case "lastLeft":
        this.#knowsMembers = input.kind === "memberKnown";
        return this.#expect(nowMs);
      case "itself":
        this.#own.add(input.address);
        return this.#expect(nowMs);
      case "unreached":
      case "stranger":
        return this.#note(input);
      case "answered":
        return this.#onAnswer(input.address, nowMs);
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  drain(): IsolationOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#sinceMs === null ? Infinity : this.#sinceMs + this.#tellAfterMs;
  }

  /** Since when and why it is isolated; null = it is not, or not for long enough. */
  get view(): { readonly sinceMs: number; readonly cause: string } | null {
    if (this.#sinceMs === null || !this.#isTold) return null;
    return { sinceMs: this.#sinceMs, cause: this.#cause() };
  }

  /** Since when an answer has been awaited; null = there is nobody to wait for. */
  get silentSinceMs(): number | null {
    return this.#sinceMs;
  }

  get #isTold(): boolean {
    return this.#tellAfterMs > this.#limitMs;
  }

  /** Bootstrap addresses of others. */
  get #others(): Address[] {
    return this.#bootstrap.filter((address) => !this.#own.has(address));
  }

  #expect(nowMs: number): void {
    const isExpecting = this.#knowsMembers || this.#others.length > 0 || this.#problems.length > 0;
    if (isExpecting) this.#sinceMs ??= nowMs;
    // What has been told ends with an answer alone.
    else if (!this.#isTold) this.#sinceMs = null;
  }

  #note({ kind, address, reason }: Extract<IsolationInput, { readonly reason: string }>): void {
    const isStranger = kind === "stranger";
    // It still is one when a later connection to it breaks.
    if (this.#causes.get(address)?.isStranger === true && !isStranger) return;
    this.#causes.delete(address);
    const [oldest] = this.#causes.keys();
    if (this.#causes.size >= CAUSES_MAX && oldest !== undefined) this.#causes.delete(oldest);
    this.#causes.set(address, { reason, isStranger });
  }

  #onAnswer(address: Address, nowMs: number): void {
    if (this.#isTold) {
      const afterMs = nowMs - (this.#sinceMs ?? nowMs);
      this.#outbox.push({ kind: "joined", address, afterMs });
    }
    this.#knowsMembers = true;
    this.#sinceMs = nowMs;
    this.#tellAfterMs = this.#limitMs;
    if (this.#causes.size > 0) this.#causes.clear();
  }

  #onTick(nowMs: number): void {
    const lateMs = nowMs - this.deadlineMs();
    if (this.#sinceMs === null || lateMs < 0) return;
    if (lateMs > OVERSLEPT_MS && !this.#isTold) {
      this.#sinceMs = nowMs;
      return;
    }
    this.#tellAfterMs *= REPEAT_FACTOR;
    const forMs = nowMs - this.#sinceMs;
    this.#outbox.push({ kind: "isolated", forMs, cause: this.#cause() });
  }

  /** Strangers explain most; else it is about whom the config names; else about known members. */
  #cause(): string {
    const all = [...this.#causes].toReversed();
    const strangers = all.filter(([, { isStranger }]) => isStranger);
    const others = this.#others.map(
      (address) => [address, this.#causes.get(address) ?? UNTRIED] as const,
    );
    const [entries = []] = [strangers, others, all].filter((list) => list.length > 0);
    const addressesByReason = new Map<string, Address[]>();
    for (const [address, { reason }] of entries) {
      const addresses = addressesByReason.get(reason);
      if (addresses) addresses.push(address);
      else addressesByReason.set(reason, [address]);
    }
    const reasons = [...addressesByReason].map(([reason, addresses]) => {
      return `${shortList(addresses, ", ")}: ${reason}`;
    });
    const texts = [...reasons, ...this.#problems];
    return texts.length === 0 ? "no member answers" : shortList(texts, "; ");
  }
}

function shortList(texts: readonly string[], separator: string): string {
  const rest = texts.length - LISTED_MAX;
  const shown = texts.slice(0, LISTED_MAX).join(separator);
  return rest > 0 ? `${shown} and ${rest} more` : shown;
}

const UNTRIED: Cause = { reason: "no answer", isStranger: false };
/** The first time at the limit, then ever less often. */
const REPEAT_FACTOR = 10;
/** A busy host ticks late by less than this; one that was suspended, by more. */
const OVERSLEPT_MS = 10_000;
/** As many as the transport has targets. */
const CAUSES_MAX = 1_024;
/** For people, who want to see what is wrong and not everybody with whom it is. */
const LISTED_MAX = 3;

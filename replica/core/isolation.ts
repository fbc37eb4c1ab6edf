/**
 * Detects that this replica cannot reach any other. A bad certificate, a wrong cluster ID or a
 * closed port blocks all updates while the host itself looks healthy.
 *
 * A replica that expects peers becomes isolated when none has responded within the time limit. This
 * is reported after 1, 10, 100 and so on times the limit, until a peer responds.
 *
 * Only a response to a SWIM probe or announcement counts, because it proves that both directions
 * work. An open connection or a saved member does not. A replica that expects no peers, such as the
 * first host of a cluster, is not isolated. Time during which this process was suspended is not
 * counted.
 */
import { setNewest } from "#base/bounded-map.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Address } from "../types.ts";

export type IsolationInput =
  /**
   * The resolved bootstrap addresses, excluding our own, and the errors for entries that did not
   * resolve.
   */
  | {
      readonly kind: "bootstrap";
      readonly addresses: readonly Address[];
      readonly problems: readonly string[];
    }
  /** Another member is known, either from saved state or from gossip. */
  | { readonly kind: "memberKnown" }
  /** The last other member has left gracefully. */
  | { readonly kind: "lastLeft" }
  /** Every other member has been removed, so no response is expected until one arrives. */
  | { readonly kind: "othersRemoved" }
  /** An address could not be reached, for the given reason. */
  | { readonly kind: "unreached"; readonly address: Address; readonly reason: string }
  /**
   * A replica responded, but it does not exchange state with this one, for example because of its
   * cluster ID.
   */
  | { readonly kind: "stranger"; readonly address: Address; readonly reason: string }
  /** An address turned out to belong to this replica. */
  | { readonly kind: "itself"; readonly address: Address }
  | { readonly kind: "answered"; readonly address: Address }
  | { readonly kind: "tick" };

/**
 * An event to log. `cause` lists the addresses from which a response was expected, and why each
 * failed.
 */
export type IsolationOutput =
  | { readonly kind: "isolated"; readonly forMs: number; readonly cause: string }
  | { readonly kind: "joined"; readonly address: Address; readonly afterMs: number };

interface Cause {
  readonly reason: string;
  /**
   * True if an incompatible replica responded at the address. This takes priority over timeouts in
   * the report.
   */
  readonly isIncompatible: boolean;
}

/** Tracks whether a replica is isolated. Tick it at its deadline or once per second. */
export class Isolation implements StateMachine<IsolationInput, IsolationOutput> {
  readonly #limitMs: number;
  readonly #outbox: IsolationOutput[] = [];
  #bootstrap: readonly Address[] = [];
  #problems: readonly string[] = [];
  #knowsMembers = false;
  #isLast = false;
  readonly #own = new Set<Address>();
  /** The latest failure for each address, most recent last. */
  readonly #causes = new Map<Address, Cause>();
  /**
   * Time of the last response, or the time since which peers have been expected. Null if no peers
   * are expected.
   */
  #sinceMs: number | null = null;
  /** Time without a response after which isolation is next reported. */
  #reportAfterMs: number;

  /** `limitMs` is the time without a response after which the replica is isolated. */
  constructor(limitMs: number) {
    this.#limitMs = limitMs;
    this.#reportAfterMs = limitMs;
  }

  handle(input: IsolationInput, nowMs: number): void {
    switch (input.kind) {
      case "bootstrap":
        this.#bootstrap = input.addresses;
        this.#problems = input.problems;
        return this.#expect(nowMs);
      case "memberKnown":
      case "lastLeft":
        this.#knowsMembers = input.kind === "memberKnown";
        return this.#expect(nowMs);
      case "itself":
        this.#own.add(input.address);
        return this.#expect(nowMs);
      case "othersRemoved":
        this.#isLast = true;
        this.#reportAfterMs = this.#limitMs;
        return this.#expect(nowMs);
      case "unreached":
      case "stranger":
        return this.#note(input);
      case "answered":
        return this.#onResponse(input.address, nowMs);
      case "tick":
        return this.#onTick(nowMs);
    }
  }

  drain(): IsolationOutput[] {
    return this.#outbox.splice(0);
  }

  deadlineMs(): number {
    return this.#sinceMs === null ? Infinity : this.#sinceMs + this.#reportAfterMs;
  }

  /** Start time and cause of the current isolation, or null if isolation has not been reported. */
  get view(): { readonly sinceMs: number; readonly cause: string } | null {
    if (this.#sinceMs === null || !this.#isReported) return null;
    return { sinceMs: this.#sinceMs, cause: this.#cause() };
  }

  /** Time since which a response has been awaited, or null if no peers are expected. */
  get silentSinceMs(): number | null {
    return this.#sinceMs;
  }

  get #isReported(): boolean {
    return this.#reportAfterMs > this.#limitMs;
  }

  /** The bootstrap addresses that do not belong to this replica. */
  get #others(): Address[] {
    return this.#bootstrap.filter((address) => !this.#own.has(address));
  }

  #expect(nowMs: number): void {
    const isExpecting = this.#knowsMembers || this.#others.length > 0 || this.#problems.length > 0;
    if (isExpecting && !this.#isLast) this.#sinceMs ??= nowMs;
    // Once isolation has been reported, only a response ends it.
    else if (!this.#isReported) this.#sinceMs = null;
  }

  #note({ kind, address, reason }: Extract<IsolationInput, { readonly reason: string }>): void {
    const isIncompatible = kind === "stranger";
    // A later connection failure must not hide that the replica at this address is incompatible.
    if (this.#causes.get(address)?.isIncompatible === true && !isIncompatible) return;
    setNewest(this.#causes, address, { reason, isIncompatible }, CAUSES_MAX);
  }

  #onResponse(address: Address, nowMs: number): void {
    if (this.#isReported) {
      const afterMs = nowMs - (this.#sinceMs ?? nowMs);
      this.#outbox.push({ kind: "joined", address, afterMs });
    }
    this.#knowsMembers = true;
    this.#isLast = false;
    this.#sinceMs = nowMs;
    this.#reportAfterMs = this.#limitMs;
    if (this.#causes.size > 0) this.#causes.clear();
  }

  #onTick(nowMs: number): void {
    const lateMs = nowMs - this.deadlineMs();
    if (this.#sinceMs === null || lateMs < 0) return;
    if (lateMs > OVERSLEPT_MS && !this.#isReported) {
      this.#sinceMs = nowMs;
      return;
    }
    this.#reportAfterMs *= REPEAT_FACTOR;
    const forMs = nowMs - this.#sinceMs;
    this.#outbox.push({ kind: "isolated", forMs, cause: this.#cause() });
  }

  /**
   * Describes the cause of isolation. It lists incompatible replicas if there are any, otherwise
   * the bootstrap addresses, otherwise the known members.
   */
  #cause(): string {
    const all = [...this.#causes].toReversed();
    const incompatible = all.filter(([, { isIncompatible }]) => isIncompatible);
    const others = this.#others.map(
      (address) => [address, this.#causes.get(address) ?? UNTRIED] as const,
    );
    const [entries = []] = [incompatible, others, all].filter((list) => list.length > 0);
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
    return texts.length === 0 ? "no member responds" : shortList(texts, "; ");
  }
}

function shortList(texts: readonly string[], separator: string): string {
  const rest = texts.length - LISTED_MAX;
  const shown = texts.slice(0, LISTED_MAX).join(separator);
  return rest > 0 ? `${shown} and ${rest} more` : shown;
}

const UNTRIED: Cause = { reason: "no answer", isIncompatible: false };
/** Factor by which the time until the next report grows. */
const REPEAT_FACTOR = 10;
/** A tick that is later than this means that the host was suspended, not just busy. */
const OVERSLEPT_MS = 10_000;
/**
 * Maximum number of addresses with a recorded cause. It matches the transport's limit on targets.
 */
const CAUSES_MAX = 1_024;
/** Maximum number of addresses or reasons listed in a report, to keep it readable. */
const LISTED_MAX = 3;

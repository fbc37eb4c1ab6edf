/**
 * Decides which member a restricted host is connected to.
 *
 * The host dials the members of its own region one after another, and then all others together. It uses
 * the first that sends an offer. While that member is in another region or cannot pass writes on, the
 * host keeps dialing, and switches only after a better member has sent its offer.
 */
import { backoffMs } from "#base/backoff.ts";
import type { StateMachine } from "#base/state-machine.ts";
import type { Prng } from "#base/prng.ts";

export interface MemberAddress {
  readonly address: string;
  /** Whether the member is in the host's region. */
  readonly isNear: boolean;
}

export interface Offer {
  readonly isNear: boolean;
  /** Whether the member has lost contact with the edges, or cannot write. */
  readonly isImpaired: boolean;
}

export type ChoiceInput =
  | { readonly kind: "tick" }
  | { readonly kind: "members"; readonly members: readonly MemberAddress[] }
  | ({ readonly kind: "offer"; readonly link: number } & Offer)
  | { readonly kind: "ping"; readonly link: number; readonly isImpaired: boolean }
  /** `redirect` is the address of a member that the host should dial next. */
  | { readonly kind: "closed"; readonly link: number; readonly redirect?: string | undefined };

export type ChoiceOutput =
  | { readonly kind: "dial"; readonly link: number; readonly address: string }
  /** The host must send its hello and its list on this link. */
  | { readonly kind: "use"; readonly link: number }
  | { readonly kind: "close"; readonly link: number; readonly reason: "timeout" | "unused" };

interface Current extends Offer {
  readonly link: number;
  readonly address: string;
  readonly sinceMs: number;
  readonly receivedMs: number;
}

export class MemberChoice implements StateMachine<ChoiceInput, ChoiceOutput> {
  readonly #prng: Prng;
  #members: readonly MemberAddress[] = [];
  /** Addresses that have failed, the most recent one last. They are dialed after the others. */
  #failed: string[] = [];
  #redirect: string | null = null;
  #current: Current | null = null;
  readonly #attempts = new Map<number, { readonly address: string; readonly untilMs: number }>();
  /** The addresses that the current round has yet to dial, in groups that are dialed together. */
  #queue: string[][] = [];
  #dialMs = 0;
  #roundMs = 0;
  #failures = 0;
  #lastLink = 0;
  #outbox: ChoiceOutput[] = [];

  constructor(prng: Prng) {
    this.#prng = prng;
  }

  handle(input: ChoiceInput, nowMs: number): void {
    const current = this.#current;
    if (input.kind === "members") this.#members = input.members;
    else if (input.kind === "offer") this.#offered(input, nowMs);
    else if (input.kind === "closed") {
      this.#redirect = input.redirect ?? this.#redirect;
      this.#lost(input.link, nowMs);
    } else if (input.kind === "ping" && input.link === current?.link) {
      if (input.isImpaired && !current.isImpaired) this.#roundMs = nowMs;
      this.#current = { ...current, isImpaired: input.isImpaired, receivedMs: nowMs };
    }
    this.#expire(nowMs);
    this.#dial(nowMs);
  }

  drain(): ChoiceOutput[] {
    const outputs = this.#outbox;
    this.#outbox = [];
    return outputs;
  }

  deadlineMs(): number {
    return Math.min(
      (this.#current?.receivedMs ?? Infinity) + SILENCE_MS,
      ...this.#attempts.values().map(({ untilMs }) => untilMs),
      this.#queue.length > 0 ? this.#dialMs : this.#isRoundWanted() ? this.#roundMs : Infinity,
    );
  }

  #offered({ link, isNear, isImpaired }: Offer & { link: number }, nowMs: number): void {
    const attempt = this.#attempts.get(link);
    const before = this.#current;
    if (attempt === undefined) return;
    this.#attempts.delete(link);
    if (before !== null && rankOf({ isNear, isImpaired }) <= rankOf(before)) {
      this.#dialMs = nowMs;
      return void this.#outbox.push({ kind: "close", link, reason: "unused" });
    }
    // The old connection is closed first, so that its member stops writing before the new one starts.
    for (const other of [...(before ? [before.link] : []), ...this.#attempts.keys()])
      this.#outbox.push({ kind: "close", link: other, reason: "unused" });
    this.#attempts.clear();
    this.#queue = [];
    const { address } = attempt;
    this.#current = { link, address, isNear, isImpaired, sinceMs: nowMs, receivedMs: nowMs };
    this.#roundMs = nowMs + FIRST_SEARCH_MS;
    this.#outbox.push({ kind: "use", link });
  }

  #lost(link: number, nowMs: number): void {
    const current = this.#current?.link === link ? this.#current : null;
    const address = (current ?? this.#attempts.get(link))?.address;
    if (address === undefined) return;
    const isListed = (one: string): boolean => this.#members.some((m) => m.address === one);
    this.#failed = [...this.#failed.filter((one) => one !== address && isListed(one)), address];
    this.#attempts.delete(link);
    this.#dialMs = nowMs;
    if (current === null) return;
    this.#current = null;
    if (nowMs - current.sinceMs >= STABLE_MS) this.#failures = 0;
    this.#roundMs = nowMs + this.#backoffMs();
  }

  #expire(nowMs: number): void {
    const current = this.#current;
    const expired = [...this.#attempts].flatMap(([link, one]) =>
      nowMs >= one.untilMs ? link : [],
    );
    if (current !== null && nowMs >= current.receivedMs + SILENCE_MS) expired.push(current.link);
    for (const link of expired) {
      this.#outbox.push({ kind: "close", link, reason: "timeout" });
      this.#lost(link, nowMs);
    }
  }

  #dial(nowMs: number): void {
    if (this.#queue.length === 0) {
      if (nowMs < this.#roundMs || !this.#isRoundWanted()) return;
      this.#startRound(nowMs);
    }
    if (nowMs < this.#dialMs) return;
    this.#dialMs = nowMs + STAGGER_MS;
    const dialing = new Set(this.#attempts.values().map(({ address }) => address));
    for (const address of this.#queue.shift() ?? []) {
      if (dialing.has(address)) continue;
      const link = (this.#lastLink += 1);
      this.#attempts.set(link, { address, untilMs: nowMs + CONNECT_MS });
      this.#outbox.push({ kind: "dial", link, address });
    }
  }

  #startRound(nowMs: number): void {
    const current = this.#current;
    const redirect = this.#redirect;
    const candidates = this.#candidates().filter(({ address }) => address !== redirect);
    const fresh = candidates.filter(({ address }) => !this.#failed.includes(address));
    const failed = this.#failed.filter((one) => candidates.some(({ address }) => address === one));
    const far = fresh.filter(({ isNear }) => !isNear).map(({ address }) => address);
    const groups = [
      redirect === null ? [] : [redirect],
      ...fresh.filter(({ isNear }) => isNear).map(({ address }) => [address]),
      far,
      ...failed.map((address) => [address]),
    ];
    this.#queue = groups.filter((group) => group.length > 0);
    this.#redirect = null;
    this.#dialMs = nowMs;
    const searchMs = current?.isImpaired === true ? IMPAIRED_SEARCH_MS : FAR_SEARCH_MS;
    this.#roundMs = nowMs + (current === null ? STAGGER_MS + this.#backoffMs() : searchMs);
  }

  #isRoundWanted(): boolean {
    return this.#candidates().length > 0;
  }

  /** Returns the members that could be better than the current one. */
  #candidates(): readonly MemberAddress[] {
    const current = this.#current;
    if (current === null) return this.#members;
    if (current.isNear && !current.isImpaired) return [];
    return this.#members.filter(
      ({ address, isNear }) => address !== current.address && (isNear || current.isImpaired),
    );
  }

  /** The jitter spreads out the hosts of a member that has failed. */
  #backoffMs(): number {
    this.#failures += 1;
    return backoffMs(this.#failures - 1, BACKOFF, this.#prng.next());
  }
}

function rankOf({ isNear, isImpaired }: Offer): number {
  return (isImpaired ? 0 : 2) + (isNear ? 1 : 0);
}

/** Members ping every second. */
const SILENCE_MS = 3_500;
const CONNECT_MS = 3_000;
/** The delay that RFC 8305 recommends between connection attempts. */
const STAGGER_MS = 250;
const BACKOFF = { firstMs: 100, maxMs: 2_000 };
/** A connection that has lasted this long resets the backoff. */
const STABLE_MS = 10_000;
/** Members accept one switch per second. */
const FIRST_SEARCH_MS = 2_000;
const IMPAIRED_SEARCH_MS = 5_000;
const FAR_SEARCH_MS = 60_000;

/**
 * Shares the usage of rate limits with `scope = "cluster"` between the edges of a cluster.
 *
 * In each round, an edge sends every other edge what its busiest keys have used since their last report, and
 * the recipients add that to their own tables. Reports are not acknowledged or repeated, so a lost message
 * makes a limit more lenient and never stricter. An edge without such traffic sends nothing.
 *
 * Most members of a cluster are not edges. An edge sends each unknown member a greeting, with backoff, and
 * treats as edges those that send it any message.
 */
import { backoffMs } from "#base/backoff.ts";
import { decodeRateMessage, encodeRateMessage, REPORT_BYTES, REPORTS_MAX } from "./rate-message.ts";
import type { RateReport, RateTable } from "./rate-table.ts";

export interface RateOutput {
  readonly target: string;
  readonly payload: Uint8Array;
}

/** The interval between rounds. */
export const ROUND_MS = 250;

export class RateSharing {
  readonly #table: RateTable;
  readonly #edges = new Set<string>();
  readonly #greetings = new Map<string, { atMs: number; count: number }>();
  #rounds = 0;

  constructor(table: RateTable) {
    this.#table = table;
  }

  /** Runs a round, and returns the messages to send. `members` are the other live members of the cluster. */
  round(members: readonly string[], nowMs: number): RateOutput[] {
    const live = new Set(members);
    for (const known of [this.#edges, this.#greetings]) {
      for (const member of known.keys()) if (!live.has(member)) known.delete(member);
    }
    const affordable = Math.floor(ROUND_BYTES / REPORT_BYTES / Math.max(this.#edges.size, 1));
    const reports = this.#busiest(Math.min(Math.max(affordable, 1), ROUND_REPORTS_MAX));
    this.#table.expireUnreported(nowMs);
    if (reports.length === 0) return [];
    const batches = Array.from({ length: Math.ceil(reports.length / REPORTS_MAX) }, (_, at) =>
      reports.slice(at * REPORTS_MAX, (at + 1) * REPORTS_MAX),
    );
    const payloads = batches.map((batch) => encodeRateMessage(false, batch));
    // A greeting carries the first batch, so that an edge does not miss the round in which it is found.
    const greeting = encodeRateMessage(true, batches[0] ?? []);
    return [
      ...[...this.#edges].flatMap((target) => payloads.map((payload) => ({ target, payload }))),
      ...this.#membersToGreet(members, nowMs).map((target) => ({ target, payload: greeting })),
    ];
  }

  /** Applies a message, and returns the responses to send, or null if the message is malformed. */
  receive(sender: string, payload: Uint8Array, nowMs: number): RateOutput[] | null {
    const message = decodeRateMessage(payload);
    if (!message.ok) return null;
    this.#edges.add(sender);
    this.#greetings.delete(sender);
    for (const report of message.value.reports) {
      // An edge admits no more than this per round. A larger number is old usage of an edge that stalled.
      const usedMs = Math.min(report.usedMs, report.capacityMs + 2 * ROUND_MS);
      this.#table.addRemote({ ...report, usedMs }, nowMs);
    }
    const { isGreeting } = message.value;
    return isGreeting ? [{ target: sender, payload: encodeRateMessage(false, []) }] : [];
  }

  /** Takes each app's busiest key, then each app's second and so on, so that no app crowds out another. */
  #busiest(countMax: number): RateReport[] {
    const keysByApp = new Map<number, BusiestKeys>();
    this.#table.scanUnreported((slot, appLow, share) => {
      let keys = keysByApp.get(appLow);
      if (keys === undefined) keysByApp.set(appLow, (keys = new BusiestKeys(countMax)));
      keys.offer(slot, share);
    });
    const all = [...keysByApp.values()].map((keys) => keys.sorted());
    // If there are more apps than reports, they take turns.
    const first = (this.#rounds++ * countMax) % Math.max(all.length, 1);
    let lists = [...all.slice(first), ...all.slice(0, first)];
    const chosen: Candidate[] = [];
    for (let rank = 0; lists.length > 0 && chosen.length < countMax; rank += 1) {
      for (const list of lists) chosen.push(list[rank] as Candidate);
      lists = lists.filter((list) => list.length > rank + 1);
    }
    return chosen.slice(0, countMax).map(({ slot }) => this.#table.takeReport(slot));
  }

  #membersToGreet(members: readonly string[], nowMs: number): string[] {
    const due = members
      .filter((member) => !this.#edges.has(member))
      .map((member) => ({ member, ...(this.#greetings.get(member) ?? NEVER_GREETED) }))
      .filter(({ atMs }) => atMs <= nowMs)
      .toSorted((one, other) => one.atMs - other.atMs)
      .slice(0, ROUND_GREETINGS_MAX);
    for (const { member, count } of due) {
      const next = { atMs: nowMs + backoffMs(count, GREETING_BACKOFF), count: count + 1 };
      this.#greetings.set(member, next);
    }
    return due.map(({ member }) => member);
  }
}

interface Candidate {
  readonly slot: number;
  readonly share: number;
}

/** Selects the keys with the largest shares, in memory that does not grow with the number offered. */
class BusiestKeys {
  readonly #countMax: number;
  #candidates: Candidate[] = [];
  #shareMin = 0;

  constructor(countMax: number) {
    this.#countMax = countMax;
  }

  offer(slot: number, share: number): void {
    if (share <= this.#shareMin) return;
    if (this.#candidates.push({ slot, share }) < 2 * this.#countMax) return;
    this.#candidates = this.sorted();
    this.#shareMin = (this.#candidates.at(-1) as Candidate).share;
  }

  sorted(): Candidate[] {
    const sorted = this.#candidates.toSorted((one, other) => other.share - one.share);
    return sorted.slice(0, this.#countMax);
  }
}

/** Bytes of reports that an edge sends in one round, to all other edges together. */
const ROUND_BYTES = 65_536;
const ROUND_REPORTS_MAX = 16 * REPORTS_MAX;
const ROUND_GREETINGS_MAX = 64;
const NEVER_GREETED = { atMs: 0, count: 0 };
const GREETING_BACKOFF = { firstMs: 1_000, maxMs: 60_000 };

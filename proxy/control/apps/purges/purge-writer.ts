/**
 * Commits the purges that this host accepts, and limits their rate for each app.
 *
 * A burst would overwrite a ring's rows before the edges have read them, and they would purge the whole app.
 * The writer therefore has several IDs, each with a ring, and uses the first ring whose next row is old.
 */
import { PatinaError } from "#base/errors.ts";
import { RateBucket } from "#base/rate-bucket.ts";
import type { Statement } from "#replica/types.ts";
import type { PurgeId } from "../../../filters/cache/purge-messages.ts";
import {
  createWriterId,
  isWriterCurrent,
  printRecord,
  rowKeyOf,
  SLOTS,
  upsertStatement,
  type PurgeTarget,
} from "./purge-rows.ts";

interface PurgeWriterOptions {
  readonly purgesPerMinute: number;
  /** See `Replica.publish`. Transactions must commit in the order of the calls. */
  readonly publish: (statements: readonly Statement[]) => Promise<boolean>;
  /** Returns monotonic time. */
  readonly nowMs: () => number;
  /** Returns the Unix time, which dates the writer's IDs. */
  readonly wallMs: () => number;
}

interface Ring {
  readonly writer: string;
  seq: number;
  /** The time of the last write to each slot. */
  readonly writtenAtMs: number[];
}

interface AppState {
  readonly rings: Ring[];
  /** Purges that the app may still send. The bucket is in debt after a large request. */
  readonly allowance: RateBucket;
}

export class PurgeWriter {
  readonly #options: PurgeWriterOptions;
  readonly #stateByApp = new Map<string, AppState>();
  /** The ID of every app's first ring. */
  #writer: string;

  constructor(options: PurgeWriterOptions) {
    this.#options = options;
    this.#writer = createWriterId(options.wallMs());
  }

  /**
   * Resolves after the commit. Rejects with `PURGE_RATE` or a store error. A failed write leaves a gap in
   * the numbers, which can make edges purge the whole app once.
   */
  async write(app: string, targets: readonly PurgeTarget[]): Promise<PurgeId> {
    const { publish, purgesPerMinute, wallMs } = this.#options;
    const nowMs = this.#options.nowMs();
    if (!isWriterCurrent(this.#writer, wallMs()) || this.#stateByApp.size >= APPS_MAX) {
      this.#writer = createWriterId(wallMs());
      this.#stateByApp.clear();
    }
    const allowance = new RateBucket({ burst: purgesPerMinute, perSecond: purgesPerMinute / 60 });
    const state = this.#stateByApp.getOrInsert(app, { rings: [], allowance });
    const ring = this.#chooseRing(state, nowMs);
    const id = { app, writer: ring.writer, seq: ring.seq + 1 };
    const record = printRecord(id.seq, targets);
    this.#charge(state, Math.ceil(record.length / CHARACTERS_PER_PURGE), nowMs);
    ring.seq = id.seq;
    ring.writtenAtMs[id.seq % SLOTS] = nowMs;
    if (await publish([upsertStatement(rowKeyOf(id), record)])) return id;
    const text = "the replica is starting or recovering its own commits; retry shortly";
    throw new PatinaError("STORE_BUSY", text);
  }

  #chooseRing({ rings }: AppState, nowMs: number): Ring {
    const ageOf = ({ seq, writtenAtMs }: Ring): number =>
      nowMs - (writtenAtMs[(seq + 1) % SLOTS] ?? -Infinity);
    const free = rings.find((ring) => ageOf(ring) >= ROW_MS_MIN);
    if (free !== undefined) return free;
    if (rings.length === RINGS_MAX)
      return rings.reduce((oldest, ring) => (ageOf(ring) > ageOf(oldest) ? ring : oldest));
    const writer = rings.length === 0 ? this.#writer : createWriterId(this.#options.wallMs());
    const added = { writer, seq: 0, writtenAtMs: [] };
    rings.push(added);
    return added;
  }

  #charge({ allowance }: AppState, cost: number, nowMs: number): void {
    const { purgesPerMinute } = this.#options;
    if (allowance.tokens(nowMs) < 1) {
      const seconds = Math.ceil((allowance.availableAtMs(1) - nowMs) / 1_000);
      const text = `an app may send ${purgesPerMinute} purges per minute; retry in ${seconds} s`;
      throw new PatinaError("PURGE_RATE", text);
    }
    allowance.spend(cost, nowMs);
  }
}

/** A larger request is charged as several purges, because every host receives it. */
const CHARACTERS_PER_PURGE = 1_024;
/** Bounds the writer's memory. A new writer ID starts all counts again. */
const APPS_MAX = 100_000;
/** Time that edges have to read a row before it is overwritten. */
const ROW_MS_MIN = 60_000;
/** Bounds an app's rows. The default rate needs at most 38 rings. */
const RINGS_MAX = 256;

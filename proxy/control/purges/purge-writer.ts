/** Commits the purges that this host accepts, and limits their rate for each app. */
import { PatinaError } from "#base/errors.ts";
import type { Statement } from "../../../replica/types.ts";
import type { PurgeId } from "../../filters/cache/purge-messages.ts";
import {
  createWriterId,
  isWriterCurrent,
  printRecord,
  rowKeyOf,
  upsertStatement,
  type PurgeTarget,
} from "./purge-rows.ts";

export interface PurgeWriterOptions {
  readonly purgesPerMinute: number;
  /** See `Replica.publish`. Transactions must commit in the order of the calls. */
  readonly publish: (statements: readonly Statement[]) => Promise<boolean>;
  /** Returns the wall-clock time. */
  readonly nowMs: () => number;
}

interface AppState {
  seq: number;
  /** Purges that the app may still send, as of `chargedAtMs`. Negative after a large request. */
  allowance: number;
  chargedAtMs: number;
}

export class PurgeWriter {
  readonly #options: PurgeWriterOptions;
  readonly #stateByApp = new Map<string, AppState>();
  #writer: string;

  constructor(options: PurgeWriterOptions) {
    this.#options = options;
    this.#writer = createWriterId(options.nowMs());
  }

  /**
   * Resolves after the commit. Rejects with `PURGE_RATE` or a store error. A failed write leaves a gap in
   * the numbers, which can make edges purge the whole app once.
   */
  async write(app: string, targets: readonly PurgeTarget[]): Promise<PurgeId> {
    const { publish, purgesPerMinute } = this.#options;
    const nowMs = this.#options.nowMs();
    if (!isWriterCurrent(this.#writer, nowMs) || this.#stateByApp.size >= APPS_MAX) {
      this.#writer = createWriterId(nowMs);
      this.#stateByApp.clear();
    }
    const initial = { seq: 0, allowance: purgesPerMinute, chargedAtMs: nowMs };
    const state = this.#stateByApp.getOrInsert(app, initial);
    const id = { app, writer: this.#writer, seq: state.seq + 1 };
    const record = printRecord(id.seq, targets);
    this.#charge(state, Math.ceil(record.length / CHARACTERS_PER_PURGE), nowMs);
    state.seq = id.seq;
    if (await publish([upsertStatement(rowKeyOf(id), record)])) return id;
    const text = "the replica is starting or recovering its own commits; retry shortly";
    throw new PatinaError("STORE_BUSY", text);
  }

  #charge(state: AppState, cost: number, nowMs: number): void {
    const { purgesPerMinute } = this.#options;
    const regained = (Math.max(nowMs - state.chargedAtMs, 0) * purgesPerMinute) / MINUTE_MS;
    state.allowance = Math.min(state.allowance + regained, purgesPerMinute);
    state.chargedAtMs = nowMs;
    if (state.allowance < 1) {
      const seconds = Math.ceil(((1 - state.allowance) * 60) / purgesPerMinute);
      const text = `an app may send ${purgesPerMinute} purges per minute; retry in ${seconds} s`;
      throw new PatinaError("PURGE_RATE", text);
    }
    state.allowance -= cost;
  }
}

/** A larger request is charged as several purges, because every host receives it. */
const CHARACTERS_PER_PURGE = 1_024;
/** Bounds the writer's memory. A new writer ID starts all counts again. */
const APPS_MAX = 100_000;
const MINUTE_MS = 60_000;

/**
 * Mirrors the results of queries on an existing Corrosion into the tables that routing reads, so
 * that an edge does not have to join that cluster.
 *
 * Each table has one subscription, which delivers a snapshot and then changes. A stream that ends
 * is resumed from the last change received. If that is impossible or a change was missed, the
 * mirror subscribes again for a new snapshot. If Corrosion rejects the subscription, the query is
 * polled instead. While Corrosion is unreachable, the tables keep their contents and the mirror
 * retries with jittered exponential backoff.
 */
import { createInterface } from "node:readline";
import { request } from "undici";
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricCounter, MetricGauge } from "#base/shared-memory/metric-slots.ts";
import { isPowerOfTen } from "#base/repeats.ts";
import { pause } from "#base/time-limit.ts";
import type { CorrosionConfig } from "../config.ts";
import type { Statement } from "../types.ts";
import { parseJson, readSqlValue } from "../api/body/api-json.ts";
import { FollowedQuery, type QueryLine } from "./followed-query.ts";
import { MIRRORED, MirroredTable, type MirroredRow } from "./mirrored-table.ts";
import { MissingRowsTracker, sourceHealthOf, type SourceHealth } from "./snapshot-deletions.ts";

export type { MirroredRow };

interface CorrosionMirrorOptions {
  readonly corrosion: CorrosionConfig;
  /** Returns the current rows of a local table. */
  readonly rowsOf: (table: string) => Promise<readonly MirroredRow[]>;
  /** Commits a transaction. Returns false if writes are paused, and rejects if it fails. */
  readonly write: (statements: readonly Statement[]) => Promise<boolean>;
  /** Called once, after a complete snapshot of every table has been written. */
  readonly onCurrent: () => void;
  readonly log: Logger;
  readonly metrics: {
    readonly followed: MetricGauge;
    readonly changes: MetricCounter;
    readonly failures: MetricCounter;
    readonly unconfirmed: MetricGauge;
  };
  /** Source of random numbers from 0 to 1 for backoff jitter. Defaults to `Math.random`. */
  readonly random?: () => number;
}

interface MirrorState {
  readonly sql: string;
  readonly table: MirroredTable;
  query: FollowedQuery;
  /** The subscription's ID, or null if a new subscription is needed. */
  id: string | null;
  isComplete: boolean;
  isLive: boolean;
  /**
   * Whether rows missing from the last snapshot are being kept until their deletion is confirmed.
   */
  hasUnconfirmedRows: boolean;
  failures: number;
}

export class CorrosionMirror {
  readonly #options: CorrosionMirrorOptions;
  readonly #stopped = new AbortController();
  readonly #following: MirrorState[] = [];
  #isWriting = false;
  #isCurrent = false;

  private constructor(options: CorrosionMirrorOptions) {
    this.#options = options;
  }

  /** Starts mirroring. Rejects if the local tables cannot be read. */
  static async start(options: CorrosionMirrorOptions): Promise<CorrosionMirror> {
    const mirror = new CorrosionMirror(options);
    for (const spec of MIRRORED) {
      const sql = options.corrosion.sql[spec.name as keyof CorrosionConfig["sql"]];
      if (sql === undefined) continue;
      const table = new MirroredTable(spec, await options.rowsOf(spec.name));
      const query = new FollowedQuery();
      const none = {
        id: null,
        isComplete: false,
        isLive: false,
        hasUnconfirmedRows: false,
        failures: 0,
      };
      mirror.#following.push({ sql, table, query, ...none });
    }
    for (const one of mirror.#following) void mirror.#follow(one);
    return mirror;
  }

  stop(): void {
    this.#stopped.abort();
  }

  async #follow(one: MirrorState): Promise<void> {
    while (!this.#isStopped) {
      let pauseMs = 0;
      try {
        await this.#stream(one);
        throw new Error("the stream ended");
      } catch (error) {
        if (this.#isStopped) return;
        pauseMs = await this.#failed(one, error);
      }
      this.#setLive(one, false);
      await pause(pauseMs, this.#stopped.signal);
    }
  }

  /** Creates or resumes the subscription and reads it until its stream ends. */
  async #stream(one: MirrorState): Promise<void> {
    const from = one.query.changeId;
    const isResumed = one.id !== null && from !== null && one.isComplete;
    const path = isResumed ? `/v1/subscriptions/${one.id}?from=${from}` : "/v1/subscriptions";
    const answer = await this.#ask(path, isResumed ? null : one.sql);
    if (!isResumed) one.query = new FollowedQuery();
    const id = answer.headers["corro-query-id"];
    one.id = typeof id === "string" ? id : null;
    if (isResumed) this.#setLive(one, true);
    await this.#read(one, answer.body);
  }

  async #poll(one: MirrorState): Promise<void> {
    const answer = await this.#ask("/v1/queries", one.sql);
    one.query = new FollowedQuery();
    one.id = null;
    await this.#read(one, answer.body);
  }

  async #read(one: MirrorState, body: NodeJS.ReadableStream): Promise<void> {
    const lines = createInterface({ input: body });
    for await (const text of lines) {
      if (this.#isStopped) return;
      const taken = one.query.handleLine(lineOf(text));
      if (taken.kind === "nothing") continue;
      if (taken.kind === "broken") {
        // Request a new snapshot on the next attempt.
        one.id = null;
        throw new Error(taken.reason);
      }
      if (taken.kind === "whole") {
        const problem = one.table.setSnapshot(one.query.columns, one.query.rows);
        if (problem !== null) throw new Error(problem);
        one.isComplete = true;
        this.#setLive(one, one.id !== null);
      } else {
        one.table.changed(taken.before, taken.after);
        this.#options.metrics.changes.add(1);
      }
      void this.#write();
    }
  }

  async #ask(
    path: string,
    sql: string | null,
  ): Promise<{ headers: Record<string, unknown>; body: NodeJS.ReadableStream }> {
    const { api, token } = this.#options.corrosion;
    const answer = await request(`${api.replace(/\/$/, "")}${path}`, {
      method: sql === null ? "GET" : "POST",
      headers: {
        ...(sql === null ? {} : { "content-type": "application/json" }),
        ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
      },
      ...(sql === null ? {} : { body: JSON.stringify(sql) }),
      signal: this.#stopped.signal,
      // Disable the timeout, because a table can go for hours without a change.
      bodyTimeout: 0,
    });
    if (answer.statusCode === 200) return answer;
    const text = (await answer.body.text()).trim().slice(0, REASON_CHARACTERS_MAX);
    throw new HttpStatusError(`${path} returned ${answer.statusCode} ${text}`);
  }

  /**
   * Handles a stream failure, polling if necessary. Returns the delay before the next attempt in
   * ms.
   */
  async #failed(one: MirrorState, error: unknown): Promise<number> {
    const { corrosion, log, metrics, random = Math.random } = this.#options;
    const { name } = one.table.spec;
    metrics.failures.add(1);
    if (error instanceof HttpStatusError && one.id !== null) {
      // Corrosion no longer has the subscription or that change, so subscribe again immediately.
      one.id = null;
      return 0;
    }
    one.failures += 1;
    // Log the 1st, 10th, 100th, ... consecutive failure.
    if (isPowerOfTen(one.failures)) {
      const text =
        "cannot follow the Corrosion query, so the table keeps its current rows:" +
        ` ${errorText(error)}`;
      log.warn?.("corrosion-not-followed", text, { table: name, failures: one.failures });
    }
    if (error instanceof HttpStatusError) {
      try {
        await this.#poll(one);
        return corrosion.poll_secs * 1_000;
      } catch (thrown) {
        if (this.#isStopped) return 0;
        log.debug?.("corrosion-poll-failed", errorText(thrown), { table: name });
      }
    }
    return backoffMs(one.failures, { firstMs: WAIT_FIRST_MS, maxMs: WAIT_MAX_MS }, random());
  }

  /** Writes all pending differences to the local tables, one batch at a time. Never rejects. */
  async #write(): Promise<void> {
    if (this.#isWriting) return;
    this.#isWriting = true;
    try {
      for (let one = this.#behind(); one !== undefined; one = this.#behind()) {
        if (!(await this.#writeSome(one))) await pause(WRITE_PAUSE_MS, this.#stopped.signal);
        if (this.#isStopped) return;
      }
    } finally {
      this.#isWriting = false;
    }
    for (const one of this.#following) void this.#confirmMissingRows(one);
    const isHad = ({ isComplete, hasUnconfirmedRows }: MirrorState): boolean =>
      isComplete && !hasUnconfirmedRows;
    if (this.#isCurrent || !this.#following.every(isHad)) return;
    this.#isCurrent = true;
    this.#options.onCurrent();
  }

  /**
   * Keeps rows that were missing from a snapshot until their deletion is confirmed or they
   * reappear. Never rejects.
   */
  async #confirmMissingRows(one: MirrorState): Promise<void> {
    const { corrosion, log } = this.#options;
    const { table } = one;
    if (one.hasUnconfirmedRows || table.missing.missing === 0) return;
    one.hasUnconfirmedRows = true;
    const tracker = new MissingRowsTracker(performance.now());
    let isLogged = false;
    while (!this.#isStopped && table.missing.missing > 0) {
      const health = await this.#health();
      const rows = table.missing;
      if (tracker.canDelete(health, rows, performance.now())) table.deleteMissing();
      else {
        const fields = { table: table.spec.name, ...rows, health };
        if (!isLogged) log.warn?.("corrosion-doubted", MISSING_ROWS_WARNING, fields);
        isLogged = true;
        this.#countUnconfirmed();
        await pause(corrosion.poll_secs * 1_000, this.#stopped.signal);
      }
    }
    if (this.#isStopped) return;
    one.hasUnconfirmedRows = false;
    this.#countUnconfirmed();
    if (isLogged) {
      log.info?.(
        "corrosion-believed",
        "the local copy of a table matches the Corrosion query's result again; it no longer" +
          " keeps rows that Corrosion does not return",
        {
          table: table.spec.name,
        },
      );
    }
    void this.#write();
  }

  #countUnconfirmed(): void {
    const unconfirmed = this.#following.filter(({ hasUnconfirmedRows }) => hasUnconfirmedRows);
    const rows = unconfirmed.reduce((sum, { table }) => sum + table.missing.missing, 0);
    this.#options.metrics.unconfirmed.set(rows);
  }

  async #health(): Promise<SourceHealth> {
    const { api, token } = this.#options.corrosion;
    try {
      const answer = await request(`${api.replace(/\/$/, "")}/v1/health`, {
        headers: token === undefined ? {} : { authorization: `Bearer ${token}` },
        signal: AbortSignal.any([this.#stopped.signal, AbortSignal.timeout(HEALTH_LIMIT_MS)]),
      });
      return sourceHealthOf(await answer.body.text());
    } catch (error) {
      this.#options.log.debug?.("corrosion-health-unknown", errorText(error));
      return "unknown";
    }
  }

  #behind(): MirrorState | undefined {
    return this.#following.find(({ table }) => table.isBehind);
  }

  async #writeSome({ table }: MirrorState): Promise<boolean> {
    const { write, log } = this.#options;
    const { statements, done } = table.nextBatch(BATCH_KEYS);
    try {
      if (statements.length > 0 && !(await write(statements))) return false;
      done();
      return true;
    } catch (error) {
      log.error("corrosion-not-written", errorText(error), { table: table.spec.name });
      return false;
    }
  }

  #setLive(one: MirrorState, isLive: boolean): void {
    if (one.isLive === isLive) return;
    one.isLive = isLive;
    if (isLive) {
      const { log } = this.#options;
      log.info?.(
        "corrosion-followed",
        "subscribed to the Corrosion query; changes now arrive in real time",
        {
          table: one.table.spec.name,
        },
      );
      one.failures = 0;
    }
    this.#options.metrics.followed.set(this.#following.filter((each) => each.isLive).length);
  }

  get #isStopped(): boolean {
    return this.#stopped.signal.aborted;
  }
}

/** An error for a response from Corrosion's API with a status other than 200. */
class HttpStatusError extends Error {}

function lineOf(text: string): QueryLine {
  const parsed = parseJson(text);
  if (!parsed.ok) return { error: `a response line is not valid JSON: ${parsed.error}` };
  const line = parsed.value as Record<string, unknown>;
  for (const kind of ["row", "change"] as const) {
    const list = line[kind];
    if (!Array.isArray(list)) continue;
    const at = kind === "row" ? 1 : 2;
    const cells = (list[at] as readonly unknown[]).map((cell) => readSqlValue(cell) ?? null);
    return { [kind]: list.with(at, cells) } as unknown as QueryLine;
  }
  return line as unknown as QueryLine;
}

const MISSING_ROWS_WARNING =
  "some rows are missing from Corrosion's result; they are kept for now because that node may" +
  " still be catching up";
const HEALTH_LIMIT_MS = 5_000;
const REASON_CHARACTERS_MAX = 300;
const WAIT_FIRST_MS = 100;
/** Maximum retry delay. The value is arbitrary: a recovered API is detected within 30 s. */
const WAIT_MAX_MS = 30_000;
const WRITE_PAUSE_MS = 1_000;
/** Rows per write transaction, roughly one time slice of the store thread. */
const BATCH_KEYS = 500;

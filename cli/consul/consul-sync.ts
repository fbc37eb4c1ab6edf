/**
 * Keeps the replica in sync with the local Consul agent. Each round fetches the agent's services
 * and checks, and writes the differences in one transaction.
 *
 * If either request fails, the round writes nothing and later rounds back off exponentially, so an
 * unavailable agent does not cause a flood of changes. The tables are reread from the replica at
 * startup, after a failed write, and periodically.
 */
import { backoffMs } from "#base/backoff.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import {
  CONSUL_TABLES,
  planTable,
  type ConsulRow,
  type ConsulStatement,
  type ConsulTable,
  type SeenRow,
} from "./consul-rows.ts";
import {
  MissingRowPolicy,
  type ResponseFlags,
  type MissingRows,
} from "#proxy/control/sources/consul/deletion-policy.ts";

export interface ConsulSyncOptions {
  readonly node: string;
  /**
   * Fetches one table's rows from the Consul agent. Rejects if the response is incomplete or
   * invalid.
   */
  readonly fetchRows: (table: ConsulTable) => Promise<ConsulResponse>;
  readonly replica: {
    /** Reads this node's rows. Rejects if the table or one of its columns is missing. */
    rows(table: ConsulTable): Promise<{ rows: readonly ConsulRow[]; hasSource: boolean }>;
    /** Executes the statements in one transaction. */
    write(statements: readonly ConsulStatement[]): Promise<void>;
  };
  /**
   * Reports how many rows were retained although they are missing from the Consul agent's response.
   */
  readonly onKept: (kind: ConsulTable["kind"], rows: number) => void;
  readonly log: Logger;
  readonly pullMs: number;
  /** Returns the wall-clock time in milliseconds. */
  readonly nowMs: () => number;
  /** Returns a random number from 0 to 1, used for backoff jitter. */
  readonly random: () => number;
}

interface ConsulResponse extends ResponseFlags {
  readonly rows: readonly SeenRow[];
}

interface Known {
  readonly rowById: ReadonlyMap<string, ConsulRow>;
  readonly hasSource: boolean;
}

export class ConsulSync {
  readonly #options: ConsulSyncOptions;
  /** Cached contents of each table, or null if they must be reread. */
  #known: ReadonlyMap<ConsulTable, Known> | null = null;
  readonly #missing = new Map(CONSUL_TABLES.map((table) => [table, new MissingRowPolicy()]));
  /** The last logged reason for retaining rows, by table. */
  readonly #loggedReasons = new Map<ConsulTable, string | null>();
  #failures = 0;
  #nextFullMs = 0;

  constructor(options: ConsulSyncOptions) {
    this.#options = options;
  }

  /**
   * Runs one sync round and returns the delay before the next one, in milliseconds. Never rejects.
   */
  async round(): Promise<number> {
    const { log, pullMs, random } = this.#options;
    try {
      const { upserted, deleted } = await this.#sync();
      if (this.#failures > 0)
        log.info?.("consul-back", "syncing with Consul has resumed", { failed: this.#failures });
      if (upserted + deleted > 0) log.info?.("consul-written", "", { upserted, deleted });
      this.#failures = 0;
      return pullMs;
    } catch (error) {
      this.#failures += 1;
      // Log the 1st, 10th, 100th, … consecutive failure.
      if (/^10*$/.test(String(this.#failures))) {
        const text = `Consul sync failed and will be retried: ${errorText(error)}`;
        log.warn?.("consul-round-failed", text, { failures: this.#failures });
      }
      const maxMs = Math.min(WAIT_MAX_MS, WAIT_PULLS_MAX * pullMs);
      return backoffMs(this.#failures, { firstMs: pullMs, maxMs }, random());
    }
  }

  async #sync(): Promise<{ upserted: number; deleted: number }> {
    const { fetchRows, replica, node, nowMs } = this.#options;
    const answers = await Promise.all(CONSUL_TABLES.map(fetchRows));
    const isFull = this.#known === null || performance.now() >= this.#nextFullMs;
    const known = isFull ? await this.#read() : (this.#known ?? new Map());
    const statements: ConsulStatement[] = [];
    const next = new Map<ConsulTable, Known>();
    let upserted = 0;
    let deleted = 0;
    for (const [at, table] of CONSUL_TABLES.entries()) {
      const { rowById, hasSource } = known.get(table) ?? NOTHING;
      const answer = answers[at] ?? { rows: [], isFiltered: true, isAnonymous: false };
      const plan = planTable(table, {
        node,
        known: rowById,
        seen: answer.rows,
        kept: this.#rowsToRetain(table, rowById, answer),
        isFull,
        hasSource,
        nowMs: nowMs(),
      });
      statements.push(...plan.statements);
      next.set(table, { rowById: plan.rowById, hasSource });
      upserted += plan.upserted;
      deleted += plan.deleted;
    }
    if (statements.length > 0) {
      // A failed write may or may not have been applied, so invalidate the cache until it succeeds.
      this.#known = null;
      await replica.write(statements);
    }
    this.#known = next;
    if (isFull) this.#nextFullMs = performance.now() + FULL_PERIOD_MS;
    return { upserted, deleted };
  }

  /**
   * Returns the IDs of rows to retain although they are missing from the response. Logs whenever
   * the reason changes.
   */
  #rowsToRetain(
    table: ConsulTable,
    rowById: ReadonlyMap<string, ConsulRow>,
    answer: ConsulResponse,
  ): ReadonlySet<string> {
    const { log, onKept } = this.#options;
    const seen = new Set(answer.rows.map(({ row }) => row.id));
    const policy = this.#missing.get(table);
    const { kept, reason } = policy?.evaluate(rowById.keys(), seen, answer) ?? NONE_KEPT;
    onKept(table.kind, kept.size);
    if (reason !== (this.#loggedReasons.get(table) ?? null)) {
      this.#loggedReasons.set(table, reason);
      const fields = { table: table.name, rows: kept.size };
      if (reason === null)
        log.info?.(
          "consul-believed",
          "the Consul agent's responses look complete again, so rows that are missing from" +
            " them are deleted as usual",
          fields,
        );
      else
        log.warn?.(
          "consul-doubted",
          `rows missing from the Consul agent's response were not deleted: ${reason}`,
          fields,
        );
    }
    return kept;
  }

  async #read(): Promise<ReadonlyMap<ConsulTable, Known>> {
    const known = new Map<ConsulTable, Known>();
    for (const table of CONSUL_TABLES) {
      const { rows, hasSource } = await this.#options.replica.rows(table);
      known.set(table, { rowById: new Map(rows.map((row) => [row.id, row])), hasSource });
    }
    return known;
  }
}

const NONE_KEPT: MissingRows = { kept: new Set(), reason: null };
const NOTHING: Known = { rowById: new Map(), hasSource: false };
/**
 * Maximum backoff, chosen arbitrarily. A recovered agent is noticed within 30 s or 32 poll
 * intervals.
 */
const WAIT_MAX_MS = 30_000;
const WAIT_PULLS_MAX = 32;
/** Interval between full comparisons of the tables: 15 minutes, as in Corrosion. */
const FULL_PERIOD_MS = 900_000;

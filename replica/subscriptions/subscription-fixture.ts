/**
 * Test fixtures for subscriptions. They run on a real store in the test's own thread, with readers
 * that rebuild the query result from the lines they receive.
 */
import { join } from "node:path";
import Database from "better-sqlite3";
import { expect } from "vitest";
import { sqlDeadlinePath } from "#scripts/setup/paths.js";
import type { Store } from "../store/store.ts";
import { StoreFolder } from "../store/store-fixture.ts";
import { Reader } from "./reader.ts";
import { Subscriptions } from "./subscriptions.ts";
import {
  DEFAULT_LIMITS,
  type ResumePoint,
  type QueryTarget,
  type SubscriptionLimits,
} from "./subscription-messages.ts";

/** A parsed line of a subscription stream. */
interface Line {
  readonly columns?: readonly string[];
  readonly row?: readonly [number, readonly unknown[]];
  readonly eoq?: { readonly change_id: number };
  readonly change?: readonly [string, number, readonly unknown[], number];
  readonly error?: string;
}

/** A store and its subscriptions in a temporary directory. */
export class SubscriptionsFixture {
  readonly folder = new StoreFolder();
  readonly store: Store;
  readonly notices: string[] = [];
  readonly #limits: SubscriptionLimits;
  readonly #databases: Database.Database[] = [];
  subscriptions: Subscriptions;
  /**
   * The fake clock. It advances by `tickMs` on each read, and `turn` jumps it to the next deadline.
   */
  nowMs = 0;
  tickMs = 0.001;

  constructor(limits: Partial<SubscriptionLimits> = {}) {
    this.store = this.folder.open("s");
    this.#limits = { ...DEFAULT_LIMITS, ...limits };
    this.subscriptions = this.#openSubscriptions();
  }

  /** Reopens the subscriptions after a clean shutdown or a simulated kill. */
  restart(how: "closed" | "killed"): void {
    if (how === "closed") this.subscriptions.close();
    this.subscriptions = this.#openSubscriptions();
  }

  /** Processes changes until no work is pending. */
  turn(): void {
    this.subscriptions.turn();
    while (this.subscriptions.dueMs < Infinity) {
      this.nowMs = Math.max(this.nowMs, this.subscriptions.dueMs);
      this.subscriptions.turn();
    }
  }

  /** Subscribes a new reader to a query. */
  query(sql: string, point: Partial<ResumePoint> = {}): TestSubscriber {
    return this.open({ kind: "query", sql, from: null, skipRows: false, ...point });
  }

  /** Connects a reader. Pass `known` to resume with the state of an earlier reader. */
  open(target: QueryTarget, known: TestSubscriber | null = null): TestSubscriber {
    const opened = this.subscriptions.open(target);
    const fold = known ?? new TestSubscriber(opened.queryId, opened.queryHash);
    expect([fold.queryId, fold.queryHash]).toEqual([opened.queryId, opened.queryHash]);
    const reader = new Reader({
      send: (text) => fold.take(text),
      onEnd: (one) => {
        opened.leave(one);
        fold.isClosed = true;
      },
      credit: Number.MAX_SAFE_INTEGER,
      waitingMax: 1,
    });
    fold.leave = () => reader.end();
    opened.start(reader);
    return fold;
  }

  /** Runs a query directly on the store and returns its rows as sorted strings. */
  rowsOf(sql: string): string[] {
    const statement = this.store.databaseForTests.prepare(sql).raw();
    return statement
      .all()
      .map((row) => textOf(row as unknown[]))
      .toSorted();
  }

  /** Closes everything and removes the directory. */
  remove(): void {
    this.subscriptions.close();
    for (const database of this.#databases) database.close();
    this.folder.remove();
  }

  #openSubscriptions(): Subscriptions {
    const database = new Database(this.folder.options("s").path, { readonly: true });
    database.defaultSafeIntegers(true);
    database.function("sleep", (ms: unknown) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms));
      return 1;
    });
    this.#databases.push(database);
    return new Subscriptions({
      database,
      deadlinePath: sqlDeadlinePath(),
      folder: join(this.folder.path, "subscriptions"),
      limits: this.#limits,
      notice: (text) => void this.notices.push(text),
      clock: () => (this.nowMs += this.tickMs),
    });
  }
}

/** A reader that rebuilds the query result from its lines and asserts that each is consistent. */
export class TestSubscriber {
  readonly queryId: string;
  readonly queryHash: string;
  readonly lines: Line[] = [];
  readonly cellsById = new Map<number, string>();
  lastChangeId: number | null = null;
  isClosed = false;
  leave: () => void = () => undefined;

  constructor(queryId: string, queryHash: string) {
    this.queryId = queryId;
    this.queryHash = queryHash;
  }

  /** The values of the current rows as sorted strings. */
  get rows(): string[] {
    return [...this.cellsById.values()].toSorted();
  }

  /** Returns the lines received since the last call. */
  takeLines(): Line[] {
    return this.lines.splice(0);
  }

  /** Processes a chunk of complete lines. */
  take(text: string): void {
    expect(text.endsWith("\n")).toBe(true);
    for (const part of text.trimEnd().split("\n")) this.#takeLine(JSON.parse(part) as Line);
  }

  #takeLine(line: Line): void {
    this.lines.push(line);
    if (line.row) this.cellsById.set(line.row[0], JSON.stringify(line.row[1]));
    if (line.eoq) this.lastChangeId = line.eoq.change_id;
    if (!line.change) return;
    const [kind, rowId, cells, id] = line.change;
    if (this.lastChangeId !== null) expect(id).toBe(this.lastChangeId + 1);
    this.lastChangeId = id;
    const text = JSON.stringify(cells);
    const known = this.cellsById.get(rowId);
    if (kind === "insert") expect(known).toBeUndefined();
    if (kind === "update") expect(known).not.toBe(text);
    if (kind === "delete") {
      expect(known).toBe(text);
      this.cellsById.delete(rowId);
    } else {
      this.cellsById.set(rowId, text);
    }
  }
}

function textOf(row: readonly unknown[]): string {
  return JSON.stringify(row.map((value) => (typeof value === "bigint" ? Number(value) : value)));
}

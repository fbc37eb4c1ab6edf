/**
 * Tests a rolling schema upgrade under continuous writes, using each of the three methods (reload,
 * schema apply and restart) on one replica. Altering the schema must emit no changes, values that
 * arrive before a replica has the new column must appear once it does, and all replicas must
 * converge.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { afterAll, expect, test } from "vitest";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

/** The schema that the replicas start with. */
export const OLD_SCHEMA =
  "CREATE TABLE items (id TEXT NOT NULL PRIMARY KEY, v INTEGER NOT NULL DEFAULT 0);\n";
const NEW = `${OLD_SCHEMA.replace("DEFAULT 0", "DEFAULT 0, note TEXT NOT NULL DEFAULT 'none'")}
CREATE TABLE extra (id TEXT NOT NULL PRIMARY KEY, v INTEGER);\n`;
/** Number of writes that each host must acknowledge between two steps. */
const WRITES = 20;
/** Pause between a writer's transactions. A command or a restart still spans several of them. */
const PAUSE_MS = IS_FULL ? 0 : 60;

const writers: Writer[] = [];

/**
 * Declares the test. It needs a cluster of the workers `one`, `two` and `three`, started with
 * `OLD_SCHEMA`.
 */
export function describeSchemaUpgrade(clusterOf: () => Cluster): void {
  afterAll(async () => {
    await Promise.all(writers.map((writer) => writer.pause()));
  });

  // The store's schema tests cover the same behaviour more cheaply.
  test.runIf(IS_FULL)(
    "a cluster's schema is upgraded replica by replica under traffic",
    async () => {
      const cluster = clusterOf();
      const first = cluster.host("one");
      const second = cluster.host("two");
      const third = cluster.host("three");
      writers.push(...[first, second, third].map((host) => new Writer(host)));
      for (const writer of writers) writer.resume();
      await traffic();

      await upgrade(first, async () => {
        writeSchema(first, NEW);
        const reload = await callPatina(["-c", first.configFile, "reload"]);
        expect(reload.stderr).toContain("1 tables created, 1 columns added");
      });
      await traffic();
      for (const behind of [second, third]) {
        await until(
          "the replica has deferred changes",
          async () => (await deferredChangesAt(behind)) > 0,
        );
      }

      await upgrade(second, async () => {
        writeSchema(second, NEW);
        const apply = ["schema", "apply", join(second.folder, "schema.sql")];
        const ending = await callPatina(["-c", second.configFile, ...apply]);
        expect(ending.stdout).toMatch(/changes emitted 0, 0 bytes per replica[^]*1 columns added/);
      });
      expect(await deferredChangesAt(second)).toBe(0);
      await traffic();

      await upgrade(third, async () => {
        third.signal("SIGTERM");
        expect((await third.ending()).code).toBe(EXIT.ok);
        writeSchema(third, NEW);
        third.start();
        await third.ready();
      });
      await traffic();

      await Promise.all(writers.map((writer) => writer.pause()));
      const written = writers
        .flatMap((writer) => writer.rows)
        .toSorted(([a], [b]) => (a < b ? -1 : 1));
      expect(written.some(([, , note]) => note !== "none")).toBe(true);
      for (const host of [first, second, third]) {
        await until(`${host.options.name} has every row`, async () => {
          const rows = await rowsAt(host, "SELECT id, v, note FROM items ORDER BY id");
          return JSON.stringify(rows) === JSON.stringify(written);
        });
        expect(await rowsAt(host, "SELECT count(*) FROM extra")).not.toEqual([[0]]);
        expect(await rowsAt(host, EXTRA)).toEqual(await rowsAt(first, EXTRA));
        expect((await host.status()).needs).toBe(0);
        expect(await deferredChangesAt(host)).toBe(0);
      }
    },
  );
}

/**
 * Upgrades one replica and asserts that this created no version. Its writer is paused meanwhile, so
 * that its highest version cannot change for another reason.
 */
async function upgrade(host: TestHost, step: () => Promise<void>): Promise<void> {
  const writer = writers.find((one) => one.host === host)!;
  await writer.pause();
  const { actor, heads } = await host.status();
  await step();
  const after = await host.status();
  expect(after.actor).toBe(actor);
  expect(after.heads[actor]).toBe(heads[actor]);
  writer.isNew = true;
  writer.resume();
}

async function traffic(): Promise<void> {
  await Promise.all(writers.map((writer) => writer.acknowledged(WRITES)));
}

async function deferredChangesAt(host: TestHost): Promise<number> {
  const { stdout } = await callPatina(["-c", host.configFile, "status", "--json"]);
  return (JSON.parse(stdout) as { store: { kept: { changes: number } } }).store.kept.changes;
}

async function rowsAt(host: TestHost, sql: string): Promise<unknown[]> {
  const { text } = await host.api("POST", "/v1/queries", sql);
  const lines = text.split("\n").filter((line) => line !== "");
  return lines.flatMap((line) => {
    const event = JSON.parse(line) as { row?: [number, unknown[]]; error?: string };
    if (event.error !== undefined) throw new Error(event.error);
    return event.row === undefined ? [] : [event.row[1]];
  });
}

/** Writes the schema file that the host's config refers to. */
export function writeSchema(host: TestHost, text: string): void {
  writeFileSync(join(host.folder, "schema.sql"), text);
}

/**
 * Writes to one host's rows in sequential transactions and records the latest value of each row.
 */
class Writer {
  readonly host: TestHost;
  /** Whether the host has the new schema. */
  isNew = false;
  #count = 0;
  #isRunning = false;
  #loop: Promise<void> = Promise.resolve();
  readonly #rows = new Map<string, readonly [string, number, string]>();
  readonly #watchers = new Set<() => void>();

  constructor(host: TestHost) {
    this.host = host;
  }

  get rows(): (readonly [string, number, string])[] {
    return [...this.#rows.values()];
  }

  resume(): void {
    this.#isRunning = true;
    this.#loop = this.#write();
  }

  async pause(): Promise<void> {
    this.#isRunning = false;
    await this.#loop;
  }

  /** Waits until `writes` more writes have been acknowledged. */
  async acknowledged(writes: number): Promise<void> {
    const goal = this.#count + writes;
    const { promise, resolve } = Promise.withResolvers<void>();
    const look = (): void => {
      if (this.#count >= goal) resolve();
    };
    this.#watchers.add(look);
    await Promise.race([promise, this.#loop]);
    this.#watchers.delete(look);
  }

  async #write(): Promise<void> {
    while (this.#isRunning) {
      const count = this.#count;
      const id = `${this.host.options.name} ${count % 40}`;
      const before = this.#rows.get(id)?.[2] ?? "none";
      const note = this.isNew ? `note ${count}` : before;
      const update = this.isNew ? ", note = excluded.note" : "";
      const [columns, values] = this.isNew
        ? ["id, v, note", `'${id}', ${count}, '${note}'`]
        : ["id, v", `'${id}', ${count}`];
      const upsert =
        `INSERT INTO items (${columns}) VALUES (${values})` +
        ` ON CONFLICT DO UPDATE SET v = excluded.v${update}`;
      const extra = `INSERT OR REPLACE INTO extra VALUES ('${id}', ${count})`;
      const statements = this.isNew ? [upsert, extra] : [upsert];
      const answer = await this.host.api("POST", "/v1/transactions", statements);
      if (answer.status !== 200) throw new Error(`${answer.status} ${answer.text}`);
      this.#rows.set(id, [id, count, note]);
      this.#count += 1;
      for (const watcher of this.#watchers) watcher();
      await setTimeout(PAUSE_MS);
    }
  }
}

const EXTRA = "SELECT id, v FROM extra ORDER BY id";

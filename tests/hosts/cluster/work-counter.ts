/**
 * Records the work of every thread of a host that imports this module through `NODE_OPTIONS`. It appends a
 * JSON line to the file `WORK_FILE` for each message to another thread, and for each query of a routing table's rows.
 */
import { appendFileSync, readFileSync } from "node:fs";
import { BroadcastChannel, MessagePort } from "node:worker_threads";
import Database from "better-sqlite3";

/** A query, or a message if `sql` is absent. */
export interface WorkRecord {
  readonly sql?: string;
  readonly rows?: number;
  /** Database pages that the query has read, which reveal a scan that returns few rows. */
  readonly pages?: number;
}

const LARGE_TABLES =
  /(?:FROM|JOIN) "?(?:patina_)?(?:apps|hostnames|machines|services|certificates|region_apps)\b/;

for (const { prototype } of [MessagePort, BroadcastChannel])
  wrap(prototype, "postMessage", (call) => (record({}), call()));

const sample = new Database(":memory:");
const statements = Object.getPrototypeOf(sample.prepare("SELECT 1")) as object;
sample.close();
for (const method of ["all", "get", "iterate"]) {
  wrap(statements, method, (call, self) => {
    const { source: sql, database } = self as Database.Statement;
    if (!LARGE_TABLES.test(sql)) return call();
    // Without its page cache, SQLite reads every page that it needs from the file.
    database.exec("PRAGMA shrink_memory");
    const before = bytesRead();
    const result = method === "iterate" ? [...(call() as Iterable<unknown>)] : call();
    const rows = method === "get" ? 1 : (result as unknown[]).length;
    record({ sql, rows, pages: Math.round((bytesRead() - before) / 4_096) });
    return method === "iterate" ? iterate(result as unknown[]) : result;
  });
}

function* iterate(rows: readonly unknown[]): Generator {
  yield* rows;
}

function wrap(
  owner: object,
  method: string,
  around: (call: () => unknown, self: unknown) => unknown,
): void {
  const original = Reflect.get(owner, method) as (...args: unknown[]) => unknown;
  Reflect.set(owner, method, function (this: unknown, ...args: unknown[]) {
    return around(() => original.apply(this, args), this);
  });
}

function bytesRead(): number {
  return Number(/rchar: (\d+)/.exec(readFileSync("/proc/thread-self/io", "utf8"))?.[1]);
}

function record(work: WorkRecord): void {
  appendFileSync(process.env["WORK_FILE"] as string, `${JSON.stringify(work)}\n`);
}

/**
 * Tests the store from other threads and processes: the worker, the database lock, crash recovery
 * and direct file access.
 */
import { execFileSync, spawn } from "node:child_process";
import { existsSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import Database from "better-sqlite3";
import { afterEach, expect, test } from "vitest";
import { changeBytes, EncodedChangeset } from "../../core/wire/encoded-changeset.ts";
import { packKey } from "../../core/wire/packed-key.ts";
import { readTableSnapshot } from "../../database/table-snapshot-fixture.ts";
import type { FullChangeset } from "../../types.ts";
import type { StoreOptions } from "../store.ts";
import { StoreClient } from "./store-client.ts";
import { StoreFolder, TS, actor } from "../store-fixture.ts";
import type { StoreThread } from "./store-thread.ts";
import { startStore } from "./store-thread.ts";

let folder = new StoreFolder();
const threads: StoreThread[] = [];

afterEach(async () => {
  for (const thread of threads.splice(0)) await thread.close();
  folder.remove();
  folder = new StoreFolder();
});

test("a client that closes while replies are queued rejects its calls and ignores the replies", async () => {
  const { client } = await start(folder.options("a"));
  const calls = Promise.allSettled(Array.from({ length: 50 }, () => client.getObject("apps", "a")));
  // Blocking this thread lets the replies queue up.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
  client.close();
  expect((await calls).map(({ status }) => status)).not.toContain("fulfilled");
  // Vitest fails the run if a late reply throws.
  await setTimeout(0);
});

test("the store worker executes calls from another thread and streams the resulting changes", async () => {
  const { client } = await start(folder.options("a"));
  const stream = client.changes({ from: null });
  const answer = await client.transact([{ sql: "INSERT INTO t VALUES ('x', 7, 'b')" }], TS);
  expect(answer.commit?.changesets).toMatchObject([{ kind: "full", version: 1 }]);
  const seen: unknown[] = [];
  for await (const event of stream) {
    if (event.kind === "rows") seen.push(...event.rows);
    if (event.kind !== "reset" && event.watermark.dbVersion > 0) break;
  }
  // A row written during the initial snapshot may be delivered twice.
  expect(seen.at(-1)).toMatchObject({ table: "t", key: ["x"], row: { a: 7n } });
  const need = { kind: "full", versions: { start: 1, end: 1 } } as const;
  expect(await client.readVersions({ actorId: client.actorId, need, chunkBytes: 8192 })).toEqual(
    answer.commit?.changesets,
  );
});

test("apply returns outcomes in changeset order, with a reason for each rejection", async () => {
  const { client } = await start(folder.options("a"));
  const good = changesetOf(1, "x");
  const bad = {
    ...changesetOf(2, "y"),
    changes: [{ ...changesetOf(2, "y").changes[0]!, cl: 0 }],
  };
  const outcomes = await client.apply([good, bad, good]);
  expect(outcomes).toEqual([
    { kind: "applied", changeset: good, rowsChanged: 1 },
    { kind: "refused", changeset: bad, reason: "the causal length is less than 1" },
    { kind: "known", changeset: good },
  ]);
  expect(await client.apply([])).toEqual([]);
});

test("encoded changesets are applied, consumed and read back like plain ones, and only a malformed one is rejected", async () => {
  const { client } = await start(folder.options("a"));
  const good = EncodedChangeset.of(changesetOf(1, "x"));
  const bytes = EncodedChangeset.of(changesetOf(2, "y")).bytes.slice();
  // Corrupt the column name.
  bytes[bytes.lastIndexOf(0x61)] = 0xff;
  const bad = new EncodedChangeset({ ...changesetOf(2, "y"), changeCount: 1 }, bytes);
  const plain = changesetOf(3, "z");
  const outcomes = await client.apply([good, bad, plain]);
  expect(outcomes.map(({ kind }) => kind)).toEqual(["applied", "refused", "applied"]);
  expect(outcomes[1]).toMatchObject({ reason: "text-malformed", changeset: { version: 2 } });
  expect([good.bytes.length, bytes.length > 0]).toEqual([0, true]);
  const need = { kind: "full", versions: { start: 1, end: 3 } } as const;
  const request = { actorId: actor(5), need, chunkBytes: 8192 };
  const read = await client.readVersions(request, { isEncoded: true });
  const plainly = await client.readVersions(request);
  expect(plainly).toEqual([plain, changesetOf(1, "x")]);
  expect(read.map(changeBytes)).toEqual(plainly.map(changeBytes));
});

test("an urgent change and a local write finish before bulk work that was queued earlier", async () => {
  const { client } = await start(folder.options("a"));
  const order: string[] = [];
  const note = (label: string) => (): number => order.push(label);
  const bulk = Array.from({ length: 3000 }, (_, index) => changesetOf(index + 1, `k${index}`));
  const urgent = [changesetOf(9000, "down")];
  const work = [
    client.apply(bulk).then(note("bulk")),
    client.transact([{ sql: "INSERT INTO k VALUES ('own')" }], TS).then(note("write")),
    client.apply(urgent, { isUrgent: true }).then(note("urgent")),
  ];
  await Promise.all(work);
  expect(order.at(-1)).toBe("bulk");
  expect((await client.stats()).apply.slices).toBeGreaterThan(2);
});

test("sync reads fsync the WAL first, at most once per local commit", async () => {
  const { client } = await start(folder.options("a"));
  const need = { kind: "full", versions: { start: 1, end: 1 } } as const;
  const ask = () => client.readVersions({ actorId: client.actorId, need, chunkBytes: 8192 });
  const sql = "INSERT OR REPLACE INTO t VALUES ('x', ?, 'b')";
  for (const value of [1n, 2n]) await client.transact([{ sql, params: [value] }], TS);
  expect((await client.stats()).logSyncs).toBe(0);
  expect(await ask()).toMatchObject([{ kind: "empty", versions: { start: 1, end: 1 } }]);
  await ask();
  await client.apply([changesetOf(1, "of another")]);
  await ask();
  await client.makeDurable();
  expect((await client.stats()).logSyncs).toBe(1);
  await client.transact([{ sql, params: [3n] }], TS);
  await client.makeDurable();
  await ask();
  expect((await client.stats()).logSyncs).toBe(2);
});

test("concurrent fsync calls share one fsync, which also covers merges and local tables", async () => {
  const { client } = await start(folder.options("a"));
  const syncAll = async (): Promise<number> => {
    await Promise.all(Array.from({ length: 10 }, () => client.fsync()));
    return (await client.stats()).logSyncs;
  };
  await client.transact([{ sql: "INSERT INTO t VALUES ('x', 1, 'b')", params: [] }], TS);
  expect([await syncAll(), await syncAll()]).toEqual([1, 1]);
  await client.apply([changesetOf(1, "of another")]);
  expect((await client.stats()).logSyncs).toBe(1);
  expect(await syncAll()).toBe(2);
  await client.saveClusterId(7);
  expect(await syncAll()).toBe(3);
});

test("a database can be opened by only one store at a time, and keeps its actor ID and members after reopening", async () => {
  const members = [
    { actorId: actor(3), address: "[::1]:8787", state: `{"a":1}`, rttMinMs: 12, updatedAtMs: 5 },
    { actorId: actor(4), address: "127.0.0.1:1", state: "{}", rttMinMs: null, updatedAtMs: 6 },
  ];
  const first = await start(folder.options("a", { actorId: actor(7) }));
  expect(first.client.actorId).toBe(actor(7));
  await first.client.saveMembers([members[1]!]);
  await first.client.saveMembers(members);
  await expect(startStore(folder.options("a"))).rejects.toMatchObject({ code: "STORE_LOCKED" });
  await first.thread.close();
  const other = startStore(folder.options("a", { actorId: actor(8) }));
  await expect(other).rejects.toMatchObject({ code: "STORE_IDENTITY" });
  const { client } = await start(folder.options("a"));
  expect(client.actorId).toBe(actor(7));
  expect(client.bookkeeping.size).toBe(0);
  expect(await client.loadMembers()).toEqual(members);
});

test("closing the store, or terminating it during endless SQL, leaves no open file or transaction", async () => {
  const options = folder.options("a");
  for (const version of [1, 2, 3]) {
    const { thread, client } = await start(options);
    // When several replicas write equal values, cr-sqlite prepares a statement that
    // `crsql_finalize()` leaks.
    const ties = [3, 4, 5].map((id) => ({ ...changesetOf(version, "x"), actorId: actor(id) }));
    expect(await client.apply(ties)).toHaveLength(3);
    expect(filesOpen(options.path)).not.toEqual([]);
    if (version === 1) {
      await thread.close();
    } else {
      const endless = client.transact([{ sql: ENDLESS }], TS);
      const cut = expect(endless).rejects.toMatchObject({ code: "STORE_CLOSED" });
      await setTimeout(50);
      await thread.terminate();
      await cut;
    }
    expect(filesOpen(options.path)).toEqual([]);
  }
  const { client } = await start(options);
  expect(client.bookkeeping.get(actor(3))?.head).toBe(3);
});

test("calls to a closed store reject with STORE_CLOSED", async () => {
  const { thread, client } = await start(folder.options("a"));
  const stream = client.changes({ from: null });
  await thread.close();
  await expect(client.stats()).rejects.toMatchObject({ code: "STORE_CLOSED" });
  const drained = (async () => {
    for await (const _event of stream) continue;
  })();
  await expect(drained).rejects.toMatchObject({ code: "STORE_CLOSED" });
});

test("a Corrosion database is rejected and left unmodified", async () => {
  const options = folder.options("corrosion");
  const theirs = new Database(options.path);
  theirs.exec("PRAGMA journal_mode = WAL; CREATE TABLE crsql_db_versions (site_id, db_version)");
  theirs.close();
  const before = readFileSync(options.path);
  await expect(startStore(options)).rejects.toMatchObject({
    code: "STORE_SCHEMA",
    message: expect.stringMatching(/corrosion\.db is a Corrosion database; .*patina restore/),
  });
  expect(readFileSync(options.path).equals(before)).toBe(true);
});

test("a missing extension, a file that is not a database and an invalid schema each produce their own error code", async () => {
  const missing = startStore(folder.options("a", { extensionPath: "/nowhere/crsqlite.so" }));
  await expect(missing).rejects.toMatchObject({ code: "STORE_EXTENSION" });
  const options = folder.options("b");
  writeFileSync(options.path, "this is no database ".repeat(1000));
  await expect(startStore(options)).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  const text = "CREATE TABLE z (id TEXT)";
  const bad = startStore(folder.options("c", { schemaFiles: [{ name: "z.sql", text }] }));
  await expect(bad).rejects.toMatchObject({ code: "STORE_SCHEMA" });
});

test("readTableSnapshot reads the database file without cr-sqlite while the store is running", async () => {
  const options = folder.options("a");
  expect(readTableSnapshot(options.path, ["t"])).toBeNull();
  const { client } = await start(options);
  expect(readTableSnapshot(options.path, ["t"])?.watermark.dbVersion).toBe(0);
  await client.transact([{ sql: "INSERT INTO t VALUES ('x', 7, 'b')" }], TS);
  const snapshot = readTableSnapshot(options.path, ["t", "absent"]);
  expect(snapshot?.rows).toMatchObject([
    { table: "t", key: ["x"], row: { id: "x", a: 7n, b: "b" } },
  ]);
  const stream = client.changes({ from: snapshot?.watermark ?? null });
  expect((await stream.next()).value).toEqual({ kind: "caughtUp", watermark: snapshot?.watermark });
  await stream.return?.();
  writeFileSync(join(folder.path, "no.db"), "this is no database ".repeat(1000));
  const broken = (): unknown => readTableSnapshot(join(folder.path, "no.db"), ["t"]);
  expect(broken).toThrow(expect.objectContaining({ code: "STORE_CORRUPT" }));
});

test("a process killed during writes loses no acknowledged commit", async () => {
  for (let round = 0; round < 3; round += 1) {
    const options = folder.options(`kill${round}`);
    const acknowledged = await killWhileWriting(options, 20 + round * 37);
    expect(acknowledged).toBeGreaterThanOrEqual(20);
    const { client, thread } = await start(options);
    const head = client.bookkeeping.get(client.actorId)?.head ?? 0;
    expect(head).toBeGreaterThanOrEqual(acknowledged);
    await thread.close();
    const database = new Database(options.path, { readonly: true });
    const count = database.prepare("SELECT count(*) FROM t").pluck().get();
    expect(count, "each version wrote one row").toBe(head);
    expect(database.pragma("integrity_check", { simple: true })).toBe("ok");
    database.close();
  }
});

const cli = ["/usr/bin/sqlite3", "/usr/local/bin/sqlite3"].find((path) => existsSync(path));

test.skipIf(cli === undefined)(
  "stock sqlite3 reads the file while the store runs (needs the sqlite3 tool)",
  async () => {
    const options = folder.options("a");
    const { client } = await start(options);
    await client.transact([{ sql: "INSERT INTO t VALUES ('x', 7, 'b')" }], TS);
    const output = execFileSync(cli ?? "", [options.path, "SELECT id, a, b FROM t"], {
      encoding: "utf8",
    });
    expect(output.trim()).toBe("x|7|b");
    expect((await client.transact([{ sql: "UPDATE t SET a = 8" }], TS)).commit?.version).toBe(2);
  },
);

async function start(options: StoreOptions): Promise<{ thread: StoreThread; client: StoreClient }> {
  const thread = await startStore(options);
  threads.push(thread);
  return { thread, client: await StoreClient.connect(thread.connect()) };
}

/** Returns the database's files that this process has open. */
function filesOpen(path: string): string[] {
  const links = readdirSync("/proc/self/fd").map((fd) => {
    try {
      return readlinkSync(`/proc/self/fd/${fd}`);
    } catch {
      // The descriptor that was used to list the directory is already closed.
      return "";
    }
  });
  return links.filter((link) => link.startsWith(path));
}

/**
 * Starts a child process that writes continuously, and kills it after `count` acknowledged
 * versions. Returns the final number of acknowledged versions.
 */
function killWhileWriting(options: StoreOptions, count: number): Promise<number> {
  const script = `
    import { startStore } from ${JSON.stringify(join(import.meta.dirname, "store-thread.ts"))};
    import { StoreClient } from ${JSON.stringify(join(import.meta.dirname, "store-client.ts"))};
    const thread = await startStore(${JSON.stringify(options)});
    const client = await StoreClient.connect(thread.connect());
    for (let index = 0; ; index += 1) {
      const params = ["k" + index, BigInt(index)];
      const sql = "INSERT INTO t VALUES (?, ?, '')";
      const answer = await client.transact([{ sql, params }], 1n);
      process.stdout.write(answer.commit.version + "\\n");
    }
  `;
  const path = `${options.path}.mjs`;
  writeFileSync(path, script);
  return new Promise((resolve, reject) => {
    const child = spawn(process.execPath, [path], { stdio: ["ignore", "pipe", "inherit"] });
    let acknowledged = 0;
    let text = "";
    child.stdout.setEncoding("utf8").on("data", (chunk: string) => {
      text += chunk;
      const lines = text.split("\n");
      text = lines.pop() ?? "";
      for (const line of lines) acknowledged = Number(line);
      if (acknowledged >= count) child.kill("SIGKILL");
    });
    child.on("error", reject);
    child.on("close", () => resolve(acknowledged));
  });
}

const ENDLESS =
  "INSERT INTO t (id) WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) SELECT x FROM c";

function changesetOf(version: number, id: string): FullChangeset {
  const change = { table: "t", pk: packKey([id]), cid: "a", val: 1n, colVersion: 1, seq: 0, cl: 1 };
  const seqs = { start: 0, end: 0 };
  return { kind: "full", actorId: actor(5), version, changes: [change], seqs, lastSeq: 0, ts: TS };
}

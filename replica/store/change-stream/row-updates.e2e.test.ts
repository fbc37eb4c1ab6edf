/** Tests the per-table update feeds over real message ports. */
import { MessageChannel } from "node:worker_threads";
import { afterAll, expect, test } from "vitest";
import type { Store } from "../store.ts";
import { SMALL_SCHEMA, StoreFolder, apply, write, writeAll } from "../store-fixture.ts";

const folder = new StoreFolder();
afterAll(() => folder.remove());

test("a feed sends the key of each row that changes after subscribing, in commit order", async () => {
  const store = open();
  write(store, "INSERT INTO p VALUES (1, 'before', 1.5)");
  const feed = follow(store, "p");
  write(store, "INSERT INTO p VALUES (9007199254740993, 'u', 1.5)");
  write(store, "INSERT INTO k VALUES ('elsewhere')");
  writeAll(store, [
    { sql: "UPDATE p SET v = 2 WHERE x = 1" },
    { sql: "INSERT INTO p VALUES (2, 'v', 1.5)" },
  ]);
  write(store, "DELETE FROM p WHERE x = 1");
  expect(await feed.take(3)).toEqual([
    '{"notify":["update",[9007199254740993,"u"]]}\n',
    '{"notify":["update",[1,"before"]]}\n{"notify":["update",[2,"v"]]}\n',
    '{"notify":["delete",[1,"before"]]}\n',
  ]);
  feed.end();
});

test("a feed includes rows merged from other replicas", async () => {
  const [source, target] = [open(), open()];
  const feed = follow(target, "k");
  apply(target, write(source, "INSERT INTO k VALUES ('theirs')"));
  expect(await feed.take(1)).toEqual(['{"notify":["update",["theirs"]]}\n']);
  feed.end();
});

test("a large commit is sent in pages with each row once, followed by later commits", async () => {
  const store = open();
  const feed = follow(store, "k");
  const numbers = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 1000)";
  write(store, `INSERT INTO k ${numbers} SELECT 'row ' || x FROM c`);
  write(store, "INSERT INTO k VALUES ('last')");
  const [first] = await feed.take(1);
  expect(keysIn(first)).toHaveLength(256);
  let pages = 0;
  for (; store.publisher.hasWork(); pages += 1) store.publisher.step();
  expect(pages).toBe(3);
  const keys = [first, ...(await feed.take(pages))].flatMap(keysIn);
  expect(keys).toHaveLength(1001);
  expect(new Set(keys).size).toBe(1001);
  expect(keys.at(-1)).toBe("last");
  feed.end();
});

test("an update feed without flow-control credit buffers nothing, and resumes from its position when credit is granted", async () => {
  const store = open();
  const feed = follow(store, "k");
  for (let count = 1; count <= 70; count += 1) write(store, "INSERT INTO k VALUES (?)", `${count}`);
  write(store, "DELETE FROM k WHERE id = '70'");
  expect((await feed.take(64)).flatMap(keysIn).at(-1)).toBe("64");
  expect(store.publisher.hasWork()).toBe(false);
  await feed.grant(2);
  expect(store.publisher.hasWork()).toBe(true);
  store.publisher.step();
  expect(await feed.take(1)).toEqual([
    ["65", "66", "67", "68", "69"].map((key) => `{"notify":["update",["${key}"]]}\n`).join("") +
      '{"notify":["delete",["70"]]}\n',
  ]);
  feed.end();
});

test("feeds of different tables and at different positions each receive their own rows of a commit", async () => {
  const store = open();
  const early = follow(store, "k");
  const numbers = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 257)";
  write(store, `INSERT INTO k ${numbers} SELECT 'early ' || x FROM c`);
  const [late, twin, other] = [follow(store, "k"), follow(store, "k"), follow(store, "p")];
  writeAll(store, [
    { sql: `INSERT INTO k ${numbers} SELECT 'late ' || x FROM c` },
    { sql: "INSERT INTO p VALUES (1, 'u', 1.5)" },
  ]);
  store.publisher.step();
  expect(keysIn((await early.take(2))[1]).slice(0, 2)).toEqual(["early 257", "late 1"]);
  for (const feed of [late, twin]) {
    const pages = (await feed.take(2)).map((text) => keysIn(text));
    expect(pages.map(([first]) => first)).toEqual(["late 1", "late 257"]);
  }
  expect(await other.take(1)).toEqual(['{"notify":["update",[1,"u"]]}\n']);
  for (const feed of [early, late, twin, other]) feed.end();
});

test("a feed continues across a schema change, and a non-replicated table cannot be watched", async () => {
  const store = open();
  const feed = follow(store, "k");
  const more = { name: "more.sql", text: "CREATE TABLE m (id TEXT NOT NULL PRIMARY KEY);" };
  store.applySchema([...SMALL_SCHEMA, more], 1n);
  write(store, "INSERT INTO k VALUES ('after')");
  expect(await feed.take(1)).toEqual(['{"notify":["update",["after"]]}\n']);
  feed.end();
  const { port1, port2 } = new MessageChannel();
  for (const table of ["nope", "k__crsql_clock", "sqlite_master"]) {
    const start = { table, port: port1, credit: 1 };
    expect(store.publisher.updates.add(start, () => undefined)).toBe(false);
  }
  port2.close();
});

interface Feed {
  /** Resolves with the next `count` messages. */
  take(count: number): Promise<string[]>;
  /** Grants credit for more messages, and resolves once the store has received the grant. */
  grant(credit: number): Promise<void>;
  end(): void;
}

function follow(store: Store, table: string): Feed {
  const { port1, port2 } = new MessageChannel();
  const granted = Promise.withResolvers<void>();
  expect(store.publisher.updates.add({ table, port: port1, credit: 64 }, granted.resolve)).toBe(
    true,
  );
  const texts: string[] = [];
  let wake = (): void => undefined;
  port2.on("message", (text: string) => {
    texts.push(text);
    wake();
  });
  return {
    take: async (count) => {
      while (texts.length < count) await new Promise<void>((resolve) => (wake = resolve));
      return texts.splice(0, count);
    },
    grant: (credit) => {
      port2.postMessage(credit);
      return granted.promise;
    },
    end: () => port2.close(),
  };
}

function keysIn(text = ""): unknown[] {
  const lines = text.trimEnd().split("\n");
  return lines.map((line) => (JSON.parse(line) as { notify: [string, unknown[]] }).notify[1][0]);
}

let opened = 0;
function open(): Store {
  opened += 1;
  return folder.open(`s${opened}`);
}

/**
 * Tests the mirror, which copies query results from an external Corrosion, with transcripts of a
 * real Corrosion and with mock servers.
 */
import { readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { replicaSection } from "../config.ts";
import { readSchemaFolder } from "../database/schema-folder.ts";
import type { Statement } from "../types.ts";
import { parseJson } from "../api/body/api-json.ts";
import { readSchema } from "../store/schema/schema-files.ts";
import { CorrosionMirror } from "./corrosion-mirror.ts";
import { FollowedQuery, type QueryLine } from "./followed-query.ts";
import { MIRRORED, MirroredTable } from "./mirrored-table.ts";
import { MissingRowsTracker, sourceHealthOf, type SourceHealth } from "./snapshot-deletions.ts";

interface Transcript {
  readonly title: string;
  readonly response: { readonly lines?: readonly string[] };
}
const VECTORS = new URL("../../tests/vectors/http-api.json", import.meta.url);
const transcripts = JSON.parse(readFileSync(VECTORS, "utf8")) as readonly Transcript[];
const SQL = "SELECT id, state FROM fleet";
const closing: (() => Promise<void>)[] = [];
afterEach(async () => {
  for (const close of closing.splice(0)) await close();
});

test("replaying a recorded subscription yields the same rows as a later subscription's snapshot", () => {
  const followed = new FollowedQuery();
  const kinds = linesOf("subscribe, then insert, update, delete").map(
    (line) => followed.handleLine(line).kind,
  );
  expect(kinds).toEqual([
    ...Array.from({ length: 4 }, () => "nothing"),
    "whole",
    ...Array.from({ length: 3 }, () => "changed"),
  ]);
  const again = new FollowedQuery();
  for (const line of linesOf("the same SQL again: attached to the running one"))
    again.handleLine(line);
  expect(new Set([...followed.rows].map(String))).toEqual(new Set([...again.rows].map(String)));
  expect(followed.changeId).toBe(again.changeId);
});

test("the settings column is written only if the query returns it", () => {
  const spec = MIRRORED.find(({ name }) => name === "apps")!;
  const table = new MirroredTable(spec, [{ id: "a", name: "A", settings: '{"via":true}' }]);
  table.setSnapshot(["id", "name"], [["a", "B"]]);
  expect(table.nextBatch(9).statements).toEqual([
    { sql: expect.not.stringMatching(/settings|REPLACE/), params: ["a", "B"] },
  ]);
  table.setSnapshot(["id", "settings"], [["a", "{}"]]);
  expect(table.nextBatch(9).statements).toEqual([
    { sql: expect.stringContaining("settings = excluded.settings"), params: ["a", "{}"] },
  ]);
});

test("FollowedQuery accepts a recorded resumed stream and reports a gap in change IDs as broken", () => {
  const resumed = (from: bigint): FollowedQuery => {
    const followed = new FollowedQuery();
    followed.handleLine({ columns: ["id", "v"] });
    followed.handleLine({ eoq: { change_id: from } });
    return followed;
  };
  const lines = linesOf("by id, from=1");
  expect(lines.map((line) => resumed(1n).handleLine(line).kind)).toEqual([
    "changed",
    "broken",
    "broken",
  ]);
  const followed = resumed(1n);
  expect(lines.map((line) => followed.handleLine(line).kind)).toEqual([
    "changed",
    "changed",
    "changed",
  ]);
  expect(followed.changeId).toBe(4n);
});

test("the mirrored tables have the same columns and nullability as the schema", () => {
  const folder = new URL("../schema/", import.meta.url).pathname;
  const { tables } = readSchema(readSchemaFolder(folder));
  for (const { name, key, columns } of MIRRORED) {
    const spec = tables.find((table) => table.name === name);
    const ours = ["updated_at", "published_rows"];
    const all = spec?.columns.map((column) => column.name).filter((one) => !ours.includes(one));
    expect([...key, ...Object.keys(columns)].toSorted(), name).toEqual(all?.toSorted());
    for (const column of spec?.columns ?? []) {
      if (column.name in columns) expect(columns[column.name] === null).toBe(!column.isNotNull);
    }
  }
});

test("MirroredTable writes only rows that differ and repeats a batch until it is confirmed", () => {
  const [spec] = MIRRORED.filter(({ name }) => name === "machines");
  const table = new MirroredTable(spec!, [
    { id: "a", state: "started", region: "ams" },
    { id: "b", state: "started", region: "ams" },
  ]);
  expect(table.setSnapshot(["id", "status"], [])).toMatch(
    /unknown columns: status; machines has id, app_id/,
  );
  expect(table.setSnapshot(["state"], [])).toMatch(/does not return the key column id/);
  expect(
    table.setSnapshot(
      ["id", "state"],
      [
        ["a", "started"],
        ["c", null],
      ],
    ),
  ).toBeNull();
  const { statements } = table.nextBatch(10);
  expect(shown(statements)).toEqual([["INSERT", ["c", ""]]]);
  const again = table.nextBatch(10);
  expect(again.statements).toEqual(statements);
  again.done();
  expect([table.isBehind, table.missing]).toEqual([false, { missing: 1, all: 3 }]);
  table.deleteMissing();
  const gone = table.nextBatch(10);
  expect(shown(gone.statements)).toEqual([["DELETE", ["b"]]]);
  gone.done();
  expect([table.isBehind, table.missing]).toEqual([false, { missing: 0, all: 2 }]);
});

test("a row that is being written when a snapshot omits it is counted as missing", () => {
  const [spec] = MIRRORED.filter(({ name }) => name === "machines");
  const table = new MirroredTable(spec!, []);
  table.setSnapshot(["id"], [["a"]]);
  const write = table.nextBatch(10);
  table.setSnapshot(["id"], []);
  write.done();
  expect(table.missing).toEqual({ missing: 1, all: 1 });
  // A delete event removes the row immediately, unlike a snapshot, which may be incomplete.
  table.changed(null, ["a"]);
  table.changed(["a"], null);
  expect(shown(table.nextBatch(10).statements)).toEqual([["DELETE", ["a"]]]);
});

test("the mirror resubscribes after a gap in change IDs and resumes a stream that ends", async () => {
  const answers = [
    [HEAD, ROW, EOQ, '{"change":["insert",2,["b","started"],2]}'],
    [HEAD, ROW, '{"row":[2,["b","started"]]}', '{"eoq":{"time":0,"change_id":2}}'],
    ['{"change":["update",2,["b","stopped"],3]}'],
  ];
  const world = await open((request, response) => {
    const lines = answers.shift();
    if (lines === undefined) return; // The last request stays open.
    response.setHeader("corro-query-id", ID);
    response.end(lines.map((line) => `${line}\n`).join(""));
    asked.push(`${request.method} ${request.url}`);
  });
  const asked: string[] = [];
  await world.until(() => world.rows.get("b") === "stopped");
  expect(asked).toEqual([
    "POST /v1/subscriptions",
    "POST /v1/subscriptions",
    `GET /v1/subscriptions/${ID}?from=2`,
  ]);
  expect(Object.fromEntries(world.rows)).toEqual({ a: "started", b: "stopped" });
});

test("a stream that is aborted in the middle of a line is resumed after the last complete change", async () => {
  const asked: string[] = [];
  const responses: ServerResponse[] = [];
  const world = await open((request, response) => {
    asked.push(`${request.method} ${request.url}`);
    response.setHeader("corro-query-id", ID);
    if (responses.push(response) > 1) response.write('{"change":["update",2,["b","stopped"],2]}\n');
    else response.write(`${HEAD}\n${EOQ}\n{"change":["insert",2,["b","started"],1]}\n{"change":[`);
  });
  await world.until(() => world.rows.has("b"));
  responses[0]!.destroy();
  await world.until(() => world.rows.get("b") === "stopped");
  expect(asked).toEqual(["POST /v1/subscriptions", `GET /v1/subscriptions/${ID}?from=1`]);
});

test("the mirror polls if the subscription is rejected, and keeps its rows while Corrosion is down", async () => {
  let state = "started";
  let isAway = false;
  let questions = 0;
  const world = await open((request, response) => {
    questions += 1;
    if (isAway) return void response.socket?.destroy();
    if (request.url === "/v1/subscriptions") return void response.writeHead(400).end("{}");
    response.end(`${HEAD}\n{"row":[1,["a","${state}"]]}\n{"eoq":{"time":0}}\n`);
  });
  await world.until(() => world.rows.get("a") === "started");
  isAway = true;
  const before = questions;
  await world.until(() => questions > before + 2);
  expect(Object.fromEntries(world.rows)).toEqual({ a: "started" });
  state = "stopped";
  isAway = false;
  await world.until(() => world.rows.get("a") === "stopped");
});

test("rows missing from a snapshot are deleted once the source is current or a timeout expires", () => {
  const firstGone = (healths: readonly SourceHealth[], missing: number): number => {
    const doubt = new MissingRowsTracker(0);
    const healthAt = (second: number): SourceHealth => healths[second] ?? healths.at(-1)!;
    let second = 0;
    while (!doubt.canDelete(healthAt(second), { missing, all: 10 }, second * 1_000)) second += 1;
    return second;
  };
  expect([firstGone(["current"], 1), firstGone(["unknown"], 1)]).toEqual([0, 0]);
  expect([firstGone(["behind"], 1), firstGone(["behind", "behind", "current"], 1)]).toEqual([
    60, 2,
  ]);
  expect(
    ["current", "unknown", "behind"].map((one) => firstGone([one as SourceHealth], 5)),
  ).toEqual([15, 600, 600]);
  expect(firstGone(["behind", "current", "current", "unknown", "current"], 10)).toBe(19);
});

test("sourceHealthOf parses Corrosion's health response and returns unknown for anything else", () => {
  const health = transcripts.find(({ title }) => title === "health")!;
  const body = (health.response as { readonly body?: string }).body!;
  expect(sourceHealthOf(body)).toBe("unknown");
  const answer = (gaps: number): string =>
    JSON.stringify({ response: { gaps, members: 2, p99_lag: 0.1, queue_size: 0 } });
  expect([0, 3].map((gaps) => sourceHealthOf(answer(gaps)))).toEqual(["current", "behind"]);
  expect(["", "null", "[]", "{}"].map(sourceHealthOf)).toEqual(Array(4).fill("unknown"));
});

test("rows missing from a snapshot are kept while Corrosion reports that it still lacks versions", async () => {
  let gaps = 2;
  let isReplaced = false;
  const asked: string[] = [];
  const world = await open((request, response) => {
    asked.push(request.url!);
    if (request.url === "/v1/health") {
      return void response.end(JSON.stringify({ response: { gaps } }));
    }
    if (request.url === "/v1/subscriptions") return void response.writeHead(400).end("{}");
    const ids = isReplaced ? ["a", "b"] : ["a", "b", "c"];
    const rows = ids.map((id, at) => `{"row":[${at + 1},["${id}","started"]]}\n`);
    response.end(`${HEAD}\n${rows.join("")}{"eoq":{"time":0}}\n`);
  });
  await world.until(() => world.rows.size === 3);
  isReplaced = true;
  await world.until(() => asked.filter((url) => url === "/v1/health").length > 2);
  expect([...world.rows.keys()]).toEqual(["a", "b", "c"]);
  gaps = 0;
  await world.until(() => world.rows.size === 2);
});

test("stopping the mirror leaves rows in place whose deletion is unconfirmed", async () => {
  let rows = `${ROW}\n`;
  let questions = 0;
  const world = await open((request, response) => {
    if (request.url === "/v1/health") {
      questions += 1;
      return void response.end('{"response":{"gaps":1}}');
    }
    if (request.url === "/v1/subscriptions") return void response.writeHead(400).end("{}");
    response.end(`${HEAD}\n${rows}{"eoq":{"time":0}}\n`);
  });
  await world.until(() => world.rows.size === 1);
  rows = "";
  await world.until(() => questions > 1);
  for (const close of closing.splice(0)) await close();
  expect([...world.rows.keys()]).toEqual(["a"]);
  // The gauge of rows whose deletion is unconfirmed showed one row, and was never reset to zero.
  expect(new Set(world.unconfirmed)).toEqual(new Set([1]));
});

const ID = "bd920dc1-d897-4ed5-b7c7-b8cf52b1d176";
const HEAD = '{"columns":["id","state"]}';
const ROW = '{"row":[1,["a","started"]]}';
const EOQ = '{"eoq":{"time":0,"change_id":0}}';

function shown(statements: readonly Statement[]): unknown[][] {
  return statements.map(({ sql, params }) => [sql.split(" ")[0], params]);
}

function linesOf(title: string): QueryLine[] {
  const found = transcripts.find((one) => one.title === title);
  return (found?.response.lines ?? []).map((line) => {
    const parsed = parseJson(line);
    if (!parsed.ok) throw new Error(parsed.error);
    return parsed.value as QueryLine;
  });
}

interface World {
  /** The `state` that the mirror wrote, by machine ID. */
  readonly rows: ReadonlyMap<string, string>;
  /** Every value of the gauge that counts rows whose deletion is unconfirmed. */
  readonly unconfirmed: readonly number[];
  /** Waits for `condition`, which is checked after each write and each request. */
  until(condition: () => boolean): Promise<void>;
}

/** Starts a mock Corrosion server and a mirror of one of its queries. */
async function open(
  answer: (request: IncomingMessage, response: ServerResponse) => void,
): Promise<World> {
  const rows = new Map<string, string>();
  const watchers: (() => void)[] = [];
  const changed = (): void => watchers.splice(0).forEach((look) => look());
  const server: Server = createServer((request, response) => {
    request.resume();
    answer(request, response);
    changed();
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  const none = "SELECT id FROM none";
  const { corrosion } = replicaSection.parse({
    corrosion: {
      api: `http://127.0.0.1:${port}`,
      poll_secs: 0.1,
      sql: { machines: SQL, services: none, hostnames: none },
    },
  });
  const count = { add: () => undefined, set: () => undefined };
  const unconfirmed: number[] = [];
  const doubtedGauge = { set: (value: number) => void unconfirmed.push(value) };
  const mirror = await CorrosionMirror.start({
    corrosion: { ...corrosion!, sql: { machines: SQL } as never },
    rowsOf: async () => [],
    write: async (statements: readonly Statement[]) => {
      for (const { sql, params } of statements) {
        const [id, state] = params as readonly string[];
        if (sql.startsWith("DELETE")) rows.delete(id!);
        else rows.set(id!, state!);
      }
      changed();
      return true;
    },
    onCurrent: () => undefined,
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    metrics: {
      followed: count,
      changes: count,
      failures: count,
      unconfirmed: doubtedGauge,
    } as never,
    random: () => 0,
  });
  closing.push(async () => {
    mirror.stop();
    const closed = once(server, "close");
    server.close();
    server.closeAllConnections();
    await closed;
  });
  return {
    rows,
    unconfirmed,
    until: async (condition) => {
      while (!condition()) await new Promise<void>((resolve) => watchers.push(resolve));
    },
  };
}

/**
 * Tests the subscription and update streams over HTTP, and the health and table statistics routes.
 */
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { ApiFixture, type ApiFixtureOptions, type LineReader } from "../api-fixture.ts";

const HEALTH = { gaps: 2, members: 4, p99LagSeconds: 1.5, queueSize: 10 };
const fixtures: ApiFixture[] = [];
/** Shared by the tests that need no subscription thread of their own. */
let shared: ApiFixture;

beforeAll(async () => {
  shared = await ApiFixture.start({ health: HEALTH });
});
afterAll(() => shared.stop());

afterEach(async () => {
  for (const fixture of fixtures.splice(0)) await fixture.stop();
  await shared.json("POST", "/v1/transactions", ["DELETE FROM apps"]);
});

test("a commit sends the row to each subscriber and the key to the table's update stream", async () => {
  const api = await start();
  const rows = await subscribe(api, "SELECT id, name FROM apps");
  const same = await subscribe(api, "SELECT id, name FROM apps");
  const keys = await api.lines({ path: "/v1/updates/apps" });
  const other = await api.lines({ path: "/v1/updates/machines" });
  await putApp(api, "a", "first");
  const line = '{"change":["insert",1,["a","first"],1]}';
  expect(await rows.take(1)).toEqual([line]);
  expect(await same.take(1)).toEqual([line]);
  expect(await keys.take(1)).toEqual(['{"notify":["update",["a"]]}']);
  expect(api.streams.streamCount).toBe(4);
  other.close();
});

test.each([
  [1, /aborted/, /socket hang up/],
  [2, /NGHTTP2_INTERNAL_ERROR/, /NGHTTP2_INTERNAL_ERROR/],
] as const)(
  "over HTTP/%i, a stopping replica aborts streams and resume requests, and a restarted one resumes them",
  async (httpVersion, abortedStream, abortedRequest) => {
    const api = await shared.startSibling({ subscriptions: {}, httpVersion });
    fixtures.push(api);
    const rows = await subscribe(api, "SELECT id FROM apps");
    const keys = await api.lines({ path: "/v1/updates/apps" });
    await putApp(api, "a", "first");
    expect(await rows.take(1)).toEqual(['{"change":["insert",1,["a"],1]}']);
    expect(await keys.take(1)).toHaveLength(1);
    const aborts = [rows, keys].map((one) => expect(one.take(1)).rejects.toThrow(abortedStream));
    await api.streams.close();
    await Promise.all(aborts);

    const path = `/v1/subscriptions/${String(rows.answer.headers["corro-query-id"])}?from=1`;
    await expect(api.open({ path })).rejects.toThrow(abortedRequest);
    expect((await api.json("POST", "/v1/subscriptions", "SELECT id FROM apps")).status).toBe(503);

    await putApp(api, "b", "second");
    await api.restartStreams();
    const resumed = await api.lines({ method: "GET", path });
    expect(await resumed.take(1)).toEqual(['{"change":["insert",2,["b"],2]}']);
    resumed.close();
  },
);

test.each([
  [2, "from=0", '{"change":["insert",1,["a"],1]}'],
  [2, "skip_rows=false&from=0", '{"columns":["id"]}'],
  [1, "from=0", '{"columns":["id"]}'],
] as const)(
  "after a restart, an HTTP/%i request with %s begins with %s",
  async (httpVersion, query, line) => {
    const api = await shared.startSibling({ subscriptions: {}, httpVersion });
    fixtures.push(api);
    const rows = await subscribe(api, "SELECT id FROM apps");
    rows.close();
    await api.restartStreams();
    await putApp(api, "a", "first");
    const path = `/v1/subscriptions/${String(rows.answer.headers["corro-query-id"])}?${query}`;
    const resumed = await api.lines({ method: "GET", path });
    expect(await resumed.take(1)).toEqual([line]);
    resumed.close();
  },
);

test("open streams do not count toward the concurrent request limit", async () => {
  const api = await start();
  const streams: LineReader[] = [];
  for (let count = 0; count < 140; count += 1) {
    streams.push(await api.lines({ path: "/v1/updates/apps" }));
  }
  await putApp(api, "a", "first");
  for (const stream of streams) {
    expect(await stream.take(1)).toEqual(['{"notify":["update",["a"]]}']);
    stream.close();
  }
  await untilTrue(() => api.streams.streamCount === 0);
  expect(api.server.stats).toMatchObject({ shed: 0, failed: 0 });
});

test("a long-running initial query does not delay changes to other subscriptions, fast or slow", async () => {
  // With a low threshold, a query counts as slow and still ends long before the time limit.
  const api = await start({ limits: { firstMsMax: 10, queryMsMax: 6_000 } });
  await putApp(api, "a", "first");
  const quick = await subscribe(api, "SELECT id, name FROM apps", 1);
  const slow = await subscribe(api, `SELECT id, name, ${countTo("2e5")} AS n FROM apps`, 1);
  let isClosed = false;
  const endless = api
    .json("POST", "/v1/subscriptions", `SELECT id, ${countTo("1e12")} AS n FROM apps`)
    .finally(() => (isClosed = true));
  await putApp(api, "b", "second");
  expect(await quick.take(1)).toEqual(['{"change":["insert",2,["b","second"],1]}']);
  expect(await slow.take(1)).toEqual(['{"change":["insert",2,["b","second",200000],1]}']);
  expect(isClosed).toBe(false);
  expect((await endless).body?.["error"]).toMatch(/took longer than 6000 ms/);
});

test("Corrosion's SQL functions are available in transactions, queries and subscriptions", async () => {
  const api = await start();
  const insert = "INSERT INTO apps (id, name) SELECT value, '{\"n\":' || value || '}'";
  const statement = `${insert} FROM generate_series(1, 3)`;
  expect((await api.json("POST", "/v1/transactions", [statement])).status).toBe(200);
  const names = [["a", "b"].map((name) => `"${name}"`).join(",")].map((list) => `[${list}]`);
  const listed = await api.query(["SELECT value0 FROM unnest(?)", names]);
  expect(listed.lines.slice(1, 3)).toEqual([{ row: [1, ["a"]] }, { row: [2, ["b"]] }]);
  const contained = `corro_json_contains('{"n":2}', name)`;
  const rows = await subscribe(api, `SELECT id FROM apps WHERE ${contained}`, 1);
  const series = "generate_series(1, 2) AS s JOIN apps ON apps.id = '' || s.value";
  const joined = await subscribe(api, `SELECT name FROM ${series}`, 2);
  await putApp(api, "1", '{"n":2}');
  expect(await rows.take(1)).toEqual(['{"change":["insert",2,["1"],1]}']);
  expect((await joined.take(2)).sort()).toMatchObject([
    expect.stringMatching(/^{"change":\["delete",/),
    expect.stringMatching(/^{"change":\["insert",/),
  ]);
});

test("a subscription with a slow query can be shared, resumed and restored after a restart", async () => {
  const api = await start({ limits: { firstMsMax: 1 } });
  await putApp(api, "a", "first");
  const body = JSON.stringify(`SELECT id, name, ${countTo("5e5")} AS n FROM apps`);
  const first = await api.lines({ path: "/v1/subscriptions", body });
  expect((await first.take(3))[1]).toBe('{"row":[1,["a","first",500000]]}');
  const id = String(first.answer.headers["corro-query-id"]);
  const again = await api.lines({ path: "/v1/subscriptions", body });
  expect(again.answer.headers["corro-query-id"]).toBe(id);
  expect(await api.streams.views({ hash: null, id: null })).toHaveLength(1);
  await putApp(api, "a", "second");
  const change = '{"change":["update",1,["a","second",500000],1]}';
  expect(await first.take(1)).toEqual([change]);
  await api.restartStreams();
  const path = `/v1/subscriptions/${id}?from=0&skip_rows=true`;
  const resumed = await api.lines({ method: "GET", path });
  await putApp(api, "a", "third");
  expect(await resumed.take(1)).toEqual(['{"change":["update",1,["a","third",500000],2]}']);
});

test("an unwritable subscriptions directory breaks subscriptions but not writes or update streams", async () => {
  const notices: string[] = [];
  const onNotice = (text: string): void => void notices.push(text);
  const api = await start({ folder: "/dev/null/subscriptions", onNotice });
  expect(notices).toMatchObject([expect.stringMatching(/^subscriptions could not be restored: /)]);
  const query = await api.json("POST", "/v1/subscriptions", "SELECT id FROM apps");
  expect(query.status).toBe(500);
  const keys = await api.lines({ path: "/v1/updates/apps" });
  await putApp(api, "a", "first");
  expect(await keys.take(1)).toEqual(['{"notify":["update",["a"]]}']);
});

test("update streams share one watch of the table, and are aborted when the store exits", async () => {
  const api = await ApiFixture.start();
  fixtures.push(api);
  const keys = await api.lines({ path: "/v1/updates/apps" });
  const same = await api.lines({ path: "/v1/updates/apps" });
  const id = keys.answer.headers["corro-query-id"];
  expect(same.answer.headers["corro-query-id"]).toBe(id);
  expect(api.streams.updatesCount).toBe(2);
  keys.close();
  await untilTrue(() => api.streams.updatesCount === 1);
  await putApp(api, "a", "first");
  expect(await same.take(1)).toEqual(['{"notify":["update",["a"]]}']);
  await Promise.all([expect(same.take(1)).rejects.toThrow("aborted"), api.stopStore()]);
});

test("a subscriber that stops reading is disconnected with a final error line", async () => {
  const api = await start({ limits: { waitingMax: 500_000 } });
  const quick = await subscribe(api, "SELECT name FROM apps");
  const slow = await subscribe(api, "SELECT name FROM apps");
  const name = "x".repeat(400_000);
  for (let count = 0; count < 100 && api.streams.streamCount === 2; count += 1) {
    await putApp(api, "a", `${name} ${count}`);
    await quick.take(1);
  }
  expect(api.streams.streamCount).toBe(1);
  let last = "";
  for (let lines = await slow.take(1); lines.length > 0; lines = await slow.take(1)) {
    last = lines[0] ?? "";
  }
  expect(last).toMatch(/^{"error":"the reader is too slow: /);
  // The other subscriber still receives changes.
  await putApp(api, "b", "still here");
  expect(await quick.take(1)).toMatchObject([expect.stringContaining("still here")]);
});

test("a subscriber that pauses during a large result receives every row, followed by later changes", async () => {
  const api = await start({ limits: { creditMax: 10_000 } });
  const numbers = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 5000)";
  const insert = `INSERT INTO apps (id, name) ${numbers} SELECT 'app ' || x, 'some name' FROM c`;
  expect((await api.json("POST", "/v1/transactions", [insert])).status).toBe(200);
  const stream = await api.lines({
    path: "/v1/subscriptions",
    body: JSON.stringify("SELECT id, name FROM apps"),
  });
  await stream.take(1);
  const paused = await stream.take(1_000);
  await putApp(api, "app 1", "another");
  const rest = await stream.take(4_000 + 1 + 1);
  expect(new Set([...paused, ...rest]).size).toBe(5_002);
  expect(rest.slice(-2)).toEqual([
    '{"eoq":{"time":0.0,"change_id":0}}',
    '{"change":["update",1,["app 1","another"],1]}',
  ]);
});

test.each([
  ["from=x", "Failed to deserialize query string: from: invalid digit found in string"],
  ["from=-1", "Failed to deserialize query string: from: invalid digit found in string"],
  [
    "skip_rows=1",
    "Failed to deserialize query string: skip_rows: provided string was not `true` or `false`",
  ],
])("the query parameter %s is rejected with 400", async (query, text) => {
  const headers = { "content-type": "application/json" };
  const body = JSON.stringify("SELECT id FROM apps");
  const path = `/v1/subscriptions?${query}`;
  const answer = await shared.call({ method: "POST", path, headers, body });
  expect([answer.status, answer.text]).toEqual([400, text]);
});

test.each([
  ["POST", "/v1/subscriptions/00000000-0000-4000-8000-000000000000", 405],
  ["GET", "/v1/subscriptions", 405],
  ["GET", "/v1/subscriptions/00000000-0000-4000-8000-00000000000g", 400],
  ["GET", "/v1/subscriptions/000000000000400080000000000000ab", 404],
  ["GET", "/v1/updates/apps", 405],
  ["POST", "/v1/updates/%ff", 400],
  ["POST", "/v1/updates/apps__crsql_clock", 400],
  ["POST", "/v1/updates", 404],
  ["POST", "/v1/health", 405],
  ["GET", "/v1/health?gaps=many", 400],
  ["GET", "/v1/health?failure_status=99", 400],
])("%s %s returns %i", async (method, path, status) => {
  expect((await shared.call({ method, path })).status).toBe(status);
});

test("requesting an endpoint name from an unnamed endpoint returns 421, or 400 if the name is not ASCII", async () => {
  const header = "x-corrosion-requested-endpoint-name";
  const asked = (name: string) =>
    shared.call({
      path: "/v1/status",
      headers: { [header]: Buffer.from(name).toString("latin1") },
    });
  expect((await asked("db-one")).status).toBe(421);
  expect((await asked("é")).status).toBe(400);
});

test.each([
  ["", 200],
  ["?gaps=2&p99_lag=1.5&max_queue=10", 200],
  ["?gaps=1", 503],
  ["?max_queue=9&failure_status=500", 500],
  ["?p99_lag=1", 503],
  ["?p99_lag=1&queue_size=10", 200],
  ["?p99_lag=1&queue_size=9", 503],
])("GET /v1/health%s returns %i", async (query, status) => {
  const answer = await shared.json("GET", `/v1/health${query}`);
  expect(answer).toEqual({
    status,
    body: { response: { gaps: 2, members: 4, p99_lag: 1.5, queue_size: 10 } },
  });
});

test("table_stats counts the rows of replicated tables and lists other tables as invalid", async () => {
  const api = await start();
  await putApp(api, "a", "first");
  const tables = ["apps", "patina_apps", "sqlite_master", "__patina_state"];
  const answer = await api.json("POST", "/v1/table_stats", { tables });
  expect(answer.body).toEqual({
    total_row_count: 2,
    invalid_tables: ["sqlite_master", "__patina_state"],
  });
  const headers = { "content-type": "application/json" };
  for (const body of ["[]", '{"tables":"apps"}', '{"tables":[1]}', "null"]) {
    const wrong = await api.call({ method: "POST", path: "/v1/table_stats", headers, body });
    expect(wrong.status).toBe(422);
  }
});

/** Starts a server with its own subscription thread on the shared store, which has no apps. */
async function start(
  subscriptions: NonNullable<ApiFixtureOptions["subscriptions"]> = {},
): Promise<ApiFixture> {
  const fixture = await shared.startSibling({ subscriptions });
  fixtures.push(fixture);
  return fixture;
}

/** Subscribes to a query and reads past its initial rows. */
async function subscribe(api: ApiFixture, sql: string, rows = 0): Promise<LineReader> {
  const stream = await api.lines({ path: "/v1/subscriptions", body: JSON.stringify(sql) });
  const lines = await stream.take(rows + 2);
  expect(lines.at(-1)).toBe('{"eoq":{"time":0.0,"change_id":0}}');
  return stream;
}

/** Returns a deliberately slow SQL expression that counts up to `count`. */
function countTo(count: string): string {
  const step = `SELECT i + 1 FROM n WHERE i < ${count}`;
  return `(WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL ${step}) SELECT max(i) FROM n)`;
}

async function putApp(api: ApiFixture, id: string, name: string): Promise<void> {
  const statement = ["INSERT OR REPLACE INTO apps (id, name) VALUES (?, ?)", [id, name]];
  expect((await api.json("POST", "/v1/transactions", [statement])).status).toBe(200);
}

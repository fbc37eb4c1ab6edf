import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from "vitest";
import { joinHostPort } from "#base/net/host-port.ts";
import { createLogger } from "#base/logger.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { storeError } from "../../store/errors.ts";
import type { ListRequest } from "../../store/write/objects.ts";
import { ApiFixture, type ApiFixtureOptions } from "../api-fixture.ts";
import type { ApiBackend } from "../api-types.ts";
import { ApiServer } from "./api-server.ts";
import type { ReadableResponse } from "./http2-fixture.ts";
import { SettingsSchema } from "#model/settings/settings-schema.ts";
import { REPLICA_ROUTES } from "../routes/replica-routes.ts";

// Tests the API server's authentication, limits, and handling of slow or misbehaving clients.

const fixtures: ApiFixture[] = [];
/** Provides the store and threads for all tests that do not need an empty store. */
let shared: ApiFixture;

beforeAll(async () => {
  shared = await ApiFixture.start();
});
afterAll(() => shared.stop());

afterEach(async () => {
  for (const fixture of fixtures.splice(0)) await fixture.stop();
});

test("a request without the correct token gets 401, even for an unknown path", async () => {
  const api = await start({ server: { bearerToken: "secret" } });
  for (const authorization of ["", "Bearer", "Bearer secre", "Bearer secrets", "Basic secret"]) {
    const answer = await api.call({ path: "/v1/nope", headers: { authorization } });
    expect(answer).toMatchObject({
      status: 401,
      headers: { "www-authenticate": "Bearer" },
      text: expect.stringContaining("patina tokens admin"),
    });
  }
  const headers = { authorization: "Bearer secret" };
  expect((await api.call({ path: "/v1/nope", headers })).status).toBe(404);
  expect((await api.call({ path: "/v1/status", headers })).text).toBe('{"members":[]}');
});

test("without a token, a request with an unknown Host or Origin is rejected, logged and counted", async () => {
  const api = await start({ server: { allowedHosts: ["db.example"] } });
  const body = JSON.stringify(["DELETE FROM apps"]);
  const ask = async (more: Record<string, string>): Promise<[number, string]> => {
    const headers = { "content-type": "application/json", ...more };
    const answer = await api.call({ method: "POST", path: "/v1/transactions", headers, body });
    return [answer.status, answer.text];
  };
  const error =
    'the API does not accept the host "evil.example"; add it to api.allowed_hosts to allow it';
  const refusal = JSON.stringify({ error, code: "API_HOST" });
  expect(await ask({ host: "evil.example" })).toEqual([403, refusal]);
  expect(await ask({ host: "evil.example" })).toEqual([403, refusal]);
  const [status, text] = await ask({ origin: "http://evil.example" });
  expect([status, JSON.parse(text)]).toMatchObject([403, { code: "API_ORIGIN" }]);
  expect(api.server.stats).toMatchObject({ refused: 3, transactions: 0 });
  expect(api.logLines).toHaveLength(1);
  expect((await ask({ host: "db.example:1", origin: "https://db.example" }))[0]).toBe(200);

  const closed = await start({ server: { bearerToken: "secret" } });
  const headers = { authorization: "Bearer secret", host: "any.example" };
  expect((await closed.call({ path: "/v1/status", headers })).status).toBe(200);
});

test("the API listens on IPv6, and listen rejects with API_BIND if the port is in use", async () => {
  const api = await start({ server: { addresses: [{ host: "::1", port: 0 }] } });
  expect((await api.query("SELECT 1")).lines).toContainEqual({ row: [1, [1]] });
  const taken = new ApiServer({
    routes: REPLICA_ROUTES,
    addresses: [{ host: "::1", port: api.port }],
    bearerToken: null,
    backend: {} as ApiBackend,
    log: silentLog(),
  });
  await expect(taken.listen()).rejects.toMatchObject({ code: "API_BIND" });
});

test("multiple addresses share the request counters, and none stays bound if one fails to bind", async () => {
  const hosts = ["127.0.0.1", "::1"];
  const addresses = hosts.map((host) => ({ host, port: 0 }));
  const options = { addresses, bearerToken: null, log: silentLog() };
  const server = new ApiServer({
    routes: REPLICA_ROUTES,
    ...options,
    backend: { status: () => ({}) } as ApiBackend,
  });
  const bound = await server.listen();
  onTestFinished(() => server.close());
  expect(bound.map(({ address }) => address)).toEqual(hosts);
  for (const { address, port } of bound) {
    const answer = await fetch(`http://${joinHostPort(address, port)}/v1/status`);
    expect([answer.status, await answer.text()]).toEqual([200, "{}"]);
  }
  expect(server.stats.requests).toBe(2);

  const [port = 0] = await freePorts(1);
  const taken = { host: "::1", port: bound[1]?.port ?? 0 };
  const other = new ApiServer({
    routes: REPLICA_ROUTES,
    ...options,
    addresses: [{ host: "127.0.0.1", port }, taken],
    backend: {} as ApiBackend,
  });
  await expect(other.listen()).rejects.toMatchObject({ code: "API_BIND" });
  await expect(fetch(`http://127.0.0.1:${port}/`)).rejects.toThrow("fetch failed");
});

test("connections over connectionsMax are closed while existing ones are still served", async () => {
  const backend: Partial<ApiBackend> = { status: () => ({}) };
  const server = new ApiServer({
    routes: REPLICA_ROUTES,
    addresses: [{ host: "127.0.0.1", port: 0 }],
    connectionsMax: 1,
    bearerToken: null,
    log: silentLog(),
    backend: backend as ApiBackend,
  });
  const [bound] = await server.listen();
  onTestFinished(() => server.close());
  const first = connect(bound!.port, "127.0.0.1");
  await once(first, "connect");
  const second = connect(bound!.port, "127.0.0.1").resume();
  await once(second, "close");
  first.write("GET /v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
  expect(String(await once(first, "data"))).toMatch(/^HTTP\/1\.1 200/);
});

test("requests beyond 128 concurrent ones on a route get 503 until a slot is free", async () => {
  let release: () => void = () => undefined;
  const gate = new Promise<void>((resolve) => (release = resolve));
  const backend: Partial<ApiFixture["backend"]> = {
    list: async () => {
      await gate;
      return [];
    },
    status: () => ({}),
  };
  const api = await start({ server: { backend: backend as ApiBackend } });
  const calls = Array.from({ length: 130 }, () => api.call({ path: "/v1/apps" }));
  const shed = await Promise.any(
    calls.map(async (call) => {
      const answer = await call;
      if (answer.status !== 503) throw new Error("not shed");
      return answer;
    }),
  );
  expect(JSON.parse(shed.text)).toEqual({
    error: expect.stringMatching(/^max concurrency limit reached: \d+ requests at a time on \w+$/),
    code: "API_BUSY",
  });
  expect(shed.headers["retry-after"]).toBe("1");
  // Each route has its own limit.
  expect((await api.call({ path: "/v1/status" })).status).toBe(200);
  release();
  const statuses = (await Promise.all(calls)).map((answer) => answer.status);
  expect(statuses.filter((status) => status === 200)).toHaveLength(128);
  expect(statuses.filter((status) => status === 503)).toHaveLength(2);
  expect((await api.call({ path: "/v1/apps" })).status).toBe(200);
  expect(api.server.stats.shed).toBe(2);
});

test("a long list is read from the store in slices and sent as one response", async () => {
  const ids = Array.from({ length: 3_000 }, (_, index) => `app-${1_000 + index}`);
  const limits: number[] = [];
  const stored = { name: "x".repeat(1_000), defaultService: null, nodeId: "n", updatedAtMs: 0 };
  const list = async (_kind: string, { after, limit }: ListRequest): Promise<object[]> => {
    limits.push(limit);
    const found = ids.filter((id) => id > after).slice(0, limit);
    return found.map((id) => ({ ...stored, id, settings: null }));
  };
  const api = await start({
    server: { backend: { list, settings: new SettingsSchema({}, []) } as unknown as ApiBackend },
  });
  for (const [limit, next] of [
    [2_500, "app-3499"],
    [3_000, "app-3999"],
    [10_000, null],
  ] as const) {
    const { body } = await api.json("GET", `/v1/apps?limit=${limit}`);
    const found = body?.["apps"] as { id: string }[];
    expect(found.map(({ id }) => id)).toEqual(ids.slice(0, limit));
    expect(body?.["next"]).toBe(next);
  }
  expect(Math.max(...limits)).toBeLessThan(100);
});

test("a body over the limit gets 413, with or without Content-Length", async () => {
  const api = await start({ server: { limits: { bodyBytesMax: 1000 } } });
  const headers = { "content-type": "application/json" };
  const path = "/v1/transactions";
  const fits = await api.call({ method: "POST", path, headers, body: `[${" ".repeat(998)}]` });
  expect(fits.status).toBe(400);
  const body = `[${" ".repeat(999)}]`;
  for (const more of [{}, { "transfer-encoding": "chunked" }]) {
    const answer = await api.call({ method: "POST", path, headers: { ...headers, ...more }, body });
    expect([answer.status, answer.headers.connection]).toEqual([413, "close"]);
    expect(answer.text).toBe("the request body exceeds the limit of 1000 bytes");
  }
});

test("a client that keeps sending a rejected body gets the response and a clean close", async () => {
  const api = await start({ server: { limits: { bodyBytesMax: 1000 } } });
  const chunk = `10000\r\n${" ".repeat(0x10000)}\r\n`;
  for (const [status, lines] of [
    [413, "content-type: application/json\r\n"],
    [415, "content-type: text/plain\r\nconnection: close\r\n"],
  ] as const) {
    const socket = await startUpload(api.port, lines);
    let answer = "";
    socket.setEncoding("latin1").on("data", (text: string) => (answer += text));
    // Send more than the socket buffers on both sides can hold.
    for (let sent = 0; sent < 300; sent++) if (!socket.write(chunk)) await once(socket, "drain");
    socket.write("0\r\n\r\n");
    await once(socket, "end");
    expect(answer).toMatch(`HTTP/1.1 ${status}`);
  }
});

test("a client that never finishes a rejected body is disconnected after lingerMs", async () => {
  const api = await start({ server: { bearerToken: "secret", limits: { lingerMs: 50 } } });
  const socket = await startUpload(api.port, "");
  const [answer] = (await once(socket, "data")) as [Buffer];
  expect(answer.toString()).toMatch(/^HTTP\/1\.1 401 /);
  await once(socket, "close");
});

test.each([
  ["STORE_OWNER", 409],
  ["STORE_OBJECT", 422],
  ["STORE_BUSY", 503],
  ["STORE_LOCKED", 503],
  ["STORE_CLOSED", 503],
  ["STORE_FULL", 507],
  ["STORE_TIMEOUT", 500],
  ["STORE_CORRUPT", 500],
] as const)(
  "the store error %s maps to status %i on the object and transaction routes",
  async (code, status) => {
    const fail = (): Promise<never> => Promise.reject(storeError(code, "injected error"));
    const backend: Partial<ApiFixture["backend"]> = { actorId: "a-b", get: fail, transact: fail };
    const api = await start({ server: { backend: backend as ApiBackend } });
    const object = await api.json("GET", "/v1/apps/a");
    expect(object).toEqual({ status, body: { error: "injected error", code } });
    const transaction = await api.json("POST", "/v1/transactions", ["DELETE FROM t"]);
    expect(transaction.status).toBe(status);
    expect(transaction.body).toMatchObject({
      results: [{ error: "injected error" }],
      version: null,
    });
  },
);

test("an unexpected exception returns 500 and is logged, and the server keeps running", async () => {
  const broken = (): never => {
    throw new TypeError("a bug");
  };
  const api = await start({ server: { backend: { status: broken } as unknown as ApiBackend } });
  expect((await api.call({ path: "/v1/status" })).status).toBe(500);
  expect((await api.call({ path: "/v1/nope" })).status).toBe(404);
  expect(api.server.stats).toMatchObject({ requests: 2, failed: 1 });
  expect(api.logLines.some((line) => line.includes("api-request-failed"))).toBe(true);
});

test.each(["//", "http://[", "/v1/../v1/status", "*", "/v1", "/v2/apps", "/v1/transactions/x"])(
  "the unusual request target %s gets a normal HTTP response",
  async (target) => {
    const api = await start();
    const answer = await rawRequest(
      api.port,
      `GET ${target} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n`,
    );
    expect(answer).toMatch(/^HTTP\/1\.1 (200|400|404) /);
  },
);

test("a transaction binds named, numbered and positional parameters", async () => {
  const api = await start();
  const insert = "INSERT INTO apps (id, name) VALUES";
  const answer = await api.json("POST", "/v1/transactions", [
    [`${insert} (?2, ?1)`, ["numbered", "n1"]],
    [`${insert} (:id, $name)`, ["n2", "listed"]],
    [`${insert} (@id, @name)`, { "@id": "n3", "@name": "named" }],
  ]);
  expect(answer.status).toBe(200);
  const { lines } = await api.query("SELECT id, name FROM apps WHERE id LIKE 'n_' ORDER BY id");
  expect(lines.slice(1, 4)).toEqual([
    { row: [1, ["n1", "numbered"]] },
    { row: [2, ["n2", "listed"]] },
    { row: [3, ["n3", "named"]] },
  ]);
});

test("onCommit is called once per transaction, and not for a transaction that changes nothing", async () => {
  const api = await start();
  const upsert = "INSERT OR REPLACE INTO apps (id, name) VALUES ('a', 'x')";
  const first = await api.json("POST", "/v1/transactions", [upsert]);
  expect(api.commits.map((one) => one.version)).toEqual([first.body?.["version"]]);
  const update = await api.json("POST", "/v1/transactions", [
    "UPDATE apps SET name = 'x' WHERE id = 'a'",
  ]);
  expect(update.body?.["version"]).toBeNull();
  expect(api.commits).toHaveLength(1);
});

test("a query pauses for a slow client, which still receives every row", async () => {
  const api = await start();
  const answer = await openQuery(api, longRows(200_000));
  const first = await nextBytes(answer);
  expect(first.length).toBeGreaterThan(0);
  // The client reads nothing for 200 event-loop iterations, so the query must stay open.
  for (let turn = 0; turn < 200; turn += 1) await new Promise(setImmediate);
  expect(api.queries.stats.open).toBe(1);
  let text = first;
  answer.setEncoding("utf8");
  for await (const part of answer) text += String(part);
  expect(text.match(/"row":/g)).toHaveLength(200_000);
  expect(text.trim().split("\n").at(-1)).toMatch(/^{"eoq":{"time":[0-9.e-]+}}$/);
  expect(api.queries.stats.open).toBe(0);
});

test("a query whose client stops reading for idleMs ends with an error line", async () => {
  const api = await startIsolated({ queries: { idleMs: 20 } });
  const answer = await openQuery(api, longRows(1_000_000));
  await nextBytes(answer);
  await untilTrue(() => api.queries.stats.open === 0);
  let text = "";
  answer.setEncoding("utf8");
  for await (const part of answer) text += String(part);
  expect(text.trim().split("\n").at(-1)).toBe('{"error":"the client read no rows for 20 ms"}');
});

test("a client that reads nothing for drainMsMax is disconnected", async () => {
  const api = await start({ server: { limits: { drainMsMax: 20 } } });
  const answer = await openQuery(api, longRows(1_000_000));
  await untilTrue(() => api.queries.stats.open === 0);
  const read = (async () => {
    for await (const part of answer) expect(part).toBeDefined();
  })();
  await expect(read).rejects.toMatchObject({ code: "ECONNRESET" });
});

test("a query is closed when its client disconnects", async () => {
  const api = await start();
  const answer = await openQuery(api, longRows(1_000_000));
  await nextBytes(answer);
  expect(api.queries.stats.open).toBe(1);
  answer.destroy();
  await untilTrue(() => api.queries.stats.open === 0);
  expect((await api.query("SELECT 1")).status).toBe(200);
  expect(api.server.stats.failed).toBe(0);
});

test("a client disconnect during the request body is not logged or counted as a failure", async () => {
  const api = await start();
  const head =
    "POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n";
  const socket = connect(api.port, "127.0.0.1");
  socket.write(`${head}content-length: 100\r\n\r\n[`);
  await untilTrue(() => api.server.stats.requests === 1);
  socket.destroy();
  await untilTrue(() => api.server.stats.refused + api.server.stats.gone === 1);
  expect(api.server.stats.failed).toBe(0);
  expect(api.logLines).toEqual([]);
});

test("a query that times out returns 200 with a final error line", async () => {
  const api = await startIsolated();
  const answer = await api.call({
    method: "POST",
    path: "/v1/queries?timeout=1",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(longRows(100_000_000)),
  });
  expect(answer.status).toBe(200);
  expect(answer.text.trim().split("\n").at(-1)).toBe(
    '{"error":"interrupted: the query took longer than 1000 ms"}',
  );
  expect(api.queries.stats).toMatchObject({ open: 0, timeouts: 1, abandoned: 0 });
});

test("a transaction that times out is rolled back and does not trigger onCommit", async () => {
  const api = await startIsolated();
  const endless =
    "INSERT INTO apps (id) WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c)" +
    " SELECT 'a' || x FROM c";
  const insert = "INSERT INTO apps (id) VALUES ('first')";
  const late = await api.json("POST", "/v1/transactions?timeout=1", [insert, endless]);
  const error = "interrupted: the transaction took longer than 1000 ms";
  // The status and body format match Corrosion's.
  expect(late).toEqual({
    status: 500,
    body: {
      results: [{ error }],
      time: 0,
      version: null,
      actor_id: api.store.actorId.replaceAll("-", ""),
    },
  });
  expect(api.commits).toEqual([]);
  expect((await api.query("SELECT id FROM apps")).lines.slice(1, -1)).toEqual([]);
  const next = await api.json("POST", "/v1/transactions?timeout=60", [insert]);
  expect([next.status, next.body?.["version"]]).toEqual([200, 1]);
  expect(api.commits).toMatchObject([{ version: 1 }]);
  expect((await api.store.stats()).timeouts).toBe(1);
});

/** Starts a server on the shared store, which other tests also write to. */
async function start(options: Pick<ApiFixtureOptions, "server"> = {}): Promise<ApiFixture> {
  const fixture = await shared.startSibling(options);
  fixtures.push(fixture);
  return fixture;
}

/** Starts a server with its own empty store and threads. */
async function startIsolated(options: ApiFixtureOptions = {}): Promise<ApiFixture> {
  const fixture = await ApiFixture.start(options);
  fixtures.push(fixture);
  return fixture;
}

function openQuery(api: ApiFixture, sql: string): Promise<ReadableResponse> {
  const headers = { "content-type": "application/json" };
  return api.open({ method: "POST", path: "/v1/queries", headers, body: JSON.stringify(sql) });
}

/** Reads the first available bytes of a response body and leaves the rest unread. */
async function nextBytes(answer: ReadableResponse): Promise<string> {
  for (;;) {
    const bytes = answer.read() as Buffer | null;
    if (bytes !== null) return bytes.toString("utf8");
    await new Promise((resolve) => answer.once("readable", resolve));
  }
}

/** Sends the headers of a chunked request and returns the socket for writing the body. */
async function startUpload(port: number, lines: string): Promise<Socket> {
  const socket = connect(port, "127.0.0.1");
  await once(socket, "connect");
  const head =
    "POST /v1/transactions HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n";
  socket.write(`${head}${lines}\r\n`);
  return socket;
}

function rawRequest(port: number, text: string): Promise<string> {
  return new Promise((resolve, reject) => {
    let answer = "";
    const socket = connect(port, "127.0.0.1", () => socket.write(text));
    socket.setEncoding("utf8");
    socket.on("data", (part: string) => (answer += part));
    socket.on("end", () => resolve(answer));
    socket.on("error", reject);
  });
}

function silentLog() {
  return createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
}

function longRows(count: number): string {
  const rows = `SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT ${count}`;
  return `WITH RECURSIVE c(x) AS (${rows}) SELECT x, 'a text of some length' AS s FROM c`;
}

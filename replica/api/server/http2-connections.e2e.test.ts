/** Tests protocol detection, and that HTTP/2 streams on one connection do not affect each other. */
import { once } from "node:events";
import { constants } from "node:http2";
import { connect, type Socket } from "node:net";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import {
  createCertificateAuthority,
  issueServerCertificate,
} from "../../driver/certificates/certificates.ts";
import { ApiCertificate } from "./api-certificate.ts";
import { ApiFixture, type ApiFixtureOptions } from "../api-fixture.ts";
import type { ApiBackend } from "../api-types.ts";
import { Http2Client, type ReadableResponse } from "./http2-fixture.ts";

const fixtures: ApiFixture[] = [];
let shared: ApiFixture;

beforeAll(async () => {
  shared = await ApiFixture.start({ httpVersion: 2 });
});
afterAll(() => shared.stop());

afterEach(async () => {
  for (const fixture of fixtures.splice(0)) await fixture.stop();
});

test.each([
  ["HTTP/1.1", "POST /v1/status HTTP/1.1\r\nhost: localhost\r\n\r\n", /^HTTP\/1\.1 405 /],
  // The preface plus an empty SETTINGS frame. The server responds with its own SETTINGS frame.
  ["HTTP/2", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", /^\0\0.\x04\0/],
])("%s is detected even if the client sends one byte at a time", async (_name, text, answer) => {
  const api = await start();
  const socket = connect({ port: api.port, host: "127.0.0.1", noDelay: true });
  for (const byte of text) {
    socket.write(byte, "latin1");
    await setTimeout(1);
  }
  const [bytes] = (await once(socket, "data")) as [Buffer];
  expect(bytes.toString("latin1")).toMatch(answer);
  socket.destroy();
});

test("with TLS, ALPN selects HTTP/2", async () => {
  const certificate = await makeCertificate();
  const api = await start({ server: { certificate: certificate.served } });
  const origin = `https://127.0.0.1:${api.port}`;
  const client = new Http2Client(origin, { ca: certificate.ca });
  const answer = await client.open({ path: "/v1/status" });
  expect([answer.statusCode, await textOf(answer)]).toEqual([200, '{"members":[]}']);
  expect(client.session.alpnProtocol).toBe("h2");
  await client.close();
});

test("the token and host checks also apply to HTTP/2", async () => {
  const guarded = await start({ server: { bearerToken: "secret" } });
  const statusOf = async (api: ApiFixture, headers: Record<string, string>): Promise<number> =>
    (await api.call({ path: "/v1/status", headers })).status;
  expect(await statusOf(guarded, {})).toBe(401);
  expect(await statusOf(guarded, { authorization: "Bearer secret" })).toBe(200);
  const open = await start();
  expect(await statusOf(open, { ":authority": "evil.example" })).toBe(403);
  expect(await statusOf(open, { ":authority": "evil.example", host: "localhost" })).toBe(403);
  expect(await statusOf(open, { origin: "http://evil.example" })).toBe(403);
  expect(await statusOf(open, { ":authority": "localhost:1" })).toBe(200);
});

test("an oversized body gets 413 during the upload, and the connection stays usable", async () => {
  const api = await start({ server: { limits: { bodyBytesMax: 1000 } } });
  const { session } = api.http2;
  const stream = session.request(UPLOAD);
  stream.write(" ".repeat(1001));
  const [head] = (await once(stream, "response")) as [Record<string, unknown>];
  expect([head[":status"], head["connection"]]).toEqual([413, undefined]);
  expect(String(await once(stream, "data"))).toBe(
    "the request body exceeds the limit of 1000 bytes",
  );
  await once(stream, "end");
  // Send more than the stream's flow-control window, so the server must keep reading.
  for (let sent = 0; sent < 20; sent += 1) {
    if (!stream.write(" ".repeat(0x10000))) await once(stream, "drain");
  }
  stream.end();
  await once(stream, "close");
  expect(stream.rstCode).toBe(constants.NGHTTP2_NO_ERROR);
  expect((await api.call({ path: "/v1/status" })).status).toBe(200);
  expect(api.http2.session).toBe(session);
});

test("a stream that never finishes a rejected body is reset after lingerMs", async () => {
  const api = await start({ server: { bearerToken: "secret", limits: { lingerMs: 50 } } });
  const stream = api.http2.session.request(UPLOAD);
  const error = once(stream, "error");
  expect((await once(stream, "response"))[0]).toMatchObject({ ":status": 401 });
  expect(await error).toMatchObject([{ code: "ERR_HTTP2_STREAM_ERROR" }]);
});

test("an aborted request is not executed, even if the body received so far is valid JSON", async () => {
  const api = await start();
  const stream = api.http2.session.request(UPLOAD);
  stream.write(JSON.stringify(["INSERT INTO apps (id) VALUES ('half')"]));
  await untilTrue(() => api.server.stats.requests === 1);
  api.http2.session.destroy();
  await untilTrue(() => api.server.stats.gone === 1);
  expect(api.server.stats).toMatchObject({ transactions: 0, refused: 0, failed: 0 });
  expect((await shared.query("SELECT id FROM apps WHERE id = 'half'")).lines).toHaveLength(2);
});

test("a slowly read response arrives intact and does not block other streams", async () => {
  const api = await start();
  const slow = await openQuery(api, longRows(200_000));
  for (let turn = 0; turn < 200; turn += 1) await new Promise(setImmediate);
  expect(api.queries.stats.open).toBe(1);
  expect((await api.query("SELECT 1")).lines).toContainEqual({ row: [1, [1]] });
  expect(api.queries.stats.open).toBe(1);
  const text = await textOf(slow);
  expect(text.match(/"row":/g)).toHaveLength(200_000);
  expect(text).toMatch(/\n{"eoq":{"time":[0-9.e-]+}}\n$/);
  expect(api.queries.stats.open).toBe(0);
});

test("a stream whose client stops reading is reset, and the connection stays usable", async () => {
  const api = await start({ server: { limits: { drainMsMax: 20 } } });
  const answer = await openQuery(api, longRows(1_000_000));
  await untilTrue(() => api.queries.stats.open === 0);
  await expect(textOf(answer)).rejects.toMatchObject({ code: "ERR_HTTP2_STREAM_ERROR" });
  expect((await api.query("SELECT 1")).status).toBe(200);
});

test("queries and subscriptions are closed when the client closes the stream or the connection", async () => {
  const api = await start({ subscriptions: {} });
  const query = await openQuery(api, longRows(1_000_000));
  expect(api.queries.stats.open).toBe(1);
  query.destroy();
  await untilTrue(() => api.queries.stats.open === 0);
  const body = JSON.stringify("SELECT id FROM apps");
  const first = await api.lines({ path: "/v1/subscriptions", body });
  await api.lines({ path: "/v1/subscriptions", body });
  await api.lines({ path: "/v1/updates/apps" });
  expect(api.streams.streamCount).toBe(3);
  first.close();
  await untilTrue(() => api.streams.streamCount === 2);
  api.http2.session.destroy();
  await untilTrue(() => api.streams.streamCount === 0);
  expect(api.server.stats).toMatchObject({ failed: 0 });
});

test("close sends GOAWAY, finishes requests in progress and closes all connections", async () => {
  const gate = Promise.withResolvers<void>();
  const list = async (): Promise<object[]> => {
    await gate.promise;
    return [];
  };
  const backend = { list, status: () => ({}) } as unknown as ApiBackend;
  const api = await start({ server: { backend } });
  const idle = new Http2Client(`http://127.0.0.1:${api.port}`);
  expect((await idle.open({ path: "/v1/status" })).resume().statusCode).toBe(200);
  const silent = await connected(api.port);
  const asked = api.call({ path: "/v1/apps" });
  await untilTrue(() => api.server.stats.requests === 2);
  const goAway = once(api.http2.session, "goaway");
  const closed = api.server.close();
  expect((await goAway)[0]).toBe(constants.NGHTTP2_NO_ERROR);
  if (!idle.session.closed) await once(idle.session, "close");
  gate.resolve();
  expect((await asked).status).toBe(200);
  silent.resume();
  await closed;
  if (!silent.closed) await once(silent, "close");
});

const UPLOAD = {
  ":method": "POST",
  ":path": "/v1/transactions",
  "content-type": "application/json",
};

/** Starts a server on the shared store, with an HTTP/2 client. */
async function start(
  options: Pick<ApiFixtureOptions, "server" | "subscriptions"> = {},
): Promise<ApiFixture> {
  const fixture = await shared.startSibling(options);
  fixtures.push(fixture);
  return fixture;
}

function openQuery(api: ApiFixture, sql: string): Promise<ReadableResponse> {
  const headers = { "content-type": "application/json" };
  return api.open({ method: "POST", path: "/v1/queries", headers, body: JSON.stringify(sql) });
}

async function textOf(answer: ReadableResponse): Promise<string> {
  let text = "";
  answer.setEncoding("utf8");
  for await (const part of answer) text += String(part);
  return text;
}

async function connected(port: number): Promise<Socket> {
  const socket = connect(port, "127.0.0.1");
  await once(socket, "connect");
  return socket;
}

async function makeCertificate(): Promise<{ ca: string; served: ApiCertificate }> {
  const folder = mkdtempSync(join(tmpdir(), "patina-http2-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const nowMs = Date.now();
  const authority = await createCertificateAuthority({ nowMs });
  const leaf = await issueServerCertificate(authority, {
    nowMs,
    validityDays: 90,
    addresses: ["127.0.0.1"],
  });
  const files = { cert_file: join(folder, "api.pem"), key_file: join(folder, "api.key") };
  writeFileSync(files.cert_file, leaf.certificatePem);
  writeFileSync(files.key_file, leaf.keyPem);
  const log = createLogger({ level: "error", nowMs: () => 0, write: () => undefined });
  return { ca: authority.certificatePem, served: new ApiCertificate(files, log) };
}

function longRows(count: number): string {
  const rows = `SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT ${count}`;
  return `WITH RECURSIVE c(x) AS (${rows}) SELECT x, 'a text of some length' AS s FROM c`;
}

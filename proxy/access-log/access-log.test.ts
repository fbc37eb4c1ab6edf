import { mkdtempSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { HeaderLines } from "../http/core/header-lines.ts";
import { LoggedHeaders } from "../http/core/logged-headers.ts";
import { withView } from "../sockets/core/word-views.ts";
import { AccessLog } from "./access-log.ts";
import { proxySection } from "../config/config.ts";
import { commonTime } from "./core/access-line.ts";
import { limitTexts } from "../data-plane/engine-config.ts";
import type { RequestSummary } from "../exchange/types.ts";

let folder: string;
let file: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "patina-access-log-"));
  file = join(folder, "access.jsonl");
});

afterEach(() => {
  rmSync(folder, { recursive: true, force: true });
});

test("AccessLog writes one JSON line per request, even if the target contains quotes and line breaks", async () => {
  const log = new AccessLog({ path: file });
  log.write(SUMMARY);
  log.write({ ...SUMMARY, ...headOf({ target: '/"\n\\' }), upstream: null, pickReason: "" });
  await log.close();
  const [first, second, ...rest] = lines();
  expect(rest).toEqual([]);
  expect(statSync(file).mode & 0o777).toBe(0o640);
  expect(first).toMatchObject({
    id: "r1",
    client: "192.0.2.7",
    method: "GET",
    host: "shop.test",
    target: "/a",
    status: 200,
    machine: "m1",
    region: "ams",
    rttMs: 1.5,
    pick: "nearest",
    attempts: 1,
    durationMs: 1.235,
    connectMs: -1,
  });
  expect(first).not.toHaveProperty("error");
  expect(second).toMatchObject({ target: '/"\n\\' });
  expect(second).not.toHaveProperty("machine");
});

test("an access log line records the client's protocol", async () => {
  const log = new AccessLog({ path: file });
  log.write({ ...SUMMARY, isHttp2: true });
  await log.close();
  expect(lines()).toMatchObject([{ protocol: "HTTP/2.0" }]);
});

test("a failed request's line has the error code, the cause and the reason for not retrying", async () => {
  const log = new AccessLog({ path: file });
  const failed = { errorCode: "UPSTREAM_CONNECT", cause: "ECONNREFUSED", status: 502 };
  log.write({ ...SUMMARY, ...failed, retrySkipped: "no-other-machine", queueMs: 12.3456 });
  await log.close();
  expect(lines()[0]).toMatchObject({
    status: 502,
    error: "UPSTREAM_CONNECT",
    cause: "ECONNREFUSED",
    retry_skipped: "no-other-machine",
    queueMs: 12.346,
  });
});

test("the result of a cache lookup is logged, and omitted without one", async () => {
  const log = new AccessLog({ path: file });
  log.write({ ...SUMMARY, upstream: null, cacheResult: "hit" });
  log.write({ ...SUMMARY, cacheResult: "" });
  await log.close();
  expect(lines().map((line) => line["cache"])).toEqual(["hit", undefined]);
});

test("an error caused by a limit is logged with the config key, unless it has a more specific cause", async () => {
  const proxy = proxySection.parse({ head_bytes_max: 2_048, body_bytes_per_second_min: 100 });
  const log = new AccessLog({ path: file, causes: limitTexts(proxy) });
  log.write({ ...SUMMARY, errorCode: "HEAD_TOO_LARGE" });
  log.write({ ...SUMMARY, errorCode: "CLIENT_BODY_TIMEOUT" });
  log.write({ ...SUMMARY, errorCode: "UPSTREAM_CONNECT_TIMEOUT", cause: "ETIMEDOUT" });
  log.write({ ...SUMMARY, errorCode: "HEAD_SYNTAX" });
  await log.close();
  expect(lines().map((line) => line["cause"])).toEqual([
    "proxy.head_bytes_max = 2048",
    "proxy.body_timeout_ms = 60000, proxy.body_bytes_per_second_min = 100",
    "ETIMEDOUT",
    undefined,
  ]);
});

test("the common format writes the Common Log Format, with 499 for a request without a response", async () => {
  const log = new AccessLog({ path: file, format: "common" });
  log.write({ ...SUMMARY, ...headOf({ target: '/"\\' }) });
  log.write({ ...SUMMARY, ...headOf({ method: "" }), status: 0, clientAddress: "", httpMinor: 0 });
  await log.close();
  const [first, second] = readFileSync(file, "utf8").split("\n");
  const time = "\\[\\d\\d/[A-Z][a-z]{2}/\\d{4}:\\d\\d:\\d\\d:\\d\\d \\+0000\\]";
  expect(first).toMatch(
    new RegExp(`^192\\.0\\.2\\.7 - - ${time} "GET /\\\\"\\\\\\\\ HTTP/1\\.1" 200 20$`),
  );
  expect(second).toMatch(new RegExp(`^- - - ${time} "-" 499 20$`));
  expect(commonTime("2026-02-03T04:05:06.789Z")).toBe("03/Feb/2026:04:05:06 +0000");
});

test("a JSON line has the first user agent and referer, and omits missing ones", async () => {
  const log = new AccessLog({ path: file });
  const headers = ["X-Referer: no", 'USER-agent: \t a "b" ', "referer:/r", "User-Agent: second"];
  log.write({ ...SUMMARY, ...clientHeadOf(...headers) });
  log.write(SUMMARY);
  await log.close();
  expect(lines().map(({ userAgent, referer }) => [userAgent, referer])).toEqual([
    ['a "b"', "/r"],
    [undefined, undefined],
  ]);
});

test("the combined format escapes quotes, backslashes and unprintable bytes as nginx does", async () => {
  const log = new AccessLog({ path: file, format: "combined" });
  const head = clientHeadOf('User-Agent: a"b\\c\td\xe9', "Referer: http://r.test/");
  log.write({ ...SUMMARY, ...headOf({ target: '/"' }), ...head });
  log.write({ ...SUMMARY, ...clientHeadOf("User-Agent:") });
  await log.close();
  expect(
    readFileSync(file, "utf8")
      .replaceAll(/\[.*\]/g, "T")
      .split("\n"),
  ).toEqual([
    String.raw`192.0.2.7 - - T "GET /\x22 HTTP/1.1" 200 20 "http://r.test/" "a\x22b\x5Cc\x09d\xE9"`,
    '192.0.2.7 - - T "GET /a HTTP/1.1" 200 20 "-" ""',
    "",
  ]);
});

test("AccessLog drops and counts complete lines while standard output is not being read", async () => {
  const stdout = RecordRing.allocate(2 ** 17);
  const log = new AccessLog({ path: "stdout", stdout });
  for (let at = 0; at < 1_000; at++) log.write(SUMMARY);
  await log.close();
  writeFileSync(file, Buffer.concat(new RecordRing(stdout).takeAll()));
  expect(log.dropped).toBeGreaterThan(0);
  expect(lines().length + log.dropped).toBe(1_000);
});

test("AccessLog reopens a renamed file without losing lines", async () => {
  const log = new AccessLog({ path: file });
  log.write({ ...SUMMARY, ...headOf({ requestId: "before" }) });
  await written(file);
  renameSync(file, `${file}.1`);
  log.write({ ...SUMMARY, ...headOf({ requestId: "between" }) });
  await log.checkRotation();
  log.write({ ...SUMMARY, ...headOf({ requestId: "after" }) });
  await log.close();
  const rotated = readFileSync(`${file}.1`, "utf8") + readFileSync(file, "utf8");
  expect(rotated.match(/"id":"(\w+)"/g)).toEqual([
    '"id":"before"',
    '"id":"between"',
    '"id":"after"',
  ]);
  expect(lines().at(-1)).toMatchObject({ id: "after" });
});

test("AccessLog appends to an existing file", async () => {
  for (const requestId of ["a", "b"]) {
    const log = new AccessLog({ path: file });
    log.write({ ...SUMMARY, ...headOf({ requestId }) });
    await log.close();
  }
  expect(lines().map((line) => line["id"])).toEqual(["a", "b"]);
});

test("close flushes all pending lines in order", async () => {
  const log = new AccessLog({ path: file });
  for (let at = 0; at < 2_000; at++)
    log.write({ ...SUMMARY, ...headOf({ requestId: String(at) }) });
  await log.close();
  expect(log.dropped).toBe(0);
  expect(lines().map((line) => line["id"])).toEqual(
    Array.from({ length: 2_000 }, (_, at) => `${at}`),
  );
});

test("AccessLog drops and counts lines when the disk cannot keep up", async () => {
  const log = new AccessLog({ path: file });
  const summary = { ...SUMMARY, ...headOf({ target: `/${"x".repeat(100_000)}` }) };
  // The loop never yields, so no write can complete after the first batch has started.
  for (let at = 0; at < 200; at++) log.write(summary);
  expect(log.dropped).toBeGreaterThan(0);
  await log.close();
  expect(lines().length + log.dropped).toBe(200);
});

test("a failed write drops its lines without crashing the process", async () => {
  let reported = 0;
  const log = new AccessLog({ path: "/dev/full", onDropped: (count) => (reported += count) });
  log.write(SUMMARY);
  await log.close();
  expect([log.dropped, reported]).toEqual([1, 1]);
});

test("a file that cannot be opened is reported as an error in proxy.access_log", () => {
  expect(() => new AccessLog({ path: join(folder, "nowhere", "log") })).toThrow(
    /^proxy\.access_log: .*ENOENT/,
  );
});

/** Resolves once the file is not empty. */
async function written(path: string): Promise<void> {
  while (statSync(path).size === 0) await new Promise((resolve) => setImmediate(resolve));
}

function lines(): Record<string, unknown>[] {
  const text = readFileSync(file, "utf8").trimEnd();
  return text.split("\n").map((line) => JSON.parse(line) as Record<string, unknown>);
}

/** Builds a request head and the offsets of its method, target and request ID. */
function headOf({ method = "GET", target = "/a", requestId = "r1" }) {
  const line = method === "" ? "" : `${method} ${target}`;
  const head = Buffer.from(line + requestId, "latin1");
  const places = { methodEnd: method.length, targetEnd: line.length };
  return { method, target, requestId, head, ...places, idStart: line.length, idEnd: head.length };
}

function clientHeadOf(...headers: string[]) {
  const head = ["GET / HTTP/1.1", ...headers, "", ""].join("\r\n");
  // The buffer is reused, so it can end with part of an earlier head.
  const clientHead = withView(Buffer.from(`${head}Referer: earlier\r\n`, "latin1"));
  const parsed = new HeaderLines(headers.length);
  parsed.reset(head.indexOf("\n") + 1);
  parsed.scan(clientHead, 0, head.length);
  const loggedHeaders = new LoggedHeaders();
  loggedHeaders.find(clientHead, parsed);
  return { clientHead, clientHeadLength: head.length, loggedHeaders };
}

const SUMMARY: RequestSummary = {
  ...headOf({}),
  ...clientHeadOf(),
  host: "shop.test",
  hostRoute: "shop.test",
  isTcp: false,
  reroutes: 0,
  isRouteCached: false,
  httpMinor: 1,
  isHttp2: false,
  clientAddress: "192.0.2.7",
  status: 200,
  errorCode: "",
  cause: "",
  upstream: {
    key: "k",
    host: "127.0.0.1",
    port: 80,
    machineId: "m1",
    appId: "shop",
    isTls: false,
    isHttp2: false,
    isGateway: false,
    nodeId: "",
    serviceName: "web",
    region: "ams",
    rttMs: 1.5,
  },
  pickReason: "nearest",
  attempts: 1,
  retrySkipped: "",
  wasReused: false,
  bytesIn: 10,
  bytesOut: 20,
  durationMs: 1.2345678,
  queueMs: 0,
  connectMs: -1,
  firstByteMs: 1,
};

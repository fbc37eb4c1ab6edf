/** Tests the list of recent requests from a real data plane through to the API and the command. */
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { RecordRing } from "#base/shared-memory/record-ring.ts";
import { ApiTokens } from "../control/apps/tokens/api-tokens.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { defaultPageOf } from "../control/monitoring/requests/request-selection.ts";
import { RequestStore } from "../control/monitoring/requests/request-store.ts";
import type { RecentRequests } from "./request-types.ts";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { callPatina } from "#tests/support/command-fixture.ts";
import type { AppPolicy } from "../exchange/app-policy.ts";
import { RequestRecord } from "../exchange/request/request-record.ts";
import { TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";
import { claimRow, dialPeer, ONE_PORT, tcpPortOf } from "../testing/test-tcp.ts";
import { RequestRecorder } from "./request-recorder.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test("a failed request is kept with each attempt and without credentials, and a successful one is not", async () => {
  const { edge, store } = await startReplaying();
  await edge.ask("/fine");
  const headers = { authorization: "Bearer secret", cookie: "secret" };
  const response = await edge.ask("/replay;id=secret?key=secret", { headers });
  const client = await stack.client(edge);
  client.write("GET http://user:secret@a.test/ HTTP/1.1\r\nhost: user:secret@a.test\r\n\r\n");
  expect((await client.response()).status).toBe(400);
  const all = store.list();
  expect(all).toHaveLength(2);
  expect(JSON.stringify(all)).not.toContain("secret");
  const request = all.find(({ id }) => id === response.headers.get("x-request-id"))!;
  expect(request).toMatchObject({
    kind: "failed",
    app: "a",
    path: "/replay",
    error: "UPSTREAM_CONNECT",
    attempts: [
      {
        machine: "m1",
        region: "ams",
        outcome: "answered",
        status: 307,
        wasReused: true,
        isReplay: false,
      },
      {
        machine: "dead",
        outcome: "connect-failed",
        cause: "ECONNREFUSED",
        connectedMs: null,
        isReplay: true,
      },
    ],
  });
  const times = request.attempts.flatMap((one) =>
    [one.startMs, one.firstByteMs ?? [], one.endMs].flat(),
  );
  expect([...times, request.durationMs]).toEqual(
    [...times, request.durationMs].toSorted((a, b) => a - b),
  );
});

test("the API filters requests, finds one by ID, and shows an app token only its own app", async () => {
  const { edge, store } = await startReplaying();
  edge.apply([hostnameRow("c")]);
  const id = (await edge.ask("/replay")).headers.get("x-request-id");
  const otherId = (await edge.ask("/other", { host: "c.test" })).headers.get("x-request-id");
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-requests-"));
  const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });
  const tokens = await ApiTokens.open(join(directory.path, "tokens"), log);
  const api = await ApiFixture.start({ server: { bearerToken: "root", tokens, requests: store } });
  stack.defer(() => api.stop());
  const patina = (words: string, token = "root") =>
    callPatina([...words.split(" "), "--api-addr", `127.0.0.1:${api.port}`, "--token", token]);
  const list = async (flags: string, token?: string) =>
    (JSON.parse((await patina(`requests --json ${flags}`.trim(), token)).stdout) as RecentRequests)
      .requests;

  expect(await list("--limit 1")).toHaveLength(1);
  expect(await list("--kind slow")).toEqual([]);
  expect(await list("--app b --kind failed")).toMatchObject([{ id, app: "a" }]);
  expect((await patina("requests")).stdout).toContain("GET c.test/other");
  expect((await patina(`requests ${id}`)).stdout).toMatch(
    /dead +ams +connect-failed ECONNREFUSED \(replay\)/,
  );
  expect((await patina("requests --limit 0")).stderr).toContain("limit: allowed: 1 to 2000");

  const token = (await patina("tokens create b-ci --app b")).stdout.trim();
  expect(await list("", token)).toMatchObject([{ id, app: "b", attempts: [{ machine: "dead" }] }]);
  expect(await list("--app c", token)).toEqual([]);
  expect((await patina(`requests ${otherId}`, token)).stderr).toContain(
    "404: the edge edge has no record",
  );
});

test("a failed TCP connection is kept for its app, and is not traced", async () => {
  const edge = await TestEdge.start(stack, ONE_PORT, {
    tracing: { endpoint: "http://collector.test" },
  });
  const port = tcpPortOf(edge);
  edge.apply([claimRow(`:${port}`)]);
  await dialPeer(stack, port).outcome;
  const store = storeOf(edge.outputs.requests!);
  await expect
    .poll(() => store.list(), { timeout: 30_000 })
    .toMatchObject([{ app: "a", protocol: "TCP", host: `:${port}`, path: "", traceId: null }]);
});

test("a request is slow if its response begins late, but not if it only lasts long", () => {
  const { store, finish } = startRecorder();
  finish("late", { status: 200, firstByteMs: 1_000, durationMs: 1_001 });
  finish("stream", { status: 200, firstByteMs: 5, durationMs: 9_000, errorCode: "CLIENT_GONE" });
  finish("abandoned", { status: 0, durationMs: 2_000, errorCode: "CLIENT_GONE" });
  expect(
    store
      .list()
      .map(({ app, kind }) => `${app} ${kind}`)
      .toSorted(),
  ).toEqual(["abandoned slow", "late slow"]);
});

test("floods of failures are sampled, and displace neither other apps nor other kinds of failure", () => {
  const { store, finish } = startRecorder();
  const countOf = (app: string) => store.list().filter((request) => request.app === app).length;
  finish("noisy0", { status: 502 });
  for (let window = 0; window < 30; window++) {
    const startedAtMs = window * 5_000;
    for (let at = 0; at < 600; at++) {
      const app = `noisy${(window + (at % 6)) % 30}`;
      finish(app, { status: 429, errorCode: "RATE_LIMITED", startedAtMs });
    }
    finish("quiet", { status: 502, startedAtMs });
    expect(countOf("quiet")).toBe(window + 1);
  }
  expect(store.list()).toHaveLength(2_000 + 31);
  expect(store.list().filter(({ status, app }) => status === 502 && app === "noisy0")).toHaveLength(
    1,
  );
  for (let at = 0; at < 600; at++) finish("single", { status: 502, startedAtMs: 1e6 });
  expect(countOf("single")).toBe(50);
});

test("rejections for many apps displace no server error, in the sample, the store or the default list", async () => {
  const { store, finish } = startRecorder();
  // These fill the ring before the sample's limit is reached.
  const cause = "x".repeat(1_000);
  for (let window = 0; window < 12; window++) {
    const startedAtMs = window * 5_000;
    for (let at = 0; at < 400; at++) {
      const rejection = { status: at % 2 === 0 ? 401 : 404, errorCode: "DENIED", startedAtMs };
      finish(`app-${window}-${at}`, window === 0 ? { ...rejection, cause } : rejection);
    }
    if (window === 0) {
      finish("down", { status: 502, startedAtMs });
      finish("cut", { status: 200, errorCode: "UPSTREAM_RESET", startedAtMs });
    }
    store.list();
  }
  const api = await ApiFixture.start({ server: { bearerToken: "root", requests: store } });
  stack.defer(() => api.stop());
  const patina = (...flags: string[]) =>
    callPatina(["requests", ...flags, "--api-addr", `127.0.0.1:${api.port}`, "--token", "root"]);
  const { stdout, stderr } = await patina();
  expect(stdout).toMatch(/ down +502 /);
  expect(stdout).toMatch(/ cut +200 UPSTREAM_RESET /);
  expect(stderr).toContain("showing 100 of 2002 requests");
  const statusesOf = async (status: string) => {
    const recent = JSON.parse(
      (await patina("--json", "--status", status)).stdout,
    ) as RecentRequests;
    return [...new Set(recent.requests.map((one) => one.status))].toSorted((a, b) => a! - b!);
  };
  expect(await statusesOf("5xx")).toEqual([502]);
  expect(await statusesOf("404, 5XX")).toEqual([404, 502]);
  expect(await statusesOf("none")).toEqual([]);
  expect((await patina("--status", "5xx")).stderr).toBe("");
  expect((await patina("--status", "50")).stderr).toContain('status: found "50"; allowed:');
});

test("a flood of one app's errors, or of 5xx responses that clients cause, hides no other app's error", () => {
  const { store, finish } = startRecorder();
  finish("quiet", { status: 502, durationMs: 60_000 });
  for (let at = 0; at < 200; at++) {
    const startedAtMs = 100_000 + at * 100;
    finish("noisy", { status: 502, startedAtMs });
    finish("", { status: 503, errorCode: "HTTPS_NOT_READY", startedAtMs });
    finish("quiet", { status: 505, errorCode: "REQUEST_VERSION", startedAtMs });
    store.list();
  }
  const errors = defaultPageOf(store.list()).filter(({ isServerError }) => isServerError);
  expect(errors.map(({ app }) => app)).toEqual([...Array(49).fill("noisy"), "quiet"]);
});

/** Starts an edge whose app `a` replays `/replay…` to the app `b`, which has only a dead machine. */
async function startReplaying() {
  const edge = await TestEdge.start(stack, { slow_request_ms: 600_000 });
  await edge.machine("m1", ({ url }, response) => {
    if (url?.startsWith("/replay"))
      response.writeHead(307, { "fly-replay": "app=b", "content-length": 0 });
    response.end();
  });
  edge.apply([
    settingsRow({ replay_from: ["a"] }, "b"),
    ...machineRows("dead", { app: "b", port: await stack.deadPort() }),
  ]);
  return { edge, store: storeOf(edge.outputs.requests!) };
}

function startRecorder() {
  const ring = RecordRing.allocate(2 ** 18);
  let currentApp = "";
  const recorder = new RequestRecorder({ ring, slowMs: 1_000, appOf: () => currentApp });
  const finish = (app: string, fields: Partial<RequestRecord>): void => {
    currentApp = app;
    recorder.add(
      Object.assign(new RequestRecord({} as AppPolicy), { clientHeadLength: 1 }, fields),
    );
  };
  return { store: storeOf(ring), finish };
}

function storeOf(ring: SharedArrayBuffer): RequestStore {
  const store = new RequestStore({ rings: [ring], slowMs: 1_000, node: "edge" });
  stack.defer(() => store.close());
  return store;
}

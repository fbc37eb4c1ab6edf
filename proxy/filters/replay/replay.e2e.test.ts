/**
 * Tests replays through a real data plane. The machine `front` responds with the headers that each
 * test specifies.
 */
import type { OutgoingHttpHeaders, RequestListener } from "node:http";
import { text } from "node:stream/consumers";
import { afterEach, expect, test } from "vitest";
import { machineRows, rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client, http2Machine } from "../../testing/test-http2.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const CACHED = {
  "fly-replay": "app=b",
  "fly-replay-cache": "/users/7/*",
  "fly-replay-cache-ttl-secs": "3600",
};

test.each([
  ["region=syd", "syd"],
  ['Region="gru, FRA,syd" ; novel=1;', "fra"],
  ["region=oceania", "syd"],
  ['region="gru,any"', "front"],
  ["region=gru", "ROUTE_NO_MACHINE"],
  ["instance=syd", "syd"],
  ["instance=b1", "ROUTE_NO_MACHINE"],
  ["prefer_instance=gone;region=fra", "fra"],
  ['elsewhere=true;region="ams,fra"', "fra"],
  ["app=b", "b1"],
  ["app=private", "REPLAY_FORBIDDEN"],
  ["app=gateways/syd", "REPLAY_INVALID"],
  ["syd", "REPLAY_INVALID"],
  ['region="syd', "REPLAY_INVALID"],
  ["region=", "REPLAY_INVALID"],
])("patina-replay: %s leads to %s", async (order, answerer) => {
  const { edge } = await platform({ "patina-replay": order });
  expect(answererOf(await edge.ask())).toBe(answerer);
  expect(edge.table.explain("a.test", 0).candidates.map(({ inFlight }) => inFlight)).toEqual([
    0, 0, 0,
  ]);
});

test("the replay target receives fly-replay-src and its own app's headers, but no headers forged by the client", async () => {
  const { edge } = await platform({ "fly-replay": 'app=b;state="x;y"' });
  edge.apply([
    settingsRow({ request_headers: { "x-secret": "of-a" } }),
    settingsRow({ replay_from: ["*"], request_headers: { "x-plan": "of-b" } }, "b"),
  ]);
  const headers = {
    "fly-replay-src": "forged",
    "patina-replay-to": "app=forged",
    "x-plan": "forged",
  };
  const answer = await edge.ask("/", { headers });
  expect(JSON.parse(answer.body)).toMatchObject({
    host: "a.test",
    "x-plan": "of-b",
    "x-request-id": answer.headers.get("x-request-id"),
    "fly-replay-src": expect.stringMatching(/^instance=front;region=ams;t=\d{16};state="x;y"$/),
  });
  expect(answer.body).not.toMatch(/forged|of-a/);
});

test.each(["/early", "/late"])(
  "a body up to the limit is replayed intact when the machine responds at %s",
  async (path) => {
    const { edge } = await platform({ "fly-replay": "region=syd" });
    for (const length of [3, 3, 20_000, 65_536]) {
      const body = "0123456".repeat(10_000).slice(0, length);
      expect(JSON.parse((await edge.ask(path, { body })).body).body).toBe(body);
    }
    const body = "x".repeat(65_537);
    expect((await edge.ask(path, { body })).body).toMatch(
      /^413 REPLAY_BODY_TOO_LARGE.* 65536 bytes/,
    );
    edge.apply([settingsRow({ replay_body_bytes_max: "1MB" })]);
    const streamed = await ask(
      await http2Client(stack, edge),
      { ":authority": "a.test", ":method": "POST", ":path": path },
      body,
    );
    expect(JSON.parse(String(streamed.body)).body).toBe(body);
  },
);

test("HTTP/2 machines can be both the source and the target of a replay", async () => {
  const { edge } = await platform({});
  const { port } = await http2Machine(stack, (stream, headers) => {
    stream.respond("fly-replay-src" in headers ? {} : { "fly-replay": "state=again" });
    stream.pipe(stream);
  });
  edge.apply(machineRows("front", { port, protocol: "h2c" }));
  const body = "abc".repeat(20_000);
  expect((await edge.ask("/", { body })).body).toBe(body);
  expect(edge.metrics.value("patina_http_replays_total")).toBe(1);
});

test("an upgrade request can be replayed", async () => {
  const { edge } = await platform({ "fly-replay": "instance=socket" });
  const port = await stack.raw((socket) =>
    socket.once("data", () =>
      socket.write("HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n"),
    ),
  );
  edge.apply(machineRows("socket", { port, region: "gru" }));
  expect(
    (await edge.ask("/", { headers: { connection: "upgrade", upgrade: "echo" } })).status,
  ).toBe(101);
});

test("a request is replayed at most ten times, reusing one upstream connection", async () => {
  const edge = await TestEdge.start(stack);
  const ports: unknown[] = [];
  await edge.machine("a1", ({ socket }, response) => {
    ports.push(socket.remotePort);
    response.writeHead(204, { "fly-replay": "region=ams" }).end();
  });
  expect(answererOf(await edge.ask())).toBe("REPLAY_LOOP");
  expect(ports).toEqual(Array(11).fill(ports[0]));
  edge.apply([settingsRow({ replay: false })]);
  expect((await edge.ask()).headers.get("fly-replay")).toBe("region=ams");
});

test.each([
  ["instance=gone;fallback=force_self", "no_candidate"],
  ["instance=dead;fallback=prefer_self", "retries_exhausted"],
  ["instance=full;timeout=100ms;fallback=force_self", "timeout"],
])(
  "a failed replay with %s falls back to the source machine with the reason %s",
  async (order, reason) => {
    const { edge } = await platform({ "fly-replay": order });
    const port = await stack.deadPort();
    edge.apply([
      ...machineRows("dead", { port, region: "gru" }),
      ...machineRows("full", { port, region: "gru", hard: 1 }),
    ]);
    for (const { candidate } of edge.table.explain("a.test", 0).candidates)
      edge.table.started(candidate);
    const answer = await edge.ask("/late", { body: "kept" });
    expect(answererOf(answer)).toBe("front");
    expect(JSON.parse(answer.body)).toMatchObject({
      body: "kept",
      "fly-replay-failed": expect.stringContaining(`replay_source=front;reason=${reason};`),
    });
  },
);

test("a cached replay bypasses the source app only for paths under its prefix", async () => {
  const { edge, asked } = await platform({ ...CACHED, "fly-replay-cache-allow-bypass": "yes" });
  const seen = async (path: string, headers = {}) =>
    JSON.parse((await edge.ask(path, { headers, body: "b" })).body);
  expect(await seen("/users/7/a")).toMatchObject({ "fly-replay-cache-status": "miss" });
  const hit = await seen("/users/7/b/c?d");
  expect([hit["fly-replay-cache-status"], hit["fly-replay-src"], hit.body]).toEqual([
    "hit",
    undefined,
    "b",
  ]);
  expect(await seen("/users/7/e", { "fly-replay-cache-control": "skip" })).toMatchObject({
    "fly-replay-cache-status": "bypass",
  });
  await seen("/users/70/a");
  expect(asked).toEqual(["/users/7/a", "/users/7/e", "/users/70/a"]);
});

test.each<[string, (edge: TestEdge) => unknown]>([
  ["loses its machine", (edge) => edge.apply(machineRows("b1", { app: "b", state: "stopped" }))],
  ["no longer allows replays", (edge) => edge.apply([settingsRow({}, "b")])],
  [
    "invalidates it",
    (edge) =>
      edge.machine(
        "b1",
        (_, response) =>
          void response
            .writeHead(204, { "fly-replay": "app=a", "fly-replay-cache": "invalidate" })
            .end(),
        { app: "b" },
      ),
  ],
])("a cached replay is dropped when its target %s", async (_, change) => {
  const headers: OutgoingHttpHeaders = { ...CACHED };
  const { edge } = await platform(headers);
  expect(answererOf(await edge.ask("/users/7/"))).toBe("b1");
  await change(edge);
  headers["fly-replay"] = "region=syd;state=uncached";
  expect(JSON.parse((await edge.ask("/users/7/", { body: "b" })).body).body).toBe("b");
  expect(answererOf(await edge.ask("/users/7/"))).toBe("syd");
});

test("an app that has lost a hostname cannot replay with the permissions of its new owner", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("b1", mirror, { app: "b" });
  await edge.machine("a1", (_, response) => {
    edge.apply([rowOf("hostnames", ["a.test"], { hostname: "a.test", app_id: "b" })]);
    response.writeHead(204, { ...CACHED, "fly-replay": "app=c" }).end();
  });
  await edge.machine("c1", mirror, { app: "c" });
  edge.apply([settingsRow({ replay_from: ["b"] }, "c")]);
  const answers = [await edge.ask("/users/7/"), await edge.ask("/users/7/")];
  expect(answers.map(answererOf)).toEqual(["REPLAY_FORBIDDEN", "b1"]);
});

const mirror: RequestListener = (request, response) => {
  void text(request).then((body) => response.end(JSON.stringify({ ...request.headers, body })));
};

/**
 * Starts app `a` in three regions, and app `b`, which has no hostname and accepts replays from `a`.
 */
async function platform(answer: OutgoingHttpHeaders) {
  const edge = await TestEdge.start(stack, {
    region_groups: { Oceania: ["akl", "SYD"] },
    trusted_proxies: ["127.0.0.1"],
    queue_timeout_ms: 86_400_000,
  });
  const asked: unknown[] = [];
  await edge.machine("front", (request, response) => {
    const { headers, url } = request;
    if ("fly-replay-src" in headers || "fly-replay-failed" in headers)
      return mirror(request, response);
    asked.push(url);
    const replay = () => void response.writeHead(409, answer).end("not for the client");
    if (url === "/late") request.resume().on("end", replay);
    else replay();
  });
  for (const region of ["fra", "syd"]) await edge.machine(region, mirror, { region });
  await edge.machine("b1", mirror, { app: "b" });
  edge.apply([rowOf("hostnames", ["b.test"], null), settingsRow({ replay_from: ["a"] }, "b")]);
  return { edge, asked };
}

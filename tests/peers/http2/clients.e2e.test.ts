/**
 * Tests real HTTP/2 clients against a `node:http` upstream. The proxy must not change what they
 * send or receive.
 */
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { connect } from "node:http2";
import { buffer } from "node:stream/consumers";
import { Agent, request } from "undici";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { needs } from "../../support/peer-tests.ts";
import { type Http2Edge, startHttp2Edge } from "./http2-edge.ts";
import { type SendRequest, CLIENTS, outputOf } from "./real-clients.ts";

const stack = new TestStack();
/** A non-uniform pattern, so that misplaced chunks are detected. */
const MEGABYTE = Buffer.from(new Uint8Array(1_048_576).map((_, at) => (at * 31 + (at >> 8)) % 253));
let edge: Http2Edge;

beforeAll(async () => {
  edge = await startHttp2Edge(stack, await startMachine());
});

afterAll(() => stack.close());

for (const kind of Object.keys(CLIENTS)) {
  describe(kind, kind.startsWith("curl") ? needs("curl") : {}, () => defineClientTests(kind));
}

function defineClientTests(kind: string): void {
  let ask: SendRequest;

  beforeAll(() => {
    ask = CLIENTS[kind]!(stack, edge);
  });

  test("gets a response with its headers", async () => {
    const { status, headers, body } = await ask({ path: "/hello?a=b" });
    expect({ status, text: body.toString() }).toEqual({ status: 200, text: "GET /hello?a=b" });
    expect(headers).toMatchObject({ "x-one": "1", "content-length": "14" });
  });

  test.each([
    ["with", false],
    ["without", true],
  ])("posts a megabyte %s content-length and gets it back", async (_, isLengthUnknown) => {
    const sent = { method: "POST", path: "/echo", body: MEGABYTE, isLengthUnknown } as const;
    const { status, headers, body, trailers } = await ask(sent);
    expect({ status, seen: headers["x-length"] }).toEqual({
      status: 200,
      seen: isLengthUnknown ? "none" : String(MEGABYTE.length),
    });
    expect(body.equals(MEGABYTE)).toBe(true);
    expect(trailers).toEqual({ "x-sum": String(MEGABYTE.length) });
  });

  test("gets no body with HEAD, 204 and 304", async () => {
    const head = await ask({ method: "HEAD", path: "/hello" });
    const empty = await ask({ path: "/status/204" });
    const same = await ask({ path: "/status/304" });
    expect([head, empty, same].map(({ status, body }) => [status, body.length])).toEqual([
      [200, 0],
      [204, 0],
      [304, 0],
    ]);
    expect(head.headers["content-length"]).toBe("11");
    expect(same.headers["etag"]).toBe('"one"');
  });

  test("gets the upstream's redirect unchanged", async () => {
    const { status, headers } = await ask({ path: "/status/302" });
    expect([status, headers["location"]]).toEqual([302, "/hello"]);
  });

  test("gets an error response from the proxy, and the next request succeeds", async () => {
    const { status, headers, body } = await ask({ path: "/", host: "unknown" });
    expect([status, headers["patina-error"]]).toEqual([404, "ROUTE_NO_APP"]);
    expect(body.toString()).toContain("ROUTE_NO_APP");
    expect((await ask({ path: "/hello" })).status).toBe(200);
  });
}

test("node:http2 sends request trailers and receives response trailers", async () => {
  const session = connect(`https://127.0.0.1:${edge.tlsPort}`, { ca: edge.ca });
  stack.defer(() => session.destroy());
  const fields = { ":method": "POST", ":path": "/echo", te: "trailers" };
  const stream = session.request(fields, { waitForTrailers: true });
  stream.on("wantTrailers", () => stream.sendTrailers({ "x-client": "last" }));
  stream.end("body");
  const trailers = once(stream, "trailers");
  expect((await buffer(stream)).toString()).toBe("body");
  expect((await trailers)[0]).toMatchObject({ "x-sum": "4", "x-client": "last" });
});

test("undici runs 100 concurrent streams on one connection", async () => {
  const agent = new Agent({
    allowH2: true,
    connections: 1,
    pipelining: STREAMS,
    connect: { ca: edge.ca },
  });
  const url = `https://127.0.0.1:${edge.tlsPort}`;
  let connections = 0;
  agent.on("connect", () => (connections += 1));
  // undici does not multiplex requests until it has received a first response.
  await (await request(`${url}/hello`, { dispatcher: agent })).body.dump();
  const held = Array.from({ length: STREAMS }, async () => {
    return (await request(`${url}/held`, { dispatcher: agent })).body.text();
  });
  expect(await Promise.all(held)).toEqual(ALL_HELD);
  expect(connections).toBe(1);
  await agent.destroy();
});

test("curl runs 100 concurrent streams on one connection", needs("curl"), async () => {
  const url = `https://127.0.0.1:${edge.tlsPort}/held?[1-${STREAMS}]`;
  const flags = ["-sSZ", "--parallel-max", String(STREAMS), "--http2", "--cacert", edge.caFile];
  const writeOut = "%{http_version} %{http_code} %{num_connects}\\n";
  const text = await outputOf(["curl", ...flags, "-o", "/dev/null", "-w", writeOut, url]);
  const lines = text.toString().trim().split("\n").sort();
  expect(lines).toEqual([...Array<string>(STREAMS - 1).fill("2 200 0"), "2 200 1"]);
});

test("nghttp sends GET, POST and trailers", needs("nghttp2"), async () => {
  const url = `http://127.0.0.1:${edge.port}`;
  expect((await outputOf(["nghttp", `${url}/hello`])).toString()).toBe("GET /hello");
  const posted = ["--data=-", "--trailer=x-client: last", "--header=te: trailers", `${url}/echo`];
  expect((await outputOf(["nghttp", ...posted], { input: MEGABYTE })).equals(MEGABYTE)).toBe(true);
  const frames = (await outputOf(["nghttp", "-nv", ...posted], { input: MEGABYTE })).toString();
  expect(frames).toContain("x-client: last");
});

/**
 * Starts the upstream. `/echo` returns the body with trailers, `/status/N` returns that status, and
 * `/held` responds once 100 such requests are open.
 */
function startMachine(): Promise<number> {
  const held: ServerResponse[] = [];
  return stack.http((asked, response) => {
    const { method = "", url = "", headers } = asked;
    const status = Number(/^\/status\/(\d+)$/.exec(url)?.[1] ?? 0);
    if (url === "/echo") {
      const length = headers["content-length"] ?? "none";
      response.writeHead(200, { trailer: "x-sum", "x-length": length });
      let sum = 0;
      asked.on("data", (bytes: Buffer) => (sum += bytes.length));
      asked.on("end", () => {
        response.addTrailers({ "x-sum": String(sum), ...asked.trailers });
        response.end();
      });
      asked.pipe(response, { end: false });
    } else if (url.startsWith("/held")) {
      held.push(response);
      if (held.length < STREAMS) return;
      for (const one of held.splice(0)) one.end("held");
    } else if (status > 0) {
      response.writeHead(status, status === 302 ? { location: "/hello" } : { etag: '"one"' }).end();
    } else {
      const text = `${method} ${url}`;
      response.writeHead(200, { "x-one": "1", "content-length": text.length }).end(text);
    }
  });
}

const STREAMS = 100;
const ALL_HELD = Array<string>(STREAMS).fill("held");

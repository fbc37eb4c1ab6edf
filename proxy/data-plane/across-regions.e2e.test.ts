/** Tests that any message that passes through one edge also passes unchanged through two. */
import { hash } from "node:crypto";
import { afterEach, expect, test } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, type TestEdge } from "../testing/test-edge.ts";
import { answerOf, http2Client, http2Machine } from "../testing/test-http2.ts";
import { startRegions } from "../testing/test-regions.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const OK = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n";
const GET = "GET / HTTP/1.1\r\nhost: a.test\r\n";
const UPGRADE = `${GET}connection: upgrade\r\nupgrade: websocket\r\n`;
const SWITCHING =
  "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n";
/** The test client reads heads of up to a million bytes. */
const LARGEST = { head_bytes_max: 990_000, header_lines_max: 1_000, target_bytes_max: 65_536 };
const SMALLEST = { head_bytes_max: 1_024, header_lines_max: 10, target_bytes_max: 64 };
const DEFAULT = { head_bytes_max: 32_768, header_lines_max: 100, target_bytes_max: 8_192 };

test.each([
  ["the default limits", DEFAULT, DEFAULT],
  ["higher limits than the gateway's", LARGEST, SMALLEST],
  ["lower limits than the gateway's", SMALLEST, LARGEST],
])(
  "heads at the limits pass between regions if the first edge has %s",
  async (_, nearLimits, farLimits) => {
    const forwarding = { via: true, forwarded_header: true, traceparent: "start" } as const;
    const { near, far } = await startRegions(stack, {
      near: { ...nearLimits, ...forwarding },
      far: { ...farLimits, ...forwarding },
    });
    const added = Object.fromEntries(
      Array.from({ length: 32 }, (_, at) => [`x-app-${at}`, "v".repeat(100)]),
    );
    const settings = settingsRow({
      request_headers: added,
      response_headers: added,
      sticky_cookie: "route",
    });
    for (const edge of [near, far]) edge.apply([settings]);
    const target = "/".padEnd(nearLimits.target_bytes_max, "t");
    const machine = await startMachine(far);
    for (const [request, response, status] of [
      [GET, OK, 200],
      [UPGRADE, SWITCHING, 101],
    ] as const) {
      const head = fill(request.replace("/", target), nearLimits);
      machine.response = `${fill(response, farLimits)}ok`;
      const received = await send(near, head);
      expect([received.status, received.headers.get("patina-error")]).toEqual([status, undefined]);
      expect(machine.request).toContain(head.slice(head.indexOf("x-pad"), -2));
      expect(machine.response).toContain(`x-pad: ${received.headers.get("x-pad")}\r\n`);
      expect((await send(near, head.replace("x-pad: ", "x-pad: p"))).status).toBe(431);
    }
  },
);

test.each([
  [
    "Max-Forwards of 1",
    "OPTIONS / HTTP/1.1\r\nhost: a.test\r\nmax-forwards: 1\r\n\r\n",
    "max-forwards: 0",
  ],
  ["an asterisk target", "OPTIONS * HTTP/1.1\r\nhost: a.test\r\n\r\n", "OPTIONS * "],
  ["an absolute target", "GET http://a.test?q HTTP/1.1\r\nhost: b\r\n\r\n", "GET /?q "],
  ["HTTP/1.0", "GET /old HTTP/1.0\r\nhost: a.test\r\n\r\n", "GET /old "],
  [
    "TRACE, which only the first edge allows",
    "TRACE / HTTP/1.1\r\nhost: a.test\r\n\r\n",
    "TRACE / ",
  ],
  ["an unknown method", "PURGE //a/%zz HTTP/1.1\r\nhost: a.test\r\n\r\n", "PURGE //a/%zz "],
  ["empty and padded values", `${GET}x-a:\r\nx-b: \t b \t\r\n\r\n`, "x-b: b\r\n"],
  ["non-ASCII bytes", "GET / HTTP/1.1\r\nhost: a.test\r\nx-a: \u00e9\r\n\r\n", "x-a: \u00c3\u00a9"],
  ["thousands of cookies", `${GET}cookie: ${"a=1; ".repeat(6_000)}z=1\r\n\r\n`, "a=1; z=1"],
  ["TE with several codings", `${GET}te: gzip, trailers\r\nconnection: te\r\n\r\n`, "te: trailers"],
  [
    "an empty POST",
    "POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 0\r\n\r\n",
    "content-length: 0",
  ],
])("a request with %s reaches a machine in another region", async (_, request, expected) => {
  const { near, far } = await startRegions(stack, { near: { allow_trace: true } });
  const machine = await startMachine(far);
  expect(await send(near, request)).toMatchObject({ status: 200, body: "ok" });
  expect(machine.request).toContain(expected);
});

test.each([
  ["no length", "HTTP/1.0 200 OK\r\n\r\nok", 200],
  [
    "bare line feeds and a folded header",
    "HTTP/1.1 200 OK\nx-a: 1\n 2\ncontent-length: 2\n\nok",
    200,
  ],
  ["an unassigned status", "HTTP/1.1 599\r\ncontent-length: 2\r\nx-a:\r\n\r\nok", 599],
  ["an upgrade offer", "HTTP/1.1 426 No\r\nupgrade: x\r\ncontent-length: 2\r\n\r\nok", 426],
  [
    "trailers",
    "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2;e=1\r\nok\r\n0\r\nx-sum: 1\r\n\r\n",
    200,
  ],
])("a response with %s reaches a client in another region", async (_, response, status) => {
  const { near, far } = await startRegions(stack);
  (await startMachine(far)).response = response;
  expect(await send(near, `${GET}\r\n`)).toMatchObject({ status, body: "ok" });
});

test("a chunked upload with Expect and trailers passes between regions, after early hints", async () => {
  const { near, far } = await startRegions(stack);
  await far.machine("a1", (request, response) => {
    response.writeEarlyHints({ link: "</a>; rel=preload" });
    request.resume().on("end", () => response.end(request.trailers["x-sum"]));
  });
  const client = await stack.client(near);
  client.write(
    "PUT / HTTP/1.1\r\nhost: a.test\r\nexpect: 100-continue\r\ntransfer-encoding: chunked\r\n\r\n",
  );
  expect([(await client.response()).status, (await client.response()).status]).toEqual([100, 103]);
  client.write("1\r\nx\r\n0\r\nx-sum: 7\r\n\r\n");
  expect(await client.response()).toMatchObject({ status: 200, body: "7" });
});

test("a gRPC stream passes between regions in both directions, with its trailers", async () => {
  const { near, far } = await startRegions(stack, { far: { http2: false } });
  const { port } = await http2Machine(stack, (stream) => {
    stream.respond({ "content-type": "application/grpc" }, { waitForTrailers: true });
    stream.on("wantTrailers", () => stream.sendTrailers({ "grpc-status": "0" })).pipe(stream);
  });
  far.apply([hostnameRow(), ...machineRows("a1", { port, protocol: "h2c" })]);
  const headers = {
    ":method": "POST",
    ":authority": "a.test",
    "content-type": "application/grpc",
    te: "trailers",
  };
  const stream = (await http2Client(stack, near)).request(headers);
  const answered = answerOf(stream);
  stream.once("data", () => stream.end("second")).write("first ");
  const { body, trailers } = await answered;
  expect([String(body), trailers["grpc-status"]]).toEqual(["first second", "0"]);
});

test("a WebSocket of an HTTP/2 client passes between regions", async () => {
  const { near, far } = await startRegions(stack);
  const port = await stack.raw((socket) => {
    socket.once("data", (head) => {
      const key = /sec-websocket-key: (\S+)/.exec(String(head))?.[1];
      const accept = hash("sha1", `${key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`, "base64");
      socket.end(`${SWITCHING}sec-websocket-accept: ${accept}\r\n\r\nok`);
    });
  });
  far.apply([hostnameRow(), ...machineRows("a1", { port })]);
  const headers = {
    ":method": "CONNECT",
    ":protocol": "websocket",
    ":scheme": "http",
    ":path": "/",
    ":authority": "a.test",
  };
  const stream = (await http2Client(stack, near)).request(headers);
  stream.on("end", () => stream.end());
  const answer = await answerOf(stream);
  expect([answer.headers[":status"], String(answer.body)]).toEqual([200, "ok"]);
});

test("proxy.http2 = false on both edges does not affect the connection between them", async () => {
  const { near, far } = await startRegions(stack, {
    near: { http2: false },
    far: { http2: false },
  });
  await far.machine("a1", (_, response) => response.end());
  expect(answererOf(await near.ask())).toBe("a1");
});

/** Completes a head so that it has exactly the maximum number of lines and bytes. */
function fill(start: string, limits: typeof DEFAULT): string {
  const count = limits.header_lines_max - (start.split("\r\n").length - 2) - 1;
  const lines = Array.from({ length: count }, (_, at) => `x-${at}: 1\r\n`).join("");
  return `${`${start}${lines}x-pad: `.padEnd(limits.head_bytes_max - 4, "~")}\r\n\r\n`;
}

/** Starts a machine that records a request's head, sends `response` and closes the connection. */
async function startMachine(edge: TestEdge) {
  const machine = { request: "", response: `${OK}connection: close\r\n\r\nok` };
  const port = await stack.raw((socket) => {
    let received = "";
    socket.on("data", (bytes: Buffer) => {
      received += bytes.toString("latin1");
      if (!received.endsWith("\r\n\r\n")) return;
      machine.request = received;
      socket.end(machine.response);
    });
  });
  edge.apply([hostnameRow(), ...machineRows("a1", { port })]);
  return machine;
}

async function send(edge: TestEdge, request: string) {
  const client = await stack.client(edge);
  client.write(request);
  return await client.response();
}

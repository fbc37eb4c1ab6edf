/**
 * Tests buffering for slow clients, in front of a single-worker app (simulated with a hard limit of
 * 1) and in front of gunicorn.
 */
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { buffer } from "node:stream/consumers";
import { afterEach, expect, test } from "vitest";
import { hostnameRow, machineRows, settingsRow } from "#routing/rows-fixture.ts";
import { needs } from "#tests/support/peer-tests.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { answerOf, ask, http2Client } from "../testing/test-http2.ts";
import { TestStack } from "../testing/test-stack.ts";
import { exampleWith } from "../testing/docs-fixture.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const LARGE = randomBytes(1_000_000);
const UPLOAD =
  "POST / HTTP/1.1\r\nhost: a.test\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";

test("a slow upload does not occupy the app's worker, and its client gets exactly one 100 Continue", async () => {
  const edge = await oneWorker();
  const slow = await stack.client(edge);
  slow.write(`${UPLOAD}ab`);
  expect((await slow.response()).status).toBe(100);
  expect(answererOf(await edge.ask())).toBe("a1");
  slow.write("cd");
  expect(await slow.response()).toMatchObject({ status: 200, body: "abcd" });
});

test.each([
  {
    what: "several chunks",
    chunks: "1;a=b\r\na\r\n2\r\nbc\r\n0\r\n\r\n",
    body: "abc",
    length: "3",
  },
  { what: "no chunks", chunks: "0\r\n\r\n", body: "", length: "0" },
  { what: "trailers", chunks: "3\r\nabc\r\n0\r\nx-sum: 6\r\n\r\n", body: "abc", sum: "6" },
  {
    what: "more than the buffer holds",
    chunks: `${"3\r\nabc\r\n".repeat(50_000)}0\r\nx-sum: 7\r\n\r\n`,
    body: "abc".repeat(50_000),
    sum: "7",
  },
])("a buffered body with $what reaches the machine with the length $length", async (sent) => {
  const edge = await framingEcho();
  const client = await stack.client(edge);
  client.write(
    `POST / HTTP/1.1\r\nhost: a.test\r\ntransfer-encoding: chunked\r\n\r\n${sent.chunks}`,
  );
  const { body, headers } = await client.response();
  const { length, sum } = sent;
  expect(JSON.parse(body)).toEqual({
    body: sent.body,
    length,
    sum,
    id: headers.get("x-request-id"),
  });
});

test("a buffered HTTP/2 body without a Content-Length reaches the machine with a Content-Length", async () => {
  const client = await http2Client(stack, await framingEcho());
  const { body } = await ask(client, { ":method": "POST", ":authority": "a.test" }, "a=1");
  expect(JSON.parse(String(body))).toMatchObject({ body: "a=1", length: "3" });
});

test("a request pipelined after a buffered request gets a response even if the buffered request fails with 503", async () => {
  const edge = await oneWorker();
  const client = await stack.client(edge);
  client.write(UPLOAD);
  await client.response();
  edge.apply(machineRows("a1", { state: "stopped" }));
  client.write("abcdGET / HTTP/1.1\r\nhost: b.test\r\n\r\n");
  expect([(await client.response()).status, (await client.response()).status]).toEqual([503, 404]);
});

test("an upload that stalls while it is being buffered times out", async () => {
  const client = await stack.client(await oneWorker({ body_timeout_ms: 100 }));
  client.write(UPLOAD);
  expect(await client.closed()).toContain("408 CLIENT_BODY_TIMEOUT");
});

test("a slow reader does not occupy the app's worker, and its buffer is freed when it disconnects", async () => {
  // An app may use half of the buffer memory, which here fits one response.
  const edge = await oneWorker({}, { buffers_bytes_max: 2_100_000 });
  const client = await http2Client(stack, edge);
  for (const isLeaving of [true, false, false]) {
    const slow = client.request({ ":authority": "a.test", ":path": "/large" });
    await once(slow, "response");
    expect(answererOf(await edge.ask())).toBe("a1");
    if (isLeaving) await once(slow.destroy(), "close");
    else expect((await answerOf(slow)).body.equals(LARGE)).toBe(true);
  }
});

test.each([
  [{ buffer_bytes_max: "100KB" }, {}],
  [{}, { buffers_bytes_max: 200_000 }],
  [{}, { buffers_bytes_max: 0 }],
])(
  "a body too large for the buffer (settings %j, config %j) is streamed intact and occupies the worker",
  async (settings, proxy) => {
    const edge = await oneWorker({ ...settings, queue_timeout_ms: 200 }, proxy);
    const client = await http2Client(stack, edge);
    const echoed = await ask(client, { ":authority": "a.test", ":method": "POST" }, LARGE);
    expect(echoed.body.equals(LARGE)).toBe(true);
    const text = LARGE.toString("hex", 0, 400_000);
    expect((await edge.ask("/", { body: text })).body === text).toBe(true);
    const slow = client.request({ ":authority": "a.test", ":path": "/large" });
    await once(slow, "response");
    expect(answererOf(await edge.ask())).toBe("ROUTE_QUEUE_TIMEOUT");
    expect((await answerOf(slow)).body.equals(LARGE)).toBe(true);
  },
);

test(
  "gunicorn with two workers serves a request despite two slow readers and two slow uploads",
  needs("gunicorn"),
  async () => {
    const edge = await TestEdge.start(stack);
    const port = await startGunicorn();
    edge.apply([
      hostnameRow(),
      ...machineRows("a1", { port }),
      settingsRow(exampleWith("buffer_bytes_max")),
    ]);
    const download = "GET /large HTTP/1.1\r\nhost: a.test\r\n\r\n";
    const slow = [];
    for (const request of [download, download, UPLOAD, UPLOAD]) {
      const client = await stack.client(edge);
      client.socket.once("data", () => client.socket.pause());
      client.write(request);
      await once(client.socket, "pause");
      slow.push(client);
    }
    expect((await edge.ask()).body).toBe("page");
    slow[0]!.socket.resume();
    expect((await slow[0]!.response()).bytes.length).toBe(20_000_000);
  },
);

async function oneWorker(settings: object = {}, proxy: object = {}): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { queue_timeout_ms: 30_000, ...proxy });
  await edge.machine(
    "a1",
    (request, response) =>
      void buffer(request).then((body) => response.end(request.url === "/large" ? LARGE : body)),
    { hard: 1 },
  );
  edge.apply([settingsRow({ ...exampleWith("buffer_bytes_max"), ...settings })]);
  return edge;
}

async function startGunicorn(): Promise<number> {
  const cwd = mkdtempSync(join(tmpdir(), "patina-gunicorn-"));
  stack.defer(() => rmSync(cwd, { recursive: true }));
  writeFileSync(join(cwd, "shop.py"), WSGI_APP);
  const args = ["--workers=2", "--timeout=0", "--bind=127.0.0.1:0", "shop:app"];
  const child = spawn("gunicorn", args, {
    cwd,
    detached: true,
    stdio: ["ignore", "ignore", "pipe"],
  });
  const ended = once(child, "exit");
  stack.defer(async () => {
    process.kill(-child.pid!, "SIGKILL");
    await ended;
  });
  for await (const line of createInterface({ input: child.stderr })) {
    const port = /Listening at: \S+:(\d+)/.exec(line)?.[1];
    if (port !== undefined) return Number(port);
  }
  throw new Error("gunicorn exited before it started listening");
}

const WSGI_APP = `
def app(environ, start):
    environ["wsgi.input"].read()
    body = b"x" * 20_000_000 if environ["PATH_INFO"] == "/large" else b"page"
    start("200 OK", [("Content-Length", str(len(body)))])
    return [body]
`;

/** Starts an edge with a machine that reports how it received a request body. */
async function framingEcho(): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, { app_defaults: { buffer_bytes_max: 20_000 } });
  await edge.machine("a1", (request, response) => {
    void buffer(request).then((body) => {
      const { "content-length": length, "x-request-id": id } = request.headers;
      response.end(
        JSON.stringify({ body: String(body), length, id, sum: request.trailers["x-sum"] }),
      );
    });
  });
  return edge;
}

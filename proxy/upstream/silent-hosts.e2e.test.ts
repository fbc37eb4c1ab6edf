/**
 * Failover from hosts that stop acknowledging packets. Loopback never drops any, so these tests supply TCP's
 * state themselves. `tests/network/` covers the same situations on a network that really drops packets.
 */
import { once } from "node:events";
import { createServer as createHttpServer, type ServerResponse } from "node:http";
import { createServer as createHttp2Server } from "node:http2";
import { type AddressInfo, Server, type Socket } from "node:net";
import { afterAll, describe, expect, onTestFinished, test, vi } from "vitest";

import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";
import { http2Machine } from "../testing/test-http2.ts";
import type { TestProxy, TestProxyOptions } from "../testing/test-proxy.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { TestStack } from "../testing/test-stack.ts";
import { PathProbes } from "./core/path-probes.ts";

const stack = new TestStack();
afterAll(() => stack.close());

const UNACKNOWLEDGED: Sockets = {
  ...NODE_SOCKETS,
  tcp: {
    unacknowledgedMs: () => 60_000,
    setKeepAlive: () => undefined,
    discardOnClose: () => undefined,
    limitUnsent: () => undefined,
    unsentBytes: () => 0,
  },
};

const SAME_HOST = { nodeId: "worker-1" };
const AT_GATEWAY = { isHostDown: true, canOriginFailOver: true };
/** Status of the unresponsive machine's responses after it has resumed. */
const RESUMED = 202;

describe.concurrent("a host that stops acknowledging packets", () => {
  test.each([
    { what: "HTTP/1.1", options: { sockets: UNACKNOWLEDGED } },
    { what: "HTTP/2", options: { sockets: UNACKNOWLEDGED, hasHttp2Upstreams: true } },
    { what: "detected only by gossip", options: { sockets: NODE_SOCKETS, isHostDown: true } },
  ])(
    "has its idempotent requests retried on another machine, outside the retry budget ($what)",
    async ({ options }) => {
      const { proxy, send, silence } = await start({
        ...options,
        sizes: { retryShare: 0, retriesPerSecond: 0 },
      });
      const responses = Promise.all(["GET", "GET", "PUT", "GET", "POST"].map(send));
      await silence(5);
      expect(await responses).toEqual([200, 200, 200, 200, 502]);
      expect(proxy.connectFailures).toContainEqual({ machineId: "m0", code: "ECONNREFUSED" });
      expect(proxy.outlierFailures).toContain("m0");
      expect(proxy.finished.find(({ status }) => status === 502)).toMatchObject({
        cause: "HOST_SILENT",
        retrySkipped: "not-idempotent",
      });
    },
  );

  test.each([{ hasHttp2Upstreams: false }, { hasHttp2Upstreams: true }])(
    "gets its idempotent requests again if it accepts new connections (%o)",
    async (options) => {
      const server = options.hasHttp2Upstreams ? createHttp2Server() : createHttpServer();
      const methods: string[] = [];
      server.on("request", ({ method }: { method: string }, response: ServerResponse) => {
        if (methods.includes(method)) response.end();
        methods.push(method);
      });
      server.on("connection", (socket: Socket) => stack.defer(() => void socket.destroy()));
      await once(server.listen(0, "127.0.0.1"), "listening");
      stack.defer(() => void server.close());
      const ports = [(server.address() as AddressInfo).port];
      const proxy = await stack.proxy({ ...options, ports, sockets: UNACKNOWLEDGED });
      const send = async (method: string): Promise<number> =>
        (await fetch(`http://127.0.0.1:${proxy.port}/`, { method })).status;
      expect(await Promise.all(["DELETE", "POST", "GET"].map(send))).toEqual([200, 502, 200]);
      expect(methods.slice(3)).toEqual(["GET", "DELETE"]);
      expect(proxy.finished.find(({ status }) => status === 502)?.cause).toBe("CONNECTION_SILENT");
    },
  );

  test.each([{ hasHttp2Upstreams: false }, { hasHttp2Upstreams: true }])(
    "can finish a response that had begun, after another request was aborted (%o)",
    async (options) => {
      const started = await start({ ...options, sockets: UNACKNOWLEDGED }, { isOnly: true });
      const { proxy, send, silence, first } = started;
      const download = fetch(`http://127.0.0.1:${proxy.port}/`);
      const response = await first();
      response.write("begun");
      const body = (await download).text();
      const aborted = send("POST");
      await silence(2);
      expect(await aborted).toBe(502);
      expect(proxy.finished.find(({ status }) => status === 502)?.cause).toBe("HOST_SILENT");
      response.end(" and ended");
      expect(await body).toBe("begun and ended");
    },
  );

  test("is probed and avoided even if its clients give up first", async () => {
    const { proxy, silence } = await start({ sockets: UNACKNOWLEDGED });
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nhost: a.test\r\n\r\n");
    await silence(1);
    await new Promise((resolve) => setTimeout(resolve, 100));
    client.socket.resetAndDestroy();
    await expect.poll(() => proxy.connectFailures.length, { timeout: 60_000 }).toBeGreaterThan(0);
  });

  test("gets a POST for another of its services on a new connection instead of a pooled one", async () => {
    const port = await stack.http((request, response) =>
      request.resume().on("end", () => response.end()),
    );
    const proxy = await stack.proxy({ ports: [port], nodeId: "worker-1" });
    const client = await stack.client(proxy);
    const post = async (): Promise<void> => {
      client.write("POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 1\r\n\r\nx");
      expect((await client.response()).status).toBe(200);
      await proxy.idle();
    };
    await post();
    const { stats, suspectHosts } = proxy.engine.pool;
    suspectHosts.suspect({ key: "neighbour", host: "127.0.0.1", nodeId: "worker-1" }, Infinity);
    await post();
    expect(stats.reused).toBe(0);
    await post();
    expect(stats.reused).toBe(1);
  });

  test("becomes suspect for its other services when one service is probed", async () => {
    const { proxy, silence } = await start({ sockets: UNACKNOWLEDGED, nodeId: "worker-1" });
    (await stack.client(proxy)).write("POST / HTTP/1.1\r\nhost: a.test\r\n\r\n");
    await silence(1);
    const isSuspect = () =>
      proxy.engine.pool.suspectHosts.has({ key: "other", host: "127.0.0.1", nodeId: "worker-1" });
    await expect.poll(isSuspect, { timeout: 60_000 }).toBe(true);
  });

  test("keeps its emulated distance when a probe succeeds", async () => {
    const port = await stack.http(() => undefined);
    const delay = { oneWayDelayMs: () => 50 };
    const proxy = await stack.proxy({ ports: [port], isHostDown: true, delay });
    (await stack.client(proxy)).write("GET / HTTP/1.1\r\nhost: a.test\r\n\r\n");
    // The first sample is from the request's connection, and the others are from probes.
    await expect.poll(() => proxy.connectRtts.length, { timeout: 60_000 }).toBeGreaterThan(1);
    expect(proxy.connectRtts[1]).toBeGreaterThanOrEqual(100);
  });

  test("is distinguished from a slow machine that does not read, which is neither probed nor aborted", async () => {
    const sockets: Socket[] = [];
    const port = await stack.raw((socket) => {
      sockets.push(socket.pause());
      setTimeout(() => socket.write("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"), 6_000);
    });
    const proxy = await stack.proxy({ ports: [port], sockets: TEST_SOCKETS });
    const client = await stack.client(proxy);
    client.write("PUT / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 20000000\r\n\r\n");
    client.write(Buffer.alloc(20_000_000));
    expect([(await client.response()).status, sockets.length]).toEqual([200, 1]);
  });
});

test.concurrent.each([
  { isHostDown: true, canOriginFailOver: true, status: 504 },
  { isHostDown: true, canOriginFailOver: false, status: 200 },
  { isHostDown: false, canOriginFailOver: true, status: 200 },
])(
  "one connect timeout gives $status if isHostDown is $isHostDown and canOriginFailOver is $canOriginFailOver",
  async ({ status, ...options }) => {
    const port = await stack.http((_request, response) => response.end());
    let dials = 0;
    const delay = { oneWayDelayMs: () => (dials++ === 0 ? 600_000 : 0) };
    const times = { connectMs: 50, connectTotalMs: 600_000 };
    const proxy = await stack.proxy({ ...options, ports: [port], delay, times });
    expect((await fetch(`http://127.0.0.1:${proxy.port}/`)).status).toBe(status);
  },
);

describe("when probes fail but the connection has not been aborted yet", () => {
  test.each([
    { what: "HTTP/1.1", options: {}, status: 200 },
    { what: "HTTP/2", options: { hasHttp2Upstreams: true }, status: 200 },
    { what: "returned to the first edge", options: AT_GATEWAY, isOnly: true, status: 504 },
  ])(
    "a GET leaves the machine, and a PUT and a POST wait ($what)",
    async ({ options, isOnly, status }) => {
      const waitForInspections = preventAborts();
      const { proxy, send, silence, resume } = await start(
        { ...options, sockets: UNACKNOWLEDGED },
        { isOnly },
      );
      const [read, writes] = [send("GET"), Promise.all(["PUT", "POST"].map(send))];
      await silence(3);
      expect(await read).toBe(status);
      await waitForInspections(proxy, 2);
      resume();
      expect(await writes).toEqual([RESUMED, RESUMED]);
    },
  );

  test.each([
    { what: "the other machine is on the same host", options: SAME_HOST },
    { what: "no attempt would be left to return", options: { sizes: { attemptsMax: 2 } } },
    { what: "its app has no other machine", options: {}, isOnly: true },
  ])("a GET waits if $what", async ({ options, isOnly }) => {
    const waitForInspections = preventAborts();
    const started = await start({ ...options, sockets: UNACKNOWLEDGED }, { isOnly });
    const read = started.send("GET");
    await started.silence(1);
    await waitForInspections(started.proxy, 1);
    started.resume();
    expect(await read).toBe(RESUMED);
  });

  test("a GET that leaves does not count towards the machine's ejection", async () => {
    preventAborts();
    const { proxy, send, silence } = await start({ sockets: UNACKNOWLEDGED });
    const read = send("GET");
    await silence(1);
    expect(await read).toBe(200);
    expect(proxy.outlierFailures).toEqual([]);
  });

  test("a GET returns to the machine that it left if the other one refuses connections", async () => {
    preventAborts();
    const { proxy, port, send, silence } = await start({ sockets: UNACKNOWLEDGED });
    proxy.setPorts([port, port]);
    const read = send("GET");
    await silence(1);
    expect(await read).toBe(502);
    expect(proxy.attempts).toEqual(["reset-before-response", "connect-failed", "connect-failed"]);
  });

  test("only as many GETs leave as the retry budget allows", async () => {
    const waitForInspections = preventAborts();
    // An empty allowance still permits one retry.
    const sizes = { retryShare: 0, retriesPerSecond: 0 };
    const { proxy, send, silence, resume } = await start({ sizes, sockets: UNACKNOWLEDGED });
    const reads = ["GET", "GET", "GET"].map(send);
    await silence(3);
    await Promise.race(reads);
    await waitForInspections(proxy, 2);
    resume();
    expect((await Promise.all(reads)).toSorted((a, b) => a - b)).toEqual([200, RESUMED, RESUMED]);
  });

  /** Returns a function that waits until some connections have been inspected after a failed probe. */
  function preventAborts(): (proxy: TestProxy, connections: number) => Promise<void> {
    const isDead = vi.spyOn(PathProbes.prototype, "isDead").mockReturnValue(false);
    onTestFinished(() => isDead.mockRestore());
    return async ({ connectFailures }, connections) => {
      await expect.poll(() => connectFailures.length, { timeout: 60_000 }).toBeGreaterThan(0);
      const target = isDead.mock.calls.length + 2 * connections;
      await expect
        .poll(() => isDead.mock.calls.length, { timeout: 60_000 })
        .toBeGreaterThan(target);
    };
  }
});

test("a request whose machine dies after the time for connecting has passed is retried on another", async () => {
  const server = createHttpServer(({ socket, url }, response) => {
    if (url === "/") return void response.end();
    // The retry dials this machine once more, and that failure must not be the last attempt.
    setTimeout(() => server.close() && socket.resetAndDestroy(), 2_200);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const healthy = await stack.http((_request, response) => response.end("healthy"));
  const ports = [(server.address() as AddressInfo).port, healthy];
  const proxy = await stack.proxy({ ports, times: { connectMs: 2_000, connectTotalMs: 2_000 } });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nhost: a.test\r\n\r\nGET /late HTTP/1.1\r\nhost: a.test\r\n\r\n");
  await client.response();
  expect((await client.response()).body).toBe("healthy");
});

/** Starts a proxy with a machine that does not respond and, unless `isOnly` is set, a healthy one. */
async function start(
  options: Omit<TestProxyOptions, "ports">,
  { isOnly = false }: { readonly isOnly?: boolean | undefined } = {},
) {
  const isHttp2 = options.hasHttp2Upstreams === true;
  const server = isHttp2 ? createHttp2Server() : createHttpServer();
  const waiting: ServerResponse[] = [];
  server.on("request", (_request, response: ServerResponse) => waiting.push(response));
  server.on("connection", (socket: Socket) => stack.defer(() => void socket.destroy()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const healthy = isHttp2
    ? (await http2Machine(stack, (stream) => stream.resume().respond({}, { endStream: true }))).port
    : await stack.http((request, response) => request.resume().on("end", () => response.end()));
  const { port } = server.address() as AddressInfo;
  const proxy = await stack.proxy({ ...options, ports: isOnly ? [port] : [port, healthy] });
  return {
    proxy,
    port,
    send: async (method: string): Promise<number> => {
      const body = method === "GET" ? null : "body";
      return (await fetch(`http://127.0.0.1:${proxy.port}/`, { method, body })).status;
    },
    first: async (): Promise<ServerResponse> => {
      if (waiting.length === 0) await once(server, "request");
      return waiting[0] as ServerResponse;
    },
    /** Makes probes fail once this many requests have arrived. Their connections stay open. */
    silence: async (count: number): Promise<void> => {
      while (waiting.length < count) await once(server, "request");
      // The `close` of an HTTP/2 server would also send GOAWAY.
      Server.prototype.close.call(server);
    },
    resume: (): void => {
      for (const response of waiting) response.writeHead(RESUMED).end();
    },
  };
}

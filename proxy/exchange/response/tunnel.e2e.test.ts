/**
 * Tests tunnels on real sockets, with the `ws` library on both sides of the proxy, including during
 * a drain. The tests advance the engine's clock instead of waiting.
 */
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import { createServer as createTcpServer, type AddressInfo, type Socket } from "node:net";
import { afterEach, expect, test } from "vitest";
import { WebSocket, WebSocketServer } from "ws";

import type { TestProxy } from "../../testing/test-proxy.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { dial } from "../../upstream/dial.ts";

const stack = new TestStack();

afterEach(() => stack.close());

test("WebSocket messages of all sizes and types are relayed, including fragmented and compressed ones", async () => {
  for (const perMessageDeflate of [false, true]) {
    const { client } = await connected({ perMessageDeflate });
    const sizes = [0, 1, 125, 126, 127, 65_535, 65_536, 1_000_000];
    for (const size of sizes) {
      for (const isBinary of [true, false]) {
        const echoed = once(client, "message");
        client.send(isBinary ? Buffer.alloc(size, 7) : "é".repeat(size), { binary: isBinary });
        const [bytes, isEchoBinary] = (await echoed) as [Buffer, boolean];
        expect(isEchoBinary).toBe(isBinary);
        expect(bytes.equals(isBinary ? Buffer.alloc(size, 7) : Buffer.from("é".repeat(size)))).toBe(
          true,
        );
      }
    }
    const echoed = once(client, "message");
    for (let part = 0; part < 10; part += 1) client.send("part", { fin: part === 9 });
    expect(String(((await echoed) as [Buffer])[0])).toBe("part".repeat(10));
  }
});

test("pings are relayed, and so are close codes from either side", async () => {
  const one = await connected({});
  const pong = once(one.client, "pong");
  one.client.ping("still there?");
  expect(String(((await pong) as [Buffer])[0])).toBe("still there?");
  const heard = once(one.served, "close");
  one.client.close(4_001, "bye");
  expect(await heard).toEqual([4_001, Buffer.from("bye")]);
  await one.proxy.idle();
  expect(one.proxy.finished[0]).toMatchObject({ status: 101, errorCode: "" });
  const two = await connected({});
  const closeEvent = once(two.client, "close");
  two.served.close(4_002);
  expect(((await closeEvent) as [number])[0]).toBe(4_002);
});

test("a drain closes a WebSocket with 1001 for both the client and the machine", async () => {
  const { proxy, client, served } = await connected({});
  const echoed = once(client, "message");
  client.send("before");
  await echoed;
  const closeEvent = once(client, "close");
  const heard = once(served, "close");
  const drained = proxy.listener.drain(30_000);
  expect(((await closeEvent) as [number])[0]).toBe(1_001);
  expect(((await heard) as [number])[0]).toBe(1_001);
  expect(await drained).toBe(0);
});

test("a WebSocket is closed with 1001 if its host announces a stop during the handshake", async () => {
  let announceStop = (): void => undefined;
  const verifyClient = (): boolean => {
    announceStop();
    return true;
  };
  const server = new WebSocketServer({ host: "127.0.0.1", port: 0, verifyClient });
  stack.defer(() => server.close());
  await once(server, "listening");
  const proxy = await stack.proxy({
    ports: [(server.address() as AddressInfo).port],
    hosts: {
      probeSession: () => null,
      firstHopOf: (upstream) => upstream,
      dial: (_upstream, options, events) => {
        announceStop = events.onDraining;
        events.onSocket(dial(options));
      },
    },
  });
  const [code] = await once(new WebSocket(`ws://127.0.0.1:${proxy.port}`), "close");
  expect(code).toBe(1_001);
});

test("a drain waits for the end of the current frame before sending the close frame", async () => {
  const upgraded = Promise.withResolvers<Socket>();
  const port = await stack.raw((socket) => {
    socket.once("data", () => {
      socket.write(
        "HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: WebSocket\r\n\r\n\x82\x05he",
      );
      upgraded.resolve(socket);
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  const client = await stack.client(proxy);
  client.write("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n");
  await client.until("he");
  const drained = proxy.listener.drain(30_000);
  const machine = await upgraded.promise;
  machine.write("llo\x81\x03and");
  // Expect the rest of the frame, then the edge's close frame (1001 = 0x03e9), and none of the next
  // frame.
  expect(await client.until("\x02\x03")).toBe("llo\x88\x02\x03");
  // A client that ignores the close frame is disconnected after a timeout.
  proxy.engine.tick(performance.now() + 5_200);
  await client.broken();
  expect(await drained).toBe(0);
});

test("the record of a tunnel counts every byte in both directions", async () => {
  const switching = "HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
  const port = await stack.raw((socket) => {
    socket.once("data", () => {
      socket.write(switching);
      socket.on("data", (bytes) => socket.write(`${String(bytes)}!`));
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  for (const messageCount of [0, 5]) {
    const client = await stack.client(proxy);
    client.write("GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
    await client.response();
    for (let at = 0; at < messageCount; at += 1) {
      client.write("ping");
      await client.until("!");
      if (at === 2) proxy.engine.tick(performance.now());
    }
    client.socket.resetAndDestroy();
    await proxy.idle();
  }
  const [silent, used] = proxy.finished;
  expect(used!.bytesIn - silent!.bytesIn).toBe(20);
  expect(used!.bytesOut - silent!.bytesOut).toBe(25);
});

test("an idle tunnel is closed after its timeout, which restarts with each byte", async () => {
  const { proxy, client } = await connected({});
  const closed = once(client, "close");
  const startedMs = performance.now();
  proxy.engine.tick(startedMs + 599_000);
  const echoed = once(client, "message");
  client.send("still there");
  await echoed;
  proxy.engine.tick(startedMs + 601_000);
  expect(client.readyState).toBe(WebSocket.OPEN);
  proxy.engine.tick(startedMs + 1_300_000);
  expect(((await closed) as [number])[0]).toBe(1_006);
});

test.each([
  ["websocket", "it is closed"],
  ["tcp", "it stays open"],
])(
  "when the client of a %s tunnel half-closes and the tunnel goes idle, %s",
  async (protocol, _what) => {
    const server = createTcpServer({ allowHalfOpen: true }, (socket) => {
      socket.once("data", () => {
        socket.write(`HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`);
      });
      // The machine receives the FIN but keeps its side open.
      socket.on("end", () => ended.resolve(socket));
      socket.on("error", () => undefined);
    });
    const ended = Promise.withResolvers<Socket>();
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    stack.defer(() => void server.close());
    const proxy = await stack.proxy({ ports: [(server.address() as AddressInfo).port] });
    const client = await stack.client(proxy);
    client.write(
      `GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: ${protocol}\r\n\r\n`,
    );
    expect((await client.response()).status).toBe(101);
    client.socket.end();
    const socket = await ended.promise;
    proxy.engine.tick(performance.now() + 30_000);
    if (protocol === "websocket") await client.broken();
    else {
      socket.end("output");
      expect(String(await client.ended())).toBe("output");
    }
    await proxy.idle();
  },
);

test("a 101 that arrives before the request body is complete is rejected with 502", async () => {
  const port = await stack.raw((socket) => {
    socket.once("data", () => {
      socket.write("HTTP/1.1 101 Go\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n");
    });
  });
  const proxy = await stack.proxy({ ports: [port] });
  const client = await stack.client(proxy);
  client.write(
    "POST / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
      "Content-Length: 30\r\n\r\nGET /smuggled",
  );
  const response = await client.response();
  expect(response.status).toBe(502);
  await proxy.idle();
  expect(proxy.finished[0]).toMatchObject({ cause: "STATUS_SWITCH" });
});

test("during the first phase of a graceful shutdown, new requests are served with Connection: close", async () => {
  const port = await stack.http((_request, response) => response.end("x"));
  const proxy = await stack.proxy({ ports: [port] });
  const idle = await stack.client(proxy);
  idle.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
  expect((await idle.response()).headers.has("connection")).toBe(false);
  proxy.engine.startDraining();
  for (const client of [idle, await stack.client(proxy)]) {
    client.write("GET / HTTP/1.1\r\nHost: a\r\n\r\n");
    expect((await client.response()).headers.get("connection")).toBe("close");
    client.socket.end();
  }
  expect(await proxy.listener.drain(30_000)).toBe(0);
});

interface Parties {
  readonly proxy: TestProxy;
  readonly client: WebSocket;
  /** The machine's end of the WebSocket. */
  readonly served: WebSocket;
}

/** Connects a WebSocket client to an echo server through a proxy. */
async function connected(options: { perMessageDeflate?: boolean }): Promise<Parties> {
  const server: Server = createServer();
  const sockets = new WebSocketServer({ server, ...options });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  stack.defer(async () => {
    for (const socket of sockets.clients) socket.terminate();
    server.closeAllConnections();
    server.close();
    await once(server, "close");
  });
  sockets.on("connection", (socket) => {
    socket.on("message", (bytes, isBinary) => socket.send(bytes as Buffer, { binary: isBinary }));
  });
  const accepted = once(sockets, "connection");
  const proxy = await stack.proxy({ ports: [(server.address() as AddressInfo).port] });
  const client = new WebSocket(`ws://127.0.0.1:${proxy.port}/chat`, options);
  stack.defer(() => client.terminate());
  const [[served]] = (await Promise.all([accepted, once(client, "open")])) as [
    [WebSocket],
    unknown,
  ];
  return { proxy, client, served };
}

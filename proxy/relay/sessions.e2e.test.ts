/** Tests how the streams of relay sessions behave under load, during faults and during a drain. */
import { once } from "node:events";
import { connect as connectHttp2 } from "node:http2";
import type { Socket } from "node:net";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { queryObjects } from "node:v8";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { RELAY_WINDOW_BYTES } from "../http2/window-lease.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { HostSession } from "./host/host-session.ts";
import { RELAY_SERVER_NAME, requestTextOf } from "./protocol.ts";
import { type RelaySetup, setUpRelay } from "./relay-fixture.ts";
import { StreamHandle } from "./stream-handle.ts";

let platform: Platform;
beforeAll(async () => {
  platform = await Platform.create();
  await platform.add("worker");
  await platform.add("tenant", "--role=restricted", "--name=tenant");
});
afterAll(() => platform[Symbol.asyncDispose]());

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("with $name sockets", (sockets) => {
  const setUp = (setup?: RelaySetup) => setUpRelay(platform, sockets, setup);

  test("a burst of connections succeeds with a few handshakes", async () => {
    const { open, counts } = await setUp();
    const links = await Promise.all(Array.from({ length: 300 }, () => open()));
    const replies = await Promise.all(links.map((link, at) => link.exchange(`${at}`)));
    expect(replies).toEqual(links.map((_link, at) => `${at}`));
    expect(counts.relay).toBeLessThanOrEqual(4);
  });

  test("an open session does not retain the buffer of its ClientHello", async () => {
    const hellos: WeakRef<Buffer>[] = [];
    const create = sockets.createTlsServer.bind(sockets);
    const spy = vi.spyOn(sockets, "createTlsServer").mockImplementation((settings) => {
      const server = create(settings);
      const secure = server.secure.bind(server);
      server.secure = (handle, first, handshake) => {
        hellos.push(new WeakRef(first));
        return secure(handle, first, handshake);
      };
      return server;
    });
    onTestFinished(() => spy.mockRestore());
    const link = await (await setUp()).open();
    const [hello] = hellos;
    expect(await link.exchange("hi")).toBe("hi");
    // The query collects all garbage.
    queryObjects(HostSession, { format: "count" });
    expect(hello).toBeDefined();
    expect(hello?.deref()).toBeUndefined();
  });

  test("a reader that has paused stops its service, but no other stream of the session", async () => {
    let source: Socket | undefined;
    const { open } = await setUp({
      app: (socket) => (source === undefined ? (source = socket).end(LARGE) : socket.pipe(socket)),
    });
    const slow = await open();
    slow.connection.pause();
    const other = await open();
    expect(other.connection.fd).toBe(slow.connection.fd);
    for (let round = 0; round < 200; round += 1) expect(await other.exchange("hi")).toBe("hi");
    expect(source?.writableLength).toBeGreaterThan(0);
    slow.connection.resume();
    expect(await slow.ending).toBe("end");
    expect(Buffer.concat(slow.received).equals(LARGE)).toBe(true);
  });

  test("a service that has half-closed still receives bytes", async () => {
    const upload = Promise.withResolvers<string>();
    const { open } = await setUp({ app: (socket) => upload.resolve(text(socket.end("bye"))) });
    const link = await open();
    link.connection.allowsHalfOpen = true;
    expect(await link.ending).toBe("end");
    link.connection.write(Buffer.from("last words"));
    link.connection.end();
    expect(await upload.promise).toBe("last words");
  });

  test("a service's reset follows the bytes that a paused reader has not read yet", async () => {
    const { open, counts } = await setUp({
      app: (socket) =>
        socket.on("data", (bytes) =>
          String(bytes) === "reset" ? socket.resetAndDestroy() : socket.write(bytes),
        ),
    });
    const [link, other] = [await open(), await open()];
    link.connection.pause();
    link.connection.write(Buffer.from("response"));
    for (const round of ["1", "2"]) await other.exchange(round);
    link.connection.write(Buffer.from("reset"));
    await untilTrue(() => counts.openInApp === 1);
    for (const round of ["1", "2"]) await other.exchange(round);
    link.connection.resume();
    expect(await link.ending).toBe("ECONNRESET");
    expect(link.received.join("")).toBe("response");
  });

  test("a session that is truncated resets its streams, and the next connection succeeds", async () => {
    const { open, path, counts } = await setUp({ hasFaultyPath: true });
    const link = await open();
    await link.exchange("partial");
    path.truncate();
    expect(await link.ending).toBe("ECONNRESET");
    await untilTrue(() => counts.openInApp === 0);
    expect(await (await open()).exchange("again")).toBe("again");
  });

  test("aborted downloads and uploads leave no stream, connection or window behind", async () => {
    const { open, countOpenSessions, metrics, windows } = await setUp({
      host: "tenant",
      app: (socket) => socket.write(LARGE),
    });
    const links = await Promise.all(Array.from({ length: 4 }, () => open()));
    for (const { connection } of links) connection.write(LARGE.subarray(0, 16_000_000));
    await untilTrue(() => links.every(({ received }) => received.length > 20));
    const survivor = await open();
    for (const { connection } of links) connection.destroy();
    await untilTrue(() => survivor.received.length > 200);
    survivor.connection.destroy();
    // The gauge counts sessions and streams. On a busy computer, the edge may have replaced a slow session.
    await untilTrue(() => metrics.value("patina_relay_connections") === countOpenSessions());
    expect(windows.total.count).toBe(0);
  });

  test("draining again and again loses no connection", async () => {
    const { open, relay } = await setUp();
    let drainCount = 0;
    const replies = new Set<string>();
    const isDraining = (): boolean => drainCount < 10;
    const clients = Array.from({ length: 8 }, async () => {
      while (isDraining()) {
        const { exchange, connection } = await open();
        replies.add(await exchange("ok"));
        connection.destroy();
      }
    });
    for (; drainCount < 10; drainCount += 1) {
      (await open()).connection.destroy();
      await relay.drain(600_000);
    }
    await Promise.all(clients);
    expect(replies).toEqual(new Set(["ok"]));
  });

  test("a new connection leaves a silent session, whose streams continue when it recovers", async () => {
    const { open, path } = await setUp({ hasFaultyPath: true });
    const old = await open();
    const thaw = path.freeze();
    expect(await (await open()).exchange("new")).toBe("new");
    expect(old.connection.isRetired).toBe(true);
    thaw();
    expect(await old.exchange("old")).toBe("old");
  });
});

const setUp = (setup?: RelaySetup) => setUpRelay(platform, TEST_SOCKETS, setup);

test("apps and tunnels get separate sessions up to a limit, and share them beyond it", async () => {
  const { open, publish, counts } = await setUp();
  const links = [await open(), await open({ isTunnel: true })];
  for (let app = 0; app < 30; app += 1) {
    publish(`m${app}`, `app${app}`);
    links.push(await open({ appId: `app${app}` }));
  }
  const descriptors = links.map(({ connection }) => connection.fd);
  expect(new Set(descriptors.slice(0, 16)).size).toBe(16);
  expect(descriptors.slice(2)).not.toContain(descriptors[1]);
  expect(counts.relay).toBe(16);
  for (const link of links) expect(await link.exchange("hi")).toBe("hi");
});

test("a session that has lost its last tunnel is shared with requests, but not with other tunnels", async () => {
  const { open, publish } = await setUp();
  const openFor = (appId: string, isTunnel: boolean) => {
    publish(`machine-${appId}`, appId);
    return open({ appId, isTunnel });
  };
  const tunnels = [];
  for (let app = 0; app < 16; app += 1) tunnels.push(await openFor(`tunnel${app}`, true));
  // Every session has a tunnel, so this request must share one.
  const { fd } = (await openFor("first", false)).connection;
  tunnels.find(({ connection }) => connection.fd === fd)?.connection.destroy();
  await new Promise(setImmediate);
  for (const appId of ["second", "third"])
    expect((await openFor(appId, false)).connection.fd).toBe(fd);
  for (let app = 16; app < 48; app += 1)
    expect((await openFor(`tunnel${app}`, true)).connection.fd).not.toBe(fd);
});

test("a session that downloads keep congested gets no more streams, and finishes them", async () => {
  const sources: Socket[] = [];
  const { open, path } = await setUp({ hasFaultyPath: true, app: (one) => sources.push(one) });
  const links = await Promise.all(Array.from({ length: 64 }, () => open()));
  await untilTrue(() => sources.length === links.length);
  const leave = vi.spyOn(HostSession.prototype, "leave");
  onTestFinished(() => leave.mockRestore());
  const thaw = path.freeze();
  for (const source of sources) source.end(LARGE.subarray(0, 300_000));
  await untilTrue(() => leave.mock.calls.length > 0);
  thaw();
  for (const { ending, received } of links) {
    expect(await ending).toBe("end");
    expect(Buffer.concat(received)).toHaveLength(300_000);
  }
  expect(links.some(({ connection }) => connection.isRetired)).toBe(true);
});

test("aborting a request on a silent host leaves the other streams of its session open", async () => {
  const { open, path } = await setUp({ hasFaultyPath: true });
  const [request, download] = [await open(), await open()];
  expect(download.connection.fd).toBe(request.connection.fd);
  const thaw = path.freeze();
  request.connection.abort(false);
  expect(await request.ending).toBe("HOST_SILENT");
  thaw();
  expect(await download.exchange("hi")).toBe("hi");
});

test("without window memory, a paused stream holds a small window, and still finishes", async () => {
  const body = LARGE.subarray(0, 1_000_000);
  const { open, windows } = await setUp({
    app: (socket) => socket.once("data", (bytes) => socket.end(bytes.length > 1 ? body : "!")),
  });
  vi.spyOn(windows, "take").mockReturnValue(false);
  const received = vi.spyOn(StreamHandle.prototype, "dataReceived");
  onTestFinished(() => received.mockRestore());
  const link = await open();
  link.connection.pause();
  link.connection.write(Buffer.from("download"));
  for (let round = 0; round < 20; round += 1) await (await open()).exchange("?");
  const sizes = (received.mock.contexts as StreamHandle[])
    .filter(({ stream }) => stream.receiveWindow.size === RELAY_WINDOW_BYTES)
    .map(({ passedBytes }) => passedBytes);
  expect(Math.max(...sizes)).toBe("download".length + RELAY_WINDOW_BYTES);
  link.connection.resume();
  expect(await link.ending).toBe("end");
  expect(Buffer.concat(link.received).equals(body)).toBe(true);
});

test("a restricted host's session survives the late frames of many cancelled streams", async () => {
  const sources: Socket[] = [];
  const { open, path } = await setUp({
    host: "tenant",
    hasFaultyPath: true,
    app: (socket) => sources.push(socket.pipe(socket)),
  });
  const [link, ...others] = await Promise.all(Array.from({ length: 1_200 }, () => open()));
  await untilTrue(() => sources.length === 1_200);
  const thaw = path.freeze();
  await Promise.all(sources.slice(1).map((source) => once(source.unpipe().end("late"), "finish")));
  for (const { connection } of others) connection.destroy();
  await sleep(50);
  thaw();
  expect(await link!.exchange("hi")).toBe("hi");
});

test("a drain ends tunnels only once the host is stopping", async () => {
  const { open, relay } = await setUp();
  const link = await open({ isTunnel: true });
  const upgraded = relay.drain(3_600_000);
  await untilTrue(() => link.connection.isRetired);
  expect(await link.exchange("hi")).toBe("hi");
  expect(link.relayDraining).not.toHaveBeenCalled();
  link.relayDraining.mockImplementation(() => link.connection.destroy());
  await Promise.all([upgraded, relay.drain(3_600_000, { isStopping: true })]);
  expect(link.relayDraining).toHaveBeenCalledOnce();
});

test("a tunnel that opens after its host has announced a stop is notified too", async () => {
  const { open, relay } = await setUp();
  const find = relay.services.find.bind(relay.services);
  vi.spyOn(relay.services, "find").mockImplementation((request, then) => {
    void relay.drain(3_600_000, { isStopping: true });
    find(request, then);
  });
  const link = await open({ isTunnel: true });
  expect(link.result).toBe("connected");
  expect(link.relayDraining).toHaveBeenCalledOnce();
  link.connection.destroy();
});

test("a drain resets the streams that are open at its deadline, even if the edge is silent", async () => {
  const { open, relay, path, counts } = await setUp({ hasFaultyPath: true });
  const link = await open();
  const thaw = path.freeze();
  await relay.drain(10);
  await untilTrue(() => counts.openInApp === 0);
  thaw();
  expect(await link.ending).toBe("ECONNRESET");
});

test("an edge closes an open session whose host's certificate has expired", async () => {
  const { open } = await setUp();
  const link = await open();
  passExpiry();
  expect((await open()).result).toBe("RELAY_IDENTITY");
  expect(await link.ending).toBe("ECONNRESET");
});

test("Node's HTTP/2 client can use a session, until its certificate has expired", async () => {
  const { address, service, counts } = await setUp();
  const client = connectHttp2(`https://${address.host}:${address.port}`, {
    servername: RELAY_SERVER_NAME,
    cert: platform.read("first", "tls/client.pem"),
    key: platform.read("first", "tls/host.key"),
    rejectUnauthorized: false,
  });
  onTestFinished(() => client.destroy());
  const closed = new Promise((resolve) => client.on("error", resolve).on("close", resolve));
  const request = (appId: string) =>
    client.request({
      ":method": "CONNECT",
      ":authority": `${RELAY_SERVER_NAME}:443`,
      "patina-service": requestTextOf({ ...service, appId }),
    });
  expect(await text(request("shop").end("hello"))).toBe("hello");
  const [headers] = await once(request("bank"), "response");
  expect(headers).toMatchObject({ ":status": 502, "patina-status": "RELAY_NOT_PUBLISHED" });
  passExpiry();
  request("shop").on("error", () => client.destroy());
  await closed;
  expect(counts.app).toBe(1);
});

function passExpiry(): void {
  const clock = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
  onTestFinished(() => clock.mockRestore());
}

/** More than the windows and all socket buffers on the path can hold. */
const LARGE = Buffer.alloc(64_000_000, "0123456789abcdefg");

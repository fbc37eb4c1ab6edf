/** Tests the sessions of outbound-only hosts, during faults and upgrades and with a misbehaving host. */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { connect, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { connect as connectTls } from "node:tls";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { until } from "#tests/support/request-fixture.ts";
import { FRAME, PREFACE } from "../../http2/core/frames.ts";
import { NODE_SOCKETS } from "../../sockets/node-sockets.ts";
import { TEST_SOCKETS } from "../../testing/test-sockets.ts";
import { ConnectionWatch, PathMonitor } from "../../upstream/path-monitor.ts";
import { OUTBOUND_SERVER_NAME } from "../protocol.ts";
import { listen } from "../relay-fixture.ts";
import type { RelayPeers } from "../relay-peers.ts";
import { connectToHost, isHostSending, listHostSessions, probeHost } from "./hub-client.ts";
import { setUpOutbound } from "./outbound-fixture.ts";
import { probeOutbound } from "./outbound-probe.ts";

let platform: Platform;
beforeAll(async () => {
  platform = await Platform.create();
  await platform.add("worker");
  await platform.add("home", "--role=restricted", "--name=home");
});
afterAll(() => platform[Symbol.asyncDispose]());

const setUp = () => setUpOutbound(platform, TEST_SOCKETS);
const LARGE = randomBytes(24 * 2 ** 20);

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("with $name sockets", (sockets) => {
  test("a connection waits for its host, and then carries bytes and a half-close both ways", async () => {
    const { open, startHost } = await setUpOutbound(platform, sockets);
    const opening = open({ isTunnel: true });
    const host = startHost();
    const { result, connection, ending, received } = await opening;
    expect(result).toBe("connected");
    expect(host.read("outbound_connections")).toBe(1);
    connection.write(LARGE);
    connection.end();
    expect(await ending).toBe("end");
    expect(Buffer.concat(received).equals(LARGE)).toBe(true);
  });

  test("a lost session resets its connections, and the host dials again", async () => {
    const { open, startHost, path } = await setUpOutbound(platform, sockets);
    startHost();
    const link = await open();
    path.truncate();
    expect(await link.ending).toBe("ECONNRESET");
    expect(await (await open()).exchange("hi")).toBe("hi");
  });
});

test("a request that can use another machine does not wait for a host without a session", async () => {
  const { open } = await setUp();
  expect((await open({ hasAlternative: true })).result).toBe("RELAY_NO_SESSION");
});

test.each(["on", "off"] as const)(
  "an edge with relay.mode %s blames its mode for a missing session only if it is off",
  async (edgeMode) => {
    const { open, conditions } = await setUpOutbound(platform, TEST_SOCKETS, { edgeMode });
    await open({ hasAlternative: true });
    const blamed = conditions.messages().map((text) => text.includes("relay.mode"));
    expect(blamed).toEqual([edgeMode === "off"]);
  },
);

test("an edge stops reporting a missing session when the host connects, without another request", async () => {
  vi.useFakeTimers({ toFake: ["setInterval", "clearInterval"] });
  onTestFinished(() => void vi.useRealTimers());
  const { open, startHost, untilSessions, conditions } = await setUp();
  await open({ hasAlternative: true });
  expect(conditions.codes()).toEqual(["relay-unreachable"]);
  startHost();
  await untilSessions(1);
  vi.advanceTimersByTime(10_000);
  await until("the condition is cleared", () => conditions.codes().length === 0);
});

test("a paused download stops its service, but no other connection to the host", async () => {
  let source: Socket | undefined;
  const { open, startHost } = await setUpOutbound(platform, TEST_SOCKETS, {
    app: (socket) => (source === undefined ? (source = socket).end(LARGE) : socket.pipe(socket)),
  });
  startHost();
  (await open()).connection.pause();
  const other = await open();
  for (let round = 0; round < 200; round += 1) expect(await other.exchange("hi")).toBe("hi");
  expect(source?.writableLength).toBeGreaterThan(0);
});

test("a silent session fails probes and is replaced, but keeps its connections if it recovers", async () => {
  const { open, startHost, path, stateFolder, untilSessions } = await setUp();
  startHost();
  const link = await open();
  const thaw = path.freeze();
  expect(await probeHost(stateFolder, "home")).toBeNull();
  await until("a ping is overdue", () => link.connection.sharedPath!.unansweredMs!() > 0);
  await untilSessions(2);
  expect(await (await open()).exchange("new")).toBe("new");
  thaw();
  expect(await link.exchange("old")).toBe("old");
});

test("the path monitor aborts a request on a silent session, whose other connections continue", async () => {
  const { open, startHost, path, dialer } = await setUp();
  startHost();
  const [request, tunnel] = [await open(), await open({ isTunnel: true })];
  const connectFailed = vi.fn<() => void>();
  const monitor = new PathMonitor({
    sockets: TEST_SOCKETS,
    router: { connectFailed, connectRtt: () => undefined, isHostDown: () => false },
    delay: null,
    dialer,
    onUnreachable: () => undefined,
  });
  const timer = setInterval(() => monitor.tick(performance.now()), 100);
  onTestFinished(() => clearInterval(timer));
  const thaw = path.freeze();
  path.server.close();
  Object.assign(request.connection.owner!, { isAwaitingResponse: true });
  new ConnectionWatch(monitor, request.connection).expectResponse();
  expect(await request.ending).toBe("HOST_SILENT");
  expect(connectFailed).toHaveBeenCalled();
  thaw();
  expect(await tunnel.exchange("hi")).toBe("hi");
});

test("a hub reports a host as sending after data, but not after pings", async () => {
  const { open, startHost, stateFolder, untilSessions } = await setUp();
  startHost();
  await untilSessions(1);
  await probeHost(stateFolder, "home");
  expect(await isHostSending(stateFolder, "home")).toBe(false);
  (await open()).connection.write(LARGE);
  await until("the host is sending", () => isHostSending(stateFolder, "home"));
});

test("a connect to an absent host gets more time only until shortly after the edge has caught up", async () => {
  const { open, dialer, startHost } = await setUp();
  let mayBeLate = (): boolean => false;
  const opening = open({ onDial: (connection) => (mayBeLate = () => connection.mayBeLate()) });
  // The first call would return true in any case, because the hub has not replied yet.
  for (let round = 0; round < 5; round += 1) {
    expect(mayBeLate()).toBe(true);
    await sleep(20);
  }
  const realNow = performance.now.bind(performance);
  const clock = vi.spyOn(performance, "now").mockImplementation(() => realNow() - 10_000);
  dialer.expectHostsSoon();
  clock.mockRestore();
  await until("the connect gets no more time", () => !mayBeLate(), 20_000);
  startHost();
  expect((await opening).result).toBe("connected");
});

test("a host moves to the successor of an edge's hub, and its open connections continue", async () => {
  const { open, startHost, hub, startHub } = await setUp();
  startHost();
  const old = await open();
  startHub();
  const retired = hub.retire(600_000);
  await until("the connection is retired", () => old.connection.isRetired);
  const next = await open({ hasAlternative: true });
  expect(await old.exchange("old")).toBe("old");
  old.connection.destroy();
  await retired;
  hub.close();
  expect(await next.exchange("next")).toBe("next");
});

test("a host's retiring relay serves until its successor has connected", async () => {
  const { open, startHost, untilSessions } = await setUp();
  const first = startHost();
  await untilSessions(1);
  const handedOver = first.links.handOver(600_000);
  const old = await open();
  const second = startHost({ instance: "b" });
  await handedOver;
  await until("the connection is retired", () => old.connection.isRetired);
  expect(await (await open()).exchange("next")).toBe("next");
  expect(await old.exchange("old")).toBe("old");
  expect([first.read("opened_total"), second.read("opened_total")]).toEqual([1, 1]);
});

test("a host replaces its session after its credentials have been reloaded", async () => {
  const { open, startHost, untilSessions } = await setUp();
  const { tls } = startHost().peers;
  const old = await open();
  vi.spyOn(tls, "current", "get").mockReturnValue({ ...tls.current });
  await until("the connection is retired", () => old.connection.isRetired);
  expect(await old.exchange("old")).toBe("old");
  old.connection.destroy();
  await untilSessions(1);
});

test("a copy of a host gets no connection until it holds the lease", async () => {
  const { open, startHost, untilSessions, stateFolder } = await setUp();
  const original = startHost();
  await untilSessions(1);
  await listHostSessions(stateFolder, [["home", "a"]]);
  const copy = startHost({ instance: "b" });
  await until("the copy is connected", () => copy.read("outbound_connections") === 1);
  await open();
  expect([original.read("opened_total"), copy.read("opened_total")]).toEqual([1, 0]);
  await listHostSessions(stateFolder, [["home", "b"]]);
  await open({ isTunnel: true });
  expect(copy.read("opened_total")).toBe(1);
});

test("a host closes its session to an edge that has left the list", async () => {
  const { startHost, untilSessions, edge } = await setUp();
  const { links } = startHost();
  await untilSessions(1);
  links.apply({ instance: "a", edges: [] });
  await until("the session has closed", () => edge.read("outbound_connections") === 0);
});

test.each([
  ["an edge rejects a member's certificate", { host: "worker" }, "relay-rejected"],
  ["a host rejects an edge with another name", { name: "other" }, "not the relay of that edge"],
])("%s, and the host reports the missing session", async (_title, options, text) => {
  const { startHost, conditions, stateFolder } = await setUp();
  startHost(options);
  await until("the host reports it", () => conditions.codes().includes("relay-edge-unreachable"));
  expect([...conditions.events, ...conditions.messages()].join()).toContain(text);
  expect(await listHostSessions(stateFolder)).toEqual([]);
});

test("a host whose handshake gets no response reports that instead of a closed port", async () => {
  const { startHost, path, conditions } = await setUp();
  path.server.on("connection", () => path.freeze());
  const { now } = performance;
  // A faster clock skips most of three setup timeouts.
  const clock = vi.spyOn(performance, "now").mockImplementation(() => 4 * now.call(performance));
  onTestFinished(() => clock.mockRestore());
  startHost();
  await expect.poll(() => conditions.codes(), { timeout: 30_000 }).toEqual(["relay-edge-stalled"]);
});

test("a host dials through HTTPS_PROXY", async () => {
  const { open, startHost, port } = await setUp();
  const targets = new Set<string | undefined>();
  const proxy = createServer().on("connect", ({ url }, client) => {
    targets.add(url);
    const edge = connect(port, "127.0.0.1").on("error", () => client.destroy());
    client.on("error", () => edge.destroy()).write("HTTP/1.1 200 OK\r\n\r\n");
    client.pipe(edge).pipe(client);
  });
  vi.stubEnv("https_proxy", `127.0.0.1:${(await listen(proxy)).port}`).stubEnv(
    "no_proxy",
    "localhost",
  );
  onTestFinished(() => {
    vi.unstubAllEnvs();
    proxy.close();
  });
  startHost({ ip: "edge.invalid" });
  const { connection, ending, received } = await open();
  connection.write(LARGE);
  connection.end();
  expect(await ending).toBe("end");
  expect(Buffer.concat(received).equals(LARGE)).toBe(true);
  expect([...targets]).toEqual([`edge.invalid:${port}`]);
});

test("the probe distinguishes a missing session, an unpublished service and a working one", async () => {
  const { startHost, untilSessions, stateFolder, service } = await setUp();
  const route = { stateFolder, name: "home" };
  expect(await probeOutbound(route, service)).toBe("RELAY_NO_SESSION");
  startHost();
  await untilSessions(1);
  expect(await probeOutbound(route, { ...service, appId: "x" })).toBe("RELAY_NOT_PUBLISHED");
  expect(await probeOutbound(route, service)).toBeNull();
});

test.each([
  ["opens a stream", frame(FRAME.headers, 4, 2, Buffer.of(0x82))],
  ["floods it with pings", Buffer.alloc(17 * 5_000, frame(FRAME.ping, 0, 0, Buffer.alloc(8)))],
])("an edge closes the session of a host that %s", async (_title, frames) => {
  const { startHost, port } = await setUp();
  const socket = await dialRaw(startHost().peers, port);
  socket.write(Buffer.concat([frame(FRAME.settings, 0, 0, Buffer.of()), frames]));
  await until("the session has closed", () => socket.destroyed, 15_000);
});

test("an edge bounds a host's sessions, and keeps that of the lease's holder", async () => {
  const { open, startHost, port, stateFolder, edge } = await setUp();
  const { peers } = startHost();
  const link = await open();
  await listHostSessions(stateFolder, [["home", "a"]]);
  for (let count = 0; count < 30; count += 1) await dialRaw(peers, port);
  expect(await link.exchange("hi")).toBe("hi");
  expect(edge.read("outbound_connections")).toBe(24);
});

test("a hub bounds the connections that wait for a host to read", async () => {
  const { startHost, untilSessions, path, stateFolder } = await setUp();
  startHost();
  await untilSessions(1);
  const sockets: Socket[] = [];
  onTestFinished(() => sockets.forEach((one) => one.destroy()));
  while (sockets.length < 515) {
    const { socket } = (await connectToHost(stateFolder, "home"))!;
    sockets.push(socket);
    socket.write(PREFACE);
    await once(socket, "data");
  }
  path.freeze();
  for (const socket of sockets) socket.write(LARGE.subarray(0, 2 ** 19));
  const countOpen = () => sockets.filter(({ destroyed }) => !destroyed).length;
  await expect.poll(countOpen, { timeout: 20_000 }).toBe(512);
});

test("a hub works in a state directory whose path is too long for a socket", async () => {
  const setup = { stateName: "x".repeat(120) };
  const { open, startHost, untilSessions } = await setUpOutbound(platform, TEST_SOCKETS, setup);
  startHost();
  await untilSessions(1);
  expect(await (await open()).exchange("hi")).toBe("hi");
});

/** Connects with a host's certificate, and waits for the edge's first frames. */
async function dialRaw({ tls }: RelayPeers, port: number): Promise<Socket> {
  const socket = connectTls(port, "127.0.0.1", {
    secureContext: tls.current.secureContext,
    servername: OUTBOUND_SERVER_NAME,
    ALPNProtocols: ["h2"],
    rejectUnauthorized: false,
  });
  await once(socket, "data");
  return socket.on("error", () => socket.destroy()).resume();
}

function frame(type: number, flags: number, streamId: number, payload: Buffer): Buffer {
  return Buffer.of(0, 0, payload.length, type, flags, 0, 0, 0, streamId, ...payload);
}

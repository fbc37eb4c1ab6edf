/** Connects the edge's dialer to a relay in one thread, with certificates from a real signer. */
import { randomBytes, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";
import { PassThrough } from "node:stream";
import { createServer as createTlsServer } from "node:tls";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { Logger } from "#base/logger.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { Platform } from "#tests/support/enrollment-fixture.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { PeerGate } from "../removals/peer-gate.ts";
import { PEER_SEEN, PEER_SUPERSEDED, PEERS_WANTED } from "../removals/peer-topics.ts";
import { createAuthority, statementOf } from "../removals/removal-fixture.ts";
import { storeRemovals } from "../removals/removal-store.ts";
import { signRemoval } from "../removals/removal.ts";
import { NODE_SOCKETS } from "../sockets/node-sockets.ts";
import type { Sockets } from "../sockets/types.ts";
import { TEST_SOCKETS } from "../testing/test-sockets.ts";
import { ThreadBus } from "../threads/thread-bus.ts";
import { HOST_POLICIES } from "../tls/host-verifier.ts";
import type { UpstreamConnection } from "../upstream/upstream-connection.ts";
import { acceptFrom, listen, type RelaySetup, setUpRelay } from "./relay-fixture.ts";

let platform: Platform;
beforeAll(async () => {
  platform = await Platform.create();
  await platform.add("worker");
  await platform.add("other");
  await platform.add("tenant", "--role=restricted", "--name=tenant");
  await platform.succeed("foreign", "init", "--addr=127.0.0.1", "--name=foreign");
});
afterAll(() => platform[Symbol.asyncDispose]());

describe.each([...new Set([TEST_SOCKETS, NODE_SOCKETS])])("with $name sockets", (sockets) => {
  test.each(["worker", "tenant"])(
    "the relay of %s copies bytes both ways, and passes a half-close on",
    async (host) => {
      const { open } = await setUp(sockets, {
        host,
        app: (socket) => socket.pipe(socket).write("hello"),
      });
      const link = await open();
      const bytes = randomBytes(12_000_000);
      link.connection.write(bytes);
      link.connection.end();
      expect(await link.ending).toBe("end");
      expect(
        Buffer.concat(link.received).equals(Buffer.concat([Buffer.from("hello"), bytes])),
      ).toBe(true);
    },
  );

  test("a stream copies a write that has to wait, so the caller can reuse its buffer", async () => {
    const link = await (await setUp(sockets, {})).open();
    const bytes = Buffer.alloc(262_144, "a");
    link.connection.write(bytes);
    expect(link.connection).toMatchObject({ isCongested: true, copiesWrites: true });
    bytes.fill("b");
    link.connection.end();
    expect(await link.ending).toBe("end");
    expect(Buffer.concat(link.received).equals(bytes.fill("a"))).toBe(true);
  });

  test("a service with TLS has its own verified handshake inside the relay's", async () => {
    const [cert, key] = ["server.pem", "host.key"].map((file) =>
      platform.read("other", `tls/${file}`),
    );
    const server = createTlsServer({ cert, key }, (socket) => socket.pipe(socket));
    const { open } = await setUp(sockets, { app: (socket) => server.emit("connection", socket) });
    const link = await open({ isTls: true });
    link.connection.write(Buffer.alloc(3_000_000));
    await untilTrue(() => Buffer.concat(link.received).length === 3_000_000);
    expect((await open({ isTls: true, serverName: "wrong.test" })).result).toBe(
      "ERR_TLS_CERT_ALTNAME_INVALID",
    );
  });

  test.each([
    ["another host has the address", { host: "other", name: "worker" }, "RELAY_IDENTITY"],
    ["a restricted host has the address", { host: "tenant", name: "worker" }, "RELAY_IDENTITY"],
    ["the host is from another cluster", { host: "foreign" }, "RELAY_IDENTITY"],
    ["the client is a worker", { edge: "other" }, "RELAY_REJECTED"],
    ["the client is a restricted host", { edge: "tenant" }, /RELAY_(REJECTED|CLOSED)/],
  ])("the app gets no connection if %s", async (_title, options, code) => {
    const { open, counts, conditions } = await setUp(sockets, options);
    expect((await open()).result).toMatch(code);
    expect(counts.app).toBe(0);
    expect(conditions.codes()).toEqual(["relay-unreachable"]);
  });

  test("an edge does not use a relay that does not select HTTP/2", async () => {
    disableSessions(sockets);
    const { open, counts, conditions } = await setUp(sockets);
    expect((await open()).result).toBe("RELAY_PROTOCOL");
    expect(conditions.codes()).toEqual(["relay-unreachable"]);
    expect(counts.app).toBe(0);
  });

  test("a drain retires the edge's connections, and lets them finish", async () => {
    const { open, relay, stop } = await setUp(sockets);
    const { connection, received } = await open();
    stop();
    const drained = relay.drain(600_000);
    await untilTrue(() => connection.isRetired);
    connection.write(Buffer.from("last"));
    await untilTrue(() => received.join("") === "last");
    connection.destroy();
    await drained;
    expect((await open({ hasAlternative: true })).result).toBe("RELAY_UNREACHABLE");
  });

  test("while a relay is replaced, only the connections without another host wait for it", async () => {
    const { open, relay, stop, address, counts } = await setUp(sockets);
    stop();
    const dials: UpstreamConnection[] = [];
    const waiting = open({ onDial: (dial) => dials.push(dial) });
    void open({ onDial: (dial) => dials.push(dial) });
    expect((await open({ hasAlternative: true })).result).toBe("RELAY_UNREACHABLE");
    expect(dials.map((dial) => dial.mayBeLate())).toEqual([true, true]);
    dials[1]?.destroy();
    const server = createServer();
    await listen(server, address.port);
    onTestFinished(acceptFrom(server, sockets, (handle) => relay.accept(handle)));
    expect(await (await waiting).exchange("hello")).toBe("hello");
    expect(counts.app).toBe(1);
  });
});

test("connections stop waiting for a relay that has refused them for five seconds", async () => {
  const { open, stop, conditions } = await setUp(TEST_SOCKETS);
  let nowMs = performance.now();
  const clock = vi.spyOn(performance, "now").mockImplementation(() => nowMs);
  onTestFinished(() => clock.mockRestore());
  stop();
  const waiting = open();
  for (const stepMs of [3_000, 3_000]) {
    await open({ hasAlternative: true });
    nowMs += stepMs;
  }
  expect((await waiting).result).toBe("RELAY_UNREACHABLE");
  expect((await open()).result).toBe("RELAY_UNREACHABLE");
  expect(conditions.codes()).toEqual(["relay-unreachable"]);
});

test("the relay rejects a request that differs from the published service, or whose service was withdrawn", async () => {
  const { open, relay, counts } = await setUp(TEST_SOCKETS);
  const changes = [
    { appId: "bank" },
    { machineId: "m2" },
    { serviceName: "db" },
    { host: "127.0.0.2" },
  ];
  const links = await Promise.all(changes.map((change) => open(change)));
  relay.services.apply({ isComplete: false, byMachine: new Map([["m", []]]) });
  for (const { result } of [...links, await open()]) expect(result).toBe("RELAY_NOT_PUBLISHED");
  expect(counts.app).toBe(0);
});

test("a drain that times out logs a warning with the connections that it resets", async () => {
  const { open, relay, conditions } = await setUp(TEST_SOCKETS);
  const warn = vi.fn<NonNullable<Logger["warn"]>>();
  Object.defineProperty(conditions.log, "warn", { value: warn });
  await open();
  const timeouts = vi.spyOn(globalThis, "setTimeout");
  const drained = relay.drain(600_000);
  const expire = timeouts.mock.calls.find(([, ms]) => ms === 600_000)?.[0];
  timeouts.mockRestore();
  expect((await open()).result).toBe("connected");
  expire?.();
  await drained;
  const [, , fields] = warn.mock.calls.find(([event]) => event === "relay-drain-timeout") ?? [];
  expect(Object.values(fields?.["connectionsByApp"] ?? {})).toEqual([1]);
});

test("a further connection to a host in use needs no new TCP connection", async () => {
  const { open, stop } = await setUp(TEST_SOCKETS);
  await open();
  stop();
  expect((await open()).result).toBe("connected");
});

test.each([
  ["first", "RELAY_REJECTED"],
  ["worker", "RELAY_IDENTITY"],
])("removing the host %s closes its connections, and prevents new ones", async (name, code) => {
  const { open, stateFolder } = await setUp(TEST_SOCKETS);
  const link = await open();
  const removal = await signRemoval(statementOf(name, { keys: [keyOf(name)] }), [
    createAuthority(),
  ]);
  await storeRemovals(stateFolder, [removal]);
  await link.ending;
  expect((await open()).result).toBe(code);
});

test("the relay disconnects an edge whose name a later host has taken", async () => {
  const { open } = await setUp(TEST_SOCKETS);
  const link = await open();
  const bus = new ThreadBus(platform.config("worker"));
  onTestFinished(() => bus.close());
  bus.publish(PEER_SUPERSEDED, platform.certificate("first", "tls/client.pem").fingerprint256);
  await link.ending;
  expect((await open()).result).toBe("RELAY_REJECTED");
});

test("the relay reports its connected edges to a replica that starts later", async () => {
  const { open } = await setUp(TEST_SOCKETS);
  await open();
  const bus = new ThreadBus(platform.config("worker"));
  onTestFinished(() => bus.close());
  const seen = new Promise<Uint8Array>((resolve) => bus.subscribe(PEER_SEEN, resolve));
  bus.publish(PEERS_WANTED, null);
  expect(pinOf(new X509Certificate(await seen).publicKey)).toBe(keyOf("first"));
});

test("the relay reports an edge that has disconnected, so that a move is known before that edge returns", async () => {
  const bus = new ThreadBus(platform.config("worker"));
  onTestFinished(() => bus.close());
  const seen: string[] = [];
  bus.subscribe(PEER_SEEN, (der) => void seen.push(pinOf(new X509Certificate(der).publicKey)));
  const gate = new PeerGate(
    HOST_POLICIES.relay,
    platform.path("worker", "gate"),
    platform.config("worker"),
  );
  onTestFinished(() => gate.close());
  gate.setAuthorities([platform.certificate("worker", "tls/ca.pem")]);
  const connection = new PassThrough();
  gate.admit(connection, platform.certificate("first", "tls/client.pem").raw);
  await once(connection.destroy(), "close");
  bus.publish(PEERS_WANTED, null);
  await untilTrue(() => seen.length === 2);
  expect(seen).toEqual([keyOf("first"), keyOf("first")]);
});

test("the edge rejects a host whose certificate has expired", async () => {
  const { open } = await setUp(TEST_SOCKETS);
  const clock = vi.spyOn(Date, "now").mockReturnValue(Date.UTC(2200, 0));
  onTestFinished(() => clock.mockRestore());
  expect((await open()).result).toBe("RELAY_IDENTITY");
});

test("an app that has used up its share leaves connections for another app", async () => {
  const { open, publish, conditions } = await setUp(TEST_SOCKETS, { connectionsMax: 40 });
  const results: string[] = [];
  while (results.length < 40) results.push((await open()).result);
  expect(results.at(-1)).toBe("RELAY_FULL");
  expect(conditions.codes()).toEqual(["relay-share-full"]);
  publish("b", "blog");
  expect((await open({ appId: "blog" })).result).toBe("connected");
});

test("a relay without free connections rejects a session", async () => {
  const { open } = await setUp(TEST_SOCKETS, { connectionsMax: 0 });
  expect((await open()).result).toBe("RELAY_FULL");
});

test("both ends report both steps of every handshake in a burst to the watchdog", async () => {
  const { open, publish, counts } = await setUp(TEST_SOCKETS);
  const apps = Array.from({ length: 16 }, (_none, at) => `app${at}`);
  for (const appId of apps) publish(appId, appId);
  await Promise.all(apps.map((appId) => open({ appId })));
  expect(counts.edgeProgress).toBeGreaterThanOrEqual(32);
  expect(counts.hostProgress).toBeGreaterThanOrEqual(32);
});

function setUp(sockets: Sockets, setup?: RelaySetup) {
  return setUpRelay(platform, sockets, setup);
}

/** Makes the relay ignore ALPN. */
function disableSessions(sockets: Sockets): void {
  const create = sockets.createTlsServer.bind(sockets);
  const spy = vi.spyOn(sockets, "createTlsServer");
  spy.mockImplementation((settings) => create({ ...settings, speaksHttp2: false, alpn: "none" }));
  onTestFinished(() => spy.mockRestore());
}

function keyOf(host: string): string {
  return pinOf(platform.certificate(host, "tls/client.pem").publicKey);
}

import { createSocket, type Socket } from "node:dgram";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { IS_FULL, roundsOf } from "#tests/support/rounds.ts";
import { PlaintextProtection } from "../../core/quic/protection.ts";
import { alterInitial } from "./initial-packet-fixture.ts";
import {
  TLS_BACKENDS,
  allModes,
  createTestCertificates,
  tlsModes,
  openEndpoint,
  type Endpoint,
} from "./transport-fixture.ts";

const certificates = await createTestCertificates();
const MODES = allModes(certificates);
/** `PATINA_QUIC_HANDSHAKES=100000` uses about 8 s of CPU time. */
const HANDSHAKES = roundsOf("PATINA_QUIC_HANDSHAKES", { usual: 3_000, full: 10_000 });
const HELLOS = roundsOf("PATINA_QUIC_HELLOS", { usual: 300, full: 3_000 });
const DATAGRAMS = IS_FULL ? 50_000 : 20_000;

test.each(MODES)(
  "random packets are counted and do not affect the transport, %s",
  async (_, mode) => {
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint(mode);
    await using attacker = await openSocket();
    const packets = await fc.sample(hostilePacket(), { numRuns: 400, seed: 7 });
    const { stats } = right.transport;
    for (const packet of packets) {
      const before = stats.packetsReceived;
      attacker.send(packet, right);
      await everyTurn(() => stats.packetsReceived > before);
    }
    const counted =
      stats.packetsMalformed + stats.packetsUnknown + stats.packetsRefused + stats.handshakesFailed;
    expect(counted).toBeGreaterThanOrEqual(packets.length);
    expect(stats.handshakesAccepted).toBe(0);
    await everyTurn(() => right.transport.connectionCount === 0);
    expect(await left.transport.sendUni(right.transport.local, [Buffer.from("x")])).toBe(true);
    await right.events.until(() => right.events.unis.length === 1);
  },
);

test.each(tlsModes(certificates))(
  `a flood of ${DATAGRAMS} invalid packets drops no connection or message, and memory stays bounded, %s`,
  async (_, mode) => {
    // A worker thread sends packets as fast as it can while the test exchanges messages.
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint(mode);
    const send = (): Promise<boolean> =>
      left.transport.sendUni(right.transport.local, [Buffer.from("through the flood")]);
    expect(await send()).toBe(true);
    const { stats } = right.transport;
    const counted = (): number =>
      stats.packetsMalformed + stats.packetsUnknown + stats.packetsRefused + stats.handshakesFailed;
    const packets = await fc.sample(hostilePacket(), { numRuns: 200, seed: 8 });
    const before = process.memoryUsage().rss;
    const flood = new Worker(FLOOD, {
      eval: true,
      workerData: { packets, count: DATAGRAMS, port: portOf(right) },
    });
    const end = once(flood, "exit");
    await everyTurn(() => counted() > 1_000);
    let sent = 1;
    for (; sent <= 20; sent += 1) expect(await send()).toBe(true);
    await end;
    await right.events.until(() => right.events.unis.length === sent);
    await everyTurn(() => right.transport.connectionCount === 1);
    expect(stats.handshakesAccepted).toBe(1);
    expect(left.events.edges.filter(({ state }) => state === "down")).toEqual([]);
    expect(process.memoryUsage().rss - before).toBeLessThan(128 * 1024 * 1024);
  },
);

test.each(tlsModes(certificates))(
  "altered ClientHellos in valid packets leave no connection behind, %s",
  async (_, { backend }) => {
    // With the default backend, quiche receives each packet first and passes some to ngtcp2.
    const own = { certificates, backend: backend === "quiche" ? "auto" : backend } as const;
    await using right = await openEndpoint({ ...own, connectTimeoutMs: 200 });
    await using attacker = await openSocket();
    await using origin = await openEndpoint({ certificates, backend: TLS_BACKENDS.at(-1) });
    origin.transport.sendDatagram(attacker.address, Buffer.of(0));
    const hello = await attacker.next();
    const changes = fc.array(fc.tuple(fc.nat(400), fc.nat(255)), { minLength: 1, maxLength: 3 });
    const { stats } = right.transport;
    const samples = await fc.sample(changes, { numRuns: HELLOS, seed: 9 });
    for (const [at, some] of samples.entries()) {
      const id = Buffer.alloc(8);
      id.writeUInt32BE(at);
      const alter = (frames: Buffer): void => {
        for (const [offset, value] of some) frames[offset] = value;
      };
      attacker.send(alterInitial(hello, id, alter), right);
      await everyTurn(() => stats.packetsReceived > at);
    }
    await everyTurn(() => right.transport.connectionCount === 0);
    expect(stats.handshakesFailed + stats.connectionsRefused).toBe(HELLOS);
    // Only a packet that decrypts reaches TLS, and can cause this alert.
    expect(right.events.refusals.some(({ reason }) => reason.includes("TLS alert 50"))).toBe(true);
    while (!(await origin.transport.sendUni(right.transport.local, [Buffer.of(1)])))
      await sleep(10);
  },
);

test(`${HANDSHAKES} abandoned handshakes keep the number of connections bounded`, async () => {
  // Sends plaintext Initial packets, each for a new connection, and never responds to the server.
  const plaintext = { certificates: { resetSeed: "flooded" }, connectTimeoutMs: 100 };
  const limits = { inboundHandshakesMax: 64 };
  await using right = await openEndpoint({ ...plaintext, limits });
  await using attacker = await openSocket();
  const { stats } = right.transport;
  const firstPacket = createFirstPackets();
  const before = process.memoryUsage().rss;
  let mostHeld = 0;
  // Count received packets instead of sent ones, because the kernel may drop some.
  while (stats.packetsReceived < HANDSHAKES) {
    for (let sent = 0; sent < 200; sent += 1) attacker.send(firstPacket(), right);
    await new Promise((resolve) => setImmediate(resolve));
    mostHeld = Math.max(mostHeld, right.transport.connectionCount);
  }
  // A timed-out handshake stays in the set for one more event-loop iteration.
  expect(mostHeld).toBeLessThanOrEqual(2 * limits.inboundHandshakesMax);
  await everyTurn(() => right.transport.connectionCount === 0);
  expect(stats.handshakesAccepted).toBe(0);
  expect(stats.connectionsRefused).toBeGreaterThan(0);
  expect(stats.connectionsRefused + stats.handshakesFailed).toBe(stats.packetsReceived);
  expect(stats.bytesSent).toBeLessThanOrEqual(3 * 1_200 * stats.handshakesFailed);
  expect(process.memoryUsage().rss - before).toBeLessThan(128 * 1024 * 1024);
  await using left = await openEndpoint({ certificates: plaintext.certificates });
  expect(await left.transport.sendUni(right.transport.local, [Buffer.from("x")])).toBe(true);
  await right.events.until(() => right.events.unis.length === 1);
});

test.each(MODES)("corrupted packets are treated as lost and retransmitted, %s", async (_, mode) => {
  // A relay between the endpoints flips one bit in every seventh packet.
  await using right = await openEndpoint(mode);
  // With this much loss, congestion control can stretch the transfer beyond the default timeout.
  await using left = await openEndpoint({ ...mode, uniTimeoutMs: 120_000 });
  await using relay = await openRelay(right, left);
  const frame = Buffer.alloc(200_000, 9);
  const sends = [1, 2, 3].map(() => left.transport.sendUni(relay.address, [frame]));
  expect(await Promise.all(sends)).toEqual([true, true, true]);
  await right.events.until(() => right.events.unis.length === 3);
  for (const { frames } of right.events.unis) {
    expect(Buffer.from(frames[0] ?? []).equals(frame)).toBe(true);
  }
  expect(relay.damaged()).toBeGreaterThan(10);
});

test("an unknown version triggers Version Negotiation only in a datagram of at least 1,200 bytes", async () => {
  await using right = await openEndpoint({ certificates });
  await using attacker = await openSocket();
  const packet = Buffer.alloc(1_200);
  packet.set(Buffer.from("c0ff00001d08a1a2a3a4a5a6a7a802b1b2", "hex"));
  attacker.send(packet.subarray(0, 1_199), right);
  attacker.send(packet, right);
  const reply = await attacker.next();
  expect(reply.subarray(1).toString("hex")).toBe("0000000002b1b208a1a2a3a4a5a6a7a800000001");
  expect(right.transport.stats).toMatchObject({ packetsUnknown: 2, versionNegotiationsSent: 1 });
});

test("stateless resets are smaller than the packets that trigger them and are rate limited", async () => {
  const limits = { statelessRepliesPerSecond: 3 };
  await using right = await openEndpoint({ certificates, limits });
  await using attacker = await openSocket();
  const question = Buffer.alloc(40, 0x41);
  for (let sent = 0; sent < 20; sent += 1) attacker.send(question, right);
  expect((await attacker.next()).length).toBe(39);
  const { stats } = right.transport;
  await everyTurn(() => stats.packetsReceived === 20);
  expect(stats.statelessResetsSent + stats.statelessRepliesHeldBack).toBe(20);
  expect(stats.statelessRepliesHeldBack).toBeGreaterThan(0);
});

test.each(MODES)(
  "connections beyond the limit are rejected without affecting existing ones, %s",
  async (_, mode) => {
    const limits = { inboundConnectionsMax: 1 };
    await using right = await openEndpoint({ ...mode, limits });
    await using first = await openEndpoint(mode);
    await using second = await openEndpoint({ ...mode, connectTimeoutMs: 300 });
    const target = right.transport.local;
    expect(await first.transport.sendUni(target, [Buffer.from("1")])).toBe(true);
    await right.events.until(() => right.events.unis.length === 1);
    expect(await second.transport.sendUni(target, [Buffer.from("2")])).toBe(false);
    expect(right.transport.stats.connectionsRefused).toBeGreaterThan(0);
    expect(await first.transport.sendUni(target, [Buffer.from("3")])).toBe(true);
    await right.events.until(() => right.events.unis.length === 2);
  },
);

/** Generates packets that range from random bytes to almost valid Initial packets. */
function hostilePacket(): fc.Arbitrary<Buffer> {
  const noise = fc.uint8Array({ maxLength: 1_400 });
  const sized = fc.uint8Array({ minLength: 1_200, maxLength: 1_400 });
  const prefixed = (prefix: string) => (bytes: Uint8Array) =>
    Buffer.concat([Buffer.from(prefix, "hex"), bytes]);
  return fc.oneof(
    noise.map((bytes) => Buffer.from(bytes)),
    noise.map(prefixed("c000000001")),
    sized.map(prefixed("c00000000108a1a2a3a4a5a6a7a800004496")),
    sized.map(prefixed("e00000000108a1a2a3a4a5a6a7a800")),
    noise.map(prefixed("40a1a2a3a4a5a6a7a8")),
  );
}

/** Returns a generator of client Initial packets, each with unique connection IDs. */
function createFirstPackets(): () => Buffer {
  const protection = new PlaintextProtection();
  let made = 0;
  return () => {
    made += 1;
    const packet = Buffer.alloc(1_200);
    // 8-byte IDs, no token, packet number 0 and a PING frame.
    packet.set(Buffer.from("c0000000010800000000000000000800000000000000000044960001", "hex"));
    packet.writeUInt32BE(made, 6);
    packet.writeUInt32BE(made, 15);
    protection.seal(packet, { start: 0, numberStart: 26, numberBytes: 1, end: packet.length });
    return packet;
  };
}

interface RawSocket extends AsyncDisposable {
  readonly address: string;
  send(packet: Buffer, target: Endpoint): void;
  next(): Promise<Buffer>;
}

async function openSocket(): Promise<RawSocket> {
  const socket = await bound();
  const received: Buffer[] = [];
  socket.on("message", (packet) => received.push(packet));
  return {
    address: `127.0.0.1:${socket.address().port}`,
    send: (packet, target) => socket.send(packet, portOf(target), "127.0.0.1"),
    async next() {
      await everyTurn(() => received.length > 0);
      return received.shift() ?? Buffer.alloc(0);
    },
    [Symbol.asyncDispose]: async () => void socket.close(),
  };
}

async function openRelay(server: Endpoint, client: Endpoint) {
  const socket = await bound();
  let seen = 0;
  let damaged = 0;
  socket.on("message", (packet, source) => {
    seen += 1;
    if (seen % 7 === 0) {
      const at = (seen * 31) % packet.length;
      packet[at] = (packet[at] ?? 0) ^ (1 << (seen % 8));
      damaged += 1;
    }
    const target = source.port === portOf(server) ? client : server;
    socket.send(packet, portOf(target), "127.0.0.1");
  });
  return {
    address: `127.0.0.1:${socket.address().port}`,
    damaged: () => damaged,
    [Symbol.asyncDispose]: async () => void socket.close(),
  };
}

/** Source of a worker that cycles through the packets, with 200 sends in progress at a time. */
const FLOOD = `
  const { createSocket } = require("node:dgram");
  const { packets, count, port } = require("node:worker_threads").workerData;
  const socket = createSocket("udp4");
  let begun = 0;
  let ended = 0;
  function next() {
    if (begun === count) return;
    const packet = packets[begun % packets.length];
    begun += 1;
    socket.send(packet, port, "127.0.0.1", () => {
      ended += 1;
      if (ended === count) socket.close();
      else next();
    });
  }
  for (let at = 0; at < 200; at += 1) next();
`;

async function bound(): Promise<Socket> {
  const socket = createSocket("udp4");
  await new Promise<void>((resolve) => socket.bind(0, "127.0.0.1", resolve));
  return socket;
}

function portOf(endpoint: Endpoint): number {
  return Number(endpoint.transport.local.split(":").at(-1));
}

async function everyTurn(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 1));
}

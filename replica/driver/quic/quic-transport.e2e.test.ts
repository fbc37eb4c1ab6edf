import { execFile } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { IS_FULL } from "#tests/support/rounds.ts";
import type { BiStream } from "../../types.ts";
import { createCertificateAuthority } from "../certificates/certificates.ts";
import {
  allModes,
  createTestCertificates,
  TLS_BACKENDS,
  tlsModes,
  openEndpoint,
  type Mode,
} from "./transport-fixture.ts";

const NOW_MS = Date.now();
const authority = await createCertificateAuthority({ nowMs: NOW_MS });
const certificates = await createTestCertificates({ authority });
const MODES = allModes(certificates);

/** Several times the stream window of 1.25 MB. */
const BULK_BYTES = IS_FULL ? 20_000_000 : 5_000_000;
const FRAME_BYTES = 50_000;
/** Number of connections that the leak test opens and closes in sequence. */
const FORGOTTEN = IS_FULL ? 300 : 100;

test.each(MODES)(
  "one stream transfers megabytes intact in both directions concurrently, %s",
  async (_, mode) => {
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint(mode);
    const received = [receiver(), receiver()] as const;
    right.events.onBiStream((stream) => {
      stream.onFrame(received[1].onFrame);
      void sendPattern(stream);
    });
    const stream = await left.transport.openBi(right.transport.local);
    stream.onFrame(received[0].onFrame);
    await sendPattern(stream);
    await Promise.all(received.map(({ ended }) => ended));
    expect(received.map(({ state }) => state)).toEqual([
      { bytes: BULK_BYTES, mismatches: 0 },
      { bytes: BULK_BYTES, mismatches: 0 },
    ]);
  },
);

test.each(tlsModes(certificates))(
  "a dual-stack socket serves IPv4 and IPv6, and reports IPv4 peers without the mapped prefix, %s",
  async (_, mode) => {
    await using both = await openEndpoint({ ...mode, local: "[::]:0" });
    await using four = await openEndpoint(mode);
    await using six = await openEndpoint({ ...mode, local: "[::1]:0" });
    const port = both.transport.local.split(":").at(-1);
    const sends = [
      four.transport.sendUni(`127.0.0.1:${port}`, [Buffer.from("4")]),
      six.transport.sendUni(`[::1]:${port}`, [Buffer.from("6")]),
      both.transport.sendUni(four.transport.local, [Buffer.from("to 4")]),
    ];
    expect(await Promise.all(sends)).toEqual([true, true, true]);
    await both.events.until(() => both.events.unis.length === 2);
    const remotes = both.events.unis.map(({ remote }) => remote);
    expect(remotes.sort()).toEqual([four.transport.local, six.transport.local].sort());
    await four.events.until(() => four.events.unis.length === 1);
  },
);

test.each(MODES)("a datagram sent just before close is still delivered, %s", async (_, mode) => {
  await using left = await openEndpoint(mode);
  await using right = await openEndpoint(mode);
  await left.transport.sendUni(right.transport.local, [Buffer.from("x")]);
  left.transport.sendDatagram(right.transport.local, Buffer.from("leaving"));
  await left.transport.close();
  await right.events.until(() => right.events.datagrams.length === 1);
  expect(Buffer.from(right.events.datagrams[0]?.bytes ?? []).toString()).toBe("leaving");
});

test.each(tlsModes(certificates))(
  "an urgent send takes priority over bulk sends that were queued earlier, %s",
  async (_, mode) => {
    // If the test host's CPUs are busy, sending 20 MB can take longer than the default send timeout.
    await using left = await openEndpoint({ ...mode, uniTimeoutMs: 60_000 });
    await using right = await openEndpoint(mode);
    const target = right.transport.local;
    const bulk = Array.from({ length: 40 }, () =>
      left.transport.sendUni(target, [Buffer.from("bulk"), Buffer.alloc(500_000)]),
    );
    const urgent = left.transport.sendUni(target, [Buffer.from("urgent")], { urgent: true });
    await Promise.all([...bulk, urgent]);
    await right.events.until(() => right.events.unis.length === 41);
    const kinds = right.events.unis.map(({ frames }) => Buffer.from(frames[0] ?? []).toString());
    expect(kinds.indexOf("urgent")).toBeLessThan(5);
  },
);

test.each(tlsModes(certificates))(
  "sends beyond a connection's queue limit are rejected, %s",
  async (_, mode) => {
    await using left = await openEndpoint({ ...mode, limits: { queuedBytesMax: 1_000_000 } });
    await using right = await openEndpoint(mode);
    const target = right.transport.local;
    await left.transport.sendUni(target, [Buffer.from("connect")]);
    const sends = Array.from({ length: 30 }, () =>
      left.transport.sendUni(target, [Buffer.alloc(100_000)]),
    );
    const taken = (await Promise.all(sends)).filter(Boolean).length;
    expect(taken).toBe(9);
    const stream = await left.transport.openBi(target);
    await expect(stream.send(Buffer.alloc(2_000_000))).rejects.toMatchObject({
      code: "TRANSPORT_LIMIT",
      details: { limit: "queuedBytesMax" },
    });
  },
);

test.each(tlsModes(certificates))(
  "an incoming stream with an oversized frame is aborted, and the connection stays open, %s",
  async (_, mode) => {
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint({ ...mode, limits: { frameBytesMax: 1_000 } });
    const target = right.transport.local;
    await left.transport.sendUni(target, [Buffer.alloc(1_001)]);
    await left.transport.sendUni(target, [Buffer.alloc(1_000)]);
    await right.events.until(() => right.events.unis.length === 1);
    const stream = await left.transport.openBi(target);
    const broken = new Promise<string>((resolve) => {
      right.events.onBiStream((served) => {
        served.onBroken(({ code }) => resolve(code));
        served.onFrame(() => {});
      });
    });
    await stream.send(Buffer.alloc(1_001));
    expect(await broken).toBe("TRANSPORT_LIMIT");
    expect(right.transport.stats.streamsBroken).toBe(2);
  },
);

test.each(MODES)(
  "opening a stream beyond the peer's limit fails with TRANSPORT_LIMIT, %s",
  async (_, mode) => {
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint(mode);
    const opens = Array.from({ length: 33 }, () => left.transport.openBi(right.transport.local));
    const outcomes = await Promise.allSettled(opens);
    expect(outcomes.filter(({ status }) => status === "fulfilled").length).toBe(32);
    expect(outcomes[32]).toMatchObject({ reason: { code: "TRANSPORT_LIMIT" } });
  },
);

test.each(MODES)(
  "the measured round-trip time includes the injected delay, %s",
  async (_, mode) => {
    const faults = { delayMs: () => 20 };
    await using left = await openEndpoint({ ...mode, faults });
    await using right = await openEndpoint({ ...mode, faults });
    left.transport.sendDatagram(right.transport.local, Buffer.from("x"));
    await left.events.until(() => left.events.rtts.length > 0);
    expect(left.events.rtts[0]?.target).toBe(right.transport.local);
    expect(left.events.rtts[0]?.rttMs).toBeGreaterThanOrEqual(39);
  },
);

test.each(MODES)("lost packets are retransmitted, %s", async (_, mode) => {
  // Drops every tenth packet, in a deterministic sequence.
  let turn = 0;
  const random = (): number => (turn++ % 10) / 10;
  const faults = { dropRate: 0.05 };
  await using left = await openEndpoint({ ...mode, faults, random });
  await using right = await openEndpoint(mode);
  const frame = Buffer.alloc(300_000, 5);
  expect(await left.transport.sendUni(right.transport.local, [frame])).toBe(true);
  await right.events.until(() => right.events.unis.length === 1);
  expect(Buffer.from(right.events.unis[0]?.frames[0] ?? []).equals(frame)).toBe(true);
  expect(left.transport.stats.packetsLostOnPurpose).toBeGreaterThan(0);
});

test.each(MODES)(
  "keep-alives hold an idle connection open, and it times out when they are lost, %s",
  async (_, mode) => {
    const faults = { dropRate: 0 };
    const options = { ...mode, idleTimeoutMs: 1_000 };
    await using left = await openEndpoint({ ...options, faults });
    await using right = await openEndpoint(options);
    left.transport.sendDatagram(right.transport.local, Buffer.from("x"));
    await left.events.until(() => left.events.edges.length === 1);
    const sentBefore = left.transport.stats.packetsSent;
    await everyTurn(() => left.transport.stats.packetsSent >= sentBefore + 6);
    expect(left.events.edges.map(({ state }) => state)).toEqual(["up"]);
    faults.dropRate = 1;
    await left.events.until(() => left.events.edges.length === 2);
    expect(left.events.edges[1]).toMatchObject({ state: "down", reason: "idle timeout" });
  },
);

test.each(MODES)(
  "a restarted peer responds to a packet on the old connection with a stateless reset, %s",
  async (_, mode) => {
    const { left, restart, close } = await openAndKillPeer(mode);
    await using reborn = await restart(mode);
    const target = reborn.transport.local;
    left.transport.sendDatagram(target, Buffer.from("into the void"));
    await left.events.until(() => left.events.edges.length === 2);
    expect(left.events.edges[1]?.reason).toBe(
      "the peer sent a stateless reset and may have restarted",
    );
    expect(await left.transport.sendUni(target, [Buffer.from("first")])).toBe(true);
    await reborn.events.until(() => reborn.events.unis.length === 1);
    await close();
  },
);

test.each(MODES)(
  "a handshake from a restarted peer closes the stale connection to it, %s",
  async (_, mode) => {
    const { left, restart, close } = await openAndKillPeer(mode);
    await using reborn = await restart(mode);
    reborn.transport.sendDatagram(left.transport.local, Buffer.from("I am new"));
    await left.events.until(() => left.events.edges.length === 2);
    expect(left.events.edges[1]?.reason).toBe(
      "the peer sent a stateless reset and may have restarted",
    );
    await close();
  },
);

test.each(MODES)(
  "repeatedly opening and forgetting connections leaks none, %s",
  async (_, mode) => {
    // Also guards against closing at a moment that makes quiche send packets forever (see `close`
    // in connection.ts). That affected about one in several hundred connections.
    await using left = await openEndpoint(mode);
    await using right = await openEndpoint(mode);
    const target = right.transport.local;
    for (let round = 1; round <= FORGOTTEN; round += 1) {
      expect(await left.transport.sendUni(target, [Buffer.from("x")])).toBe(true);
      await right.events.until(() => right.events.unis.length === round);
      left.transport.forget(target, "test");
    }
    await everyTurn(() => left.transport.connectionCount + right.transport.connectionCount === 0);
    expect(left.transport.stats.packetsSent).toBeLessThan(FORGOTTEN * 100);
  },
);

test("after forget, the first message reaches a peer that restarted with a new key", async () => {
  const { left, restart, close } = await openAndKillPeer({ certificates });
  await using reborn = await restart({ certificates: await createTestCertificates({ authority }) });
  const target = reborn.transport.local;
  left.transport.forget(target, "its identity is newer");
  left.transport.sendDatagram(target, Buffer.from("datagram"));
  expect(await left.transport.sendUni(target, [Buffer.from("first")])).toBe(true);
  await reborn.events.until(
    () => reborn.events.unis.length === 1 && reborn.events.datagrams.length === 1,
  );
  expect(left.events.edges.map(({ state }) => state)).toEqual(["up", "down", "up"]);
  await close();
});

test("an inbound handshake from an unreachable peer ends its dial backoff", async () => {
  // A restarting peer must be reachable as soon as it contacts us. Fail one dial to start the
  // backoff, then start the peer and let it dial us.
  await using left = await openEndpoint({ certificates, connectTimeoutMs: 1_000, random: () => 1 });
  const placeholder = await openEndpoint({ certificates });
  const target = placeholder.transport.local;
  await placeholder.transport.close();
  expect(await left.transport.sendUni(target, [Buffer.from("x")])).toBe(false);
  await expect(left.transport.openBi(target)).rejects.toMatchObject({
    code: "TRANSPORT_CONNECT",
    details: { retryAfterMs: expect.any(Number) },
  });
  await using right = await openEndpoint({ certificates, local: target });
  right.transport.sendDatagram(left.transport.local, Buffer.from("I am back"));
  await left.events.until(() => left.events.datagrams.length === 1);
  expect(await left.transport.sendUni(target, [Buffer.from("welcome")])).toBe(true);
});

test.each(MODES)(
  "event loop lag does not time out a handshake whose response is waiting to be read, %s",
  async (_, mode) => {
    // Block the thread in the middle of the handshake, for longer than the connect timeout.
    await using left = await openEndpoint({ ...mode, connectTimeoutMs: 300 });
    await using right = await openEndpoint(mode);
    const sent = left.transport.sendUni(right.transport.local, [Buffer.from("x")]);
    const { stats } = left.transport;
    while (stats.packetsSent === 0) await new Promise((resolve) => setImmediate(resolve));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 600);
    expect(await sent).toBe(true);
    expect(stats.dials).toBe(1);
  },
);

test.each(MODES)(
  "late responses to a timed-out dial do not start an inbound handshake, %s",
  async (_, mode) => {
    await using left = await openEndpoint({ ...mode, connectTimeoutMs: 100 });
    await using right = await openEndpoint({ ...mode, faults: { delayMs: () => 400 } });
    expect(await left.transport.sendUni(right.transport.local, [Buffer.from("x")])).toBe(false);
    const { stats } = left.transport;
    await everyTurn(() => stats.packetsUnknown >= 2);
    expect(stats.handshakesFailed).toBe(0);
  },
);

test("an address that is in use, not local or invalid fails with TRANSPORT_BIND", async () => {
  await using left = await openEndpoint({ certificates });
  for (const local of [left.transport.local, "192.0.2.1:0", "localhost:0", "nonsense"]) {
    await expect(openEndpoint({ local, certificates })).rejects.toMatchObject({
      code: "TRANSPORT_BIND",
      details: { local },
    });
  }
});

test.each(TLS_BACKENDS)(
  "the transport works in a worker thread that also has an open SQLite database, with %s",
  async (backend) => {
    await using left = await openEndpoint({ certificates });
    const worker = new Worker(new URL("./worker-fixture.ts", import.meta.url), {
      workerData: { certificates, backend, peer: left.transport.local },
    });
    const [address] = (await once(worker, "message")) as [string];
    left.transport.sendDatagram(address, Buffer.from("question"));
    await left.events.until(() => left.events.unis.length === 1);
    expect(Buffer.from(left.events.unis[0]?.frames[0] ?? []).toString()).toBe("a row");
    const exited = once(worker, "exit");
    worker.postMessage("close");
    expect(await exited).toEqual([0]);
  },
);

test("a process exits by itself after closing its transports", async () => {
  const script = fileURLToPath(new URL("./worker-fixture.ts", import.meta.url));
  const { stderr } = await promisify(execFile)(process.execPath, [script], { timeout: 20_000 });
  expect(stderr).toBe("");
});

/** Connects `left` to a peer, then kills the peer without letting it send CONNECTION_CLOSE. */
async function openAndKillPeer(mode: Mode) {
  const left = await openEndpoint(mode);
  const faults = { dropRate: 0 };
  const right = await openEndpoint({ ...mode, faults });
  const local = right.transport.local;
  left.transport.sendDatagram(local, Buffer.from("hello"));
  await right.events.until(() => right.events.datagrams.length === 1);
  faults.dropRate = 1;
  await right.transport.close();
  return {
    left,
    restart: (renewed: Mode) => openEndpoint({ ...renewed, local }),
    close: () => left.transport.close(),
  };
}

async function sendPattern(stream: BiStream): Promise<void> {
  for (let at = 0; at < BULK_BYTES; at += FRAME_BYTES) {
    await stream.send(Buffer.alloc(FRAME_BYTES, (at / FRAME_BYTES) & 0xff));
  }
  stream.finish();
}

function receiver() {
  const state = { bytes: 0, mismatches: 0 };
  let end = (): void => {};
  const ended = new Promise<void>((resolve) => (end = resolve));
  const onFrame = (frame: Uint8Array | null): void => {
    if (frame === null) return end();
    const expected = Buffer.alloc(FRAME_BYTES, (state.bytes / FRAME_BYTES) & 0xff);
    if (!expected.equals(frame)) state.mismatches += 1;
    state.bytes += frame.length;
  };
  return { state, ended, onFrame };
}

async function everyTurn(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 1));
}

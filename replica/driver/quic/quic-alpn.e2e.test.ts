/**
 * Tests the choice of ALPN for each peer. The Corrosion node here is the ngtcp2 backend with
 * Corrosion's ALPN rules. `tests/hosts/cluster/gossip-aioquic.e2e.test.ts` repeats the handshakes with aioquic.
 */
import { createSocket } from "node:dgram";
import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { encodeDirectMessage } from "../../core/wire/direct-message.ts";
import { createCertificateAuthority } from "../certificates/certificates.ts";
import type { QuicTransportOptions } from "./options.ts";
import { HOST_REMOVED } from "./peer-identity.ts";
import {
  createTestCertificates,
  HAS_QUICHE,
  openEndpoint,
  TLS_BACKENDS,
  type Endpoint,
} from "./transport-fixture.ts";

const authority = await createCertificateAuthority({ nowMs: Date.now() });
const certificates = await createTestCertificates({ authority });
const ACTOR = "0190a2b1-6a2e-7c31-9c6b-0123456789ab";
const CAPABLE = ["auto", "ngtcp2"] as const;

test.each(CAPABLE)(
  "%s: a host and a Corrosion node connect in both directions",
  async (backend) => {
    await using host = await openEndpoint({ certificates, backend });
    await using node = await openCorrosion();
    expect(await isSeenAsCorrosion(node, host)).toEqual({ byClient: true, byServer: true });
    expect(await isSeenAsCorrosion(host, node)).toEqual({ byClient: true, byServer: true });
    expect(host.events.refusals).toEqual([]);
    expect(host.events.edges.map(({ state }) => state)).toEqual(["up"]);
    expect(host.transport.stats).toMatchObject({ dialsFailed: 0, handshakesFailed: 0 });
  },
);

test.each(CAPABLE)(
  "%s: a host follows an address from Corrosion to Patina and back",
  async (backend) => {
    await using host = await openEndpoint({ certificates, backend });
    let local = "127.0.0.1:0";
    for (const isCorrosion of [true, false, true]) {
      await using peer = await (isCorrosion ? openCorrosion : openEndpoint)({
        certificates,
        local,
      });
      local = peer.transport.local;
      host.transport.forget(local, "the peer has restarted");
      expect((await isSeenAsCorrosion(host, peer)).byClient).toBe(isCorrosion);
      const direct = encodeDirectMessage({
        sender: ACTOR,
        target: ACTOR,
        topic: "load",
        payload: Buffer.of(1),
      });
      host.transport.sendDatagram(local, direct);
      host.transport.sendDatagram(local, Buffer.of(0));
      await peer.events.until(() => peer.events.datagrams.at(-1)?.bytes.length === 1);
      expect(peer.events.datagrams.length).toBe(isCorrosion ? 1 : 2);
    }
  },
);

test.each(
  CAPABLE.flatMap((client) =>
    ["auto" as const, ...TLS_BACKENDS].map((server) => [client, server] as const),
  ),
)(
  "a forged ALPN alert cannot make a client with %s treat a server with %s as Corrosion",
  async (client, server) => {
    await using left = await openEndpoint({
      certificates,
      backend: client,
      connectTimeoutMs: 2_000,
    });
    await using right = await openEndpoint({ certificates, backend: server });
    // The alert comes from an endpoint that has no certificate of this cluster.
    await using forger = await openCorrosion({ certificates: await createTestCertificates() });
    using relay = await openRelay(left, [forger, right]);
    await expect(left.transport.openBi(relay.address)).rejects.toThrow();
    expect(left.transport.stats.dials).toBe(2);
    expect(right.transport.stats.handshakesAccepted).toBe(0);
    await right.events.until(() => right.events.refusals.length > 0);
    left.transport.forget(relay.address, "skipping the backoff");
    expect((await left.transport.openBi(relay.address)).peerIsCorrosion).toBe(false);
  },
);

test.each(CAPABLE)(
  "%s: a peer without ALPN is still checked for its CA, its actor ID and its removal",
  async (backend) => {
    const foreign = await createTestCertificates({ trusted: authority });
    const named = await createTestCertificates({ authority, actorId: ACTOR });
    for (const [own, theirs, reason] of [
      [{ certificates }, foreign, "unknown authority"],
      [{ certificates: named }, certificates, "names no actor"],
      [{ certificates, isRevoked: () => true }, certificates, HOST_REMOVED],
    ] as const) {
      await using host = await openEndpoint({ ...own, backend });
      await using node = await openCorrosion({ certificates: theirs });
      await expect(host.transport.openBi(node.transport.local)).rejects.toThrow(reason);
      node.transport.sendDatagram(host.transport.local, Buffer.of(0));
      await host.events.until(() => host.events.refusals.length > 0);
      expect(host.events.refusals[0]?.reason).toContain(reason);
      expect(host.events.datagrams).toEqual([]);
    }
  },
);

test.runIf(HAS_QUICHE)(
  "a host with only quiche names gossip.quic_backend when it meets Corrosion",
  async () => {
    await using host = await openEndpoint({ certificates, backend: "quiche" });
    await using node = await openCorrosion();
    await expect(host.transport.openBi(node.transport.local)).rejects.toThrow(
      "gossip.quic_backend",
    );
    node.transport.sendDatagram(host.transport.local, Buffer.of(0));
    await host.events.until(() => host.events.refusals.length > 0);
    expect(host.events.refusals[0]?.reason).toContain("gossip.quic_backend");
    expect(host.events.refusals[0]?.reason).not.toContain("gossip.plaintext");
  },
);

test.runIf(HAS_QUICHE)(
  "a host without the addon logs once why it cannot reach Corrosion",
  async () => {
    const lines: string[] = [];
    const log = createLogger({ level: "warn", nowMs: () => 0, write: (line) => lines.push(line) });
    await using host = await openEndpoint({ certificates, addonPath: undefined, log });
    await using first = await openCorrosion();
    await using second = await openCorrosion();
    for (const { transport } of [first, second]) {
      await expect(host.transport.openBi(transport.local)).rejects.toThrow("ngtcp2");
    }
    expect(lines).toEqual([expect.stringContaining("PATINA_HTTP3_ADDON")]);
  },
);

test.runIf(HAS_QUICHE)(
  "by default, a host loads ngtcp2 for Corrosion and not for Patina hosts",
  async () => {
    const lines: string[] = [];
    const log = createLogger({ level: "info", nowMs: () => 0, write: (line) => lines.push(line) });
    for (const client of [certificates.client, null]) {
      const own = { certificates: { ...certificates, client } };
      for (const backend of TLS_BACKENDS) {
        await using host = await openEndpoint({ ...own, log });
        await using peer = await openEndpoint({ ...own, backend });
        await isSeenAsCorrosion(peer, host);
        await isSeenAsCorrosion(host, peer);
      }
    }
    expect(lines).toEqual([]);
    await using host = await openEndpoint({ certificates, log });
    await using node = await openCorrosion();
    await isSeenAsCorrosion(node, host);
    expect(lines).toEqual([expect.stringContaining("ngtcp2-loaded")]);
  },
);

function openCorrosion(options: Partial<QuicTransportOptions> = {}): Promise<Endpoint> {
  return openEndpoint({
    certificates,
    ...options,
    backend: "ngtcp2",
    faults: { isCorrosion: true },
  });
}

/** Opens a stream, and returns whether each end has found the connection to be without ALPN. */
async function isSeenAsCorrosion(client: Endpoint, server: Endpoint) {
  const stream = await client.transport.openBi(server.transport.local);
  await stream.send(Buffer.of(1));
  await server.events.until(() => server.events.streams.length > 0);
  return { byClient: stream.peerIsCorrosion, byServer: server.events.streams[0]?.peerIsCorrosion };
}

/** Forwards the client's first connection to the first server, and all later ones to the second. */
async function openRelay(client: Endpoint, [first, later]: readonly [Endpoint, Endpoint]) {
  const socket = createSocket("udp4");
  await new Promise<void>((resolve) => socket.bind(0, "127.0.0.1", resolve));
  const portOf = ({ transport }: Endpoint): number => Number(transport.local.split(":").at(-1));
  let firstId: Buffer | undefined;
  socket.on("message", (packet, source) => {
    if (source.port !== portOf(client)) return socket.send(packet, portOf(client), "127.0.0.1");
    // The source ID of a long header follows the destination ID and its own length.
    const start = 7 + packet.readUInt8(5);
    const id = packet.subarray(start, start + 8);
    firstId ??= id;
    socket.send(packet, portOf(firstId.equals(id) ? first : later), "127.0.0.1");
  });
  return { address: `127.0.0.1:${socket.address().port}`, [Symbol.dispose]: () => socket.close() };
}

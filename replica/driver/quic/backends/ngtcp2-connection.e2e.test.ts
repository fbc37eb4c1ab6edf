/** Tests ngtcp2 connections whose packets are passed in memory, to ngtcp2 and to quiche. */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { http3AddonPath } from "#scripts/setup/paths.js";
import { loadTlsBackend } from "./backend-choice.ts";
import { READING, WRITING, type EngineConnection } from "./engine.ts";
import type { Ngtcp2Connection } from "./ngtcp2-connection.ts";
import { resolveSettings } from "../options.ts";
import { readPacketHeader } from "../packet-header.ts";
import { CONNECTION_WINDOW } from "../tls-parameters.ts";
import { createTestCertificates, TLS_BACKENDS, type Mode } from "../transport-fixture.ts";

const certificates = await createTestCertificates();
const settings = resolveSettings({ local: "", certificates, maxUdpPayload: 16_000 });
const CLIENT = { host: "127.0.0.1", port: 1 };
const SERVER = { host: "127.0.0.1", port: 2 };

describe.runIf(TLS_BACKENDS.includes("ngtcp2"))("an ngtcp2 connection", () => {
  test.each(TLS_BACKENDS.flatMap((peer) => [["client", peer] as const, ["server", peer] as const]))(
    "delivers datagrams after it updates its keys as the %s of %s",
    async (role, peer) => {
      const { client, server, exchange } = await (role === "client"
        ? connect("ngtcp2", peer)
        : connect(peer, "ngtcp2"));
      const [own, other] = role === "client" ? [client, server] : [server, client];
      for (let update = 1; update <= 2; update += 1) {
        // The previous update must be acknowledged, and three probe timeouts must have passed.
        while (!(own as Ngtcp2Connection).updateKeys()) {
          own.sendAckEliciting();
          exchange();
          await sleep(20);
        }
        for (const [from, to] of [
          [own, other],
          [other, own],
        ] as const) {
          from.dgramSend(Buffer.of(update));
          exchange();
          expect([...(to.dgramRecvVec() ?? [])]).toEqual([update]);
        }
      }
    },
  );

  test.each([
    ["the sender resets them", WRITING],
    ["the receiver stops reading them", READING],
  ])("returns the credit for streams and their unread data when %s", async (_, direction) => {
    const { client, server, exchange } = await connect("ngtcp2", "ngtcp2");
    const data = Buffer.alloc(60_000);
    // This is more than the connection's window, and more streams than may be open.
    for (let id = 2, sent = 0; sent < 1.2 * CONNECTION_WINDOW; id += 4) {
      const taken = client.streamSend(id, data, false);
      expect(taken).toBeGreaterThan(0);
      sent += taken ?? 0;
      exchange();
      (direction === WRITING ? client : server).streamShutdown(id, direction, 0);
      exchange();
      if (direction === WRITING) expect(() => server.streamRecv(id, data)).toThrow("RESET_STREAM");
      else expect(() => client.streamSend(id, data, false)).toThrow("STOP_SENDING");
      expect(server.isReadable()).toBe(false);
    }
  });

  test("does not report a reset that follows the end of a stream", async () => {
    const { client, server, exchange } = await connect("ngtcp2", "ngtcp2");
    client.streamSend(0, Buffer.of(1), true);
    transfer(client, server, { from: CLIENT, to: SERVER });
    expect(server.streamRecv(0, Buffer.alloc(8))).toEqual([1, true]);
    client.streamShutdown(0, WRITING, 0);
    exchange();
    expect(server.isReadable()).toBe(false);
  });

  test("ignores all calls after its release", async () => {
    const { client, exchange } = await connect("ngtcp2", "ngtcp2");
    client.streamSend(0, Buffer.of(1), false);
    client.dgramSend(Buffer.of(1));
    client.release?.();
    client.release?.();
    client.dgramSend(Buffer.of(1));
    client.streamPriority(4, 0, false);
    client.streamShutdown(0, READING, 0);
    client.sendAckEliciting();
    client.onTimeout();
    exchange();
    expect([client.isClosed(), client.send(Buffer.alloc(16_000))]).toEqual([true, null]);
  });
});

async function connect(clientBackend: Mode["backend"], serverBackend: Mode["backend"]) {
  const engineOf = async (backend: Mode["backend"]) =>
    (await loadTlsBackend({ backend, addonPath: http3AddonPath() }))(certificates, settings);
  const [dialling, accepting] = [await engineOf(clientBackend), await engineOf(serverBackend)];
  const ids = { issued: () => undefined, retired: () => undefined };
  const client = dialling.connect({ id: randomBytes(8), local: CLIENT, remote: SERVER, ids });
  const buffer = Buffer.alloc(settings.maxUdpPayload);
  const first = buffer.subarray(0, client.send(buffer)?.[0]);
  const { dcid: originalId, scid: peerId } = readPacketHeader(Buffer.from(first))!;
  const request = { id: randomBytes(8), local: SERVER, remote: CLIENT, ids, originalId, peerId };
  const server = accepting.accept(request);
  server.recv(first, { from: CLIENT, to: SERVER });
  const exchange = (): void => {
    for (let count = 1; count > 0;) {
      count = transfer(server, client, { from: SERVER, to: CLIENT });
      count += transfer(client, server, { from: CLIENT, to: SERVER });
    }
  };
  exchange();
  expect([client.isEstablished(), server.isEstablished()]).toEqual([true, true]);
  return { client, server, exchange };
}

/** Passes on all packets that `from` can send, and returns their number. */
function transfer(
  from: EngineConnection,
  to: EngineConnection,
  path: Parameters<EngineConnection["recv"]>[1],
): number {
  const packet = Buffer.allocUnsafe(settings.maxUdpPayload);
  let count = 0;
  for (let sent = from.send(packet); sent !== null; sent = from.send(packet), count += 1) {
    to.recv(packet.subarray(0, sent[0]), path);
  }
  return count;
}

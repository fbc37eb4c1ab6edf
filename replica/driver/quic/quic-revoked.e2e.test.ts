import { randomBytes, X509Certificate } from "node:crypto";
import type { Connection } from "@matrixai/quic/native/index.js";
import { loadTlsBackend } from "./backends/backend-choice.ts";
import { expect, test, vi } from "vitest";
import type { PatinaError } from "#base/errors.ts";
import { http3AddonPath } from "#scripts/setup/paths.js";
import type { BiStream } from "../../types.ts";
import { createCertificateAuthority } from "../certificates/certificates.ts";
import { pinOf } from "../certificates/key-pin.ts";
import { deliverRemovals } from "../certificates/removal-delivery.ts";
import { PROTOCOL_REMOVALS } from "./backends/engine.ts";
import { resolveSettings } from "./options.ts";
import { HOST_REMOVED } from "./peer-identity.ts";
import * as parameters from "./tls-parameters.ts";
import {
  createTestCertificates,
  HAS_QUICHE,
  TLS_BACKENDS,
  openEndpoint,
  type Mode,
} from "./transport-fixture.ts";

const authority = await createCertificateAuthority({ nowMs: Date.now() });
const good = await createTestCertificates({ authority });
const removed = await createTestCertificates({ authority });
const removedKeys = [removed.server, removed.client!].map(({ certificatePem }) =>
  pinOf(new X509Certificate(certificatePem).publicKey),
);

test.each(TLS_BACKENDS)(
  "%s: closeRevoked closes a removed host's connections in both directions, and no others",
  async (backend) => {
    let revoked: string[] = [];
    await using own = await openEndpoint({
      backend,
      certificates: good,
      isRevoked: (key) => revoked.includes(key),
    });
    await using bad = await openEndpoint({ backend, certificates: removed });
    await using other = await openEndpoint({ backend, certificates: good });
    const toBad = await own.transport.openBi(bad.transport.local);
    const fromBad = await bad.transport.openBi(own.transport.local);
    const fromOther = await other.transport.openBi(own.transport.local);
    await Promise.all([fromBad.send(Buffer.of(1)), fromOther.send(Buffer.of(1))]);
    await own.events.until(() => own.events.streams.length === 2);
    revoked = removedKeys;
    own.transport.closeRevoked();
    bad.transport.sendDatagram(own.transport.local, Buffer.from("late"));
    for (const stream of [toBad, fromBad])
      expect((await broken(stream)).message).toContain(HOST_REMOVED);
    other.transport.sendDatagram(own.transport.local, Buffer.from("fine"));
    await own.events.until(() => own.events.datagrams.length > 0);
    expect(own.events.datagrams.map(({ bytes }) => Buffer.from(bytes).toString())).toEqual([
      "fine",
    ]);
    expect(other.transport.stats.dials).toBe(1);
  },
);

test.each(TLS_BACKENDS)(
  "%s: a transport rejects new connections to and from a removed host, whichever key it presents",
  async (backend) => {
    const isRevoked = (key: string): boolean => removedKeys.includes(key);
    await using own = await openEndpoint({ backend, certificates: good, isRevoked });
    await using bad = await openEndpoint({ backend, certificates: removed });
    await expect(own.transport.openBi(bad.transport.local)).rejects.toThrow(HOST_REMOVED);
    bad.transport.sendDatagram(own.transport.local, Buffer.from("with the handshake"));
    await own.events.until(() => own.events.refusals.length > 0);
    expect(own.events.refusals[0]?.reason).toContain(HOST_REMOVED);
    expect(own.events.datagrams).toEqual([]);
  },
);

test.runIf(HAS_QUICHE)(
  "a removed host is rejected although it resumes a TLS session from before its removal",
  async () => {
    const createEngine = await loadTlsBackend({ backend: "quiche" });
    let revoked: string[] = [];
    const isRevoked = (key: string): boolean => revoked.includes(key);
    const settings = resolveSettings({ local: "", certificates: good, isRevoked });
    const [own, bad] = [createEngine(good, settings), createEngine(removed, settings)];
    const connect = (session: Uint8Array | null) => {
      const [here, there] = [1, 2].map((port) => ({ host: "127.0.0.1", port })) as [Place, Place];
      const ids = { issued: () => undefined, retired: () => undefined };
      const id = randomBytes(8);
      const client = bad.connect({ id, local: there, remote: here, ids }) as Connection;
      if (session !== null) client.setSession(session);
      const request = {
        id: randomBytes(8),
        local: here,
        remote: there,
        ids,
        originalId: id,
        peerId: id,
      };
      const server = own.accept(request) as Connection;
      for (let round = 0; round < 4; round++) {
        transfer(client, server, { from: there, to: here });
        transfer(server, client, { from: here, to: there });
      }
      const verdict = own.verifyPeer(server.peerCertChain()?.[0], {
        remote: "",
        isOutgoing: false,
      });
      return { verdict, session: client.session(), isResumed: client.isResumed() };
    };
    const first = connect(null);
    expect(first).toMatchObject({
      verdict: { leaf: { keyPin: removedKeys[1] } },
      session: expect.anything(),
    });
    revoked = removedKeys;
    expect(connect(first.session)).toMatchObject({ verdict: { refusal: HOST_REMOVED } });
  },
);

test.each(TLS_BACKENDS)(
  "%s: deliverRemovals distinguishes hosts that confirm, reject, or lack the protocol",
  async (backend) => {
    await using confirming = await openEndpoint({ backend, certificates: good });
    await using rejecting = await openEndpoint({ backend, certificates: good });
    for (const [{ transport }, response] of [
      [confirming, ""],
      [rejecting, "disk full"],
    ] as const) {
      transport.onRemovalStream = (stream) =>
        stream.onFrame((frame) =>
          frame === null ? undefined : stream.send(Buffer.from(response)),
        );
    }
    await using older = await openOlderEndpoint(backend);
    const targets = [confirming, rejecting, older].map(({ transport }) => transport.local);
    expect(
      await deliverRemovals(targets, [Buffer.of(1), Buffer.of(2)], good, {
        backend,
        addonPath: http3AddonPath(),
      }),
    ).toEqual([
      { kind: "enforced" },
      { kind: "failed", reason: "disk full" },
      { kind: "failed", reason: "it does not support removals" },
    ]);
    expect([confirming, rejecting, older].flatMap(({ events }) => events.streams)).toEqual([]);
  },
);

/** Opens a transport without the ALPN protocol for removals. */
async function openOlderEndpoint(backend: Mode["backend"]) {
  const { tlsParametersOf } = parameters;
  using _spy = vi.spyOn(parameters, "tlsParametersOf").mockImplementation((...given) => {
    const { server, ...rest } = tlsParametersOf(...given);
    const protocols = server.protocols.filter((one) => one !== PROTOCOL_REMOVALS);
    return { ...rest, server: { ...server, protocols } };
  });
  return await openEndpoint({ backend, certificates: good });
}

type Place = { host: string; port: number };

function transfer(from: Connection, to: Connection, path: { from: Place; to: Place }): void {
  const packet = Buffer.alloc(1_350);
  for (let sent = from.send(packet); sent !== null; sent = from.send(packet)) {
    to.recv(packet.subarray(0, sent[0]), path);
  }
}

function broken(stream: BiStream): Promise<PatinaError> {
  return new Promise((resolve) => stream.onBroken(resolve));
}

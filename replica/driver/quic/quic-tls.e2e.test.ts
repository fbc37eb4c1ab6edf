import { expect, test } from "vitest";
import type { PatinaError } from "#base/errors.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { createCertificateAuthority } from "../certificates/certificates.ts";
import { isExpectedActor } from "./peer-identity.ts";
import {
  createTestCertificates,
  TLS_BACKENDS,
  openEndpoint,
  type Endpoint,
  type Mode,
} from "./transport-fixture.ts";

const NOW_MS = Date.now();
const authority = await createCertificateAuthority({ nowMs: NOW_MS });
const stranger = await createCertificateAuthority({ nowMs: NOW_MS, commonName: "Stranger" });
const ACTOR_ONE = "0190a2b1-6a2e-7c31-9c6b-0123456789ab";
const ACTOR_OTHER = "0190a2b1-6a2e-7c31-9c6b-0123456789ac";
const ACTOR_THIRD = "0190a2b1-6a2e-7c31-9c6b-0123456789ad";
const good = await createTestCertificates({ authority });

test.each(TLS_BACKENDS)(
  "%s: the client rejects a server certificate from an unknown CA",
  async (backend) => {
    const foreign = await createTestCertificates({ authority: stranger });
    expect(await dialRefusal(backend, good, foreign)).toMatchObject({
      code: "TRANSPORT_TLS",
      details: { side: "local", reason: expect.stringContaining("unknown authority") },
    });
  },
);

test.each(TLS_BACKENDS)("%s: the client rejects an expired server certificate", async (backend) => {
  const nowMs = NOW_MS - 40 * DAY_MS;
  const expired = await createTestCertificates({ authority, nowMs, validityDays: 30 });
  expect(await dialRefusal(backend, good, expired)).toMatchObject({
    code: "TRANSPORT_TLS",
    details: { side: "local", reason: expect.stringContaining("certificate expired") },
  });
});

test.each(TLS_BACKENDS)(
  "%s: the client rejects a certificate that does not list the dialled address",
  async (backend) => {
    const elsewhere = await createTestCertificates({ authority, addresses: ["127.0.0.2", "::1"] });
    expect(await dialRefusal(backend, good, elsewhere)).toMatchObject({
      code: "TRANSPORT_TLS",
      details: { reason: expect.stringContaining("does not name 127.0.0.1") },
    });
  },
);

test.each(TLS_BACKENDS)(
  "%s: the server rejects a client certificate from an unknown CA, and the client receives the reason",
  async (backend) => {
    // In TLS 1.3, the client completes its handshake before the server checks its certificate, so the
    // rejection closes a connection that was already up.
    const foreign = await createTestCertificates({ authority: stranger, trusted: authority });
    await using left = await openEndpoint({ backend, certificates: foreign });
    await using right = await openEndpoint({ backend, certificates: good });
    const stream = await left.transport.openBi(right.transport.local);
    const error = await new Promise<PatinaError>((resolve) => stream.onBroken(resolve));
    expect(error).toMatchObject({ code: "TRANSPORT_TLS", details: { side: "peer" } });
    await left.events.until(() => left.events.edges.length === 2);
    expect(left.events.edges[1]?.reason).toContain("refused by the peer");
    await expect(left.transport.openBi(right.transport.local)).rejects.toMatchObject({
      code: "TRANSPORT_CONNECT",
      details: { retryAfterMs: expect.any(Number) },
    });
    expect(right.transport.stats.handshakesAccepted).toBe(0);
    expect(right.transport.stats.handshakesFailed).toBe(1);
    expect(right.events.refusals).toEqual([
      { remote: left.transport.local, reason: expect.stringContaining("unknown authority") },
    ]);
  },
);

test.each(
  TLS_BACKENDS.flatMap((backend) => ["TLS", "plaintext"].map((mode) => [backend, mode] as const)),
)(
  "%s: a server in the other mode reports a gossip.plaintext mismatch when it is dialled with %s",
  async (backend, mode) => {
    const plaintext = { resetSeed: "seed" };
    const [ours, theirs] = mode === "TLS" ? [good, plaintext] : [plaintext, good];
    await using left = await openEndpoint({ backend, certificates: ours });
    await using right = await openEndpoint({ backend, certificates: theirs });
    left.transport.sendDatagram(right.transport.local, Buffer.from("hello"));
    await right.events.until(() => right.events.refusals.length > 0);
    expect(right.events.refusals[0]?.reason).toContain("gossip.plaintext");
  },
);

test.each(TLS_BACKENDS)(
  "%s: a replica without a client certificate requires none from peers, but still verifies servers",
  async (backend) => {
    const open = { ...good, client: null };
    await using left = await openEndpoint({ backend, certificates: open });
    await using right = await openEndpoint({ backend, certificates: open });
    const { local } = right.transport;
    expect(await left.transport.sendUni(local, [Buffer.from("hello")])).toBe(true);
    await right.events.until(() => right.events.unis.length === 1);

    const foreign = await createTestCertificates({ authority: stranger });
    expect(await dialRefusal(backend, open, { ...foreign, client: null })).toMatchObject({
      code: "TRANSPORT_TLS",
      details: { side: "local", reason: expect.stringContaining("unknown authority") },
    });
  },
);

test.each(TLS_BACKENDS)(
  "%s: a replica with a client certificate rejects clients that present none",
  async (backend) => {
    await using left = await openEndpoint({ backend, certificates: { ...good, client: null } });
    await using right = await openEndpoint({ backend, certificates: good });
    const stream = await left.transport.openBi(right.transport.local);
    const error = await new Promise<PatinaError>((resolve) => stream.onBroken(resolve));
    expect(error).toMatchObject({ code: "TRANSPORT_TLS", details: { side: "peer" } });
    expect(right.transport.stats).toMatchObject({ handshakesAccepted: 0, handshakesFailed: 1 });
  },
);

test.each(TLS_BACKENDS)(
  "%s: with server verification off, the client accepts an unknown CA and a wrong address",
  async (backend) => {
    const trusting = { ...good, authoritiesPem: null, client: null, checksServers: false };
    const foreign = await createTestCertificates({ authority: stranger, addresses: ["192.0.2.1"] });
    await using left = await openEndpoint({ backend, certificates: trusting });
    await using right = await openEndpoint({ backend, certificates: { ...foreign, client: null } });
    const send = async (from: Endpoint, to: Endpoint): Promise<boolean> =>
      await from.transport.sendUni(to.transport.local, [Buffer.from("hello")]);
    expect(await send(left, right)).toBe(true);
    await right.events.until(() => right.events.unis.length === 1);
    // The other replica still verifies certificates when it dials.
    expect(await send(right, left)).toBe(false);
  },
);

test.each(TLS_BACKENDS)(
  "%s: reloaded certificates apply to new handshakes, and existing connections stay open",
  async (backend) => {
    await using left = await openEndpoint({ backend, certificates: good });
    await using right = await openEndpoint({ backend, certificates: good });
    const target = right.transport.local;
    const send = (text: string): Promise<boolean> =>
      left.transport.sendUni(target, [Buffer.from(text)]);
    expect(await send("before")).toBe(true);

    const renewed = await createTestCertificates({ authority: stranger });
    right.transport.reloadCertificates(renewed);
    expect(await send("on the old connection")).toBe(true);
    await right.events.until(() => right.events.unis.length === 2);
    expect(left.events.edges.length).toBe(1);

    left.transport.forget(target, "test");
    expect(await send("with the old certificates")).toBe(false);
    left.transport.reloadCertificates(renewed);
    left.transport.forget(target, "test");
    expect(await send("with the new certificates")).toBe(true);
    await right.events.until(() => right.events.unis.length === 3);
  },
);

test.each(TLS_BACKENDS)(
  "%s: unusable certificates are rejected immediately, and the previous ones remain in use",
  async (backend) => {
    await using left = await openEndpoint({ backend, certificates: good });
    await using right = await openEndpoint({ backend, certificates: good });
    const other = await createTestCertificates({ authority });
    const unusable = [
      { ...good, server: { ...good.server, keyPem: other.server.keyPem } },
      { ...good, client: { ...other.server, certificatePem: "nonsense" } },
      { ...good, client: { ...other.server, keyPem: "" } },
      { ...good, authoritiesPem: "" },
      { ...good, authoritiesPem: good.server.certificatePem },
    ];
    for (const certificates of unusable) {
      const refusal = expect.objectContaining({ code: "TRANSPORT_TLS" });
      expect(() => left.transport.reloadCertificates(certificates)).toThrow(refusal);
      await expect(openEndpoint({ backend, certificates })).rejects.toEqual(refusal);
    }
    expect(await left.transport.sendUni(right.transport.local, [Buffer.from("x")])).toBe(true);
  },
);

test.each(TLS_BACKENDS)(
  "%s: with actor verification, each side receives the actor ID in the other's certificate",
  async (backend) => {
    const [one, other] = [await named(ACTOR_ONE), await named(ACTOR_OTHER)];
    await using left = await openEndpoint({ backend, certificates: one });
    await using right = await openEndpoint({ backend, certificates: other });
    const stream = await left.transport.openBi(right.transport.local);
    stream.onFrame(() => undefined);
    await stream.send(Buffer.from("x"));
    await right.events.until(() => right.events.streams.length > 0);
    // A datagram that arrives before the server's handshake completes is dropped, so send it only
    // now.
    left.transport.sendDatagram(right.transport.local, Buffer.from("hello"));
    await right.events.until(() => right.events.datagrams.length > 0);
    expect(stream.peerActorId).toBe(ACTOR_OTHER);
    expect(right.events.streams[0]?.peerActorId).toBe(ACTOR_ONE);
    expect(right.events.datagrams[0]?.actorId).toBe(ACTOR_ONE);
  },
);

test.each(TLS_BACKENDS)(
  "%s: with actor verification, a server or client certificate without an actor ID is rejected",
  async (backend) => {
    const one = await named(ACTOR_ONE);
    expect(await dialRefusal(backend, one, good)).toMatchObject({
      code: "TRANSPORT_TLS",
      details: { reason: expect.stringContaining("names no actor") },
    });
    await using left = await openEndpoint({ backend, certificates: good });
    await using right = await openEndpoint({ backend, certificates: one });
    const stream = await left.transport.openBi(right.transport.local);
    const error = await new Promise<PatinaError>((resolve) => stream.onBroken(resolve));
    expect(error).toMatchObject({ code: "TRANSPORT_TLS", details: { side: "peer" } });
    expect(right.events.streams).toEqual([]);
  },
);

test.each(TLS_BACKENDS)(
  "%s: a server is rejected if its actor ID differs from the member known at its address",
  async (backend) => {
    const [one, other] = [await named(ACTOR_ONE), await named(ACTOR_OTHER)];
    await using right = await openEndpoint({ backend, certificates: other });
    const members = [{ actor: { id: ACTOR_THIRD, addr: right.transport.local } }];
    const mayBe = (target: string, actorId: string): boolean =>
      isExpectedActor(members, target, actorId);
    await using left = await openEndpoint({ backend, certificates: one, mayBe });
    await expect(left.transport.openBi(right.transport.local)).rejects.toMatchObject({
      details: {
        reason: expect.stringContaining(`names actor ${ACTOR_OTHER}, which is not the member`),
      },
    });
    members.push({ actor: { id: ACTOR_OTHER, addr: right.transport.local } });
    left.transport.reloadCertificates(one);
    expect(await left.transport.sendUni(right.transport.local, [Buffer.from("x")])).toBe(true);
  },
);

test.each(TLS_BACKENDS)(
  "%s: the transport fails to open with another actor's certificate",
  async (backend) => {
    const other = await named(ACTOR_OTHER);
    await expect(
      openEndpoint({ backend, certificates: { ...other, actorId: ACTOR_ONE } }),
    ).rejects.toMatchObject({
      code: "TRANSPORT_TLS",
      message: expect.stringContaining(`patina tls server generate --actor ${ACTOR_ONE}`),
    });
  },
);

type Certificates = typeof good;

async function named(actorId: string): Promise<Certificates> {
  return await createTestCertificates({ authority, actorId });
}

async function dialRefusal(
  backend: Mode["backend"],
  ours: Certificates,
  theirs: Certificates,
): Promise<unknown> {
  await using left: Endpoint = await openEndpoint({ backend, certificates: ours });
  await using right = await openEndpoint({ backend, certificates: theirs });
  const refusal = await left.transport.openBi(right.transport.local).catch((error) => error);
  expect(left.events.edges.every(({ state }) => state === "down")).toBe(true);
  expect(right.events.streams.length).toBe(0);
  return refusal;
}

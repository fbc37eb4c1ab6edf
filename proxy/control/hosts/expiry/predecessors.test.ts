import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import {
  certifyKey,
  createCertificateAuthority,
} from "#replica/driver/certificates/certificates.ts";
import { createPeerVerifier, HOST_REMOVED } from "#replica/driver/quic/peer-identity.ts";
import { signIdentity } from "../enrollment/host-identity.ts";
import { recordOf } from "../enrollment/record-fixture.ts";
import { isPredecessor } from "./predecessors.ts";

const nowMs = Date.now();
const ca = await createCertificateAuthority({ nowMs });
const foreign = await createCertificateAuthority({ nowMs });
const identityOf = (name: string, joinedAtMs: number, { keyPem } = ca): string =>
  signIdentity(recordOf(name, joinedAtMs), keyPem);
const { publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const names = [{ type: "url", value: "urn:patina:worker:ams:w" } as const];
const terms = { nowMs, usage: "client", names, comment: identityOf("w", 5) } as const;
const peer = new X509Certificate(await certifyKey(ca, publicKey, terms));

test.each([
  ["rejects a peer whose name has a later host", identityOf("w", 6), true],
  ["accepts the current host of a name", identityOf("w", 5), false],
  ["accepts a successor", identityOf("w", 4), false],
  ["ignores a later host that has been removed", identityOf("w", 7), false],
  ["ignores an identity that was copied from another name", identityOf("x", 6), false],
  ["ignores an identity that the CA has not signed", identityOf("w", 6, foreign), false],
])("the handshake %s", (_, identity, isRejected) => {
  const evidence = {
    identitiesOf: () => [identity],
    authorities: () => [new X509Certificate(ca.certificatePem)],
    isRevoked: (pin: string) => pin === recordOf("w", 7).id,
  };
  const verify = createPeerVerifier({
    checksServers: true,
    checksClients: true,
    verifiesActors: false,
    mayBe: () => true,
    isRevoked: (_pin, certificate) => isPredecessor(certificate, evidence),
  });
  expect(verify(peer.raw, { remote: "192.0.2.1:8787", isOutgoing: false })).toMatchObject(
    isRejected ? { refusal: HOST_REMOVED } : { actorId: null },
  );
});

import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import {
  certifyKey,
  createCertificateAuthority,
} from "#replica/driver/certificates/certificates.ts";
import { signIdentity } from "../enrollment/host-identity.ts";
import { recordOf } from "../enrollment/record-fixture.ts";
import { Moves } from "./moves.ts";

const nowMs = Date.now();
const ca = await createCertificateAuthority({ nowMs });
const foreign = await createCertificateAuthority({ nowMs });
const { publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const [A, B] = ["192.0.2.1:8787", "192.0.2.2:8787"];
const old = await certificateOf(identityOf(A, 10));

test.each([
  ["a later identity at another IP address", true, [identityOf(B, 11)]],
  ["an earlier identity", false, [identityOf(B, 9)]],
  ["a later identity at the same IP address", false, [identityOf("192.0.2.1:9", 11)]],
  ["a move that a later one has reversed", false, [identityOf(A, 12), identityOf(B, 11)]],
  ["the identity of another key", false, [identityOf(B, 11, { key: 2 })]],
  ["an identity that the CA has not signed", false, [identityOf(B, 11, { issuer: foreign })]],
  ["a malformed identity", false, ["patina-host1.x.y"]],
])("Moves: %s supersedes a certificate: %s", (_, isSuperseded, identities) => {
  expect(createMoves().moves.find(old, () => identities) !== null).toBe(isSuperseded);
});

test("Moves learns of a move from the new copy's certificate, and remembers it without a row", async () => {
  const { moves, reported } = createMoves();
  const identity = identityOf(B, 11);
  expect(moves.find(old)).toBeNull();
  expect(moves.find(await certificateOf(identity))).toBeNull();
  expect(moves.find(old, () => [identityOf(A, 10)])).toBe(identity);
  expect(reported).toEqual([identity]);
});

function createMoves() {
  const reported: string[] = [];
  const authorities = () => [new X509Certificate(ca.certificatePem)];
  return { moves: new Moves({ authorities, onMove: (one) => void reported.push(one) }), reported };
}

function identityOf(address: string, addressedAtMs: number, { key = 1, issuer = ca } = {}): string {
  const record = recordOf("w", key);
  const cluster = { ...record.cluster, address };
  return signIdentity({ ...record, cluster, addressedAtMs }, issuer.keyPem);
}

async function certificateOf(comment: string): Promise<X509Certificate> {
  const names = [{ type: "url", value: "urn:patina:worker:ams:w" } as const];
  const terms = { nowMs, usage: "client", names, comment } as const;
  return new X509Certificate(await certifyKey(ca, publicKey, terms));
}

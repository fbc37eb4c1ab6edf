import { generateKeyPairSync, X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import {
  certifyKey,
  createCertificateAuthority,
} from "#replica/driver/certificates/certificates.ts";
import { identityTextOf, ownRecordOf, signIdentity, verifyIdentity } from "./host-identity.ts";
import type { HostRecord } from "./protocol.ts";

const { publicKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const HOST: HostRecord = {
  id: "a".repeat(40),
  name: "w",
  role: "worker",
  region: "ams",
  joinedAtMs: 1,
  tokenId: null,
  cluster: { address: "192.0.2.1:8787", publicKey: "" },
  global: null,
  expireAfterMs: 5_000,
};

test("a certificate returns the identity that it was issued with, and null without one", async () => {
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  const issue = async (comment?: string) => {
    const request = { nowMs: Date.now(), usage: "client", names: [], comment } as const;
    return new X509Certificate(await certifyKey(authority, publicKey, request));
  };
  const text = signIdentity(HOST, authority.keyPem);
  expect(identityTextOf(await issue(text))).toBe(text);
  expect(ownRecordOf(await issue(text))).toEqual(HOST);
  expect(identityTextOf(await issue())).toBeNull();
});

test("verifyIdentity rejects an identity that is altered, malformed or from another CA", async () => {
  const own = await createCertificateAuthority({ nowMs: Date.now() });
  const other = await createCertificateAuthority({ nowMs: Date.now() });
  const trusted = [new X509Certificate(own.certificatePem)];
  const text = signIdentity(HOST, own.keyPem);
  expect(verifyIdentity(text, trusted)).toEqual(HOST);
  const foreign = signIdentity({ ...HOST, role: "edge" }, other.keyPem);
  const altered = foreign.replace(/[^.]+$/, text.split(".")[2]!);
  for (const one of [foreign, altered, "", "patina-host1.."])
    expect(verifyIdentity(one, trusted)).toBeNull();
});

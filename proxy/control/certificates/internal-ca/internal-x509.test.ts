/** Compares the directly encoded certificates with those of the X.509 library, which made earlier roots. */
import { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import { loadX509 } from "#replica/driver/certificates/certificates.ts";
import { generateKey } from "../acme/jws.ts";
import { keyPairOf } from "../acme/x509.ts";
import { signLeaf, signRoot } from "./internal-x509.ts";

const x509 = await loadX509();
const key = generateKey();
const keys = keyPairOf(key);

test("a root and a leaf have the library's encoding of each extension", async () => {
  const certificate = signRoot({ id: "0a1b", key, zones: ["lan"] }, Date.now());
  const { chain } = signLeaf({ certificate, key }, "nas.lan", Date.now());
  const serverAuth = new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage.serverAuth]);
  const encode = ({ rawData }: { rawData: ArrayBuffer }) => Buffer.from(rawData).toString("hex");
  expect(new x509.X509Certificate(certificate).extensions.toSpliced(3, 1).map(encode)).toEqual(
    [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true),
      serverAuth,
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ].map(encode),
  );
  expect(new x509.X509Certificate(chain).extensions.map(encode)).toEqual(
    [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      serverAuth,
      new x509.SubjectAlternativeNameExtension([{ type: "dns", value: "nas.lan" }]),
      await x509.AuthorityKeyIdentifierExtension.create(keys.publicKey),
    ].map(encode),
  );
});

test("a root of the library issues a leaf, and has the same subject as its replacement", async () => {
  const stored = await x509.X509CertificateGenerator.createSelfSigned({
    name: [{ CN: ["Patina internal CA 0a1b"] }],
    keys,
    signingAlgorithm: { name: "ECDSA", hash: "SHA-256" },
    extensions: [await x509.SubjectKeyIdentifierExtension.create(keys.publicKey)],
  });
  const root = new X509Certificate(stored.toString("pem"));
  const { chain } = signLeaf({ certificate: root.toString(), key }, "nas.lan", Date.now());
  const leaf = new X509Certificate(chain);
  expect([leaf.checkIssued(root), leaf.verify(root.publicKey)]).toEqual([true, true]);
  const replacement = signRoot({ id: "0a1b", key, zones: ["lan"] }, Date.now());
  const subject = Buffer.from(stored.subjectName.toArrayBuffer());
  expect(new X509Certificate(replacement).raw.includes(subject)).toBe(true);
});

test.each(["2029", "2030", "2031"])("a root from %s expires 7,300 days later", (year) => {
  const nowMs = Date.parse(`${year}-01-03T04:05:06Z`);
  const root = new X509Certificate(signRoot({ id: "0a1b", key, zones: ["lan"] }, nowMs));
  expect(root.validToDate.getTime()).toBe(nowMs + 7_300 * 86_400_000);
});

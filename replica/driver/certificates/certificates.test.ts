import { createPrivateKey, X509Certificate } from "node:crypto";
import { describe, expect, test } from "vitest";
import {
  createCertificateAuthority,
  issueClientCertificate,
  issueLeaf,
  issueServerCertificate,
  loadX509,
} from "./certificates.ts";

const NOW_MS = Date.UTC(2026, 0, 1);
const ACTOR_ID = "0190a2b1-6a2e-7c31-9c6b-0123456789ab";

describe.each(["P-256", "P-384"] as const)("with curve %s", (curve) => {
  test("a server certificate chains to its CA and contains IPv4 and IPv6 addresses", async () => {
    const authority = await createCertificateAuthority({ nowMs: NOW_MS, curve });
    const leaf = await issueServerCertificate(authority, {
      nowMs: NOW_MS,
      curve,
      addresses: ["127.0.0.1", "::1", "2001:db8::7", "::ffff:192.0.2.7"],
      names: ["edge.example"],
      actorId: ACTOR_ID,
    });

    const issuer = new X509Certificate(authority.certificatePem);
    const certificate = new X509Certificate(leaf.certificatePem);
    expect(issuer.ca).toBe(true);
    expect(issuer.checkIssued(issuer)).toBe(true);
    expect(certificate.checkIssued(issuer)).toBe(true);
    expect(certificate.verify(issuer.publicKey)).toBe(true);
    expect(certificate.ca).toBe(false);
    expect(certificate.checkPrivateKey(createPrivateKey(leaf.keyPem))).toBe(true);
    expect(certificate.checkIP("127.0.0.1")).toBe("127.0.0.1");
    expect(certificate.checkIP("::1")).toBeDefined();
    expect(certificate.checkIP("2001:db8::7")).toBeDefined();
    expect(certificate.checkIP("::ffff:192.0.2.7")).toBeDefined();
    expect(certificate.checkIP("127.0.0.2")).toBeUndefined();
    expect(certificate.checkHost("edge.example")).toBe("edge.example");
    expect(certificate.subjectAltName).toContain(`URI:urn:uuid:${ACTOR_ID}`);
    expect(certificate.keyUsage).toEqual(["1.3.6.1.5.5.7.3.1"]);
  });

  test.each(["server", "client"] as const)(
    "a %s certificate has the extensions that the X.509 library encodes",
    async (usage) => {
      const x509 = await loadX509();
      const authority = await createCertificateAuthority({ nowMs: NOW_MS, curve });
      const names = [
        { type: "ip", value: "2001:db8::7" },
        { type: "dns", value: "edge.example" },
        { type: "url", value: `urn:uuid:${ACTOR_ID}` },
      ] as const;
      const comment = "x".repeat(300);
      const leaf = await issueLeaf(authority, { nowMs: NOW_MS, curve, usage, names, comment });

      const issuer = new x509.X509Certificate(authority.certificatePem);
      const certificate = new x509.X509Certificate(leaf.certificatePem);
      const expected = [
        new x509.BasicConstraintsExtension(false, undefined, true),
        new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
        new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage[`${usage}Auth`]]),
        await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
        await x509.SubjectKeyIdentifierExtension.create(certificate.publicKey),
        new x509.SubjectAlternativeNameExtension([...names], usage === "client"),
        new x509.Extension(
          "2.16.840.1.113730.1.13",
          false,
          Uint8Array.of(0x16, 0x82, 1, 44, ...Buffer.from(comment)),
        ),
      ];
      expect(certificate.extensions.map((one) => one.toString("hex"))).toEqual(
        expected.map((one) => one.toString("hex")),
      );
      expect(certificate.signatureAlgorithm.hash.name).toBe(curve.replace("P", "SHA"));
    },
  );
});

test("a client certificate has an empty subject and is valid only for client authentication", async () => {
  const authority = await createCertificateAuthority({ nowMs: NOW_MS });
  const leaf = await issueClientCertificate(authority, { nowMs: NOW_MS });
  const certificate = new X509Certificate(leaf.certificatePem);
  expect(certificate.subject ?? "").toBe("");
  expect(certificate.keyUsage).toEqual(["1.3.6.1.5.5.7.3.2"]);
  expect(certificate.verify(new X509Certificate(authority.certificatePem).publicKey)).toBe(true);
});

test("by default a CA is valid for five years and a leaf for one year from nowMs", async () => {
  const authority = await createCertificateAuthority({ nowMs: NOW_MS });
  const leaf = await issueClientCertificate(authority, { nowMs: NOW_MS });
  const daysUntilEnd = (pem: string): number =>
    (new X509Certificate(pem).validToDate.getTime() - NOW_MS) / 86_400_000;
  expect(daysUntilEnd(authority.certificatePem)).toBe(1825);
  expect(daysUntilEnd(leaf.certificatePem)).toBe(365);
  const startMs = new X509Certificate(leaf.certificatePem).validFromDate.getTime();
  expect(startMs).toBe(NOW_MS - 300_000);
});

test("a P-384 CA can sign a P-256 leaf", async () => {
  const authority = await createCertificateAuthority({ nowMs: NOW_MS, curve: "P-384" });
  const leaf = await issueClientCertificate(authority, { nowMs: NOW_MS, curve: "P-256" });
  const issuer = new X509Certificate(authority.certificatePem);
  expect(new X509Certificate(leaf.certificatePem).verify(issuer.publicKey)).toBe(true);
});

test("invalid addresses or an unusable CA are rejected with CERTIFICATE_INPUT", async () => {
  const authority = await createCertificateAuthority({ nowMs: NOW_MS });
  const other = await createCertificateAuthority({ nowMs: NOW_MS });
  const server = { nowMs: NOW_MS, addresses: ["127.0.0.1"] };
  const refusal = { code: "CERTIFICATE_INPUT" };
  await expect(
    issueServerCertificate(authority, { nowMs: NOW_MS, addresses: ["127.0.0.1:80"] }),
  ).rejects.toMatchObject({ ...refusal, details: { found: "127.0.0.1:80" } });
  await expect(
    issueServerCertificate(authority, { nowMs: NOW_MS, addresses: [] }),
  ).rejects.toMatchObject(refusal);
  await expect(
    issueServerCertificate({ ...authority, keyPem: other.keyPem }, server),
  ).rejects.toMatchObject(refusal);
  await expect(
    issueServerCertificate({ ...authority, certificatePem: "nonsense" }, server),
  ).rejects.toMatchObject(refusal);
  const leaf = await issueServerCertificate(authority, server);
  await expect(issueServerCertificate(leaf, server)).rejects.toMatchObject(refusal);
});

test("a CA that was created under a clock far in the future is valid now", async () => {
  const { certificatePem } = await createCertificateAuthority({ nowMs: Date.UTC(2099, 0, 1) });
  expect(new X509Certificate(certificatePem).validFromDate.getTime()).toBeLessThan(Date.now());
});

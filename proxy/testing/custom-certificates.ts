/** Creates test certificates with properties that `patina tls` never produces but other CAs do. */
import { webcrypto } from "node:crypto";
import { isIP } from "node:net";
import type { Extension } from "@peculiar/x509";
import { provideReflectMetadata } from "#replica/driver/certificates/reflect-metadata.ts";

/** The properties of the certificate to create. */
export interface CustomCertificateOptions {
  /** The subject name, such as `CN=a.test`. */
  readonly subject: string;
  /** The signing certificate. If absent, the certificate is self-signed. */
  readonly issuer?: CustomCertificate;
  /** DNS names and IP addresses for subjectAltName. If absent, the extension is omitted. */
  readonly names?: readonly string[];
  /** Uses an RSA key instead of the default P-256. */
  readonly isRsa?: boolean;
  /** Certifies this key instead of the generated one, so the certificate cannot sign anything. */
  readonly publicKey?: webcrypto.CryptoKey;
  /** Marks the certificate as a CA, which may have this many further CAs below it. */
  readonly caDepth?: number;
  /** Restricts the certificate to one side of a TLS connection. */
  readonly purpose?: "serverAuth" | "clientAuth";
  /** Adds the Must-Staple extension. */
  readonly isMustStaple?: boolean;
  /** Adds a "CA Issuers" URL, as certificates from public CAs have. */
  readonly hasIssuerUrl?: boolean;
  /** Start of the validity period. Defaults to a minute ago. */
  readonly notBeforeMs?: number;
  /** End of the validity period. Defaults to a day from now. */
  readonly notAfterMs?: number;
}

export interface CustomCertificate {
  readonly subject: string;
  readonly pem: string;
  /** The private key as PKCS #8 PEM. */
  readonly keyPem: string;
  readonly keys: webcrypto.CryptoKeyPair;
}

/** Creates a certificate and its key. */
export async function makeCustomCertificate(
  options: CustomCertificateOptions,
): Promise<CustomCertificate> {
  provideReflectMetadata();
  const x509 = await import("@peculiar/x509");
  const { subject, issuer, names, isRsa = false } = options;
  const keys = await webcrypto.subtle.generateKey(isRsa ? RSA : ECDSA, true, ["sign", "verify"]);
  const extensions: Extension[] = [];
  if (names !== undefined) {
    const entries = names.map(
      (value) => ({ type: isIP(value) === 0 ? "dns" : "ip", value }) as const,
    );
    extensions.push(new x509.SubjectAlternativeNameExtension(entries));
  }
  if (options.caDepth !== undefined)
    extensions.push(new x509.BasicConstraintsExtension(true, options.caDepth, true));
  if (options.purpose !== undefined)
    extensions.push(new x509.ExtendedKeyUsageExtension([x509.ExtendedKeyUsage[options.purpose]]));
  if (options.isMustStaple === true) {
    const feature = Uint8Array.from([0x30, 3, 2, 1, 5]);
    extensions.push(new x509.Extension("1.3.6.1.5.5.7.1.24", false, feature));
  }
  if (options.hasIssuerUrl === true) {
    const caIssuers = ["http://issuer.test/ca.der"];
    extensions.push(new x509.AuthorityInfoAccessExtension({ caIssuers }));
  }
  const certificate = await x509.X509CertificateGenerator.create({
    subject,
    issuer: issuer?.subject ?? subject,
    publicKey: options.publicKey ?? keys.publicKey,
    signingKey: (issuer?.keys ?? keys).privateKey,
    signingAlgorithm: issuer === undefined && isRsa ? RSA : ECDSA,
    notBefore: new Date(options.notBeforeMs ?? Date.now() - 60_000),
    notAfter: new Date(options.notAfterMs ?? Date.now() + 86_400_000),
    extensions,
  });
  const key = Buffer.from(await webcrypto.subtle.exportKey("pkcs8", keys.privateKey));
  const lines = key.toString("base64").match(/.{1,64}/g) ?? [];
  return {
    subject,
    pem: `${certificate.toString("pem")}\n`,
    keyPem: `-----BEGIN PRIVATE KEY-----\n${lines.join("\n")}\n-----END PRIVATE KEY-----\n`,
    keys,
  };
}

const ECDSA = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
const RSA = {
  name: "RSASSA-PKCS1-v1_5",
  hash: "SHA-256",
  modulusLength: 2048,
  publicExponent: Uint8Array.from([1, 0, 1]),
};

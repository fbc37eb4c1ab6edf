/** Reads the `upstream_tls` setting, with which an app replaces `proxy.upstream_tls` for its machines. */
import { certificatesOfBlock, parseCertificate, readPemBlocks } from "#base/net/pem.ts";
import { fields, listOf, textLike } from "#model/settings/setting-shapes.ts";
import type { ValueReader } from "#model/settings/setting-values.ts";

/** Returns only the certificates, so that a key in the same text is never replicated. */
const ca: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: "one or more certificates in up to 65,536 characters of PEM",
  read(written) {
    if (typeof written !== "string" || written.length > 65_536) return undefined;
    try {
      const all = readPemBlocks(written).flatMap((block) => certificatesOfBlock(block) ?? []);
      return all.map((der) => parseCertificate(der).toString()).join("") || undefined;
    } catch {
      // The caller reports the value as invalid.
      return undefined;
    }
  },
};

/** Accepts the output of `openssl x509 -fingerprint -sha256`, with or without its label and colons. */
const fingerprint = textLike(
  /^[\da-f]{64}$/,
  "the SHA-256 fingerprint of a certificate, as 64 hexadecimal digits",
  (text) => text.toLowerCase().replaceAll(/^\s*sha-?256(?: fingerprint)?[=:]|[:\s]/g, ""),
);

export const upstreamTrust = fields(
  {
    server_name: textLike(/^[a-z0-9_.-]{1,253}$/, "a hostname in ASCII or Punycode", (text) =>
      text.trim().toLowerCase(),
    ),
    ca,
    fingerprint: listOf(fingerprint, 16, (all) =>
      all.length > 0 ? null : "at least one fingerprint",
    ),
  },
  {
    check: (one) =>
      one.ca !== undefined && one.fingerprint !== undefined
        ? "only one of ca and fingerprint"
        : null,
  },
);

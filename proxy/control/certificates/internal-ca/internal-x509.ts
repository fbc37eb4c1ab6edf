/** Signs the certificates of the internal CA. Keys are P-256, and all values are in PEM format. */
import { createPrivateKey, createPublicKey } from "node:crypto";
import {
  altNamesExtension,
  authorityKeyIdExtension,
  constrainedRootExtensions,
  encodeName,
  leafExtensions,
  signCertificate,
  subjectKeyIdExtension,
  subjectOf,
} from "#replica/driver/certificates/certificate-encoder.ts";
import { authorityValidity, validity } from "#replica/driver/certificates/certificates.ts";
import { INTERNAL_CA_NAME } from "../../../certificates/records.ts";
import { generateKey } from "../acme/jws.ts";
import type { KeyedChain } from "../acme/x509.ts";

interface RootRequest {
  /** Distinguishes the CAs of different clusters in a trust store. */
  readonly id: string;
  readonly key: string;
  readonly zones: readonly string[];
}

/** Returns a root that can certify only TLS servers, and only the DNS names in `zones`. */
export function signRoot({ id, key, zones }: RootRequest, nowMs: number): string {
  const name = encodeName("commonName", `${INTERNAL_CA_NAME} ${id}`);
  const publicKey = createPublicKey(key);
  return signCertificate({
    issuer: name,
    issuerKey: createPrivateKey(key),
    subject: name,
    publicKey,
    ...authorityValidity(nowMs, ROOT_DAYS),
    extensions: [...constrainedRootExtensions(zones), subjectKeyIdExtension(publicKey)],
  });
}

export function signLeaf(
  root: { readonly certificate: string; readonly key: string },
  hostname: string,
  nowMs: number,
): KeyedChain {
  const key = generateKey();
  const chain = signCertificate({
    issuer: subjectOf(root.certificate),
    issuerKey: createPrivateKey(root.key),
    // A common name holds only 64 bytes, and clients ignore it.
    subject: encodeName("organization", "Patina"),
    publicKey: createPublicKey(key),
    ...validity(nowMs, LEAF_DAYS),
    extensions: [
      ...leafExtensions("server"),
      altNamesExtension([{ type: "dns", value: hostname }]),
      authorityKeyIdExtension(createPublicKey(root.key)),
    ],
  });
  return { chain, key };
}

/** Replacing a root means visiting every client, so it should outlast the cluster. */
const ROOT_DAYS = 20 * 365;
const LEAF_DAYS = 90;

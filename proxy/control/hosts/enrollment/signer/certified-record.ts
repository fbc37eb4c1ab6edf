/** Reconstructs the record of a host from its certificates, for a signer that has lost or deleted it. */
import { X509Certificate } from "node:crypto";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { claimedHostOf, type Host, HOST_POLICIES, identifyHost } from "#proxy/tls/host-verifier.ts";
import { claimedIdentityOf } from "#proxy/tls/restricted-claim.ts";
import { certificatesOf, type CaDirectory, type ClusterAuthorities } from "./ca-directory.ts";
import { identityTextOf, verifyIdentity } from "../host-identity.ts";
import { hostRecord, Rejection, type HostRecord, type RenewRequest } from "../protocol.ts";

/** Returns the record in a certificate's identity, or null unless a CA has signed it for that key. */
export async function certifiedRecordOf(
  certificate: X509Certificate,
  directory: CaDirectory,
): Promise<HostRecord | null> {
  const record = await signedRecordOf(identityTextOf(certificate) ?? "", directory);
  return record?.id === pinOf(certificate.publicKey) ? record : null;
}

/** Returns the record in an identity, or null unless one of the signer's CAs has signed it. */
export async function signedRecordOf(
  identity: string,
  directory: CaDirectory,
): Promise<HostRecord | null> {
  const authorities = (await directory.all()).map((authority) => authority.certificate);
  return verifyIdentity(identity, authorities);
}

/**
 * Returns the record of a host whose certificate is from a signer of 0.3 or earlier, or null if it is not.
 * The client certificate has the role, region and name. The address and the global key are in the server
 * certificates, which the host sends with its request.
 */
export async function legacyRecordOf(
  certificate: X509Certificate,
  { servers }: RenewRequest,
  directory: CaDirectory,
): Promise<HostRecord | Rejection | null> {
  const restricted = claimedIdentityOf(certificate);
  const host = claimedHostOf(certificate);
  const { name, role, region } = host;
  const authorities = role === "hand-made" ? null : await directory.ofRegion(region);
  if (authorities === null || !isCertificateOf(host, certificate, authorities)) return null;
  const publicKey = spkiOf(certificate);
  const sent = membershipOf(servers?.cluster, host, authorities);
  const address = restricted
    ? joinHostPort(restricted.ip, 8787)
    : sent?.publicKey === publicKey
      ? sent.address
      : null;
  const globalAuthorities = role === "edge" ? await directory.global() : null;
  const global = globalAuthorities && membershipOf(servers?.global, host, globalAuthorities);
  if (address === null || (globalAuthorities !== null && global === null))
    return new Rejection(403, `the signer has no record of ${name}; join that host again`);
  return hostRecord.parse({
    id: pinOf(certificate.publicKey),
    name,
    role,
    region,
    pool: restricted?.pool ?? undefined,
    joinedAtMs: certificate.validFromDate.getTime(),
    tokenId: null,
    cluster: { address, publicKey },
    global,
  });
}

/** Returns the IP address of a record. */
export function ipOfHost({ cluster }: HostRecord): string {
  return splitHostPort(cluster.address).host;
}

function membershipOf(
  server: { readonly pem: string; readonly gossipPort: number } | null | undefined,
  host: Host,
  authorities: ClusterAuthorities,
): HostRecord["global"] {
  if (!server) return null;
  let certificate: X509Certificate;
  try {
    certificate = new X509Certificate(server.pem);
  } catch {
    // A malformed certificate is treated like a missing one, which the caller rejects.
    return null;
  }
  const [, ip] = /^IP Address:([^,]+), /.exec(certificate.subjectAltName ?? "") ?? [];
  if (ip === undefined || !isCertificateOf(host, certificate, authorities)) return null;
  return { address: joinHostPort(ip, server.gossipPort), publicKey: spkiOf(certificate) };
}

function isCertificateOf(
  { role, region, name }: Host,
  certificate: X509Certificate,
  authorities: ClusterAuthorities,
): boolean {
  const found = identifyHost(certificate, HOST_POLICIES.renewal, certificatesOf(authorities));
  if (!found.ok) return false;
  return found.value.role === role && found.value.region === region && found.value.name === name;
}

function spkiOf({ publicKey }: X509Certificate): string {
  return publicKey.export({ type: "spki", format: "der" }).toString("base64");
}

/**
 * Decides whether a certificate belongs to a current host of the cluster. Gossip, gateways, the relay, the
 * uplink and the signer all use it, and `HOST_POLICIES` lists the ways in which they differ.
 *
 * The TLS handshake must have proved that the peer holds the certificate's key. The relay loads this module,
 * so its imports must stay small.
 */
import type { X509Certificate } from "node:crypto";
import { failure, success, type Result } from "#base/result.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { pinOf } from "#replica/driver/certificates/key-pin.ts";
import { claimedIdentityOf, voucherOf } from "./restricted-claim.ts";

/** `hand-made` covers every certificate that names no role, such as those of `patina tls` and Corrosion. */
export type HostRole = "edge" | "worker" | "restricted" | "signer" | "hand-made";

export interface Host {
  readonly role: HostRole;
  /** The name and the region are empty for the roles `signer` and `hand-made`. */
  readonly name: string;
  readonly region: string;
  /** The pin of the host's key, by which a removal names it. */
  readonly pin: string;
  readonly validFromMs: number;
  readonly expiresAtMs: number;
}

export interface HostPolicy {
  readonly roles: readonly HostRole[];
  /**
   * The component that checks the issuer and the dates. The TLS library also accepts intermediate CAs, but
   * cannot verify a restricted host's certificate, which chains to nothing.
   */
  readonly issuerCheckedBy: "tls" | "verifier";
  /** Whether a certificate is accepted before its start date. */
  readonly acceptsEarly?: true;
  /** Number of days after its expiry during which a certificate is accepted. */
  readonly graceDays?: number;
}

export const HOST_POLICIES = {
  /** Both ends of a gossip connection. */
  gossip: { roles: ["edge", "worker", "hand-made"], issuerCheckedBy: "tls" },
  /** Both ends of a connection between regions. */
  gateway: { roles: ["edge", "hand-made"], issuerCheckedBy: "tls" },
  /** Both ends of a relay connection. The relay also requires an edge, and the edge a certain name. */
  relay: { roles: ["edge", "worker", "restricted"], issuerCheckedBy: "verifier" },
  /** The client of an uplink, or of a query for the members. */
  uplinkHost: { roles: ["restricted"], issuerCheckedBy: "verifier" },
  /** The server of an uplink or a query. */
  uplinkMember: { roles: ["edge", "worker", "hand-made"], issuerCheckedBy: "tls" },
  /** A host that announces its address on the uplink port. */
  arrival: { roles: ["edge", "worker", "restricted"], issuerCheckedBy: "verifier" },
  /**
   * A host that renews its certificates. The signer also requires a record of its key. Renewal is how a
   * cluster recovers from a long outage of its signers, or from a signer whose clock was ahead.
   */
  renewal: {
    roles: ["edge", "worker", "restricted", "hand-made"],
    issuerCheckedBy: "verifier",
    acceptsEarly: true,
    graceDays: 30,
  },
  /** A signer that exchanges records with another. */
  signerPeer: { roles: ["signer"], issuerCheckedBy: "verifier" },
} as const satisfies Record<string, HostPolicy>;

/** The caller's knowledge of the hosts that have left the cluster. */
export interface Revocations {
  readonly isRemoved: (pin: string) => boolean;
  /** Returns whether a later host has taken the name, or a later copy has joined. The certificate is verified. */
  readonly isSuperseded: (certificate: X509Certificate) => boolean;
}

interface HostEvidence extends Revocations {
  /** The trusted CAs. A policy that leaves the issuer to the TLS library needs none. */
  readonly authorities?: readonly X509Certificate[];
}

export interface HostRejection {
  readonly reason: "missing" | "role" | "issuer" | "removed" | "superseded" | "early" | "expired";
  readonly message: string;
}

/** A host whose issuer and role satisfy a policy. That stays true until the CAs change. */
export interface IdentifiedHost extends Host {
  readonly certificate: X509Certificate;
}

/** Returns the host that a peer's certificate identifies, or the reason for rejecting it. */
export function verifyHost(
  certificate: X509Certificate | undefined,
  policy: HostPolicy,
  evidence: HostEvidence,
  nowMs: number,
): Result<IdentifiedHost, HostRejection> {
  const host = identifyHost(certificate, policy, evidence.authorities ?? []);
  return host.ok ? checkHost(host.value, policy, evidence, nowMs) : host;
}

/** Performs the first half of `verifyHost`, which costs as much as a handshake and can be cached. */
export function identifyHost(
  certificate: X509Certificate | undefined,
  policy: HostPolicy,
  authorities: readonly X509Certificate[],
): Result<IdentifiedHost, HostRejection> {
  if (certificate === undefined) return reject("missing", "the peer presented no certificate");
  const signerCa = authorities.find(
    ({ publicKey }) => certificate.subjectAltName === `DNS:${signerNameOf(pinOf(publicKey))}`,
  );
  const host = { ...claimedHostOf(certificate), ...(signerCa && { role: "signer" as const }) };
  if (!policy.roles.includes(host.role)) {
    const expected = policy.roles.join(" or ");
    return reject("role", `the certificate's role is ${host.role}, but must be ${expected}`);
  }
  const issuers = signerCa ? [signerCa] : authorities;
  if (policy.issuerCheckedBy === "verifier" && !isCertified(certificate, host.role, issuers)) {
    const message = "the certificate is from another cluster, or from a CA that has been replaced";
    return reject("issuer", message);
  }
  return success({ ...host, certificate });
}

/** Performs the second half of `verifyHost`, whose result can change at any time. */
export function checkHost(
  host: IdentifiedHost,
  { issuerCheckedBy, acceptsEarly, graceDays = 0 }: HostPolicy,
  { isRemoved, isSuperseded }: Revocations,
  nowMs: number,
): Result<IdentifiedHost, HostRejection> {
  // These reasons come first, because no renewal or change of the clock would help.
  if (isRemoved(host.pin)) return reject("removed", "the host has been removed from the cluster");
  if (isSuperseded(host.certificate))
    return reject("superseded", `another host has taken the name ${host.name}`);
  if (issuerCheckedBy === "tls") return success(host);
  if (nowMs < host.validFromMs && acceptsEarly !== true) {
    const start = new Date(host.validFromMs).toISOString();
    return reject("early", `the certificate is not valid before ${start}; check the clocks`);
  }
  if (nowMs <= host.expiresAtMs + graceDays * DAY_MS) return success(host);
  const end = new Date(host.expiresAtMs).toISOString();
  const when = graceDays === 0 ? `at ${end}` : `more than ${graceDays} days ago`;
  return reject("expired", `the certificate expired ${when}`);
}

/** Returns the host that a certificate names, without verifying it. */
export function claimedHostOf(certificate: X509Certificate): Host {
  const restricted = claimedIdentityOf(certificate);
  const [, role = "hand-made", region = "", name = ""] =
    MEMBER_NAMES.exec(certificate.subjectAltName ?? "") ?? [];
  return {
    role: restricted ? "restricted" : (role as HostRole),
    name: restricted?.name ?? name,
    region: restricted?.region ?? region,
    pin: pinOf(certificate.publicKey),
    validFromMs: certificate.validFromDate.getTime(),
    expiresAtMs: certificate.validToDate.getTime(),
  };
}

/**
 * Returns the DNS name in a signer's certificate from the CA with this pin. The client sends it as
 * SNI to select the CA. Hosts never get a DNS name, so a member cannot pose as a signer.
 */
export function signerNameOf(pin: string): string {
  return `${pin}.signer.patina.invalid`;
}

function isCertified(
  certificate: X509Certificate,
  role: HostRole,
  authorities: readonly X509Certificate[],
): boolean {
  if (role === "restricted") return voucherOf(certificate, authorities) !== undefined;
  return authorities.some(({ publicKey }) => certificate.verify(publicKey));
}

function reject(reason: HostRejection["reason"], message: string): Result<never, HostRejection> {
  return failure({ reason, message });
}

/** The names in a member's certificates. Only the server certificate has the address. */
const MEMBER_NAMES =
  /^(?:IP Address:[^,]+, )?URI:urn:patina:(edge|worker):(\w[\w.-]*):(\w[\w.-]*)$/;

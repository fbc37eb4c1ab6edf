/** Declares the conditions of certificates, their renewal and signed tokens, which `declarations.ts` includes. */
import type { ConditionDeclaration } from "./declaration-format.ts";

const FILE_REMEDY =
  "A joined host renews its own certificates, so follow the fix for RENEWAL. Replace any other file, which Patina reloads automatically";

export const CERTIFICATE_DECLARATIONS = {
  "certificate-missing": {
    severity: "warning",
    isAppFault: true,
    label: "TLS",
    kind: "certificate",
    meaning: "Handshakes fail because a published hostname has no certificate",
    remedy:
      "Run `patina explain https://HOSTNAME/` for the cause, or upload a certificate with `patina certs add`",
  },
  "stored-certificates-expired": {
    severity: "warning",
    isAppFault: true,
    label: "EXPIRED",
    kind: "certificate",
    meaning: "Stored certificates have expired",
    remedy:
      "Run `patina explain https://HOSTNAME/` for the state of the order, or replace or remove the certificate with `patina certs`",
  },
  "stored-certificates-expire": {
    severity: "warning",
    label: "EXPIRES",
    kind: "certificate",
    meaning: "Stored certificates are overdue for renewal",
    remedy:
      "Run `patina explain https://HOSTNAME/` for the state of the order, or upload a new certificate with `patina certs add`",
  },
  "stored-certificates-early": {
    severity: "warning",
    isAppFault: true,
    label: "EARLY",
    kind: "certificate",
    meaning: "Stored certificates are not valid yet",
    remedy:
      "Correct the clocks of all hosts. The edges then replace the certificates of the internal CA",
  },
  "cluster-tokens-unconfirmed": {
    severity: "error",
    label: "TOKENS",
    kind: "certificate",
    meaning: "The host rejects cluster tokens, because it may lack revocations",
    remedy:
      "Make a surviving member reachable. If there is none, revoke the tokens that must stay invalid, and run `patina tokens confirm`",
  },
  "certificate-early": {
    severity: "problem",
    label: "EARLY",
    kind: "certificate",
    meaning: "A host's certificate or CA is not valid yet",
    remedy:
      "Correct the clocks of all hosts. A joined host then renews its certificates. Replace any other file",
    subject: "file",
  },
  "certificate-due": {
    severity: "warning",
    label: "EXPIRES",
    kind: "certificate",
    meaning: "A certificate file expires within 30 days",
    remedy: FILE_REMEDY,
    subject: "file",
  },
  "certificate-expires": {
    severity: "error",
    label: "EXPIRES",
    kind: "certificate",
    meaning: "A certificate file expires within a week",
    remedy: FILE_REMEDY,
    subject: "file",
  },
  "certificate-expired": {
    severity: "error",
    label: "EXPIRED",
    kind: "certificate",
    meaning: "A certificate file has expired",
    remedy: FILE_REMEDY,
    subject: "file",
  },
  "certificate-unreadable": {
    severity: "warning",
    label: "UNREAD",
    kind: "certificate",
    meaning: "A changed certificate file cannot be loaded, so the previous one stays in use",
    remedy: "Make the certificate and its matching key readable for Patina's user",
    subject: "file",
  },
  "signer-unreachable": {
    severity: "warning",
    label: "RENEWAL",
    kind: "certificate",
    meaning: "A renewal of the host's certificates would fail, but is not due yet",
    remedy: "Start a signer or make it reachable, and run `patina tls renew`",
  },
  "certificate-renewal-failed": {
    severity: "error",
    label: "RENEWAL",
    kind: "certificate",
    meaning: "The host's certificates are due, and no signer renews them",
    remedy:
      "Start a signer or make it reachable, and run `patina tls renew`. If the signer rejects this host, run `patina join` with a new token for its name and role",
  },
  "signer-failed": {
    severity: "error",
    label: "SIGNER",
    kind: "certificate",
    meaning: "The signer cannot listen, or cannot read its files",
    remedy: "Free the port of `signer.addr`, or restore the signer's files",
  },
} as const satisfies Record<string, ConditionDeclaration>;

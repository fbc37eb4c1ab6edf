/** Reads the `client_certificates` setting, and finds the rule that applies to a hostname. */
import type { KeyObject } from "node:crypto";
import { domainToASCII } from "node:url";
import { errorText } from "#base/errors.ts";
import { isUsablePattern, patternsCovering } from "#base/net/hostname-patterns.ts";
import {
  adviceWithoutPem,
  certificatesOfBlock,
  parseCertificate,
  readPemBlocks,
} from "#base/net/pem.ts";
import { SECRET } from "#base/text/secrets.ts";
import { fields, listOf, textLike } from "#model/settings/setting-shapes.ts";
import {
  flag,
  oneOf,
  type ValueProblem,
  type ValueReader,
} from "#model/settings/setting-values.ts";
import type { CaBundle } from "../../sockets/core/client-tls.ts";
import { plainName } from "../../tls/core/server-names.ts";

/** Every data-plane thread parses an app's CA certificates, which takes about 0.2 ms for each. */
const CERTIFICATES_MAX = 32;
/** A handshake lists the names of the CAs, and TLS limits that list to 64 KiB. */
const PEM_LENGTH_MAX = 65_536;
const RULES_MAX = 16;
const HOSTNAMES_MAX = 64;
const SIZE_LIMIT = `at most ${CERTIFICATES_MAX} CA certificates and ${PEM_LENGTH_MAX} characters of PEM for an app`;

const HOSTNAME = /^(?=.{1,253}$)(?:\*\*?\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/;
const CA_FORM = "one or more CA certificates in PEM";

const hostname = textLike(
  { test: (name) => HOSTNAME.test(name) && isUsablePattern(name) },
  'a hostname or a wildcard such as "*.shop.example" or "**.shop.example"',
  (text) => plainName(/^[ -~]*$/.test(text) ? text.trim() : domainToASCII(text.trim())),
);

const hostnameList = listOf(hostname, HOSTNAMES_MAX, (names) =>
  names.length > 0 ? null : "at least one hostname, or no hostnames key for all of them",
);

const errorUrl = textLike(/^https?:\/\/[!-~]{1,2048}$/, "an HTTP or HTTPS URL");

interface CertificateRule {
  readonly hostnames?: readonly string[];
  readonly ca: string;
  readonly optional?: boolean;
  readonly error_url?: string;
  readonly nginx_headers?: "names" | "certificate";
}

/** Reads a list of rules. PEM text by itself is a rule that requires a certificate on every hostname. */
export const certificateRules: ValueReader<readonly CertificateRule[]> = {
  jsonSchema: { anyOf: [createRuleReader().jsonSchema, { type: "string" }] },
  allowed: `CA certificates in PEM, or a list of at most ${RULES_MAX} objects with the keys hostnames, ca and optional`,
  read: (written) => createRuleReader().read(rulesIn(written)),
  locate(written) {
    const invalid = createRuleReader().locate?.(rulesIn(written));
    // A problem with a whole rule or list would quote the PEM text.
    return invalid && invalid.path.length < 2 ? { ...invalid, found: SECRET } : invalid;
  },
};

export interface Requirement extends Pick<CertificateRule, "error_url" | "nginx_headers"> {
  readonly bundle: CaBundle;
  readonly isOptional: boolean;
}

/** The rules of one app, by hostname. */
export class Requirements {
  readonly all: readonly Requirement[];
  /** The requirements that reject a client without a certificate. */
  readonly mandatory: readonly Requirement[];
  readonly #named: ReadonlyMap<string, Requirement>;
  readonly #hasWildcards: boolean;
  readonly #other: Requirement | null;

  constructor(rules: readonly CertificateRule[]) {
    const byName = new Map<string, Requirement>();
    for (const { ca, hostnames = [ANY_HOSTNAME], optional = false, ...options } of rules) {
      const bundle = { pem: ca, certificates: new Set(ca.split(END_LINE)) };
      const requirement = { bundle, isOptional: optional, ...options };
      for (const name of hostnames) byName.set(name, requirement);
    }
    this.all = [...new Set(byName.values())];
    this.mandatory = this.all.filter(({ isOptional }) => !isOptional);
    this.#named = byName;
    this.#hasWildcards = byName.keys().some((name) => name.startsWith("*"));
    this.#other = byName.get(ANY_HOSTNAME) ?? null;
  }

  /** Returns null if the hostname does not use client certificates. */
  of(host: string): Requirement | null {
    const name = plainName(host);
    let found = this.#named.get(name);
    if (found === undefined && this.#hasWildcards)
      for (const pattern of patternsCovering(name)) found ??= this.#named.get(pattern);
    return found ?? this.#other;
  }

  /** Returns whether these rules may admit a client that `other` rejects. */
  admitsMoreThan(other: Requirements): boolean {
    const isWithin = (own: Requirement | null, limit: Requirement | null): boolean =>
      limit === null ||
      (own !== null &&
        (limit.isOptional || !own.isOptional) &&
        own.bundle.certificates.isSubsetOf(limit.bundle.certificates));
    const names = [ANY_HOSTNAME, ...this.#named.keys(), ...other.#named.keys()];
    if (!names.every((name) => isWithin(this.of(name), other.of(name)))) return true;
    // A request for another app's hostname can satisfy any of the mandatory rules.
    const limits = other.mandatory;
    return (
      limits.length > 0 && !this.mandatory.every((own) => limits.some((one) => isWithin(own, one)))
    );
  }
}

function rulesIn(written: unknown): readonly unknown[] {
  const items: readonly unknown[] = Array.isArray(written) ? written : [written];
  return items.map((item) => (typeof item === "string" ? { ca: item } : item));
}

/** Returns a reader for one app's rules. It parses and counts a CA once, however many rules list it. */
function createRuleReader(): ValueReader<readonly CertificateRule[]> {
  const known = new Map<string, string>();
  const ca: ValueReader<string> = {
    jsonSchema: { type: "string" },
    allowed: CA_FORM,
    read(written) {
      const parsed = parseBundle(written, known);
      return typeof parsed === "string" ? parsed : undefined;
    },
    locate(written) {
      const parsed = parseBundle(written, known);
      return typeof parsed === "string" ? undefined : parsed;
    },
  };
  const rule = fields(
    {
      hostnames: hostnameList,
      ca,
      optional: flag,
      error_url: errorUrl,
      nginx_headers: oneOf("names", "certificate"),
    },
    { required: ["ca"] },
  );
  return listOf(rule, RULES_MAX, (rules) => {
    const names = rules.flatMap((one) => one.hostnames ?? ANY_HOSTNAME);
    if (rules.length === 0) return "at least one rule; unset the setting to turn it off";
    return new Set(names).size === names.length
      ? null
      : "each hostname in only one rule, and at most one rule without hostnames";
  });
}

/**
 * Returns the certificates of one rule as strict PEM. `known` has the PEM of the app's CAs so far, by their
 * DER in base64. Errors never quote the text, because it may contain a key.
 */
function parseBundle(written: unknown, known: Map<string, string>): string | ValueProblem {
  if (typeof written !== "string") return problem(CA_FORM);
  if (written.length > PEM_LENGTH_MAX) return problem(SIZE_LIMIT);
  try {
    const blocks = readPemBlocks(written);
    if (blocks.length > CERTIFICATES_MAX) return problem(SIZE_LIMIT);
    const all: Buffer[] = [];
    for (const block of blocks) {
      if (block.label.endsWith("PRIVATE KEY"))
        return problem("only certificates; remove the private key, which must stay with the CA");
      const certificates = certificatesOfBlock(block);
      if (certificates === null)
        return problem("only blocks that begin with BEGIN CERTIFICATE or BEGIN PKCS7");
      all.push(...certificates);
    }
    if (all.length > 0) return joinCertificates(all, known);
    const advice = blocks.length > 0 ? "the bundle has no certificate" : adviceWithoutPem(written);
    return problem(`${CA_FORM}; ${advice}`);
  } catch (error) {
    return problem(`${CA_FORM}; ${errorText(error)}`);
  }
}

function joinCertificates(
  all: readonly Buffer[],
  known: Map<string, string>,
): string | ValueProblem {
  const pems = new Set<string>();
  for (const [at, der] of all.entries()) {
    const key = der.toString("base64");
    let pem = known.get(key);
    if (pem === undefined) {
      if (known.size === CERTIFICATES_MAX) return problem(SIZE_LIMIT);
      const certificate = parseCertificate(der, at);
      if (isSlowKey(certificate.publicKey))
        return problem(`${FAST_KEYS}; replace certificate ${at + 1}`);
      pem = certificate.toString();
      const length = known.values().reduce((sum, one) => sum + one.length, pem.length);
      if (length > PEM_LENGTH_MAX) return problem(SIZE_LIMIT);
      known.set(key, pem);
    }
    pems.add(pem);
  }
  return [...pems].join("");
}

/** Handshakes verify signatures on a shared thread. The addon checks the keys in a client's chain. */
function isSlowKey({ asymmetricKeyType: type, asymmetricKeyDetails: details }: KeyObject): boolean {
  const { modulusLength = 0, publicExponent = 0n } = details ?? {};
  return type === "dsa" || modulusLength > 8_192 || publicExponent >= 2n ** 32n;
}

function problem(allowed: string): ValueProblem {
  return { path: [], found: SECRET, allowed };
}

const FAST_KEYS = "no DSA key, and RSA keys of up to 8,192 bits with an exponent of up to 32 bits";
const ANY_HOSTNAME = "";
const END_LINE = "-----END CERTIFICATE-----\n";

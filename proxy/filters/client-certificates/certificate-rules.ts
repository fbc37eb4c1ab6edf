/** Reads the `client_certificates` setting, and finds the rule that applies to a hostname. */
import { type KeyObject, X509Certificate } from "node:crypto";
import { SECRET } from "#base/secrets.ts";
import { type Fields, fields, listOf, textLike } from "#base/setting-shapes.ts";
import { flag, type ValueProblem, type ValueReader } from "#base/setting-values.ts";
import type { CaBundle } from "../../sockets/core/client-tls.ts";
import { plainName, ServerNames } from "../../tls/core/server-names.ts";

/** Every data-plane thread parses an app's CA certificates, which takes about 0.2 ms for each. */
const CERTIFICATES_MAX = 32;
/** A handshake lists the names of the CAs, and TLS limits that list to 64 KiB. */
const PEM_LENGTH_MAX = 65_536;
const RULES_MAX = 16;
const HOSTNAMES_MAX = 64;
const SIZE_LIMIT = `at most ${CERTIFICATES_MAX} CA certificates and ${PEM_LENGTH_MAX} characters of PEM for an app`;

/** Reads the certificates in PEM text. Errors never quote the text, because it may contain a key. */
const caPem: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: "one or more CA certificates in PEM",
  read(written) {
    const parsed = parsePem(written);
    return typeof parsed === "string" ? parsed : undefined;
  },
  locate(written) {
    const parsed = parsePem(written);
    return typeof parsed === "string" ? undefined : parsed;
  },
};

const hostname = textLike(
  /^(?=.{1,253}$)(?:\*\.)?[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/,
  'a hostname or a wildcard such as "*.shop.example"',
  (text) => plainName(text.trim()),
);

const RULE_FIELDS = {
  hostnames: listOf(hostname, HOSTNAMES_MAX, (names) =>
    names.length > 0 ? null : "at least one hostname, or no hostnames key for all of them",
  ),
  ca: caPem,
  optional: flag,
};

export type CertificateRule = Fields<typeof RULE_FIELDS, "ca">;

const ruleList = listOf(fields(RULE_FIELDS, { required: ["ca"] }), RULES_MAX, (rules) => {
  const names = rules.flatMap(({ hostnames = [ANY_HOSTNAME] }) => hostnames);
  if (rules.length === 0) return "at least one rule; unset the setting to turn it off";
  return new Set(names).size === names.length
    ? null
    : "each hostname in only one rule, and at most one rule without hostnames";
});

/** Reads a list of rules. PEM text by itself is a rule that requires a certificate on every hostname. */
export const certificateRules: ValueReader<readonly CertificateRule[]> = {
  jsonSchema: { anyOf: [ruleList.jsonSchema, caPem.jsonSchema] },
  allowed: `CA certificates in PEM, or a list of at most ${RULES_MAX} objects with the keys hostnames, ca and optional`,
  read: (written) => (isTooLarge(written) ? undefined : ruleList.read(rulesIn(written))),
  locate(written) {
    if (isTooLarge(written)) return problem(SIZE_LIMIT);
    const invalid = ruleList.locate?.(rulesIn(written));
    // A problem with a whole rule or list would quote the PEM text.
    return invalid && invalid.path.length < 2 ? { ...invalid, found: SECRET } : invalid;
  },
};

interface Requirement {
  readonly bundle: CaBundle;
  readonly isOptional: boolean;
}

/** The rules of one app, by hostname. */
export class Requirements {
  readonly all: readonly Requirement[];
  /** The requirements that reject a client without a certificate. */
  readonly mandatory: readonly Requirement[];
  readonly #named: ServerNames<Requirement>;
  readonly #other: Requirement | null;

  constructor(rules: readonly CertificateRule[]) {
    const byName = new Map<string, Requirement>();
    for (const { ca, hostnames = [ANY_HOSTNAME], optional = false } of rules) {
      const bundle = { pem: ca, certificates: new Set(ca.split(END_LINE)) };
      const requirement = { bundle, isOptional: optional };
      for (const name of hostnames) byName.set(name, requirement);
    }
    this.all = [...new Set(byName.values())];
    this.mandatory = this.all.filter(({ isOptional }) => !isOptional);
    this.#named = new ServerNames(byName);
    this.#other = byName.get(ANY_HOSTNAME) ?? null;
  }

  /** Returns null if the hostname does not use client certificates. */
  of(host: string): Requirement | null {
    // The routing table lets a wildcard match an empty label, as in `.shop.example`.
    return this.#named.find(host.startsWith(".") ? `*${host}` : host) ?? this.#other;
  }
}

function rulesIn(written: unknown): readonly unknown[] {
  const items: readonly unknown[] = Array.isArray(written) ? written : [written];
  return items.map((item) => (typeof item === "string" ? { ca: item } : item));
}

/** Checks the limits before any certificate is parsed. */
function isTooLarge(written: unknown): boolean {
  const texts = rulesIn(written).map((rule) => (rule as { readonly ca?: unknown } | null)?.ca);
  const text = texts.filter((one) => typeof one === "string").join("");
  return text.length > PEM_LENGTH_MAX || text.split(BEGIN).length - 1 > CERTIFICATES_MAX;
}

function parsePem(written: unknown): string | ValueProblem {
  if (typeof written !== "string") return problem(caPem.allowed);
  const certificates = new Set<string>();
  for (const block of written.split(BEGIN).slice(1)) {
    const [label = "", base64 = ""] = block.split("-----", 2);
    if (label.endsWith("PRIVATE KEY"))
      return problem("only certificates; remove the private key, which must stay with the CA");
    if (!/^(?:X509 |TRUSTED )?CERTIFICATE$/.test(label))
      return problem("only blocks that begin with BEGIN CERTIFICATE");
    try {
      const certificate = new X509Certificate(Buffer.from(base64, "base64"));
      if (isSlowKey(certificate.publicKey))
        return problem(`${FAST_KEYS}; replace certificate ${certificates.size + 1}`);
      certificates.add(certificate.toString());
    } catch {
      return problem(`${caPem.allowed}; certificate ${certificates.size + 1} is damaged`);
    }
  }
  if (certificates.size > 0) return [...certificates].join("");
  return problem(`${caPem.allowed}; convert a DER file with: openssl x509 -inform der -in FILE`);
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
const BEGIN = "-----BEGIN ";
const END_LINE = "-----END CERTIFICATE-----\n";

/** Checks that a hostname's DNS records allow a validation, so that no order is placed that must fail. */
import { errorText } from "#base/errors.ts";
import { isInterfaceAddress } from "#base/net/own-address.ts";
import {
  challengeTypesOf,
  obstacleOf,
  providerOf,
} from "../../../certificates/certificate-obstacles.ts";
import type { AcmeConfig } from "../../../config/acme-section.ts";
import { addressTest } from "../../../sockets/address-list.ts";
import { chooseChallenges } from "./challenge-choice.ts";
import type { DnsProblem, DnsRecords, DnsTask } from "./core/types.ts";
import type { DnsChallenges } from "./dns/dns-challenges.ts";
import type { DnsLookup, DnsView } from "./dns/dns-lookup.ts";
import { caaObstacleOf, findCaa } from "./caa.ts";

interface DnsCheckOptions {
  readonly config: AcmeConfig;
  readonly lookup: DnsLookup;
  readonly dnsChallenges: Pick<DnsChallenges, "locate">;
  /** Returns the names of the configured CAs in CAA records, or an empty list if they are unknown. */
  readonly readCaaIdentities?: () => Promise<readonly string[]>;
}

interface DnsResult {
  readonly problem: DnsProblem | null;
  readonly records: DnsRecords | null;
}

export class DnsCheck {
  readonly #options: DnsCheckOptions;
  readonly #isListed: (address: string) => boolean;

  constructor(options: DnsCheckOptions) {
    this.#options = options;
    this.#isListed = addressTest(options.config.addresses) ?? (() => false);
  }

  /** Never rejects. */
  async check(task: DnsTask): Promise<DnsResult> {
    const { hostname, purpose } = task;
    // A name that cannot be ordered gets that as its status, and not a DNS problem.
    if (obstacleOf(hostname, this.#options.config) !== null)
      return { problem: null, records: null };
    const isSkipped =
      purpose === "watch" || (purpose === "inspect" && !this.#options.config.check_dns);
    const problem = isSkipped ? null : await this.#diagnose(task);
    const needsRecords = (purpose === "watch" || purpose === "check-and-read") && problem === null;
    return { problem, records: needsRecords ? await this.#readRecords(task) : null };
  }

  /** Returns all problems together, so that the hostname's owner can correct them in one step. */
  async #diagnose(task: DnsTask): Promise<DnsProblem | null> {
    const { hostname, purpose, hasCertificate } = task;
    // A resolver can keep the records of a hostname that has moved away for a day or more.
    const view = purpose === "inspect" ? "current" : "cached";
    const problem = await this.#findProblem(task, view);
    const findings =
      problem === null
        ? []
        : [{ code: CODES[problem.cause] ?? problem.cause, message: problem.reason }];
    // Only the CA may reject a renewal, because a mistake here would let a certificate expire.
    const isRenewable = hasCertificate === true && purpose !== "inspect" && problem === null;
    if (this.#options.config.check_dns && !isRenewable && findings[0]?.code !== "lookup") {
      const message = await this.#checkCaa(hostname, view);
      if (message !== null) findings.push({ code: "caa", message });
    }
    if (findings.length === 0) return null;
    const cause = findings.map(({ code }) => code).join();
    return { cause, reason: findings.map(({ message }) => message).join(". "), findings };
  }

  async #findProblem(
    { hostname, hasCertificate }: DnsTask,
    view: DnsView,
  ): Promise<DnsProblem | null> {
    const { config, dnsChallenges } = this.#options;
    if (config.dns_providers.length > 0 && this.#usesOnlyDns(hostname)) {
      try {
        // A provider needs no address, so a name on a private network can have a public certificate.
        if (providerOf(await dnsChallenges.locate(hostname), config) !== undefined) return null;
      } catch {
        const { types, dnsError } = await chooseChallenges(hostname, this.#options);
        // The order reports the platform's own failures.
        return types.length > 0 || dnsError === null || dnsError.failure.isOutage
          ? null
          : dnsError.failure;
      }
    }
    if (!config.check_dns) return null;
    if (view === "cached") {
      const problem = await this.#checkAddresses(hostname, view);
      // The authoritative servers are found through the same resolver, so only a renewal is worth a try.
      if (problem === null || (problem.cause === "lookup" && hasCertificate !== true))
        return problem;
    }
    return await this.#checkAddresses(hostname, "current");
  }

  /** Returns null if the hostname has addresses and all of them are ours. The CA may use any of them. */
  async #checkAddresses(hostname: string, view: DnsView): Promise<DnsProblem | null> {
    const { lookup } = this.#options;
    const name = hostname.replace(/^\*/, WILDCARD_LABEL);
    let addresses: string[];
    try {
      addresses = await lookup.addresses(name, view);
    } catch (error) {
      return { cause: "lookup", reason: `the DNS lookup failed: ${errorText(error)}` };
    }
    const foreign = addresses.find((address) => !this.#isListed(address));
    if (addresses.length > 0 && foreign === undefined) return null;
    // The CNAME is the record that the owner must correct. It is only a hint, so its lookup may fail.
    const alias = view === "current" ? await lookup.aliasOf(name).catch(() => null) : null;
    const hint =
      alias !== null && /^[\w.-]+$/.test(alias) ? `; its CNAME record leads to ${alias}` : "";
    if (foreign === undefined)
      return { cause: "missing", reason: `${hostname} has no A or AAAA record${hint}` };
    return {
      cause: "elsewhere",
      reason: `${hostname} points at ${foreign}, which is not an address of this platform${hint}`,
    };
  }

  async #readRecords({ hostname, needsCaa }: DnsTask): Promise<DnsRecords> {
    const { config, lookup } = this.#options;
    const name = hostname.replace(/^\*\./, "");
    let isUnverified = !config.check_dns && !this.#usesOnlyDns(hostname);
    try {
      const { types } = await chooseChallenges(hostname, this.#options);
      const usesOnlyDns = types.every((type) => type === "dns-01");
      isUnverified ||= !config.check_dns && !usesOnlyDns && !types.includes("dns-01");
      const addresses = usesOnlyDns ? [] : await lookup.addresses(name, "current");
      // A private CA may use the same resolver as this edge.
      const cached = usesOnlyDns ? [] : await lookup.addresses(name, "cached");
      const alias = challengeTypesOf(hostname, config).includes("dns-01")
        ? (await lookup.resolve(`_acme-challenge.${name}`, "TXT", "current")).name
        : "";
      return {
        fingerprint: [addresses, cached, alias, types].join(" "),
        caa: needsCaa ? await this.#readCaa(name) : null,
        unverified: isUnverified ? addresses.join(", ") : null,
        isLocal: addresses.length > 0 && addresses.every(isInterfaceAddress),
      };
    } catch {
      // The CA reports a failure of DNS in the hostname's status. Its end is a change of the records.
      return { fingerprint: null, caa: null, unverified: isUnverified ? "" : null, isLocal: false };
    }
  }

  async #readCaa(name: string): Promise<string> {
    return (await findCaa(this.#options.lookup, name, "current")).values.join();
  }

  /** Returns how a hostname's CAA records exclude all configured CAs, or null. */
  async #checkCaa(hostname: string, view: DnsView): Promise<string | null> {
    const { lookup, readCaaIdentities } = this.#options;
    // The CA reports a failed lookup, if it also has one.
    const records = await findCaa(lookup, hostname, view).catch(() => null);
    if (records === null || records.values.length === 0) return null;
    const identities = (await readCaaIdentities?.()) ?? [];
    const obstacle = identities.length === 0 ? null : caaObstacleOf(hostname, records, identities);
    return obstacle !== null && view === "cached"
      ? await this.#checkCaa(hostname, "current")
      : obstacle;
  }

  #usesOnlyDns(hostname: string): boolean {
    return challengeTypesOf(hostname, this.#options.config).every((type) => type === "dns-01");
  }
}

/** The codes that the API reports for the failures of `DnsChallenges.locate`. */
const CODES: Readonly<Record<string, string>> = {
  "dns-lookup": "lookup",
  "dns-zone": "delegation",
  "dns-wildcard": "wildcard",
};
/** A label that only a wildcard record is likely to match. */
const WILDCARD_LABEL = "patina-wildcard-check";

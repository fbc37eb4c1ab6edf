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
import type { DnsLookup } from "./dns/dns-lookup.ts";

interface DnsCheckOptions {
  readonly config: AcmeConfig;
  readonly lookup: DnsLookup;
  readonly dnsChallenges: Pick<DnsChallenges, "locate">;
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
    const problem = purpose === "watch" ? null : await this.#findProblem(hostname);
    const needsRecords = purpose !== "check" && problem === null;
    return { problem, records: needsRecords ? await this.#readRecords(task) : null };
  }

  async #findProblem(hostname: string): Promise<DnsProblem | null> {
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
    if (!config.check_dns || (await this.#checkAddresses(hostname, "cached")) === null) return null;
    return await this.#checkAddresses(hostname, "current");
  }

  /** Returns null if the hostname has addresses and all of them are ours. The CA may use any of them. */
  async #checkAddresses(hostname: string, view: "cached" | "current"): Promise<DnsProblem | null> {
    let addresses: string[];
    try {
      addresses = await this.#options.lookup.addresses(
        hostname.replace(/^\*/, WILDCARD_LABEL),
        view,
      );
    } catch (error) {
      return { cause: "lookup", reason: `the DNS lookup failed: ${errorText(error)}` };
    }
    if (addresses.length === 0)
      return { cause: "missing", reason: `${hostname} has no A or AAAA record` };
    const foreign = addresses.find((address) => !this.#isListed(address));
    if (foreign === undefined) return null;
    return {
      cause: "elsewhere",
      reason: `${hostname} points at ${foreign}, which is not an address of this platform`,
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

  /** Returns the closest CAA records, which are the ones that apply (RFC 8659 section 3). */
  async #readCaa(name: string): Promise<string> {
    const labels = name.split(".");
    for (let at = 0; at < labels.length - 1; at += 1) {
      const { values } = await this.#options.lookup.resolve(
        labels.slice(at).join("."),
        "CAA",
        "current",
      );
      if (values.length > 0) return values.join();
    }
    return "";
  }

  #usesOnlyDns(hostname: string): boolean {
    return challengeTypesOf(hostname, this.#options.config).every((type) => type === "dns-01");
  }
}

/** A label that only a wildcard record is likely to match. */
const WILDCARD_LABEL = "patina-wildcard-check";

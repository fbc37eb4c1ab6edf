/**
 * Chooses the challenge types of an order from the hostname's DNS records. A name in a provider's zone prefers
 * DNS-01, which works wherever the name points, but keeps the other types if the CA may be able to reach it.
 */
import { isPrivate } from "#base/net/private-networks.ts";
import { isLetsEncrypt } from "#base/net/public-names.ts";
import { challengeTypesOf, hasProvider } from "../../../certificates/certificate-obstacles.ts";
import type { AcmeConfig } from "../../../config/acme-section.ts";
import { addressTest } from "../../../sockets/address-list.ts";
import { AcmeError } from "./acme-error.ts";
import type { ChallengeType } from "./challenges.ts";
import type { DnsChallenges } from "./dns/dns-challenges.ts";
import type { DnsLookup } from "./dns/dns-lookup.ts";

export interface ChoiceOptions {
  readonly config: AcmeConfig;
  readonly lookup: Pick<DnsLookup, "addresses">;
  readonly dnsChallenges: Pick<DnsChallenges, "locate">;
}

interface ChallengeChoice {
  /** The usable types in order of preference. The list is empty only if `dnsError` is set. */
  readonly types: readonly ChallengeType[];
  /** The reason why DNS-01 is not among them, although it is configured. */
  readonly dnsError: AcmeError | null;
}

export async function chooseChallenges(
  hostname: string,
  options: ChoiceOptions,
): Promise<ChallengeChoice> {
  const { config, dnsChallenges } = options;
  const types = new Set(challengeTypesOf(hostname, config));
  if (!types.has("dns-01")) return { types: [...types], dnsError: null };
  const isExact = !hostname.startsWith("*.");
  if (isExact && hasProvider(hostname, config) && (await mayBeReachable(hostname, options)))
    for (const type of config.challenges) types.add(type);
  try {
    await dnsChallenges.locate(hostname);
    return { types: [...types], dnsError: null };
  } catch (error) {
    if (!(error instanceof AcmeError)) throw error;
    types.delete("dns-01");
    return { types: [...types], dnsError: error };
  }
}

async function mayBeReachable(
  hostname: string,
  { config, lookup }: ChoiceOptions,
): Promise<boolean> {
  const addresses = await lookup.addresses(hostname, "current").catch(() => null);
  // The CA's resolver may work although this edge's does not.
  if (addresses === null) return !config.check_dns;
  if (addresses.length === 0) return false;
  if (isLetsEncrypt(config.directory) && addresses.every(isPrivate)) return false;
  const isListed = addressTest(config.addresses);
  return !config.check_dns || addresses.every((address) => isListed?.(address));
}

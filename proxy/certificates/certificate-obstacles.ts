/** Decides from the config how a hostname can get a certificate, or why it cannot. */
import {
  isLetsEncrypt,
  isPublicName,
  isSuffixWildcard,
  suffixWildcardText,
  isWithin,
  PRIVATE_ZONES,
} from "#base/net/public-names.ts";
import type { AcmeConfig, DnsProviderConfig } from "../config/acme-section.ts";

/** The keys of `[acme]` that decide which names can be ordered. */
export type OrderPolicy = Partial<
  Pick<AcmeConfig, "directory" | "dns_command" | "dns_providers">
> & {
  readonly fallback?: { readonly directory: string } | undefined;
};

/** Returns the reason why a name cannot be ordered at all, or null if it can. */
export function obstacleOf(hostname: string, policy: OrderPolicy): string | null {
  if (!isDnsName(hostname) || !hostname.includes(".")) {
    return "automatic certificates need a DNS name with a domain, made of letters, digits and hyphens";
  }
  const directories = [policy.directory ?? "", policy.fallback?.directory ?? []].flat();
  if (directories.every(isLetsEncrypt) && !isPublicName(hostname))
    return "Let's Encrypt cannot certify a private name; use tls: internal";
  const hasDnsAccess = policy.dns_command !== undefined || (policy.dns_providers ?? []).length > 0;
  return hostname.startsWith("*.") && !hasDnsAccess ? NEEDS_DNS : null;
}

/** Returns whether the edges can create a hostname's TXT record without a CNAME from its owner. */
export function controlsZoneOf(hostname: string, policy: OrderPolicy): boolean {
  return policy.dns_command !== undefined || hasProvider(hostname, policy);
}

/** Returns whether a provider has a hostname's TXT record, which can be a zone by itself. */
export function hasProvider(hostname: string, policy: OrderPolicy): boolean {
  return providerOf(challengeNameOf(hostname), policy) !== undefined;
}

/** Returns the name that the CA looks up for DNS-01. A name and its wildcard share it. */
export function challengeNameOf(hostname: string): string {
  return `_acme-challenge.${hostname.replace(/^\*\./, "")}`;
}

/** Returns the provider with the closest zone that contains a name. */
export function providerOf(name: string, policy: OrderPolicy): DnsProviderConfig | undefined {
  const matches = (policy.dns_providers ?? []).flatMap((provider) =>
    provider.zones.filter((zone) => isWithin(name, zone)).map((zone) => ({ provider, zone })),
  );
  return matches.toSorted((one, other) => other.zone.length - one.zone.length)[0]?.provider;
}

/** Returns the preferred challenge types of a hostname, in order. `chooseChallenges` adjusts them to its DNS records. */
export function challengeTypesOf(hostname: string, config: AcmeConfig): AcmeConfig["challenges"] {
  const needsDns = hostname.startsWith("*.") || hasProvider(hostname, config);
  return needsDns ? ["dns-01"] : config.challenges;
}

/** Returns why the internal CA cannot certify a name, or null. `zones` is `certificates.internal_zones`. */
export function internalObstacleOf(hostname: string, zones: readonly string[]): string | null {
  if (!isDnsName(hostname))
    return "the internal CA certifies only DNS names that are made of letters, digits and hyphens";
  if (isSuffixWildcard(hostname)) return suffixWildcardText(hostname);
  if ([...PRIVATE_ZONES, ...zones].some((zone) => isWithin(hostname, zone))) return null;
  return "the internal CA certifies only private domains such as .lan and .internal; add the name or its domain to certificates.internal_zones";
}

function isDnsName(hostname: string): boolean {
  return hostname.length <= 253 && DNS_NAME.test(hostname);
}

const NEEDS_DNS =
  "a wildcard needs DNS validation (DNS-01); add its zone to acme.dns_providers, or set acme.dns_command";
const DNS_NAME = /^(?:\*\.)?(?:[a-z\d](?:[a-z\d-]{0,61}[a-z\d])?\.)*[a-z][a-z\d-]{0,61}[a-z\d]$/;

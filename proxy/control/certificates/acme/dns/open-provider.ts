/** Creates the client for an entry of `acme.dns_providers`. */
import type { DnsProviderConfig } from "#proxy/config/acme-section.ts";
import { Cloudflare } from "./cloudflare.ts";
import { type DnsProvider, readSecret } from "./dns-provider.ts";
import { Rfc2136 } from "./rfc2136.ts";

/** Sends nothing. Rejects if the secret is missing or malformed, with a message that may contain a path. */
export async function openProvider(config: DnsProviderConfig): Promise<DnsProvider> {
  const secret = await readSecret(config);
  return config.provider === "cloudflare"
    ? new Cloudflare(secret, config.zones)
    : new Rfc2136(config, secret);
}

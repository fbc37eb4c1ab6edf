/** Finds, for `patina check`, the hostnames and DNS providers for which an edge will get no certificate. */
import { firstItems } from "#model/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import { isBroadPattern } from "#base/net/hostname-patterns.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { type AdviceConfig, CertificateAdvice } from "#proxy/certificates/certificate-advice.ts";
import {
  controlsZoneOf,
  internalObstacleOf,
  obstacleOf,
} from "#proxy/certificates/certificate-obstacles.ts";
import { printTarget } from "#proxy/control/apps/objects/documents/hostname-target.ts";
import type { HostnameDocument } from "#replica/store/write/objects.ts";

/** Returns the lines to print about the hostnames of the watched files. */
export function certificateRemarks(
  hostnames: readonly HostnameDocument[],
  config: AdviceConfig,
): string[] {
  const advice = new CertificateAdvice(config);
  const { acme } = config;
  const lines: string[] = [];
  const plain: string[] = [];
  for (const document of hostnames) {
    const { id, tls = null } = document;
    const isExempt =
      tls === "off" || isPortClaim(id) || printTarget(document).tcp === "passthrough";
    if (isExempt || advice.isInFiles(id)) continue;
    const obstacle =
      tls === "auto" && !acme ? "the config has no [acme] section" : advice.obstacleOf(id, tls);
    if (obstacle !== null)
      lines.push(`warning: ${id} gets no certificate, unless you upload one: ${obstacle}`);
    else if (acme === undefined || (tls ?? acme.default_tls) !== "auto" || isBroadPattern(id))
      continue;
    else if (obstacleOf(id, acme) !== null) {
      if (internalObstacleOf(id, config.certificates.internal_zones) === null) plain.push(id);
    } else if (id.startsWith("*.") && !controlsZoneOf(id, acme))
      lines.push(
        `warning: ${id} is in no zone of acme.dns_providers, so it gets a certificate only if` +
          ` _acme-challenge.${id.slice(2)} has a CNAME to one of those zones`,
      );
  }
  if (plain.length === 0) return lines;
  return [
    ...lines,
    `note: private names use only HTTP, unless they have tls: internal: ${firstItems(plain)}`,
  ];
}

/** Reads each provider's secret, without sending it anywhere. */
export async function dnsSecretWarnings({ acme }: AdviceConfig): Promise<string[]> {
  if (!acme?.dns_providers.length) return [];
  const { openProvider } = await import("#proxy/control/certificates/acme/dns/open-provider.ts");
  const results = await Promise.allSettled(acme.dns_providers.map(openProvider));
  return results.flatMap((result, at) =>
    result.status === "rejected" ? `acme.dns_providers.${at}: ${errorText(result.reason)}` : [],
  );
}

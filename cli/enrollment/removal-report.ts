/** Sends the removals of a name to every member, and describes which of them enforce it. */
import { visibleText } from "#base/text/visible-text.ts";
import type { ClusterAuthorities } from "#proxy/control/hosts/enrollment/signer/ca-directory.ts";
import { activeHosts } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import { isRestricted, type HostRecord } from "#proxy/control/hosts/enrollment/protocol.ts";
import type { RemovalIssuer } from "#proxy/control/hosts/enrollment/signer/removal-issuer.ts";
import { issueSignerCertificate } from "#proxy/control/hosts/enrollment/signer/signer-certificates.ts";
import {
  deliverRemovals,
  type DeliveryOutcome,
} from "#replica/driver/certificates/removal-delivery.ts";
import type { SigningHost } from "./signing-host.ts";

type HostOutcome = DeliveryOutcome & { readonly name: string };

/**
 * Contacts all clusters concurrently. An edge that either of its replicas confirms enforces the removal.
 * The removed host receives it too, so that it stops being ready. It may be down, and has no outcome.
 */
export async function sendRemovals(
  removed: HostRecord,
  { directory, hosts, quic }: SigningHost,
  issuer: RemovalIssuer,
): Promise<HostOutcome[]> {
  const { name } = removed;
  const members = [...activeHosts(await hosts.list()), removed].filter((one) => !isRestricted(one));
  const global = await directory.global();
  const byCluster = Map.groupBy(members, ({ region }) => (global === null ? "" : region));
  const results = [...byCluster].map(async ([region, some]) => {
    const removals = (await issuer.issue(region, Date.now())).filter((one) => one.name === name);
    if (removals.length === 0) return [];
    const frames = removals.map((removal) => Buffer.from(JSON.stringify(removal)));
    const edges = some.filter((host) => host.global !== null);
    const authorities = await directory.ofRegion(region);
    const [regional, viaGlobal] = await Promise.all([
      sendToCluster(some, "cluster", authorities, { frames, quic }),
      sendToCluster(edges, "global", global, { frames, quic }),
    ]);
    return some
      .filter((host) => host !== removed)
      .map((host): HostOutcome => {
        const [first = NO_CA, second] = [regional.get(host), viaGlobal.get(host)];
        return { name: host.name, ...(first.kind === "failed" ? (second ?? first) : first) };
      });
  });
  return (await Promise.all(results)).flat();
}

/** Returns the lines that tell the operator where the removal is in effect. */
export function describeOutcomes(name: string, outcomes: readonly HostOutcome[]): string[] {
  const failed = outcomes.filter((outcome) => outcome.kind === "failed");
  const count = outcomes.length - failed.length;
  const lines = [`Removed ${name}. Hosts that reject it now: ${count} of ${outcomes.length}.`];
  if (failed.length > 0) {
    lines.push(
      "These hosts have not confirmed. They enforce the removal as soon as they reach another host:",
      ...failed.map((host) => `  ${host.name}: ${visibleText(host.reason)}`),
    );
  }
  return lines;
}

async function sendToCluster(
  hosts: readonly HostRecord[],
  cluster: "cluster" | "global",
  authorities: ClusterAuthorities | null,
  { frames, quic }: { frames: readonly Uint8Array[]; quic: SigningHost["quic"] },
): Promise<Map<HostRecord, DeliveryOutcome | undefined>> {
  if (authorities === null || hosts.length === 0) return new Map();
  const outcomes = await deliverRemovals(
    hosts.map((host) => host[cluster]?.address ?? ""),
    frames,
    {
      authoritiesPem: authorities.trusted.map(({ certificatePem }) => certificatePem).join("\n"),
      server: await issueSignerCertificate(authorities.current, "server"),
      client: await issueSignerCertificate(authorities.current, "client"),
      checksServers: true,
    },
    quic,
  );
  return new Map(hosts.map((host, at) => [host, outcomes[at]]));
}

const NO_CA: DeliveryOutcome = { kind: "failed", reason: "this signer lacks the CA of its region" };

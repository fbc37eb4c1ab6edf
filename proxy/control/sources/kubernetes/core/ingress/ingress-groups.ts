/** Lists the paths of an Ingress by host, and names the groups of the table of Ingresses. */
import { hasProtection, isCanary, nginxValue } from "./nginx-annotations.ts";
import type { Ingress, IngressPath } from "../resources.ts";

/**
 * The default backend applies to the Ingress's own hosts, or to all hosts if it has no rules. Without one, a
 * redirect applies to all requests for a host that has no paths. So does an unsupported snippet, which may be a
 * redirect and must be reported.
 */
export function pathsByHost(ingress: Ingress): Map<string, IngressPath[]> {
  const { rules = [], defaultBackend } = ingress.spec;
  const byHost = new Map<string, IngressPath[]>();
  for (const { host = "", http } of rules)
    byHost.getOrInsert(host, []).push(...(http?.paths ?? []));
  if (defaultBackend === undefined) {
    for (const paths of byHost.values())
      if (paths.length === 0 && mayRedirect(ingress)) paths.push(REDIRECTED_ROOT);
    return byHost;
  }
  if (byHost.size === 0) byHost.set("", []);
  for (const paths of byHost.values()) paths.push({ pathType: "Prefix", backend: defaultBackend });
  return byHost;
}

/** Returns whether `pathsByHost` has added a path, which yields to a written one of any Ingress. */
export function isImplicitPath({ spec }: Ingress, entry: IngressPath): boolean {
  if (entry === REDIRECTED_ROOT) return true;
  return entry.path === undefined && entry.backend === spec.defaultBackend;
}

function mayRedirect(ingress: Ingress): boolean {
  if (["server-snippet", "configuration-snippet"].some((name) => hasProtection(ingress, name)))
    return true;
  if (/^https?:\/\//.test(nginxValue(ingress, "rewrite-target"))) return true;
  return ["permanent-redirect", "temporal-redirect"].some((name) => nginxValue(ingress, name));
}

/** An Ingress is in the group of each of its hosts. A canary is in `canary HOST` instead. */
export function groupsOfIngress(ingress: Ingress): string[] {
  const hosts = [...pathsByHost(ingress).keys()];
  if (isCanary(ingress)) return hosts.map((host) => `canary ${host}`);
  const aliased = nginxValue(ingress, "server-alias") && hosts.find(Boolean);
  return aliased ? [...hosts, aliasGroup(ingress, aliased)] : hosts;
}

/** Names the Ingresses of the same namespace that have aliases for a host. */
export function aliasGroup({ metadata }: Ingress, host: string): string {
  return `alias ${metadata.namespace} ${host}`;
}

/** A root path without a backend. It lets a redirect apply to a host for which the Ingress lists no paths. */
export const REDIRECTED_ROOT: IngressPath = { pathType: "Prefix", backend: {} };

/**
 * Names the groups of the table of Ingresses. A translation reads the narrowest group that it needs, so a
 * change to one Ingress does not repeat the translation of all others for its host.
 */
import { findHostProtection, isCanary, NGINX_PREFIX, usesRegex } from "./nginx-annotations.ts";
import { looksLikeRegex } from "./nginx-paths.ts";
import type { Ingress, IngressPath } from "./resources.ts";

/** An Ingress is in the group of each of its hosts. A canary is in `canary NAMESPACE HOST` instead. */
export function groupsOfIngress(ingress: Ingress): string[] {
  const { rules = [] } = ingress.spec;
  const hasAliases = Boolean(ingress.metadata.annotations?.[`${NGINX_PREFIX}server-alias`]);
  const aliased = hasAliases ? rules.find(({ host }) => host)?.host : undefined;
  return rules.flatMap(({ host = "", http: { paths = [] } = {} }) => {
    const protects = findHostProtection(ingress) ? [hostGroup("protected", ingress, host)] : [];
    if (isCanary(ingress)) return [`canary ${ingress.metadata.namespace} ${host}`, ...protects];
    const hasRegex = usesRegex(ingress) || paths.some(looksLikeRegex);
    return [
      host,
      ...protects,
      ...(hasRegex ? [hostGroup("regex", ingress, host)] : []),
      ...(host === aliased ? [hostGroup("alias", ingress, host)] : []),
      ...paths.map((entry) => pathGroup(ingress, host, entry)),
    ];
  });
}

/** Names the Ingresses of the same namespace that protect a host, or have an expression or aliases for it. */
export function hostGroup(
  kind: "protected" | "regex" | "alias",
  { metadata }: Ingress,
  host: string,
): string {
  return `${kind} ${metadata.namespace} ${host}`;
}

/** Names the Ingresses of the same namespace that have a host and path. */
export function pathGroup({ metadata }: Ingress, host: string, entry: IngressPath): string {
  return `path ${metadata.namespace} ${host} ${entry.pathType === "Exact"} ${entry.path || "/"}`;
}

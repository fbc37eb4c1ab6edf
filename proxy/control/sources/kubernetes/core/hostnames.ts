/**
 * Compares hostnames in the Gateway API's notation: `*.example.com` matches one or more labels, and the empty
 * string matches every host.
 */

/** Returns a name followed by all patterns that cover it, from the most to the least specific. */
export function coveringNames(name: string): string[] {
  if (name === "") return [""];
  const labels = name.split(".");
  const first = labels[0] === "*" ? 2 : 1;
  const parents = labels.slice(first).map((_, at) => `*.${labels.slice(first + at).join(".")}`);
  return [name, ...parents, ""];
}

export function covers(pattern: string, name: string): boolean {
  if (pattern === "" || pattern === name) return true;
  return pattern.startsWith("*.") && name.endsWith(pattern.slice(1));
}

/** Returns the names that match both lists. */
export function intersect(some: readonly string[], others: readonly string[]): string[] {
  const names = some.flatMap((one) =>
    others.flatMap((other) => (covers(one, other) ? [other] : covers(other, one) ? [one] : [])),
  );
  return [...new Set(names)];
}

/** Returns the parts of `names` that the cluster may claim, and that Patina can publish. */
export function withinDomains(
  names: readonly string[],
  domains: readonly string[] | undefined,
): string[] {
  const allowed = domains?.flatMap((domain) => [domain, `*.${domain}`]) ?? [""];
  return intersect(names, allowed).filter(
    (name) => !name.startsWith("*.") || name.split(".").length <= WILDCARD_LABELS_MAX + 1,
  );
}

/** Returns a name followed by the wildcard of a certificate that covers it, which stands for one label. */
export function certificateNamesFor(name: string): string[] {
  return name.startsWith("*.") ? [name] : [name, `*${name.slice(name.indexOf("."))}`];
}

/** Converts a name to Patina's notation. */
export function toPattern(name: string): string {
  return name === "" || name.startsWith("*.") ? `*${name}` : name;
}

/** Maximum number of labels after the `**.` of a published hostname. */
const WILDCARD_LABELS_MAX = 10;

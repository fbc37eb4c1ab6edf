/**
 * Defines the hostnames that stand for many names. In order of priority, `*.example.com` matches one label,
 * the deep wildcard `**.example.com` matches one or more, and the catch-all `*` matches any host.
 *
 * The last two are the broad patterns.
 */

export const CATCH_ALL = "*";
export const DEEP_PREFIX = "**.";
/** Maximum number of labels after `**.`. It limits the lookups for a host with many labels. */
export const DEEP_LABELS_MAX = 10;

export function isBroadPattern(name: string): boolean {
  return name === CATCH_ALL || name.startsWith(DEEP_PREFIX);
}

/** Returns false for a deep wildcard that no lookup would find, and true for any other name. */
export function isUsablePattern(name: string): boolean {
  if (!name.startsWith(DEEP_PREFIX)) return true;
  const domain = name.slice(DEEP_PREFIX.length);
  return isDnsName(domain) && domain.split(".").length <= DEEP_LABELS_MAX;
}

/**
 * Returns the other wildcards that match every host that `name` matches, the most specific first. `name` is a
 * normalized host or a pattern. The result never includes the catch-all.
 */
export function patternsCovering(name: string): string[] {
  const dot = name.indexOf(".");
  if (dot < 0) return [];
  const oneLabel = name.startsWith(DEEP_PREFIX) ? [] : [`*${name.slice(dot)}`];
  return [...oneLabel, ...deepWildcardsOf(name)].filter((pattern) => pattern !== name);
}

/**
 * Returns the broad patterns that match a normalized host, the most specific first. A host such as
 * `admin.example.com..` has none: it would miss the rules for `admin.example.com`, although a machine may
 * treat it as that name.
 */
export function broadPatternsOf(host: string): string[] {
  if (isDnsName(host)) return [...deepWildcardsOf(host), CATCH_ALL];
  return host === "" || IPV6_HOST.test(host) ? [CATCH_ALL] : [];
}

function deepWildcardsOf(name: string): string[] {
  const patterns: string[] = [];
  for (let dot = name.length; dot > 0 && patterns.length < DEEP_LABELS_MAX;) {
    dot = name.lastIndexOf(".", dot - 1);
    if (dot >= 0) patterns.unshift(`**${name.slice(dot)}`);
  }
  return patterns;
}

function isDnsName(name: string): boolean {
  return name.length <= NAME_LENGTH_MAX && /^[a-z0-9_-]+(?:\.[a-z0-9_-]+)*$/.test(name);
}

const NAME_LENGTH_MAX = 253;
const IPV6_HOST = /^\[[\da-f:.]{2,45}\]$/;

/** Defines a request to remove responses from the cache. */

export interface Purge {
  readonly app: string;
  readonly kind: "all" | "url" | "prefix" | "tag";
  /**
   * For `url` and `prefix`, the lowercase hostname without scheme or port, followed by the path and
   * query, such as `shop.example/a?b`. Without a hostname, it applies to all of the app's hostnames.
   * For `tag`, one tag of a `Cache-Tag` header. Empty for `all`.
   */
  readonly value: string;
}

/** Returns a purge for each common spelling of a URL's escapes, which the cache stores separately. */
export function inAllSpellings(purge: Purge): Purge[] {
  const { kind, value } = purge;
  if (kind !== "url" && kind !== "prefix") return [purge];
  const tildes = [value, value.replaceAll(/%7e/gi, "~"), value.replaceAll("~", "%7E")];
  const spellings = tildes.flatMap((one) => [
    one,
    one.replaceAll(ESCAPE, (escape) => escape.toUpperCase()),
    one.replaceAll(ESCAPE, (escape) => escape.toLowerCase()),
  ]);
  return Array.from(new Set(spellings), (one) => ({ ...purge, value: one }));
}

/** Returns a pattern for a list of names, each of which may end in `*`, or null if the list is empty. */
export function namePatternOf(names: readonly string[] = []): RegExp | null {
  const parts = names.map((name) =>
    name.endsWith("*") ? RegExp.escape(name.slice(0, -1)) : `${RegExp.escape(name)}$`,
  );
  return parts.length === 0 ? null : new RegExp(`^(?:${parts.join("|")})`);
}

/** Returns a URL or path in the form in which it is stored, without the ignored query parameters. */
export function withoutParameters(url: string, ignored: RegExp | null): string {
  const queryAt = ignored === null ? -1 : url.indexOf("?");
  if (ignored === null || queryAt < 0) return url;
  const all = url.slice(queryAt + 1).split("&");
  const kept = all.filter((parameter) => !ignored.test(parameter.split("=", 1)[0] as string));
  if (kept.length === all.length) return url;
  return kept.length === 0 ? url.slice(0, queryAt) : url.slice(0, queryAt + 1) + kept.join("&");
}

/** A prefix can end in the middle of an escape. */
const ESCAPE = /%[0-9a-f]{1,2}/gi;

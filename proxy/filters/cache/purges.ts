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

/**
 * Validates the app setting `cache`. See docs/guides/cache.md.
 *
 * The options are part of one value, so an edge that does not know one of them turns the app's cache off
 * instead of storing responses that a bypass should have excluded.
 */
import { fields, listOf, textLike } from "#model/settings/setting-shapes.ts";
import { duration, flag, type ValueReader } from "#model/settings/setting-values.ts";
import { RULE_PATH } from "#routing/rules/rule-settings.ts";

const prefix: ValueReader<string> = {
  jsonSchema: { type: "string" },
  allowed: 'a path prefix such as "/assets", without a query or wildcards',
  read: (written) => [RULE_PATH.read(written)].find((path) => path?.includes("*") === false),
};
const prefixes = listOf(prefix, 64);
const extension = textLike(/^[a-z0-9]{1,16}$/, 'a file extension such as "css"', (text) =>
  text.toLowerCase().replace(/^\./, ""),
);
const names = listOf(
  textLike(/^(?=.)[\w!#$%'+.^`|~:[\]-]{0,64}\*?$/, "a name, which may end in * to match a prefix"),
  64,
);

const defaultLifetime = fields(
  { paths: prefixes, extensions: listOf(extension, 64), ttl_ms: duration(1_000) },
  {
    required: ["ttl_ms"],
    check({ paths, extensions, ttl_ms: ttlMs }) {
      // A value such as 3600 was probably meant as seconds.
      if (ttlMs % 1_000 !== 0) return 'a ttl_ms of whole seconds, such as "10m"';
      const isChosen = (paths ?? extensions) !== undefined;
      return isChosen && paths?.length !== 0 && extensions?.length !== 0
        ? null
        : "paths, extensions or both, and no empty list";
    },
  },
);

const options = fields({
  default_lifetimes: listOf(defaultLifetime, 16),
  bypass_paths: prefixes,
  bypass_cookies: names,
  ignore_query: names,
  ignore_client_cache_control: flag,
  purge_on_deploy: flag,
});

export type CacheOptions = NonNullable<ReturnType<typeof options.read>>;

export const cacheSetting: ValueReader<CacheOptions | boolean> = {
  jsonSchema: { anyOf: [{ type: "boolean" }, options.jsonSchema] },
  allowed: `true, false, or ${options.allowed}`,
  read: (written) => flag.read(written) ?? options.read(written),
  locate: (written) => (typeof written === "object" ? options.locate?.(written) : undefined),
};

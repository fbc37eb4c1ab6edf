/** Validates the app setting `cors`. See docs/guides/cors.md. */
import { fields, listOf, textLike } from "#model/settings/setting-shapes.ts";
import { duration, flag, type ValueReader } from "#model/settings/setting-values.ts";
import { RULE_METHODS } from "#routing/rules/rule-settings.ts";
import { originPattern } from "./origins.ts";

const headerNames = listOf(
  textLike(/^[\w!#$%&'*+.^`|~-]{1,64}$/, "a header name", (text) => text.trim().toLowerCase()),
  64,
);

const policy = fields(
  {
    origins: listOf(originPattern, 100),
    credentials: flag,
    methods: RULE_METHODS,
    headers: headerNames,
    expose_headers: headerNames,
    max_age_ms: duration(0),
  },
  {
    required: ["origins"],
    check({ origins, credentials, expose_headers: exposed = [], max_age_ms: maxAgeMs = 0 }) {
      // A value such as 600 was probably meant as seconds, and would turn the cache off.
      if (maxAgeMs % 1_000 !== 0) return 'a max_age_ms of whole seconds, such as "10m"';
      if (credentials !== true) return null;
      // Any site can give itself the origin `null` with a sandboxed frame.
      if (origins.includes("*") || origins.includes("null"))
        return 'credentials only without the origins "*" and "null", which let every site act as the user';
      return exposed.includes("*")
        ? 'credentials only with named expose_headers, because browsers then ignore "*"'
        : null;
    },
  },
);

export type CorsSetting = NonNullable<ReturnType<typeof policy.read>>;

/** `false` turns off a policy in `[proxy.app_defaults]`. */
export const corsSetting: ValueReader<CorsSetting | false> = {
  jsonSchema: { anyOf: [policy.jsonSchema, { type: "boolean" }] },
  allowed: `${policy.allowed}, or false`,
  read: (written) => (flag.read(written) === false ? false : policy.read(written)),
  locate: (written) => policy.locate?.(written),
};

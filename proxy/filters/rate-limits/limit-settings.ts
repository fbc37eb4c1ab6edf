/** Validates the app setting `rate_limits`. See docs/guides/rate-limits.md. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { clientKey } from "#model/settings/setting-syntax.ts";
import { matchedPath, method, unchecked } from "#model/settings/foreign-syntax.ts";
import { fields, listOf, textLike } from "#model/settings/setting-shapes.ts";
import { duration, oneOf, type ValueReader } from "#model/settings/setting-values.ts";
import { CAPACITY_MS_MAX } from "#routing/rates/rate-message.ts";
import { ROUND_MS } from "#routing/rates/rate-sharing.ts";
import { RULE_METHODS, RULE_PATH } from "#routing/rules/rule-settings.ts";

const digits = textLike(/^[1-9]\d{0,8}$/, "a whole number from 1 to 999999999");
const count: ValueReader<number> = {
  jsonSchema: { type: "integer" },
  allowed: digits.allowed,
  read: (written) => (digits.read(written) === undefined ? undefined : Number(written)),
};

const limit = fields(
  {
    name: textLike(/^[\w.-]{1,64}$/, "a name of 1 to 64 letters, digits, . _ -"),
    requests: count,
    window_ms: duration(1_000),
    burst: count,
    by: textLike(
      /^(?:ip|app|header:[\w!#$%&'*+.^`|~-]{1,64})$/,
      '"ip", "app" or "header:NAME"',
      (text) => text.toLowerCase(),
    ),
    scope: oneOf("edge", "cluster"),
    path_prefix: RULE_PATH,
    method: RULE_METHODS,
  },
  {
    required: ["requests", "window_ms"],
    check({ requests, window_ms: windowMs, burst = requests, scope, method: methods }) {
      const capacityMs = (burst * windowMs) / requests;
      if (methods?.length === 0) return "no empty list";
      if (capacityMs > CAPACITY_MS_MAX) return "a burst of at most 30 days' requests";
      // The usage of other edges arrives once per round, and must not use up a burst by itself.
      if (scope === "cluster" && capacityMs < 4 * ROUND_MS)
        return 'with the scope "cluster", a burst of at least one second\'s requests';
      return null;
    },
  },
);

export const LIMIT_SETTINGS = {
  rate_limits: defineSetting(
    listOf(limit, 32, (all) =>
      new Set(all.map((one) => JSON.stringify(one))).size === all.length ? null : "no limit twice",
    ),
    {
      writers: ["token", "namespace"],
      label: "persistent",
      syntax: { name: unchecked, by: clientKey, path_prefix: matchedPath, method },
    },
  ),
};

export type LimitSetting = NonNullable<ReturnType<typeof limit.read>>;

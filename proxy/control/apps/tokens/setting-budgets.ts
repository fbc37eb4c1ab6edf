/**
 * Limits the settings whose compilation delays other apps. Every data-plane thread compiles an app's settings
 * after each change, so an app token may write less than fits into the `settings` column.
 */
import { PatinaError } from "#base/errors.ts";
import type { AppSettings, SettingsSchema } from "#model/settings/settings-schema.ts";
import { regexCostOf } from "#routing/rules/app-regexes.ts";
import { sumRegexSizes } from "#routing/rules/rule-regex.ts";
import { countRuleParts, type Rule } from "#routing/rules/rule-settings.ts";
import { scopeError } from "#replica/api/server/route-access.ts";

/** A write of an app's `settings` column. */
export interface SettingsChange {
  readonly before: string | null;
  readonly after: string | null;
  /** The token's `settings_bytes_max`. */
  readonly bytesMax?: number | undefined;
}

/** Throws if a `settings` column grows beyond a budget or the token's quota. A larger stored one can be edited. */
export function assertWithinBudgets(
  schema: SettingsSchema,
  { before, after, bytesMax }: SettingsChange,
): void {
  const [stored, written] = [before, after].map(
    (column) => schema.decodeColumn(column ?? "").stored ?? {},
  ) as [AppSettings, AppSettings];
  if (bytesMax !== undefined) assertWithinQuota(stored, written, bytesMax);
  for (const { names, unit, count, max = PARTS_MAX } of BUDGETS) {
    const sizeOf = (settings: AppSettings): number =>
      names.reduce((sum, name) => {
        const value = settings[name];
        return sum + (Array.isArray(value) ? count(value) : 0);
      }, 0);
    // The API has validated every changed value, but SQL may have stored anything.
    if (names.every((name) => JSON.stringify(stored[name]) === JSON.stringify(written[name])))
      continue;
    const size = sizeOf(written);
    if (size <= max || size <= sizeOf(schema.read(stored).settings)) continue;
    throw scopeError(
      `an app token can set at most ${max} ${unit} in ${names.join(", ")}, and these settings` +
        ` have ${size}; shorten them, or use an admin token`,
    );
  }
}

/** A setting that an admin has made larger than the quota is not counted, unless it grows. */
function assertWithinQuota(stored: AppSettings, written: AppSettings, bytesMax: number): void {
  const bytesOf = (value: unknown): number => Buffer.byteLength(JSON.stringify(value ?? null));
  const isCounted = ([name]: [string, unknown]): boolean =>
    bytesOf(stored[name]) <= bytesMax || bytesOf(written[name]) > bytesOf(stored[name]);
  const [before = 0, after = 0] = [stored, written].map((settings) => {
    const counted = Object.fromEntries(Object.entries(settings).filter(isCounted));
    const { routes } = counted;
    return Math.max(bytesOf(counted), Array.isArray(routes) ? routes.length * RULE_BYTES_MIN : 0);
  });
  if (after <= bytesMax || after <= before) return;
  throw new PatinaError(
    "TOKEN_QUOTA",
    `the token allows ${bytesMax} bytes of settings, and these have ${after}; shorten them, or ask for a` +
      " token with a higher --settings-bytes-max",
  );
}

/** An empty rule has three bytes, but takes as long to compile as a useful one. */
const RULE_BYTES_MIN = 16;

/** Fits about 500 short expressions, or the longest list of words. */
export const REGEX_SIZE_MAX = 50_000;

const BUDGETS = [
  {
    names: ["routes"],
    unit: "matches, conditions, hostnames and destinations",
    count: (rules: readonly Rule[]) => countRuleParts(rules),
  },
  {
    names: ["routes"],
    unit: "units of regular expression size, which is about 500 short expressions,",
    count: (rules: readonly Rule[]) => sumRegexSizes(rules),
    max: REGEX_SIZE_MAX,
  },
  {
    names: ["routes"],
    unit: "units of work to compile the regular expressions",
    count: (rules: readonly Rule[]) => regexCostOf(rules).work,
    // This fits a list of 1,500 words.
    max: 1_500_000,
  },
  {
    names: ["routes"],
    unit: "passes over a text, of which about five unanchored expressions like a.*b need one,",
    count: (rules: readonly Rule[]) => regexCostOf(rules).passes,
    max: 4,
  },
  {
    names: ["ip_allow", "ip_deny", "maintenance_allow"],
    unit: "networks",
    count: (networks: readonly unknown[]) => networks.length,
  },
];
/** Allows the maximum of 5,000 rules to have a match and a destination each. */
const PARTS_MAX = 10_000;

/**
 * Limits the settings whose compilation delays other apps. Every data-plane thread compiles an app's settings
 * after each change, so an app token may write less than fits into the `settings` column.
 */
import type { AppSettings, SettingsSchema } from "#base/settings-schema.ts";
import { countRuleParts, type Rule } from "../../../routing/rules/rule-settings.ts";
import { scopeError } from "../../../replica/api/server/route-access.ts";

/** Throws `TOKEN_SCOPE` if settings grow beyond a budget. Larger stored settings can be kept and edited. */
export function assertWithinBudgets(
  schema: SettingsSchema,
  { before, after }: { readonly before: AppSettings; readonly after: AppSettings },
): void {
  for (const { names, unit, count } of BUDGETS) {
    const sizeOf = (settings: AppSettings): number =>
      names.reduce((sum, name) => {
        const value = name in settings ? schema.readerOf(name).read(settings[name]) : undefined;
        return sum + (Array.isArray(value) ? count(value) : 0);
      }, 0);
    const size = sizeOf(after);
    if (size <= PARTS_MAX || size <= sizeOf(before)) continue;
    throw scopeError(
      `an app token can set at most ${PARTS_MAX} ${unit} in ${names.join(", ")}, and these settings` +
        ` have ${size}; shorten them, or use an admin token`,
    );
  }
}

const BUDGETS = [
  {
    names: ["routes"],
    unit: "matches, conditions, hostnames and destinations",
    count: (rules: readonly Rule[]) => countRuleParts(rules),
  },
  {
    names: ["ip_allow", "ip_deny", "maintenance_allow"],
    unit: "networks",
    count: (networks: readonly unknown[]) => networks.length,
  },
];
/** Allows the maximum of 5,000 rules to have a match and a destination each. */
const PARTS_MAX = 10_000;

/** Checks, when an app is written, that its regular expressions can handle every request. */
import type { AppSettings, SettingsSchema } from "#model/settings/settings-schema.ts";
import { regexCostOf } from "#routing/rules/app-regexes.ts";
import { regexesIn, sumRegexSizes } from "#routing/rules/rule-regex.ts";
import type { Rule } from "#routing/rules/rule-settings.ts";
import { assertWithinBudgets, REGEX_SIZE_MAX } from "../../tokens/setting-budgets.ts";

export interface SettingsWrite {
  /** The app's stored `settings` column. */
  readonly before: string | null;
  readonly isOfCustomer: boolean;
}

interface Findings {
  readonly errors: readonly string[];
  readonly warnings: readonly string[];
}

/**
 * Checks the valid settings of an API request, in whose body they are the field `field`. Expressions that
 * the app already has cause only a warning, so that an app from an earlier version can still be deployed.
 */
export function checkRegexCost(
  schema: SettingsSchema,
  { before, isOfCustomer }: SettingsWrite,
  field: string,
  settings: AppSettings | null,
): Findings {
  const routes = rulesOf(settings);
  // The write checks the token's budgets again. This check avoids compiling rules that it would reject.
  if (isOfCustomer && sumRegexSizes(routes) > REGEX_SIZE_MAX)
    assertWithinBudgets(schema, { before, after: schema.toColumn({ routes }) });
  const problem = describeProblem(settings);
  if (problem === null) return { errors: [], warnings: [] };
  const stored = schema.readColumn(before ?? "").settings;
  return usesOf(settings).isSubsetOf(usesOf(stored))
    ? { errors: [], warnings: [problem.warning] }
    : { errors: [`${field}.${problem.error}`], warnings: [] };
}

/** Checks the valid settings of a source. Rejecting them would also stop the source's other changes. */
export function regexCostWarnings(settings: AppSettings | null): string[] {
  const problem = describeProblem(settings);
  return problem === null ? [] : [problem.warning];
}

function describeProblem(settings: AppSettings | null): { error: string; warning: string } | null {
  const { problem } = regexCostOf(rulesOf(settings));
  if (problem === undefined) return null;
  const place = ["routes", ...problem.path].join(".");
  return {
    error: `${place}: too expensive to match, alone or with the other expressions; allowed: ${problem.allowed}`,
    warning: `settings.${place}: this expression can slow down long requests; use ${problem.allowed}`,
  };
}

function usesOf(settings: AppSettings | null): Set<string> {
  return new Set(
    regexesIn(rulesOf(settings)).map(({ path: _path, ...use }) => JSON.stringify(use)),
  );
}

function rulesOf(settings: AppSettings | null): readonly Rule[] {
  return (settings?.["routes"] ?? []) as readonly Rule[];
}

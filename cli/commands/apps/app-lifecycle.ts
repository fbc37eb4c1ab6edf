/** `patina apps suspend`, `resume` and `rm`. */
import { visibleText } from "#base/text/visible-text.ts";
import type { AppRemoval, SuspensionResult } from "#proxy/control/lifecycle/operations.ts";
import { confirm } from "../../terminal/confirm.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions, objectPath } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";

interface LifecycleOptions extends ObjectOptions {
  readonly timeout: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

export async function suspend(app: string, options: LifecycleOptions): Promise<void> {
  const result = await post<SuspensionResult>(app, "suspend", options);
  report(result, `${app}: ${result.changed ? "suspended" : "already suspended"}`, options);
}

export async function resume(app: string, options: LifecycleOptions): Promise<void> {
  const result = await post<SuspensionResult>(app, "resume", options);
  report(result, `${app}: ${result.changed ? "resumed" : "was not suspended"}`, options);
}

export async function rm(app: string, options: LifecycleOptions): Promise<void> {
  const remove = (isDryRun: boolean) =>
    post<AppRemoval>(app, "remove", options, {
      dry_run: String(isDryRun),
      take_over: String(options.takeOver === true),
    });
  const plan = await remove(true);
  const parts = describeParts(plan);
  const text = parts.length === 0 ? [`${app}: no parts were found`] : [`${app} has:`, ...parts];
  if (options.dryRun === true) return report(plan, text, options);
  // Even without parts, a removal revokes other hosts' tokens and ends a suspension.
  await confirm(text.join("\n"), options);
  report(await remove(false), `${app}: removed`, options);
}

function describeParts({
  settings,
  warnings: _warnings,
  kept_certificates: kept,
  ...lists
}: AppRemoval) {
  const rows = Object.entries({ ...lists, "certificates that stay": kept })
    .filter(([, names]) => names.length > 0)
    .map(([title, names]) => [`  ${title}`, listSome(names)]);
  if (settings) rows.push(["  settings", "yes"]);
  return rows.length === 0 ? [] : formatListing(rows);
}

function listSome(names: readonly string[]): string {
  const more = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : "";
  return visibleText(names.slice(0, NAMES_MAX).join(", ")) + more;
}

function post<Body>(app: string, action: string, options: LifecycleOptions, more = {}) {
  const query = new URLSearchParams({ timeout: options.timeout, ...more });
  const path = `${objectPath("apps", app)}/${action}?${query.toString()}`;
  return callJson<Body>(apiTarget(options), { method: "POST", path, isLong: true });
}

function report(
  result: SuspensionResult | AppRemoval,
  text: string | string[],
  { json }: LifecycleOptions,
): void {
  remark(result.warnings.map((warning) => `warning: ${warning}`));
  if (json === true) printJson(result);
  else print(text);
}

/** Number of names that are shown for each kind of part. `--json` prints all. */
const NAMES_MAX = 20;

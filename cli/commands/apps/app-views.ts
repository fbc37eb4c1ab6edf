/** `patina apps list` and `patina apps show`. */
import { fitColumns } from "../../terminal/fitted-table.ts";
import { formatListing } from "../../terminal/listing.ts";
import { printFirst, rowsMax } from "../../terminal/long-output.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { getIfExists } from "../client/api-client.ts";
import { callJson, listObjects, objectPath } from "../client/objects-client.ts";
import { apiTarget, type GlobalOptions } from "../client/targets.ts";

export interface AppsOptions extends GlobalOptions {
  readonly json?: boolean;
}

/** An app as returned by the API. Older replicas omit the optional fields. */
export interface App {
  readonly id: string;
  readonly name: string;
  readonly node: string;
  readonly suspended?: boolean;
  readonly default_service?: string | null;
  readonly settings?: Readonly<Record<string, unknown>>;
  readonly unreadable_settings?: readonly string[];
}

export async function list(options: AppsOptions): Promise<void> {
  const apps = await listObjects<App>(apiTarget(options), "apps", {}, rowsMax(options));
  if (options.json === true) return printJson({ apps });
  if (apps.length === 0)
    return remark(
      'no apps are defined; create one with "patina apps set --create" or "patina publish". Apps that have' +
        ' only machines are listed by "patina machines list"',
    );
  const unusableRulesOf = await loadRuleCheck(apps);
  const stateOf = (app: App): string => {
    if (app.suspended === true) return "suspended";
    return unusableRulesOf(app).length > 0 ? "closed" : "-";
  };
  const hasState = apps.some((app) => stateOf(app) !== "-");
  const head = ["app", "name", "owner", ...(hasState ? ["state"] : []), "settings"];
  const rows = apps.map((app) => [
    app.id,
    app.name || "-",
    app.node || "-",
    ...(hasState ? [stateOf(app)] : []),
    [...Object.keys(app.settings ?? {}), ...unusableRulesOf(app)].join(", ") || "-",
  ]);
  printFirst(rows, (shown) => print(fitColumns([head, ...shown])));
}

export async function show(id: string, options: AppsOptions): Promise<void> {
  const api = apiTarget(options);
  const path = objectPath("apps", id);
  const state = await getIfExists<{ suspended: boolean }>(api, `${path}/suspension`);
  if (state?.suspended === true) remark(`${id} is suspended; "patina apps resume ${id}" ends that`);
  const app = await callJson<App>(api, { method: "GET", path });
  const rules = (await loadRuleCheck([app]))(app);
  if (rules.length > 0)
    remark(
      `${id} is closed, because it has no usable value for ${rules.join(" and ")}; "patina status" shows why,` +
        ` and "patina apps set ${id} ${rules.map((rule) => `${rule}=...`).join(" ")}" on its owner sets one`,
    );
  if (options.json === true) return printJson(app);
  const settings = Object.entries(app.settings ?? {}).map(([name, value]) => [
    name,
    JSON.stringify(value),
  ]);
  print(
    formatListing([
      ["app", app.id],
      ["name", app.name || "-"],
      ["owner", app.node || "-"],
      ["default_service", app.default_service ?? "-"],
      ...settings,
      ...(app.unreadable_settings ?? []).map((name) => [name, "(no usable value)"]),
    ]),
  );
}

/**
 * Returns a function that lists an app's access rules without a valid value, as after concurrent edits. Each one
 * closes the app. The settings' schema includes all filters, so it is loaded only if an app has such a value.
 */
async function loadRuleCheck(apps: readonly App[]): Promise<(app: App) => string[]> {
  if (!apps.some((app) => app.unreadable_settings?.length)) return () => [];
  const { APP_SETTINGS } = await import("#proxy/filters/settings.ts");
  return ({ unreadable_settings: names = [] }) =>
    names.filter((name) => APP_SETTINGS.isAccessRule(name));
}

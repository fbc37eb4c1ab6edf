/** Shows how an app's settings affect its route, for `patina explain`. */
import { DELETED_RULE, SUSPENDED_RULE } from "#model/rows/suspensions.ts";
import type { AppSettings, SettingProblem } from "#model/settings/settings-schema.ts";
import type { RoutingTable } from "#routing/routing-table.ts";
import { regionRefusal, type Steering } from "#routing/pick/steering.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import type { Candidate, CandidateView, Explanation } from "#routing/types.ts";
import { steeringOfSettings } from "#routing/pick/region-lists.ts";
import { redactSettings } from "../filters/redacted-settings.ts";
import { APP_SETTINGS } from "../filters/settings.ts";
import { longRowOf } from "#model/settings/long-settings.ts";

export interface ExplainedSetting {
  readonly name: string;
  readonly value: unknown;
  readonly from: "app" | "proxy.app_defaults";
}

export interface SteeredExplanation extends Explanation {
  /** The upstreams that the settings allow, in the order in which they are tried. */
  readonly candidates: readonly (CandidateView & { readonly isPreferred: boolean })[];
  readonly settings: readonly ExplainedSetting[];
  readonly ignoredSettings: readonly SettingProblem[];
  /** Access rules that this edge cannot apply. If there is one, it denies every request. */
  readonly brokenRules: readonly string[];
}

/** Returns the `settings` column of a row of `apps`, or "" if there is no such row. */
export function settingsColumnOf(table: RoutingTable, id: string): string {
  return String(table.row({ table: "apps", key: [id] })?.["settings"] ?? "");
}

/** Reads an app's own settings from the routing table, including long ones. */
export function storedSettingsOf(table: RoutingTable, appId: string) {
  // Unlike the app's row, this column reflects a guard that has closed the app.
  const own = table.reader.settingsOf(appRouteOf(appId))?.column ?? "";
  const stored = APP_SETTINGS.readColumn(settingsColumnOf(table, longRowOf(own)) || own);
  const isClosed = stored.brokenRules.some((rule) => rule !== SUSPENDED_RULE);
  const isDeleted = isClosed && table.inspector.isDeleted(appId);
  return isDeleted ? { ...stored, brokenRules: [DELETED_RULE] } : stored;
}

/** Returns whether the routing table has an app but not its settings, which `proxy.require_app_settings` denies. */
export function lacksSettings({ inspector, reader }: RoutingTable, appId: string): boolean {
  return inspector.hasApp(appId) && reader.settingsOf(appRouteOf(appId)) === null;
}

export function withSettings(
  plain: Explanation,
  table: RoutingTable,
  defaults: AppSettings,
): SteeredExplanation {
  const { settings: own, problems, brokenRules } = storedSettingsOf(table, plain.appId ?? "");
  const inForce = APP_SETTINGS.merge<typeof own>(own, defaults);
  const shown = APP_SETTINGS.merge<AppSettings>(redactSettings(own), redactSettings(defaults));
  return {
    ...plain,
    ...steerByRegion(plain, steeringOfSettings(inForce)),
    settings: Object.entries(inForce).map(([name, value]) => ({
      name,
      value: (name in own ? APP_SETTINGS.readerOf(name).redact?.(value) : null) ?? shown[name],
      from: name in own ? "app" : "proxy.app_defaults",
    })),
    ignoredSettings: problems,
    brokenRules,
  };
}

/** Returns a candidate's distance for display. See `TableInspector.isLocal`. */
export function shownRttMs(table: RoutingTable, candidate: Candidate): number {
  return table.inspector.isLocal(candidate) ? 0 : candidate.rttMs;
}

/** Excludes and reorders candidates according to an app's region settings. */
export function steerByRegion(
  plain: Pick<Explanation, "candidates" | "excluded">,
  steering: Steering,
): Pick<SteeredExplanation, "candidates" | "excluded"> {
  const { preferredRegions } = steering;
  const excluded = [...plain.excluded];
  const candidates = plain.candidates.flatMap((view) => {
    const { machineId, serviceName } = view.candidate;
    const region = view.candidate.region.toLowerCase();
    const refusal = regionRefusal(steering, region);
    if (refusal !== null) {
      const where = refusal === "excluded" ? "in excluded_regions" : "not in required_regions";
      excluded.push({ machineId, serviceName, reason: `its region "${region}" is ${where}` });
      return [];
    }
    const rank = [...preferredRegions, region].indexOf(region);
    return { ...view, rank, isPreferred: rank < preferredRegions.length };
  });
  return { candidates: candidates.toSorted((left, right) => left.rank - right.rank), excluded };
}

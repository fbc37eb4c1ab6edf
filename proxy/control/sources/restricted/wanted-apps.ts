/** Derives what the cluster must contain for the declarations of a restricted host. */
import type {
  AppDocument,
  HostnameDocument,
  MachineDocument,
} from "#replica/store/write/objects.ts";
import { SITE_PATH_SERVICE } from "#routing/pick/service-choice.ts";
import { valuesByPath } from "../../../filters/settings.ts";
import { printTarget } from "../../apps/objects/documents/hostname-target.ts";
import {
  type AppQuery,
  DEFAULT_SERVICE,
  digestOfValue,
  type WantedHostname,
} from "../../hosts/uplink/app-comparison.ts";
import type { ReservedNames } from "../../hosts/uplink/app-requests.ts";
import { accessSettingsOf, readSettings } from "../docker/label-settings.ts";
import type { DeclarationsByUnit, SourceState } from "../source-policy.ts";
import { appIdOf, type Declaration } from "../source-update.ts";

interface WantedSettings {
  /** The values by path. A setting that must be unset has the value undefined. */
  readonly values: ReadonlyMap<string, unknown>;
  readonly digests: AppQuery["settings"];
  /** The paths that must match before the app's machines are published. */
  readonly rules: readonly string[];
}

/** One definition of an app. An app has several if its files or containers disagree. */
export interface WantedApp extends Omit<WantedSettings, "digests"> {
  readonly query: AppQuery;
  /** The digest of `query` and `rules`. */
  readonly key: string;
  /** The digest of the app's ID and the values of `rules`. */
  readonly rulesKey: string;
  readonly units: readonly string[];
  /** False if only stopped containers have this definition. */
  readonly isActive: boolean;
}

export function listWantedApps(declarations: DeclarationsByUnit): WantedApp[] {
  const all = [...declarations].flatMap(([unit, list]) => list.map((one) => ({ unit, one })));
  const byApp = Map.groupBy(all, ({ one: { document } }) => appIdOf(document));
  return [...byApp].flatMap(([app, entries]) => {
    const active = entries.flatMap(({ one }) => (one.isReserved === true ? [] : one));
    const definers = entries.filter(({ one }) => one.kind === "apps");
    const definitions = [...Map.groupBy(definers, ({ one }) => one.digest).values()].map(
      (group) => ({
        ...settingsOf(group[0]?.one as Declaration, active),
        units: group.map(({ unit }) => unit),
        isActive: group.some(({ one }) => one.isReserved !== true),
      }),
    );
    if (active.length > 0 && !definitions.some(({ isActive }) => isActive))
      definitions.push({ values: new Map(), digests: {}, rules: [], units: [], isActive: true });
    return definitions.map(({ digests, ...definition }) => {
      const { isActive, rules } = definition;
      const query = { app, settings: digests, hostnames: isActive ? hostnamesIn(active) : [] };
      const rulesKey = digestOfValue([app, rules.map((path) => [path, digests[path]])]);
      return { ...definition, query, key: digestOfValue([query, rules]), rulesKey };
    });
  });
}

/** Returns the names that stopped containers need when they start again. */
export function listReservedNames(
  { declarations, apps }: SourceState,
  wanted: readonly WantedApp[],
): ReservedNames[] {
  const stopped = [...declarations.values()].flat().filter(({ isReserved }) => isReserved);
  const stoppedByApp = Map.groupBy(stopped, ({ document }) => appIdOf(document));
  const wantedByApp = Map.groupBy(wanted, ({ query }) => query.app);
  const undeclared = apps.filter((app) => !wantedByApp.has(app));
  return [...new Set([...stoppedByApp.keys(), ...undeclared])].map((app) => {
    const definitions = wantedByApp.get(app) ?? [];
    // Deploy tools leave stopped containers behind, whose labels a running container supersedes.
    const isSuperseded = definitions.some(({ isActive, units }) => isActive && units.length > 0);
    const paths = isSuperseded ? [] : definitions.flatMap(({ values }) => [...values.keys()]);
    const hostnames = hostnamesIn(stoppedByApp.get(app) ?? []).map(({ id }) => id);
    return { app, settings: [...new Set(paths)], hostnames };
  });
}

/** `ofApp` has all declarations of the same app. */
function settingsOf(app: Declaration, ofApp: readonly Declaration[]): WantedSettings {
  const settings = PARSED.getOrInsertComputed(app, parseSettings);
  const { defaultService } = app.document as AppDocument;
  // Without its default service, a site would send any path to a named backend, such as an admin server.
  const hasNamedBackend = ofApp
    .flatMap(({ document }) => (document as Partial<MachineDocument>).services ?? [])
    .some(({ name }) => name !== defaultService && !name.startsWith(SITE_PATH_SERVICE));
  return app.site !== undefined && defaultService && hasNamedBackend
    ? { ...settings, rules: [...settings.rules, DEFAULT_SERVICE] }
    : settings;
}

function parseSettings({ document }: Declaration): WantedSettings {
  const { settings: column, defaultService } = document as AppDocument;
  const settings = readSettings(column);
  const values = valuesByPath(settings.values);
  const rules = accessSettingsOf(settings);
  for (const name of rules) values.getOrInsert(name, undefined);
  if (defaultService) values.set(DEFAULT_SERVICE, defaultService);
  const digests = values.entries().map(([path, value]) => [path, digestOfValue(value)] as const);
  return { values, digests: Object.fromEntries(digests), rules };
}

function hostnamesIn(declarations: readonly Declaration[]): WantedHostname[] {
  const hostnames = new Map<string, WantedHostname>();
  for (const { kind, document } of declarations) {
    if (kind !== "hostnames") continue;
    const { id, tls } = document as HostnameDocument;
    const { service, tcp } = printTarget(document as HostnameDocument);
    hostnames.set(id, { id, service: service ?? undefined, tcp, tls });
  }
  return [...hostnames.values()];
}

/** Caches parsed settings, because every pass of the reconciler needs them. */
const PARSED = new WeakMap<Declaration, WantedSettings>();

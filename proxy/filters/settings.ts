/** Assembles what the filters declare: the schema of app settings, the errors, and the config they read. */
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import type { SettingDefinitions, SettingPolicy } from "#model/settings/setting-definition.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { SettingsSchema, type AppSettings } from "#model/settings/settings-schema.ts";
import { ENGINE_SETTINGS } from "../exchange/app-policy.ts";
import { PROXY_ERRORS } from "../exchange/errors.ts";
import type { FilterDefinition } from "../exchange/filter.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import { FILTERS } from "./chain.ts";

type Definition = (typeof FILTERS)[number];
type Intersection<Union> = (Union extends unknown ? (one: Union) => void : never) extends (
  all: infer All,
) => void
  ? All
  : never;
type ConfigOf<One> = One extends FilterDefinition<infer _Readers, infer Config> ? Config : never;

/** The keys of `[proxy]` that any filter reads. */
export type FilterConfig = Intersection<ConfigOf<Definition>>;

const DEFINITIONS = Object.assign(
  {},
  ENGINE_SETTINGS satisfies SettingDefinitions,
  ...FILTERS.map(({ settings }) => settings),
) as typeof ENGINE_SETTINGS & Intersection<Definition["settings"]>;
const POLICIES = Object.entries<SettingPolicy>(DEFINITIONS);

/** The syntax checks of the settings that have free text. */
export const SETTING_SYNTAX = Object.fromEntries(
  POLICIES.flatMap(([name, { syntax }]) => (syntax === null ? [] : [[name, syntax] as const])),
);

/** Returns the names of the settings whose definitions pass a test. */
export function selectSettings(isWanted: (policy: SettingPolicy) => boolean): string[] {
  return POLICIES.flatMap(([name, policy]) => (isWanted(policy) ? name : []));
}

/** The schema of all app settings, for the API, the config file, the CLI and the data plane. */
export const APP_SETTINGS = new SettingsSchema(
  DEFINITIONS,
  FILTERS.flatMap(({ onInvalid, settings }) => {
    if (typeof onInvalid === "object") return onInvalid.deny;
    return onInvalid === "deny" ? Object.keys(settings) : [];
  }),
  SETTING_SYNTAX,
);

/** Returns values by path, which is a setting's name, or one key of a map, as in `request_headers.x-plan`. */
export function valuesByPath(settings: AppSettings): Map<string, unknown> {
  const values = new Map<string, unknown>();
  for (const [name, value] of Object.entries(settings)) {
    if (!Object.hasOwn(DEFINITIONS, name) || value === null) continue;
    if (APP_SETTINGS.readerOf(name).isMap === true && isObject(value))
      for (const [key, one] of Object.entries(value)) values.set(`${name}.${key}`, one);
    else values.set(name, value);
  }
  return values;
}

/** Every error that a request can end with, by code. */
export const REQUEST_ERRORS: Readonly<Record<string, ProxyError>> = Object.assign(
  {},
  PROXY_ERRORS,
  ...FILTERS.map(({ errors }) => errors),
);

export const FILTER_METRICS: readonly MetricDeclaration[] = FILTERS.flatMap(
  ({ metrics = [] }) => metrics,
);

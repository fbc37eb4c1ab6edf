/**
 * Generates the manual's reference tables from declarations in the code: metrics, error codes, and
 * the config file's keys and defaults.
 */
import { z } from "zod";
import { CONDITION_CODES, CONDITIONS } from "#model/conditions/declarations.ts";
import { remedyOf } from "#model/conditions/remedies.ts";
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { COMMAND_ERRORS } from "#cli/errors.ts";
import { configFile, PROXY_GROUPS } from "#proxy/config/config.ts";
import { limitKeysOf, type ProxyErrorCode } from "#proxy/exchange/errors.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { MACHINE_METRICS } from "#proxy/usage/app-metrics.ts";
import { CORROSION_DECLARATIONS } from "#replica/driver/monitors/corrosion-metrics.ts";
import { ADMIN_ERRORS } from "#replica/admin/errors.ts";
import { API_ERRORS } from "#replica/api/errors.ts";
import { CHECKPOINT_ERRORS } from "#replica/checkpoints/errors.ts";
import { QUERY_ERRORS } from "#replica/query/errors.ts";
import { SUBSCRIPTION_ERRORS } from "#replica/subscriptions/errors.ts";
import { STORE_ERRORS } from "#replica/store/errors.ts";
import { GLOBAL_REPLICA_METRICS } from "#proxy/process/replicas/global-metrics.ts";
import { PATINA_METRICS } from "#replica/metrics.ts";
import { watchdogMetrics } from "#watchdog/metric-declarations.ts";
import { REQUEST_ERRORS } from "#proxy/filters/settings.ts";
import { SERVICE_ERRORS, SERVICE_METRICS } from "#proxy/control/services.ts";
import { APP_METRICS } from "#proxy/usage/usage-counters.ts";
import { commandReference } from "./command-reference.ts";

/** Display units by key suffix, as sizes and names with the largest first. */
const UNITS: readonly (readonly [RegExp, readonly (readonly [number, string])[]])[] = [
  [
    /_ms$/,
    [
      [3_600_000, "h"],
      [60_000, "min"],
      [1_000, "s"],
    ],
  ],
  [
    /_secs$/,
    [
      [86_400, "days"],
      [3_600, "h"],
      [60, "min"],
    ],
  ],
  [
    /bytes_(?:max|per_second)$/,
    [
      [2 ** 30, "GiB"],
      [2 ** 20, "MiB"],
      [2 ** 10, "KiB"],
    ],
  ],
];
/** The event loops of an edge with one data-plane thread. */
const LOOPS = ["main", "replica", "store"];

/** All of Patina's metrics that a scrape can return, ordered by area. */
export const ALL_METRICS: readonly MetricDeclaration[] = [
  ...PROXY_METRICS,
  ...PATINA_METRICS,
  ...SERVICE_METRICS,
  ...GLOBAL_REPLICA_METRICS,
  ...watchdogMetrics(LOOPS),
];

/** Sections of the metrics page. A metric goes into the first one that matches its name after `patina_`. */
const METRIC_SECTIONS: Readonly<Record<string, RegExp>> = {
  "Client requests": /^(?:http|tls|log)_/,
  "Upstream requests": /^(?:upstream|retries|limit)_/,
  "Routing table, autostart and quarantine":
    /^(?:autostart|readiness|route|table_saves|quarantine|canary)_/,
  "Threads and stalls": /^(?:loop|watchdog|\w+_replacements)_/,
  "Process, readiness and alerts": /^(?:ready$|conditions$|process_|alerts?_|waiting_alerts$)/,
  "Cluster membership and connections": /^(?:swim|quic|gossip|clock|hostile)_/,
  Broadcast: /^(?:broadcast|brake|uplink)_/,
  Sync: /^(?:sync|inbox|changesets|set_aside|books|strangers)_/,
  Database: /^store_/,
  "Checkpoints and snapshots": /^(?:checkpoints?|snapshots?)_/,
  "Health checks": /^health_/,
  "DNS server": /^dns_/,
  Sources: /^source_/,
  "HTTP API": /^api_/,
  "Automatic certificates": /^acme_/,
  "External Corrosion agent": /^corrosion_/,
  "Global cluster": /^global_/,
  "Other metrics": /^/,
};

/**
 * The generated tables by name. In a document, each is enclosed by `<!-- table: NAME -->` and an
 * end marker.
 */
export const TABLES: Readonly<Record<string, () => string>> = {
  conditions: conditionsTable,
  ...configTables(),
  "config gossip tuning": () => configTable(configKeys().filter(isGossipTuning)),
  commands: commandReference,
  metrics: metricSections,
  "app metrics": () => metricTable(APP_METRICS),
  "machine metrics": () => metricTable(MACHINE_METRICS),
  "corrosion metrics": corrosionMetricList,
  "proxy errors": proxyErrorTables,
  "command errors": () =>
    table(
      ["Code", "Meaning", "Retryable"],
      Object.entries({
        ...COMMAND_ERRORS,
        ...ADMIN_ERRORS,
        ...CHECKPOINT_ERRORS,
        ...serviceErrors({ hasStatus: false }),
      }).map(([code, { meaning, effect, retryable }]) => [
        `\`${code}\``,
        withEffect(meaning, effect),
        retryable ? "yes" : "no",
      ]),
    ),
  "api errors": () =>
    table(
      ["Code", "Status", "Meaning", "Retryable"],
      Object.entries({
        ...STORE_ERRORS,
        ...QUERY_ERRORS,
        ...SUBSCRIPTION_ERRORS,
        ...API_ERRORS,
        ...serviceErrors({ hasStatus: true }),
      }).map(([code, { httpStatus, meaning, effect, retryable }]) => [
        `\`${code}\``,
        String(httpStatus),
        withEffect(meaning, effect),
        retryable ? "yes" : "no",
      ]),
    ),
};

/** Appends an error's effect, unless nothing has changed, which the page states once for all errors. */
function withEffect(meaning: string, effect: string): string {
  const isNone = /^(?:none|nothing (?:changed|was written|was started or written))$/.test(effect);
  return isNone ? meaning : `${meaning}<br>Effect: ${effect}`;
}

/** Returns the control services' errors that API clients can receive, or those that they cannot. */
export function serviceErrors({ hasStatus }: { readonly hasStatus: boolean }) {
  return Object.fromEntries(
    [...SERVICE_ERRORS].filter(([, { httpStatus }]) => (httpStatus !== undefined) === hasStatus),
  );
}

/** Replaces the table with this name in a document. */
export function withTable(document: string, name: string): string {
  const start = `<!-- table: ${name} -->`;
  const end = "<!-- end of table -->";
  const from = document.indexOf(start);
  const to = document.indexOf(end, from);
  if (from === -1 || to === -1) throw new Error(`the document has no table ${name}`);
  const made = TABLES[name]?.() ?? "";
  return `${document.slice(0, from)}${start}\n\n${made}\n${document.slice(to)}`;
}

/** Returns the names of the generated tables in a document. */
export function tablesIn(document: string): string[] {
  return [...document.matchAll(/<!-- table: ([^>]+?) -->/g)].map((match) => match[1] ?? "");
}

/** A key of the config file, as its schema describes it. */
interface ConfigKey {
  /** The full path, such as `proxy.tls.addr`. */
  readonly key: string;
  /** The default in TOML syntax, `unset` or `required`. */
  readonly preset: string;
  readonly description: string;
  /** The allowed range, or an empty string if it is not worth documenting. */
  readonly range: string;
}

/** Returns all config keys, except those under `[global]` that mirror the regional sections. */
export function configKeys(): ConfigKey[] {
  return keysOf(configFile, "").filter(isNoRepeat);
}

function isNoRepeat({ key, ...text }: ConfigKey): boolean {
  const [, base = ""] = /^global\.(.+)$/.exec(key) ?? [];
  const section = configFile.shape[base.split(".")[0] as keyof typeof configFile.shape];
  if (section === undefined) return true;
  const same = keysOf(section, base.split(".")[0] ?? "").find((one) => one.key === base);
  return same === undefined || same.preset !== text.preset || same.description !== text.description;
}

/**
 * One table per section of the config file. `[proxy]` is the longest and has one per group of keys.
 */
function configTables(): Record<string, () => string> {
  const { proxy: _, ...sections } = configFile.shape;
  const ofSections = Object.entries(sections).map(([name, section]) => {
    const keys = keysOf(section, name).filter((one) => isNoRepeat(one) && !isGossipTuning(one));
    return [`config ${name}`, () => configTable(keys)] as const;
  });
  const ofProxy = Object.entries(PROXY_GROUPS).map(([name, group]) => {
    return [`config proxy ${name}`, () => configTable(keysOfShape(group, "proxy"))] as const;
  });
  return Object.fromEntries([...ofSections, ...ofProxy]);
}

function isGossipTuning({ key }: ConfigKey): boolean {
  return /^gossip\.(?:member_id|idle_timeout_secs|broadcast|uplink|snapshots|compression)\b/.test(
    key,
  );
}

function codeList(names: readonly string[]): string {
  return names.map((name) => `\`${name}\``).join(", ");
}

function configTable(keys: readonly ConfigKey[]): string {
  return table(
    ["Key", "Default", "Meaning"],
    keys.map(({ key, preset, description, range }) => [
      `\`${key}\``,
      preset === "unset" || preset === "required"
        ? preset
        : `\`${preset}\`${readable(key, preset)}`,
      [linked(description), range].filter(Boolean).join(" "),
    ]),
  );
}

/** The parts of zod's schema definitions that this file reads. */
interface Definition {
  readonly innerType?: z.core.$ZodType;
  readonly defaultValue?: unknown;
  readonly shape?: Readonly<Record<string, z.core.$ZodType>>;
}

/** Returns the key itself or, for a TOML table, all keys inside it. */
function keysOf(schema: z.core.$ZodType, key: string): ConfigKey[] {
  let preset = "required";
  let description = "";
  for (let inner = schema; ;) {
    const { innerType, defaultValue, shape } = inner._zod.def as unknown as Definition;
    if (shape !== undefined) return keysOfShape(shape, key);
    description ||= z.globalRegistry.get(inner)?.description ?? "";
    if (innerType === undefined) return [{ key, preset, description, range: rangeOf(inner, key) }];
    if (inner._zod.def.type === "optional") preset = "unset";
    if (defaultValue !== undefined) preset = tomlText(defaultValue);
    inner = innerType;
  }
}

function keysOfShape(shape: Readonly<Record<string, z.core.$ZodType>>, table: string): ConfigKey[] {
  return Object.entries(shape).flatMap(([name, field]) =>
    keysOf(field, table === "" ? name : `${table}.${name}`),
  );
}

/** Describes a range, omitting the usual bounds: a day for durations, and a minimum of 0 or 1. */
function rangeOf(schema: z.core.$ZodType, key: string): string {
  if (!(schema instanceof z.ZodNumber)) return "";
  const least = schema.minValue ?? 0;
  const most = schema.maxValue ?? Infinity;
  const text = (bound: number): string => `${bound}${readable(key, String(bound))}`;
  const hasMost = most < Number.MAX_SAFE_INTEGER && most !== DAY_MS;
  if (hasMost) return `From ${text(least)} to ${text(most)}.`;
  return least > 1 ? `At least ${text(least)}.` : "";
}

/** Formats a large default in a human-readable unit. */
function readable(key: string, preset: string): string {
  const units = UNITS.find(([ending]) => ending.test(key))?.[1] ?? [];
  const unit = units.find(([size]) => Number(preset) >= size && Number(preset) % size === 0);
  return unit === undefined ? "" : ` (${Number(preset) / unit[0]} ${unit[1]})`;
}

/** Turns each `docs/...` path in a description into a link that works from docs/reference. */
function linked(description: string): string {
  return description.replaceAll(/\bdocs\/(([\w/-]+\.md)(?:#[\w-]+)?)/g, "[$2](../$1)");
}

function tomlText(value: unknown): string {
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  if (Array.isArray(value)) return JSON.stringify(value);
  const entries = Object.entries(value);
  const inside = entries.map(([name, one]) => `${name} = ${JSON.stringify(one)}`).join(", ");
  return entries.length === 0 ? "{}" : `{ ${inside} }`;
}

function metricSections(): string {
  const sections = Object.entries(METRIC_SECTIONS);
  const byTitle = Map.groupBy(
    ALL_METRICS,
    ({ name }) => sections.find(([, names]) => names.test(name.replace(/^patina_/, "")))?.[0],
  );
  return sections
    .filter(([title]) => byTitle.has(title))
    .map(([title]) => `## ${title}\n\n${metricTable(byTitle.get(title) ?? [])}`)
    .join("\n");
}

function metricTable(metrics: readonly MetricDeclaration[]): string {
  return table(
    ["Metric", "Type", "Labels", "Meaning"],
    metrics.map(({ name, type, labels, help }) => [
      `\`${name}\``,
      type,
      Object.entries(labels ?? {})
        .map(([label, values]) => labelText(name, label, values))
        .join("; "),
      help,
    ]),
  );
}

function labelText(metric: string, label: string, values: readonly string[]): string {
  if (metric === "patina_conditions" && label === "code")
    return `\`${label}\`: a [condition](../operations/runbook.md#conditions)`;
  if (values === LOOPS || values.join() === LOOPS.join()) return `\`${label}\`: name of the loop`;
  if (label === "code" && values.length > 10)
    return `\`${label}\`: an error code, see [errors.md](errors.md)`;
  return `\`${label}\`: ${values.join(", ")}`;
}

/** Lists only the names, with one item for each area, because `/metrics` has the help texts. */
function corrosionMetricList(): string {
  const names = CORROSION_DECLARATIONS.map(({ name }) => name);
  const areas = Map.groupBy(names, (name) => name.split("_")[1]);
  return [...areas.values()].map((area) => `- ${codeList(area)}\n`).join("");
}

/** Returns a table for each effect that many errors share, and one for the remaining errors. */
function proxyErrorTables(): string {
  const head = ["Code", "Status", "Meaning", "Retryable"];
  const shared: string[] = [];
  const others: string[][] = [];
  const byEffect = Map.groupBy(Object.entries(REQUEST_ERRORS), ([, { effect }]) => effect);
  for (const [effect, errors] of byEffect) {
    const rows = errors.map(([code, { status, meaning, isRetryable }]) => [
      `\`${code}\``,
      status === 0 ? "none sent" : String(status),
      `${meaning}${limitKeys(code as ProxyErrorCode)}`,
      isRetryable ? "yes" : "no",
    ]);
    if (rows.length > 3) shared.push(`**Effect:** ${effect}\n\n${table(head, rows)}`);
    else others.push(...rows.map((row) => [...row, effect]));
  }
  return [...shared, `**Other effects:**\n\n${table([...head, "Effect"], others)}`].join("\n");
}

function limitKeys(code: ProxyErrorCode): string {
  const keys = limitKeysOf(code).map((key) => `\`proxy.${key}\``);
  return keys.length === 0 ? "" : ` Set by ${keys.join(", ")}.`;
}

function table(head: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string => `| ${cells.join(" | ")} |\n`;
  return line(head) + `|${head.map(() => "---").join("|")}|\n` + rows.map(line).join("");
}

function conditionsTable(): string {
  const rows = CONDITION_CODES.map((code) => {
    const { label, severity, meaning } = CONDITIONS[code];
    return [`\`${code}\``, `\`${label}\``, severity, meaning, remedyOf(code, { kind: "other" })];
  });
  return table(["Code", "Label", "Severity", "Meaning", "Remedy"], rows);
}

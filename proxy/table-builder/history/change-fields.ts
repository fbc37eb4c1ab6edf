/** Compares the old and new state of a routing row, and describes the difference without secrets. */
import { CONNECT_AS_SERVICE, SERVER_NAME_SERVICE } from "#model/rows/service-attributes.ts";
import { rangesOfColumn } from "#model/rows/block-list.ts";
import { CORDON_CHECK } from "#model/rows/cordon.ts";
import { VERSION_ROW } from "#model/rows/machine-version.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { ImageRow } from "#routing/types.ts";
import { APP_SETTINGS } from "../../filters/settings.ts";
import { excerptOf, type Field, isSame, settingDifferences } from "./value-differences.ts";

/** A row before and after a change. Null means that it did not exist. */
export interface RowStates {
  readonly before: ImageRow | null;
  readonly after: ImageRow | null;
}

/** Returns whether the change affects a column that routing uses. */
export function isChanged({ before, after }: RowStates): boolean {
  if (before === null || after === null) return before !== after;
  for (const name in after) if (before[name] !== after[name]) return true;
  return "settings" in before && !("settings" in after);
}

/** Lists the changed columns, apart from the key and an app's settings. */
export function columnFields({ before, after }: RowStates, prefix = ""): Field[] {
  return Object.entries(COLUMNS).flatMap(([column, name]) =>
    fieldOf(prefix + name, before?.[column], after?.[column]),
  );
}

/** Describes a row of `checks` that stores a machine's cordon or version, or a service's attribute, or returns null. */
export function labelFields(key: readonly string[], { before, after }: RowStates): Field[] | null {
  const [, service, name] = key;
  if (service === VERSION_ROW.service && name === VERSION_ROW.name) {
    return fieldOf("version", before?.["status"], after?.["status"]);
  }
  if (service === SERVER_NAME_SERVICE)
    return fieldOf(`${name}.server_name`, before?.["status"], after?.["status"]);
  if (service === CONNECT_AS_SERVICE)
    return fieldOf(`${name}.connect_as`, before?.["status"], after?.["status"]);
  if (service !== CORDON_CHECK.service || name !== CORDON_CHECK.name) return null;
  return fieldOf("cordoned", String(before !== null), String(after !== null));
}

/** Lists the settings that differ between two `settings` columns. */
export function settingFields(before: string, after: string): Field[] {
  if (before === after) return [];
  const [old, now] = [before, after].map(
    (column) => new Map(Object.entries(APP_SETTINGS.decodeColumn(column).stored ?? {})),
  ) as [Map<string, unknown>, Map<string, unknown>];
  const names = [...new Set([...old.keys(), ...now.keys()])];
  // One field more than an entry can have shows that it is incomplete.
  const bySetting = names
    .filter((name) => !isSame(old.get(name), now.get(name)))
    .slice(0, FIELDS_MAX + 1)
    .map((name) => {
      const whole = { path: [], old: old.get(name), now: now.get(name) };
      return settingDifferences(name, whole)
        .take(FIELDS_MAX + 1)
        .toArray();
    });
  // Each setting's first field precedes the others, so that one setting does not displace another.
  return [
    ...bySetting.flatMap((all) => all.slice(0, 1)),
    ...bySetting.flatMap((all) => all.slice(1)),
  ];
}

/** Describes a change to the `settings` column of a suspension's row. */
export function suspensionFields(before: string, after: string): Field[] {
  return fieldOf("suspended", String(before !== ""), String(after !== ""));
}

/** Lists the ranges that left and entered one row of the block list. */
export function blockListFields(before: string, after: string): Field[] {
  const old = new Set(rangesOfColumn(before));
  const now = new Set(rangesOfColumn(after));
  return fieldOf("ranges", [...old.difference(now)].join(" "), [...now.difference(old)].join(" "));
}

/** Lists the changed fields of a grant, or of a restricted host's identity. */
export function grantFields(before: string, after: string): Field[] {
  const [old, now] = [parseObject(before), parseObject(after)];
  const textOf = (value: unknown): string =>
    (Array.isArray(value) ? value : [value]).filter((one) => typeof one === "string").join(" ");
  return ["apps", "networks", "region", "pool", "ip"].flatMap((name) =>
    fieldOf(name, textOf(old?.[name]), textOf(now?.[name])),
  );
}

function fieldOf(
  name: string,
  before: ImageRow[string] = null,
  after: ImageRow[string] = null,
): Field[] {
  // An empty string and a limit of 0 both mean that the value is not set.
  const [old = null, now = null] = [before, after].map((value) => (value ? String(value) : null));
  return old === now ? [] : [excerptOf(name, old, now)];
}

/** Maximum number of fields in an entry, which with the length of a value limits the log's size. */
export const FIELDS_MAX = 8;
/** The names that the API uses, by column. */
const COLUMNS = {
  app_id: "app",
  state: "state",
  node_id: "node",
  region: "region",
  default_service: "default_service",
  address: "address",
  protocol: "protocol",
  soft_limit: "soft_limit",
  hard_limit: "hard_limit",
  status: "status",
};

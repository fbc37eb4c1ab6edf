/** Compares two objects in the form in which the API returns them. */
import { isObject } from "#model/settings/setting-values.ts";
import { redactSetting, redactValue } from "#proxy/filters/redacted-settings.ts";

/** A field that differs. A value is absent if the field is, and has its secrets redacted. */
export interface FieldChange {
  readonly path: string;
  readonly before?: unknown;
  readonly after?: unknown;
}

/** Returns each field that `wanted` adds, removes or changes. Two secrets that differ look equal in the result. */
export function diffObjects(current: unknown, wanted: unknown): FieldChange[] {
  const paths = differingFields(current, wanted);
  if (paths.length === 0) return [];
  const [before, after] = [current, wanted].map((object) => flatten(object, redactField));
  const valueIn = (values: typeof before, path: string): unknown =>
    values?.has(path) ? JSON.parse(values.get(path) as string) : undefined;
  return paths.map((path) => ({
    path,
    before: valueIn(before, path),
    after: valueIn(after, path),
  }));
}

/** Returns the paths of the fields in which two objects differ. */
export function differingFields(current: unknown, wanted: unknown): string[] {
  const [before, after] = [flatten(current), flatten(wanted)];
  return [...new Set([...after.keys(), ...before.keys()])].filter(
    (path) => before.get(path) !== after.get(path),
  );
}

/** Returns the published values as JSON, by path. Services and checks are keyed by name. */
export function flatten(
  object: unknown,
  convert = (_field: string, value: unknown): unknown => value,
): Map<string, string> {
  const values = new Map<string, string>();
  const add = (path: string, value: unknown): void => {
    if (!isObject(value)) values.set(path, JSON.stringify(value));
    else for (const [key, one] of Object.entries(value)) add(`${path}.${key}`, one);
  };
  for (const [field, value] of Object.entries(isObject(object) ? object : {})) {
    if (REPLICA_FIELDS.has(field) || value === null || value === "") continue;
    if (!Array.isArray(value) || !value.every(isObject)) add(field, convert(field, value));
    else {
      for (const part of value) {
        const { name, service, resolved_address: _resolved, via: _via, ...fields } = part;
        // The host maintains the status of a check that it runs.
        if ("type" in fields) delete (fields as Record<string, unknown>)["status"];
        add(`${field}.${[service, name].filter(Boolean).join("/")}`, convert(field, fields));
      }
    }
  }
  return values;
}

function redactField(field: string, value: unknown): unknown {
  if (field !== "settings" || !isObject(value)) return redactValue(value);
  return Object.fromEntries(
    Object.entries(value).map(([name, setting]) => [name, redactSetting(name, setting)]),
  );
}

/** The fields that the replica adds to a document. */
const REPLICA_FIELDS: ReadonlySet<string> = new Set([
  "id",
  "node",
  "cordoned_at",
  "suspended",
  "drained",
  "updated_at",
  "unreadable_settings",
]);

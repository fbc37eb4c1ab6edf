/** Compares two objects in the form in which the API returns them. */
import { isObject } from "#model/settings/setting-values.ts";

/** Returns one line for each field that `wanted` adds (`+`), removes (`-`) or changes (`~`). */
export function diffObjects(current: unknown, wanted: unknown): string[] {
  const [before, after] = [flatten(current), flatten(wanted)];
  return [...new Set([...after.keys(), ...before.keys()])].flatMap((path) => {
    const [old, next] = [before.get(path), after.get(path)];
    if (old === next) return [];
    if (old === undefined) return [`+ ${path}: ${next}`];
    return next === undefined ? [`- ${path}: ${old}`] : [`~ ${path}: ${old} -> ${next}`];
  });
}

/** Returns the paths of the fields in which two objects differ. */
export function differingFields(current: unknown, wanted: unknown): string[] {
  return diffObjects(current, wanted).map((line) => line.slice(2, line.indexOf(": ")));
}

/** Returns the published values as JSON, by path. Services and checks are keyed by name. */
function flatten(object: unknown): Map<string, string> {
  const values = new Map<string, string>();
  const add = (path: string, value: unknown): void => {
    if (!isObject(value)) values.set(path, JSON.stringify(value));
    else for (const [key, one] of Object.entries(value)) add(`${path}.${key}`, one);
  };
  for (const [field, value] of Object.entries(isObject(object) ? object : {})) {
    if (REPLICA_FIELDS.has(field) || value === null || value === "") continue;
    if (!Array.isArray(value)) add(field, value);
    else {
      for (const part of value as Record<string, unknown>[]) {
        const { name, service, resolved_address: _resolved, via: _via, ...fields } = part;
        // The host maintains the status of a check that it runs.
        if ("type" in fields) delete fields["status"];
        add(`${field}.${[service, name].filter(Boolean).join("/")}`, fields);
      }
    }
  }
  return values;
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

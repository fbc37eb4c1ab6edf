/**
 * Converts the numbers and booleans that a file has in quotes, as templates commonly write them. The
 * API accepts only the JSON types. App settings need no conversion, because their parsers accept strings.
 */
import { flag, isObject } from "#model/settings/setting-values.ts";

/**
 * Returns an object's API request body with unquoted values. A string that is not clearly a whole
 * number or a boolean, such as `"1.000"` or `""`, stays as it is, so that validation reports it.
 */
export function unquoteValues(
  body: Readonly<Record<string, unknown>>,
): Readonly<Record<string, unknown>> {
  const converted = { ...body };
  for (const name of ["services", "checks"]) {
    const list = body[name];
    if (Array.isArray(list)) converted[name] = list.map(unquoteFields);
  }
  return converted;
}

function unquoteFields(item: unknown): unknown {
  if (!isObject(item)) return item;
  return Object.fromEntries(
    Object.entries(item).map(([name, value]) => [
      name,
      typeof value === "string" ? (READERS.get(name)?.(value) ?? value) : value,
    ]),
  );
}

function readWholeNumber(text: string): number | undefined {
  return /^\d{1,15}$/.test(text.trim()) ? Number(text) : undefined;
}

const READERS = new Map<string, (text: string) => unknown>([
  ["soft_limit", readWholeNumber],
  ["hard_limit", readWholeNumber],
  ["port", readWholeNumber],
  ["interval", readWholeNumber],
  ["timeout", readWholeNumber],
  ["grace_period", readWholeNumber],
  ["success_threshold", readWholeNumber],
  ["failure_threshold", readWholeNumber],
  ["tls", flag.read],
]);

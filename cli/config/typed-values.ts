/**
 * Converts config values from the forms that people type to the forms that the schema validates:
 * `"30s"` to 30000, `":8080"` to `"0.0.0.0:8080"`, and `"INFO"` to `"info"`. A value that cannot be
 * converted is left for the schema to reject.
 */
import { z } from "zod";
import { configFile } from "#proxy/config/config.ts";
import { MILLISECONDS, type Unit, unitOf } from "./config-units.ts";
import { type ConfigValue, defaultOf, mapConfig, schemaAt, unwrapped } from "./config-values.ts";
import { isTable } from "./tables.ts";

/** Returns a copy of a parsed config file with all values in their canonical form. */
export function withCanonicalValues(raw: unknown): unknown {
  return mapConfig({ schema: configFile, value: raw, keys: [] }, (part) => {
    const value = canonicalValue(part);
    return value === undefined ? null : { value };
  });
}

/** Returns the unit of a key whose value is a duration or a size, or a table of them. */
export function unitOfKey(schema: unknown, name: string): Unit | null {
  const inner = unwrapped(schema);
  const value = inner instanceof z.ZodRecord ? inner.valueType : inner;
  return value instanceof z.ZodNumber ? unitOf(name) : null;
}

/** Returns true for the name of a key that holds an address to listen on. */
export function isListenKey(name: string): boolean {
  return ["http", "addr", "metrics_addr"].includes(name);
}

/**
 * Finds numbers of milliseconds that were probably meant as seconds: those without a unit that are
 * below one second and at most a hundredth of the key's default.
 */
export function findProbableSeconds(raw: unknown): { keys: readonly string[]; count: number }[] {
  const found: { keys: readonly string[]; count: number }[] = [];
  const check = (keys: readonly string[], value: unknown, schema: unknown): void => {
    const count = plainNumber(value) ?? 0;
    const usualMs = Number(defaultOf(schema) ?? USUAL_TIMEOUT_MS);
    const isSmall = count > 0 && count < 1_000 && count * 100 <= usualMs && usualMs >= 1_000;
    if (isSmall) found.push({ keys, count });
  };
  mapConfig({ schema: configFile, value: raw, keys: [] }, ({ schema, value, keys }) => {
    if (keys.join(".") === "proxy.app_defaults" && isTable(value)) {
      for (const name of Object.keys(value).filter((one) => unitOf(one) === MILLISECONDS)) {
        check([...keys, name], value[name], schemaAt(configFile, ["proxy", name]));
      }
    } else if (unitOfKey(schema, keys.at(-1) ?? "") === MILLISECONDS) check(keys, value, schema);
    else return null;
    return { value };
  });
  return found;
}

/** Returns the canonical value, or undefined if this value needs no conversion itself. */
function canonicalValue({ schema, value, keys }: ConfigValue): unknown {
  const name = keys.at(-1) ?? "";
  const unit = unitOfKey(schema, name);
  if (unit !== null) {
    if (!isTable(value)) return inUnit(value, unit);
    const entries = Object.entries(value).map(([key, one]) => [key, inUnit(one, unit)]);
    return Object.fromEntries(entries);
  }
  if (isListenKey(name)) {
    const host = String(defaultOf(schema)).startsWith("[::]") ? "[::]" : "0.0.0.0";
    const withHost = (one: unknown): unknown =>
      typeof one === "string" && /^:\d+$/.test(one) ? `${host}${one}` : one;
    if (Array.isArray(value)) return value.map(withHost);
    if (typeof value === "string") return withHost(value);
  }
  // A number can name a choice too, as in `min_version = 1.3`.
  if (schema instanceof z.ZodEnum && (typeof value === "string" || typeof value === "number")) {
    const word = String(value).trim().toLowerCase();
    return schema.options.find((option) => String(option).toLowerCase() === word);
  }
  return undefined;
}

function inUnit(value: unknown, unit: Unit): unknown {
  return typeof value === "string"
    ? (plainNumber(value) ?? unit.read(value.trim()) ?? value)
    : value;
}

/** Returns the value of a number that has no unit, whether or not it is in quotes. */
function plainNumber(value: unknown): number | null {
  if (typeof value === "number") return value;
  return typeof value === "string" && /^\s*\d+\s*$/.test(value) ? Number(value) : null;
}

/** Stands in for the default of a timeout whose schema has none. */
const USUAL_TIMEOUT_MS = 15_000;

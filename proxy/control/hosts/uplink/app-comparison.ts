/**
 * Defines how a restricted host compares the apps in its files and labels with the cluster's. The host sends
 * digests, and the member returns the names of those that differ, so the host never receives a setting's value.
 */
import { hash } from "node:crypto";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { isObject } from "#model/settings/setting-values.ts";

export interface AppQuery {
  readonly app: string;
  /** Digests by path. A path is a setting, one key of a map, or `DEFAULT_SERVICE`. */
  readonly settings: Readonly<Record<string, string>>;
  readonly hostnames: readonly WantedHostname[];
  /** Access rules that differ from the cluster's, with null for those that must be unset. */
  readonly rules?: Readonly<Record<string, unknown>> | undefined;
}

/** A hostname with the API's fields. An absent field matches any value. */
export interface WantedHostname {
  readonly id: string;
  readonly service?: string | undefined;
  readonly tcp?: string | undefined;
  readonly tls?: string | undefined;
}

/** The parts of a query that the cluster lacks. Both lists are empty if the app is not granted. */
export interface AppDifferences {
  readonly isGranted: boolean;
  readonly settings: readonly string[];
  readonly hostnames: readonly string[];
  /** Whether the cluster protects the app at least as well as the query's `rules` do. */
  readonly coversRules?: boolean | undefined;
  /** The units of the host's message allowance that the member has charged for its reads. */
  readonly cost: number;
}

export const DEFAULT_SERVICE = "default_service";
/** Maximum number of hostnames in one query. Each costs the member a read. */
export const QUERY_HOSTNAMES_MAX = 50;

/** Returns the digest of a normalized value, or of an unset one for undefined. */
export function digestOfValue(value: unknown): string {
  return value === undefined ? "" : hash("sha256", JSON.stringify(value), "base64url");
}

/** Returns null if the query is malformed. */
export function readAppQuery(value: unknown): AppQuery | null {
  const { app, settings, hostnames, rules } = isObject(value) ? value : {};
  if (typeof app !== "string" || !OBJECT_ID.test(app)) return null;
  if (!isTextFields(settings) || !Array.isArray(hostnames)) return null;
  if (rules !== undefined && !(isObject(rules) && isWithinDepth(rules))) return null;
  const isHostname = (one: unknown): one is WantedHostname => isTextFields(one) && "id" in one;
  return hostnames.length <= QUERY_HOSTNAMES_MAX && hostnames.every(isHostname)
    ? { app, settings, hostnames, rules }
    : null;
}

/** Returns false for a value that is nested more deeply than any setting, and could overflow the stack. */
export function isWithinDepth(value: unknown, depth = 12): boolean {
  if (typeof value !== "object" || value === null) return true;
  return depth > 0 && Object.values(value).every((one) => isWithinDepth(one, depth - 1));
}

export function isTextFields(value: unknown): value is Record<string, string> {
  return isObject(value) && Object.values(value).every((one) => typeof one === "string");
}

/**
 * Defines the requests that `patina grants approve` fetches from a restricted host. Members neither store nor
 * interpret them. They check only the form and size, and the command validates the values.
 */
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { isTextFields, isWithinDepth, type WantedHostname } from "./app-comparison.ts";

/** The definition of one app in a host's sources. Paths are those of `AppQuery`. */
export interface AppRequest {
  readonly app: string;
  readonly set: Readonly<Record<string, unknown>>;
  readonly unset: readonly string[];
  /** The digests of the values that the host claims to have replaced with those in `set`. */
  readonly previous?: Readonly<Record<string, string>> | undefined;
  readonly hostnames: readonly WantedHostname[];
}

/** Names that a host still uses without requesting them, for a stopped container or an app that was not selected. */
export interface ReservedNames {
  readonly app: string;
  /** Paths of settings. */
  readonly settings: readonly string[];
  readonly hostnames: readonly string[];
}

export interface AppRequests {
  readonly apps: readonly AppRequest[];
  /** The host uses nothing except `apps` and these names. Null if that is unknown. */
  readonly reserved: readonly ReservedNames[] | null;
  /** The reason why `reserved` is null. */
  readonly gap?: (typeof GAPS)[number] | undefined;
  /** Whether the host has omitted an app that waits for approval, because of the limits. */
  readonly is_partial: boolean;
}

/** A source cannot be read completely, or the list exceeds a limit. */
export const GAPS = ["source", "size"] as const;

/** The limits of one response keep the command's output readable, and bound its API calls. */
export const REQUESTED_APPS_MAX = 100;
export const REQUESTED_HOSTNAMES_MAX = 1_000;

export function namesOf({ app, hostnames }: AppRequest): ReservedNames {
  return { app, settings: [], hostnames: hostnames.map(({ id }) => id) };
}

/** Returns a copy that has only the known fields, or null if the value is malformed or exceeds a limit. */
export function readAppRequests(value: unknown): AppRequests | null {
  const { apps: sent, reserved, gap, is_partial: isPartial } = isObject(value) ? value : {};
  if (!Array.isArray(sent) || sent.length > REQUESTED_APPS_MAX) return null;
  const apps = sent.flatMap((one) => readAppRequest(one) ?? []);
  if (new Set(apps.map(({ app }) => app)).size !== sent.length) return null;
  if (apps.flatMap(({ hostnames }) => hostnames).length > REQUESTED_HOSTNAMES_MAX) return null;
  return {
    apps,
    reserved: isPartial === true ? null : readReserved(reserved),
    gap: GAPS.find((one) => one === gap),
    is_partial: isPartial === true,
  };
}

function readReserved(sent: unknown): ReservedNames[] | null {
  if (!Array.isArray(sent)) return null;
  const all = sent
    .filter(isObject)
    .flatMap(({ app, settings, hostnames }) =>
      typeof app === "string" && isStrings(settings) && isStrings(hostnames)
        ? { app, settings, hostnames }
        : [],
    );
  return all.length === sent.length ? all : null;
}

function readAppRequest(value: unknown): AppRequest | null {
  const { app, set, unset, previous, hostnames: sent } = isObject(value) ? value : {};
  if (typeof app !== "string" || !OBJECT_ID.test(app)) return null;
  if (!isObject(set) || !isWithinDepth(set)) return null;
  if (!isStrings(unset) || !Array.isArray(sent)) return null;
  const hostnames = sent.flatMap((one) => readHostname(one) ?? []);
  if (hostnames.length !== sent.length) return null;
  return { app, set, unset, hostnames, ...(isTextFields(previous) && { previous }) };
}

function readHostname(value: unknown): WantedHostname | null {
  const { id, service, tcp, tls } = isObject(value) ? value : {};
  const isField = (one: unknown) => one === undefined || typeof one === "string";
  return typeof id === "string" && isField(service) && isField(tcp) && isField(tls)
    ? { id, service, tcp, tls }
    : null;
}

function isStrings(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string");
}

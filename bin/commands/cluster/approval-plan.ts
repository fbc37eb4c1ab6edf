/** Validates a restricted host's request for one app, and derives the writes that would fulfil it. */
import { isDeepStrictEqual } from "node:util";
import { failure, type Result, success } from "#base/result.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { patchSettingsColumn } from "#model/settings/settings-patch.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { checkPatch } from "../../../proxy/control/apps/objects/documents/app-settings.ts";
import { readDocument } from "../../../proxy/control/apps/objects/documents/documents.ts";
import { DEFAULT_SERVICE } from "../../../proxy/control/hosts/uplink/app-comparison.ts";
import type { AppRequest } from "../../../proxy/control/hosts/uplink/app-requests.ts";
import { APP_SETTINGS, valuesByPath } from "../../../proxy/filters/settings.ts";
import type { ClusterReader, StoredApp, StoredHostname } from "./approval-state.ts";

export interface AppPlan {
  readonly app: string;
  /** The app's current row, or null if it has none. */
  readonly stored: StoredApp | null;
  /** Whether the app already has a row, a hostname, a machine or another host's grant. */
  readonly exists: boolean;
  /** The app's new document. It is written only if `settings` lists a change. */
  readonly body: object;
  /** The changed values by path. Undefined means unset. */
  readonly settings: readonly { path: string; before: unknown; after: unknown }[];
  readonly hostnames: readonly HostnamePlan[];
  readonly needsGrant: boolean;
}

export interface HostnamePlan {
  readonly id: string;
  readonly body: Pick<StoredHostname, "app" | "service" | "tcp" | "tls">;
  /** The hostname or wildcard that serves the name now, or null. */
  readonly current: StoredHostname | null;
}

/** Returns the plan, which may contain no change, or the reason why the request is invalid. */
export async function planApp(
  request: AppRequest,
  cluster: ClusterReader,
): Promise<Result<AppPlan, string>> {
  const { app } = request;
  const stored = await cluster.readApp(app);
  const settings = planSettings(request, stored);
  if (!settings.ok) return settings;
  const hostnames = new Map<string, HostnamePlan>();
  for (const { id: written, ...fields } of request.hostnames) {
    const read = readDocument("hostnames", written, { app, ...fields }, { isStrict: true });
    if (!read.ok) return failure(`the hostname ${JSON.stringify(written)}: ${read.error[0]}`);
    const { id } = read.value.document;
    if (/^\.+$/.test(id)) return failure(`the hostname ${id} is invalid`);
    const current = await cluster.findHostname(id);
    if (current !== null && current.app !== app && isPortClaim(id))
      return failure(`the app ${current.app} has the port ${id}; remove it there first`);
    const kept = current?.id === id && current.app === app ? current : undefined;
    const { service = kept?.service ?? null, tcp = kept?.tcp, tls = kept?.tls } = fields;
    // Labels always name a service, and edges choose `web` for a hostname that names none.
    const hasService = (service ?? "web") === (kept?.service ?? "web");
    if (kept !== undefined && hasService && tcp === kept.tcp && tls === kept.tls) continue;
    hostnames.set(id, { id, body: { app, service, tcp, tls }, current });
  }
  return success({
    app,
    stored,
    exists: stored !== null || (await cluster.isInUse(app)),
    ...settings.value,
    hostnames: [...hostnames.values()],
    needsGrant: !cluster.isGranted(app),
  });
}

/** Returns the hostnames that the plan would take from other apps. */
export function takenNames({ app, hostnames }: AppPlan): HostnamePlan[] {
  return hostnames.filter(({ current }) => current !== null && current.app !== app);
}

/** Compares normalized values, so that the listed changes are exactly those that are written. */
function planSettings(
  request: AppRequest,
  stored: StoredApp | null,
): Result<Pick<AppPlan, "body" | "settings">, string> {
  const serviceBefore = stored?.default_service ?? undefined;
  const keptService = request.unset.includes(DEFAULT_SERVICE) ? undefined : serviceBefore;
  const { [DEFAULT_SERVICE]: service = keptService, ...set } = request.set;
  if (service !== undefined && (typeof service !== "string" || !OBJECT_ID.test(service)))
    return failure(`${DEFAULT_SERVICE}: allowed: the name of a service`);
  const unset = request.unset.filter((path) => path !== DEFAULT_SERVICE);
  const patch = checkPatch(APP_SETTINGS, { set: JSON.stringify(set), unset });
  if (!patch.ok) return failure(patch.error.join("; "));
  const current: AppSettings = stored?.settings ?? {};
  const column = patchSettingsColumn(APP_SETTINGS, APP_SETTINGS.toColumn(current), patch.value);
  if (!column.ok) return column;
  const next = APP_SETTINGS.readColumn(column.value ?? "").settings;
  const before = valuesByPath(current).set(DEFAULT_SERVICE, serviceBefore);
  const after = valuesByPath(next).set(DEFAULT_SERVICE, service);
  const settings = [...new Set([...after.keys(), ...before.keys()])]
    .map((path) => ({ path, before: before.get(path), after: after.get(path) }))
    .filter((one) => !isDeepStrictEqual(one.before, one.after));
  const unknown = Object.keys(current).filter((name) => !APP_SETTINGS.names.includes(name));
  const unreadable = [...(stored?.unreadable_settings ?? []), ...unknown];
  if (settings.length > 0 && unreadable.length > 0)
    return failure(`this version cannot read its settings ${unreadable.join(", ")}`);
  const emptyRules = Object.fromEntries((stored?.empty_rules ?? []).map((name) => [name, null]));
  const body = {
    name: stored?.name,
    default_service: service ?? null,
    settings: { ...emptyRules, ...next },
  };
  return success({ body, settings });
}

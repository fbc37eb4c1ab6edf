/** Validates and normalizes a restricted host's request for one app. */
import { failure, type Result, success } from "#base/result.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { patchSettingsColumn } from "#model/settings/settings-patch.ts";
import { checkPatch } from "#proxy/control/apps/objects/documents/app-settings.ts";
import { readDocument } from "#proxy/control/apps/objects/documents/documents.ts";
import {
  DEFAULT_SERVICE,
  type WantedHostname,
} from "#proxy/control/hosts/uplink/app-comparison.ts";
import type { AppRequest } from "#proxy/control/hosts/uplink/app-requests.ts";
import { APP_SETTINGS, valuesByPath } from "#proxy/filters/settings.ts";

export interface Definition {
  /** The settings and the default service by path. */
  readonly values: ReadonlyMap<string, unknown>;
  /** The paths that the host knows it has removed, or that would exempt clients from its access rules. */
  readonly unset: ReadonlySet<string>;
  /** The digests by path of the values that the host claims to have edited. */
  readonly previous: ReadonlyMap<string, string>;
  readonly hostnames: ReadonlyMap<string, WantedHostname>;
}

/** Returns the definition, or the reason why the request is invalid. */
export function readDefinition(request: AppRequest): Result<Definition, string> {
  const { [DEFAULT_SERVICE]: service, ...set } = request.set;
  if (service !== undefined && (typeof service !== "string" || !OBJECT_ID.test(service)))
    return failure(`${DEFAULT_SERVICE}: allowed: the name of a service`);
  const column = patchColumn(null, set, []);
  if (!column.ok) return column;
  const values = valuesByPath(APP_SETTINGS.readColumn(column.value).settings);
  if (service !== undefined) values.set(DEFAULT_SERVICE, service);
  const hostnames = new Map<string, WantedHostname>();
  for (const { id: written, ...fields } of request.hostnames) {
    const id = checkHostname(written, { app: request.app, ...fields });
    if (!id.ok) return id;
    hostnames.set(id.value, { id: id.value, ...fields });
  }
  const previous = new Map(Object.entries(request.previous ?? {}));
  return success({ values, unset: new Set(request.unset), previous, hostnames });
}

/** Returns the normalized name, or the reason why the API would reject the hostname. */
export function checkHostname(written: string, body: object): Result<string, string> {
  const read = readDocument("hostnames", written, body, { isStrict: true });
  return read.ok
    ? success(read.value.document.id)
    : failure(`the hostname ${JSON.stringify(written)}: ${read.error[0]}`);
}

/** Returns a `settings` column with values set and unset by path, or the reason why the result is invalid. */
export function patchColumn(
  column: string | null,
  set: object,
  unset: readonly string[],
): Result<string, string> {
  const patch = checkPatch(APP_SETTINGS, { set: JSON.stringify(set), unset });
  if (!patch.ok) return failure(patch.error.join("; "));
  const patched = patchSettingsColumn(APP_SETTINGS, column, patch.value);
  return patched.ok ? success(patched.value ?? "") : patched;
}

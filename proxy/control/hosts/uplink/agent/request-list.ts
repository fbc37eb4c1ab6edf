/** Builds a restricted host's response to `describe` from the definitions in all of its sources. */
import { authAppOf } from "../../../sources/sites/auth-app.ts";
import {
  type AppRequest,
  type AppRequests,
  REQUESTED_APPS_MAX,
  REQUESTED_HOSTNAMES_MAX,
} from "../app-requests.ts";
import { FRAME_BYTES_MAX } from "../frame-socket.ts";

export interface DefinedApp extends AppRequest {
  /** False if the cluster had the definition at the last comparison. */
  readonly isPending: boolean;
}

/** Returns as many apps as fit, the pending ones first. `only` selects one app and its auth app. */
export function listRequests(all: readonly DefinedApp[], only?: string): AppRequests {
  const selected = all.filter(
    ({ app }) => only === undefined || app === only || app === authAppOf(only),
  );
  const sorted = selected.toSorted((one, other) => Number(other.isPending) - Number(one.isPending));
  const apps: AppRequest[] = [];
  let bytesLeft = FRAME_BYTES_MAX - ENVELOPE_BYTES;
  let hostnamesLeft = REQUESTED_HOSTNAMES_MAX;
  let isPartial = false;
  for (const [app, definitions] of Map.groupBy(sorted, (one) => one.app)) {
    const request = merge(app, definitions);
    const bytes = Buffer.byteLength(JSON.stringify(request)) + 1;
    const { length } = request.hostnames;
    if (apps.length === REQUESTED_APPS_MAX || bytes > bytesLeft || length > hostnamesLeft) {
      isPartial ||= definitions.some(({ isPending }) => isPending);
      continue;
    }
    apps.push(request);
    bytesLeft -= bytes;
    hostnamesLeft -= length;
  }
  return { apps, is_partial: isPartial };
}

/** Earlier definitions win, so a new container's labels replace those of the one that it succeeds. */
function merge(app: string, definitions: readonly AppRequest[]): AppRequest {
  const ordered = definitions.toReversed();
  const set = Object.fromEntries(ordered.flatMap((one) => Object.entries(one.set)));
  const unset = new Set(ordered.flatMap((one) => one.unset)).difference(new Set(Object.keys(set)));
  const hostnames = new Map(ordered.flatMap((one) => one.hostnames).map((one) => [one.id, one]));
  return { app, set, unset: [...unset], hostnames: [...hostnames.values()] };
}

/** Space for the other fields of the message. */
const ENVELOPE_BYTES = 256;

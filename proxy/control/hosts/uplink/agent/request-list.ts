/** Builds a restricted host's response to `describe` from the definitions in all of its sources. */
import { authAppOf } from "../../../apps/objects/auth-app.ts";
import {
  type AppRequest,
  type AppRequests,
  namesOf,
  REQUESTED_APPS_MAX,
  REQUESTED_HOSTNAMES_MAX,
  type ReservedNames,
} from "../app-requests.ts";
import { FRAME_BYTES_MAX } from "../frame-socket.ts";

export interface DefinedApp extends AppRequest {
  /** False if the cluster had the definition at the last comparison. */
  readonly isPending: boolean;
}

export interface SourceDefinitions {
  readonly apps: readonly DefinedApp[];
  /** The names of stopped containers, or null if the source could not be read completely. */
  readonly reserved: readonly ReservedNames[] | null;
}

/** Returns as many apps as fit, the pending ones first. `only` selects one app and its auth app. */
export function listRequests(sources: readonly SourceDefinitions[], only?: string): AppRequests {
  const all = sources.flatMap((source) => source.apps);
  const isSelected = ({ app }: DefinedApp): boolean =>
    only === undefined || app === only || app === authAppOf(only);
  const sorted = all
    .filter(isSelected)
    .toSorted((one, other) => Number(other.isPending) - Number(one.isPending));
  const apps: AppRequest[] = [];
  let bytesLeft = FRAME_BYTES_MAX - ENVELOPE_BYTES;
  let hostnamesLeft = REQUESTED_HOSTNAMES_MAX;
  let isPartial = false;
  // A host without sources may have lost that part of its config.
  const isRead = sources.length > 0 && sources.every(({ reserved }) => reserved !== null);
  let isComplete = isRead;
  for (const [app, definitions] of Map.groupBy(sorted, (one) => one.app)) {
    const request = merge(app, definitions);
    const bytes = Buffer.byteLength(JSON.stringify(request)) + 1;
    const { length } = request.hostnames;
    if (apps.length === REQUESTED_APPS_MAX || bytes > bytesLeft || length > hostnamesLeft) {
      isPartial ||= definitions.some(({ isPending }) => isPending);
      isComplete = false;
      continue;
    }
    apps.push(request);
    bytesLeft -= bytes;
    hostnamesLeft -= length;
  }
  const reserved = [
    ...sources.flatMap((source) => source.reserved ?? []),
    ...all.filter((one) => !isSelected(one)).map(namesOf),
  ];
  isComplete &&= Buffer.byteLength(JSON.stringify(reserved)) <= bytesLeft;
  if (isComplete) return { apps, reserved, is_partial: isPartial };
  return { apps, reserved: null, gap: isRead ? "size" : "source", is_partial: isPartial };
}

/** Earlier definitions win, so a new container's labels replace those of the one that it succeeds. */
function merge(app: string, definitions: readonly AppRequest[]): AppRequest {
  const ordered = definitions.toReversed();
  const set = Object.fromEntries(ordered.flatMap((one) => Object.entries(one.set)));
  const unset = new Set(ordered.flatMap((one) => one.unset)).difference(new Set(Object.keys(set)));
  const hostnames = new Map(ordered.flatMap((one) => one.hostnames).map((one) => [one.id, one]));
  const previous = Object.fromEntries(ordered.flatMap((one) => Object.entries(one.previous ?? {})));
  return { app, set, unset: [...unset], previous, hostnames: [...hostnames.values()] };
}

/** Space for the other fields of the message. */
const ENVELOPE_BYTES = 256;

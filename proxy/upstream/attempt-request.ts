/** The facts about a request that the code in this directory uses to find it an upstream. */
import { NO_STEERING, type Steering } from "#routing/pick/steering.ts";
import type { AuthSession } from "./auth-sessions.ts";
import type { PickRequest, Router } from "./types.ts";

export interface AttemptRequest extends PickRequest {
  excluded: readonly string[];
  steering: Steering;
  readonly isHttp2: boolean;
  readonly authSession: AuthSession | null;
  readonly policy: {
    readonly startsMachines: boolean;
    readonly limitsConnections: boolean;
    readonly guardedRules: readonly string[];
  };
}

/** Returns a key that is equal for requests that may go to the same machines. */
export function goalOf({ route, steering }: AttemptRequest): string {
  return steering === NO_STEERING ? route : `${route} ${JSON.stringify(steering)}`;
}

/**
 * Returns a request's key in the queue. All hostnames of a service share a key, but a request that waits for
 * one machine must not block the others.
 */
export function queueKeyOf(
  { route, steering, policy, excluded }: AttemptRequest,
  router: Router,
): string {
  const { forcedMachine, avoidedMachine, forcedRegions, version, excludedVersions } = steering;
  const isForced = forcedMachine !== "" || avoidedMachine !== "" || forcedRegions.length > 0;
  let key = `${router.appOf(route)}\n${router.serviceOf(route)}\n`;
  if (isForced) key += `${forcedMachine} ${avoidedMachine} ${forcedRegions.join()}`;
  if (steering.waitsForTag) key += ` #${steering.machineTag}`;
  if (version !== "" || excludedVersions.length > 0)
    key += ` ${version} ${excludedVersions.join()}`;
  if (!policy.startsMachines) return key;
  // Routing preferences and excluded machines are part of the key too. They can make a request wait
  // for a machine to start while another machine has capacity.
  return `${key}|${steering.preferredMachine} ${steering.preferredRegions.join()} ${excluded.join()}`;
}

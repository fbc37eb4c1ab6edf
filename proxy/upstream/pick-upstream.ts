/**
 * Picks the upstream for one attempt. It combines the router's choice with the connection limits,
 * which only the engine tracks.
 */
import type { Pick, Router, Upstream, Waker } from "./types.ts";
import type { AttemptRequest } from "./attempt-request.ts";
import type { UpstreamPool } from "./upstream-pool.ts";

interface Pickers {
  readonly router: Router;
  readonly waker: Waker | undefined;
  readonly pool: UpstreamPool;
}

/** Reads the settings that apps have now, which can be newer than a request's policy. */
interface CurrentPolicies {
  of(route: string): AttemptRequest["policy"];
  hasNewRules(request: AttemptRequest): boolean;
}

/**
 * Picks an upstream and counts the attempt as started. Machines at their connection limit are
 * skipped.
 */
export function pickUpstream(
  { router, waker, pool }: Pickers,
  record: AttemptRequest,
  policies: CurrentPolicies,
): Pick {
  const failedBefore = record.excluded;
  let picker = record.policy.startsMachines ? (waker ?? router) : router;
  for (;;) {
    const last = record.authSession?.lastUpstreamOf(record.route);
    const pick = last === undefined ? picker.pick(record) : pickAgain(picker, router, record, last);
    // The hostname may have been published since the request's policy was looked up.
    const hasNoMachine = pick.kind === "none" && pick.code === "ROUTE_NO_MACHINE";
    if (hasNoMachine && waker && picker !== waker && policies.of(record.route).startsMachines) {
      picker = waker;
      continue;
    }
    // Check after the pick, because the routing table gains an app's rules before its routes.
    if (pick.kind === "upstream" && policies.hasNewRules(record)) {
      record.excluded = failedBefore;
      return NO_MACHINE;
    }
    const reservation =
      pick.kind === "none"
        ? null
        : pool.reserve(pick.upstream, appOf(pick, router, record), record.authSession);
    if (reservation === "app-full") {
      record.excluded = failedBefore;
      return ALL_FULL;
    }
    if (pick.kind === "upstream" && reservation === "upstream-full")
      record.excluded = [...record.excluded, pick.upstream.key];
    // Another thread may have taken the machine's last slot since the pick.
    else if (pick.kind === "none" || router.started(pick.upstream)) {
      const hasSkipped = record.excluded !== failedBefore;
      record.excluded = failedBefore;
      return pick.kind === "none" && hasSkipped ? ALL_FULL : pick;
    } else pool.unreserve();
  }
}

/**
 * Prefers the upstream of a session's last attempt, because only the connection to it is authenticated. Health,
 * limits and the request's own steering take priority.
 */
function pickAgain(
  picker: Router | Waker,
  router: Router,
  record: AttemptRequest,
  last: Upstream,
): Pick {
  const { steering } = record;
  if (last.isGateway) {
    const preferredRegions = [last.region.toLowerCase(), ...steering.preferredRegions];
    record.steering = { ...steering, preferredRegions };
  } else if (steering.preferredMachine === "" && steering.machineTag < 0)
    record.steering = { ...steering, preferredMachine: last.machineId };
  const pick = picker.pick(record);
  record.steering = steering;
  if (pick.kind === "none") return pick;
  const { isGateway, key, region } = pick.upstream;
  if (key === last.key) return { ...pick, reason: "bound" };
  // Steering selects a region, but not one of its gateways.
  const isSibling = isGateway && last.isGateway && region === last.region;
  const isUsable = isSibling && !record.excluded.includes(last.key) && !router.isGone(last);
  return isUsable ? { ...pick, upstream: last, reason: "bound" } : pick;
}

/** Returns the app that an upstream was picked for. A gateway serves all apps. */
export function appOf(
  { upstream, appId }: Extract<Pick, { kind: "upstream" }>,
  router: Router,
  { route }: AttemptRequest,
): string {
  return upstream.isGateway ? (appId ?? router.appOf(route)) : upstream.appId;
}

/**
 * The pick when every machine is full. It is also used for a request that must queue behind earlier
 * ones.
 */
export const ALL_FULL: Pick = { kind: "none", code: "ROUTE_ALL_FULL" };
const NO_MACHINE: Pick = { kind: "none", code: "ROUTE_NO_MACHINE" };

/** Decides whether a request may be replayed, caches the decision, and falls back if the target fails. */
import type { RegionLists } from "#routing/pick/region-lists.ts";
import {
  CONTINUE,
  type FilterThread,
  type RequestSlot,
  type RequestView,
  type Verdict,
  type REROUTE,
} from "../../exchange/filter.ts";
import { REPLAY_TARGET_HEADER } from "../../http/edge-headers.ts";
import type { ReplayCache } from "./core/replay-cache.ts";
import {
  ANYWHERE,
  readReplayHeader,
  readTarget,
  type ReplayOrder,
  type ReplayTarget,
  writeFields,
} from "./core/replay-header.ts";
import { REPLAY_ERRORS } from "./errors.ts";
import { replayHeader, type ReplayResponse } from "./replay-response.ts";
import { listsApp } from "#routing/rules/app-consent.ts";

/** Describes where a replay is sending a request. */
interface Leg {
  readonly target: ReplayTarget;
  /** Headers for the next machine, by the part of their name after `fly-replay-`. */
  readonly headers: Readonly<Record<string, string>>;
  /** Time allowed for finding a machine and connecting to it. */
  readonly timeoutMs?: number;
  /** Returns the leg to take if the target has no machine for the request. */
  readonly fallback?: ((reason: string) => Leg) | undefined;
  /** The request may not be replayed again. */
  readonly isLast?: boolean;
}

const LEG: RequestSlot<Leg> = { name: "replay leg" };
const SKIPS_CACHE: RequestSlot<true> = { name: "replay cache bypass" };

/** There is one instance per data-plane thread. */
export class Replayer {
  readonly #thread: FilterThread;
  readonly #cache: ReplayCache;
  readonly #regions: RegionLists;

  constructor(thread: FilterThread, cache: ReplayCache, regions: RegionLists) {
    this.#thread = thread;
    this.#cache = cache;
    this.#regions = regions;
  }

  /** Applies a replay's target to the request, on the route that the replay has led to. */
  steer(request: RequestView): Verdict {
    const leg = request.get(LEG);
    if (leg === undefined) return CONTINUE;
    const { target, headers, timeoutMs = Infinity } = leg;
    request.steering = {
      ...this.#regions.force(request.steering, target.region),
      forcedMachine: target.machine,
      preferredMachine: target.preferredMachine,
      avoidedMachine: target.avoidedMachine,
    };
    request.limitConnectTime(timeoutMs);
    // At a gateway, the request already has the first edge's headers.
    if (request.peer.isEdge === true) return CONTINUE;
    for (const [name, value] of Object.entries(headers)) {
      request.addHeader(`fly-replay-${name}`, value);
      request.addHeader(`patina-replay-${name}`, value);
    }
    request.addHeader(REPLAY_TARGET_HEADER, writeFields({ ...target }));
    return CONTINUE;
  }

  /** At a gateway, reroutes a request that the first edge has replayed. */
  followFirstEdge(request: RequestView): Verdict {
    const [target] = request.headerValues(REPLAY_TARGET_HEADER);
    return target === undefined
      ? CONTINUE
      : take(request, { target: readTarget(target), headers: {} });
  }

  /** Reroutes a new request for which a replay is cached. */
  followCache(request: RequestView): Verdict {
    const cached = this.#cache.find(request, this.#thread.nowMs);
    if (cached === null || !isOnHostRoute(request)) return CONTINUE;
    const { forcedMachine, forcedRegions } = request.steering;
    if (forcedMachine !== "" || forcedRegions.length > 0) return CONTINUE;
    const { sourceApp, target, allowsBypass } = cached;
    if (sourceApp !== request.hostApp || !this.#allows(target.app || sourceApp, sourceApp)) {
      this.#cache.invalidate(request);
      return CONTINUE;
    }
    if (allowsBypass && replayHeader(request, "-cache-control")?.toLowerCase() === "skip") {
      request.set(SKIPS_CACHE, true);
      return CONTINUE;
    }
    request.isRouteCached = true;
    request.dryRun?.note("follows a cached replay");
    request.dryRun?.assume("load", "each thread caches a replay only after it has seen it");
    const fallback = (): Leg => {
      if (request.dryRun === null) this.#cache.invalidate(request);
      request.isRouteCached = false;
      return { target: ANYWHERE, headers: {} };
    };
    return take(request, { target, headers: { "cache-status": "hit" }, fallback });
  }

  /** Reroutes a request as a machine's response asks, or fails it. */
  followResponse(request: RequestView, asked: ReplayResponse, bodyBytesMax: number): Verdict {
    if (asked.cachePattern.toLowerCase() === "invalidate") this.#cache.invalidate(request);
    const order = readReplayHeader(asked.order, asked.machine);
    if (order === null) return request.fail(REPLAY_ERRORS.REPLAY_INVALID);
    if (request.reroutes === REPLAYS_MAX || request.get(LEG)?.isLast === true)
      return request.fail(REPLAY_ERRORS.REPLAY_LOOP);
    const { hostApp } = request;
    const app = order.target.app || asked.appId;
    // Any client can reach the host's own app, but cannot choose a machine or pass a state.
    const isBack =
      app === hostApp && order.state === "" && writeFields({ ...order.target, app: "" }) === "";
    // The first test fails if the hostname has moved to another app since the request was sent.
    if (request.app !== asked.appId || !(isBack || this.#allows(app, asked.appId)))
      return request.fail(REPLAY_ERRORS.REPLAY_FORBIDDEN);
    if (!request.canResend || request.bodyBytes > bodyBytesMax)
      return request.fail(
        REPLAY_ERRORS.REPLAY_BODY_TOO_LARGE,
        `The limit is ${bodyBytesMax} bytes.`,
      );
    // Routing by the hostname keeps the service that it may name.
    const target = { ...order.target, app: app === hostApp ? "" : app };
    if (
      request.reroutes === 0 &&
      !request.isRouteCached &&
      (request.isRerouted || isOnHostRoute(request))
    )
      this.#store(request, { ...order, target }, asked);
    const source = writeFields({
      instance: asked.machine,
      region: asked.region,
      t: Date.now() * 1_000,
    });
    const headers = {
      src: order.state === "" ? source : `${source};state=${order.state}`,
      "cache-status": request.get(SKIPS_CACHE) ? "bypass" : "miss",
    };
    const { timeoutMs } = order;
    return take(request, {
      target,
      headers,
      timeoutMs,
      fallback: fallbackOf(request, order, asked),
    });
  }

  /** Reroutes a request that is about to fail, if it has a fallback and no machine has acted on it. */
  fallBack(request: RequestView, code: string): typeof CONTINUE | typeof REROUTE {
    const fallback = request.get(LEG)?.fallback;
    const reason = FALLBACK_REASONS[code];
    if (fallback === undefined || reason === undefined || !request.canResend) return CONTINUE;
    return take(request, fallback(reason));
  }

  #allows(app: string, sourceApp: string): boolean {
    return app === sourceApp || listsApp(this.#thread.settingsOf(app)["replay_from"], sourceApp);
  }

  #store(request: RequestView, order: ReplayOrder, asked: ReplayResponse): void {
    const { target, state, fallback, timeoutMs } = order;
    const { appId: sourceApp, cachePattern, cacheSeconds, allowsBypass } = asked;
    if (!(cacheSeconds > 0) || state !== "" || fallback !== "" || timeoutMs < Infinity) return;
    const untilMs = this.#thread.nowMs + Math.min(cacheSeconds, CACHE_SECONDS_MAX) * 1_000;
    this.#cache.add(request, cachePattern, { sourceApp, target, untilMs, allowsBypass });
  }
}

/**
 * The cache is keyed by hostname and path, so it does not apply to a request that a rule has sent
 * elsewhere.
 */
function isOnHostRoute(request: RequestView): boolean {
  return request.isFirstVisit && request.app === request.hostApp;
}

function take(request: RequestView, leg: Leg): typeof REROUTE {
  request.set(LEG, leg);
  return request.reroute(leg.target.app);
}

/** Returns the way back to the machine that has asked for the replay, if the order has one. */
function fallbackOf(
  request: RequestView,
  { target, fallback }: ReplayOrder,
  { appId, machine, region }: ReplayResponse,
): Leg["fallback"] {
  if (fallback === "") return undefined;
  const sinceMs = request.elapsedMs;
  const app = appId === request.hostApp ? "" : appId;
  const back =
    fallback === "force_self"
      ? { ...ANYWHERE, app, region, machine }
      : { ...ANYWHERE, app, region: `${region},any`, preferredMachine: machine };
  return (reason) => {
    const wanted = { instance: target.machine, app: target.app, region: target.region };
    const elapsed_ms = Math.round(request.elapsedMs - sinceMs);
    const failed = writeFields({ ...wanted, replay_source: machine, reason, elapsed_ms });
    return { target: back, headers: { failed }, isLast: true };
  };
}

/** The same limit as on Fly.io. */
const REPLAYS_MAX = 10;
const CACHE_SECONDS_MAX = 86_400;
/** The errors after which no machine has acted on the request, with their names in `fly-replay-failed`. */
const FALLBACK_REASONS: Readonly<Record<string, string>> = {
  ROUTE_NO_APP: "no_candidate",
  ROUTE_NO_MACHINE: "no_candidate",
  ROUTE_NO_GATEWAY: "no_candidate",
  ROUTE_REGION_UNKNOWN: "no_candidate",
  ROUTE_REGION_LOOP: "no_candidate",
  ROUTE_UNHEALTHY: "no_candidate",
  ROUTE_HOST_DOWN: "no_candidate",
  ROUTE_ALL_FULL: "no_candidate",
  ROUTE_WAKING: "no_candidate",
  ROUTE_WAKE_TIMEOUT: "timeout",
  ROUTE_QUEUE_TIMEOUT: "timeout",
  UPSTREAM_CONNECT_TIMEOUT: "timeout",
  UPSTREAM_CONNECT: "retries_exhausted",
  UPSTREAM_GATEWAY: "retries_exhausted",
};

/** Rejects an app's requests during maintenance, or holds them during a pause. It runs on every edge. */
import { defineSetting } from "#model/settings/setting-definition.ts";
import { network } from "#model/settings/foreign-syntax.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import { networks } from "#model/settings/network-setting.ts";
import { duration, flag } from "#model/settings/setting-values.ts";
import {
  CONTINUE,
  defineFilter,
  type Filter,
  type FilterThread,
  type RequestSlot,
} from "../../exchange/filter.ts";
import { declareErrors } from "../../http/proxy-error.ts";
import { PausedApps } from "./paused-apps.ts";

const ERRORS = declareErrors({
  APP_MAINTENANCE: {
    status: 503,
    meaning: "The app is down for maintenance.",
    effect: "No machine sees the request.",
    isRetryable: true,
  },
  APP_PAUSED: {
    status: 503,
    meaning: "The app is paused, and the request could not wait any longer.",
    effect: "No machine sees the request.",
    isRetryable: true,
  },
});

export const maintenance = defineFilter({
  name: "maintenance",
  filtersTcp: true,
  settings: {
    maintenance: defineSetting(flag, {
      writers: ["token", "namespace"],
      label: "forbidden",
      syntax: null,
    }),
    maintenance_allow: defineSetting(networks, {
      writers: ["token", "namespace"],
      label: "shared",
      syntax: network,
    }),
    pause: defineSetting(flag, {
      writers: ["token", "namespace"],
      label: "forbidden",
      syntax: null,
    }),
    pause_timeout_ms: defineSetting(duration(100), {
      writers: ["token", "namespace"],
      label: "shared",
      syntax: null,
    }),
  },
  onInvalid: { deny: ["maintenance", "pause"] },
  errors: ERRORS,
  compile(settings, thread): Filter | null {
    if (settings.maintenance !== true && settings.pause !== true) return null;
    const allowed = new NetworkSet(settings.maintenance_allow ?? []);
    const timeoutMs = Math.min(settings.pause_timeout_ms ?? TIMEOUT_MS, TIMEOUT_MS_MAX);
    const paused = thread.once(createPausedApps);
    return {
      onRequest(request) {
        if (allowed.has(request.clientAddress)) return CONTINUE;
        if (settings.maintenance === true) return request.fail(ERRORS.APP_MAINTENANCE);
        // Other settings may have changed during the pause, so the request must be routed again.
        if (!paused.isPaused(request.app)) return request.restart();
        const untilMs = request.get(HELD_UNTIL) ?? request.elapsedMs + timeoutMs;
        request.set(HELD_UNTIL, untilMs);
        const event = request.dryRun === null ? paused.join(request.app) : null;
        if (event === null) return request.fail(ERRORS.APP_PAUSED);
        return request.wait(event, Math.max(0, untilMs - request.elapsedMs), ERRORS.APP_PAUSED);
      },
    };
  },
  describe(
    { maintenance: isDown, maintenance_allow: allow = [] },
    { clientAddress, dryRun },
    status,
  ) {
    if (allow.length > 0)
      dryRun?.assume("client_address", "the addresses in maintenance_allow reach the app");
    if (status === null) return `${clientAddress} bypasses it`;
    if (isDown === true) return `responds with ${status}`;
    dryRun?.assume("pause", "the request continues if the pause ends within pause_timeout_ms");
    return "holds the request until the pause ends";
  },
});

function createPausedApps(thread: FilterThread): PausedApps {
  return new PausedApps(thread);
}

const HELD_UNTIL: RequestSlot<number> = { name: "end of the pause timeout" };
const TIMEOUT_MS = 30_000;
const TIMEOUT_MS_MAX = 300_000;

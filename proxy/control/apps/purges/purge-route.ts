/**
 * `POST /v1/apps/{id}/purge?wait=&timeout=&require_all=`, which responds with 200 and `warnings` after
 * the commit. With `wait=true`, the response also has `edges`, and is a 504 if an edge has not confirmed.
 */
import { PatinaError } from "#base/errors.ts";
import { readTimeout, withTimeout } from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { readFlag } from "../../list-pages.ts";
import type { EdgeConfirmation } from "../../../filters/cache/purge-messages.ts";
import { printShort } from "#base/text/print-short.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { countWrite } from "../tokens/write-quota.ts";
import { isName } from "./confirmation-messages.ts";
import { readPurgeRequest, withStoredForms } from "./purge-request.ts";
import type { PurgeWaiter } from "./purge-waiter.ts";
import { type AppDirectory, warningsFor } from "./purge-warnings.ts";
import type { PurgeWriter } from "./purge-writer.ts";

export interface PurgeState {
  readonly writer: Pick<PurgeWriter, "write">;
  readonly waiter: Pick<PurgeWaiter, "wait">;
  /** The number of each app's requests that wait for confirmations. */
  readonly waitsByApp: Map<string, number>;
  readonly directory: AppDirectory;
}

export const TIMEOUT_DEFAULT = "10s";

export const PURGE_ROUTE: ServiceRoute<PurgeState> = {
  method: "POST",
  path: "/v1/apps/{id}/purge",
  needsRows: false,
  allow: { app: ["wait", "timeout", "require_all"] },
  // Waits can take long, so they must not use up the limit of the other requests for apps.
  pool: "apps/purge",
  concurrentMax: 1_024,
  handle: handlePurge,
};

async function handlePurge(request: ServiceRequest, state: PurgeState): Promise<void> {
  const { token, response } = request;
  const app = authorizedApp(request);
  const requiresAll = readFlag(request.url.searchParams, "require_all") ?? false;
  const timeoutMs = readWait(request.url.searchParams, requiresAll);
  const { value } = await request.bodies.read(request.message, { kind: "json" });
  const targets = readPurgeRequest(value);
  using _slot = timeoutMs === null ? null : acquireWaitSlot(state.waitsByApp, app);
  if (token?.scope === "app") countWrite(token, performance.now());
  const settings = await state.directory.settingsOf(app);
  const id = await state.writer.write(app, withStoredForms(targets, settings));
  const warnings = await warningsFor(app, targets, state.directory);
  if (timeoutMs === null) return sendJson(response, 200, { warnings });
  const { isConfirmed, edges } = await withTimeout(request, timeoutMs, (signal) =>
    state.waiter.wait(id, signal, requiresAll),
  );
  if (isConfirmed) return sendJson(response, 200, { warnings, edges });
  const { message: error, code } = timeoutError(edges, requiresAll);
  sendJson(response, 504, { error, code, warnings, edges });
}

function authorizedApp(request: ServiceRequest): string {
  const { token } = request;
  const app = pathParameter(request, "id", "the id");
  if (token?.scope === "app" && token.app !== app)
    throw new PatinaError("TOKEN_SCOPE", `the token can only purge the app ${token.app}`);
  if (isName(app)) return app;
  throw new HttpProblem(400, `id: found ${printShort(app)}; allowed: the ID of an app`);
}

/** Returns the time to wait for confirmations, or null if the client does not want them. */
function readWait(query: URLSearchParams, requiresAll: boolean): number | null {
  const timeout = query.get("timeout");
  const waits = requiresAll || (readFlag(query, "wait") ?? timeout !== null);
  return waits ? readTimeout(timeout ?? TIMEOUT_DEFAULT) : null;
}

/** Keeps one app from using the whole pool, or from having the edges polled without limit. */
function acquireWaitSlot(waitsByApp: Map<string, number>, app: string): Disposable {
  const count = waitsByApp.get(app) ?? 0;
  if (count >= WAITS_PER_APP_MAX) {
    const text = `${count} purges of this app are waiting for confirmation; retry later, or without wait`;
    throw new PatinaError("PURGE_RATE", text);
  }
  waitsByApp.set(app, count + 1);
  return {
    [Symbol.dispose]() {
      const left = (waitsByApp.get(app) ?? 1) - 1;
      if (left > 0) waitsByApp.set(app, left);
      else waitsByApp.delete(app);
    },
  };
}

function timeoutError(edges: readonly EdgeConfirmation[], requiresAll: boolean): PatinaError {
  const pending = edges
    .filter(({ state }) => state === "pending" || (requiresAll && state === "down"))
    .map(({ node }) => node);
  const more = pending.length > NAMES_MAX ? ` and ${pending.length - NAMES_MAX} more edges` : "";
  const reason =
    pending.length === 0
      ? "this host cannot reach any edge"
      : `${pending.slice(0, NAMES_MAX).join(", ")}${more} did not confirm it in time`;
  return new PatinaError("PURGE_TIMEOUT", `the purge is stored and will replicate, but ${reason}`);
}

const WAITS_PER_APP_MAX = 32;
/** Number of edges that the error message names. The response lists all of them. */
const NAMES_MAX = 5;

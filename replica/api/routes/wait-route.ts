/** `GET /v1/wait?version=ACTOR:N`, and the response header from which a writer gets that value. */
import { readDuration } from "#base/text/duration.ts";
import type { VersionName } from "../../core/quarantine.ts";
import { actorIdFromBytes } from "../../core/wire/actor-id.ts";
import { sendJson, type ApiRequest } from "../server/api-request.ts";
import { HttpProblem } from "../server/http-problem.ts";
import { allowAnyToken, type ApiRoute } from "../server/route-table.ts";
import type { ApiBackend } from "../api-types.ts";

export const WAIT_ROUTE: ApiRoute = {
  method: "GET",
  path: "/v1/wait",
  allow: allowAnyToken("version", "timeout"),
  handle: handleWait,
};

async function handleWait(request: ApiRequest): Promise<void> {
  const { url, backend, response } = request;
  const wanted = readVersion(url.searchParams.get("version") ?? "");
  const timeoutMs = readTimeout(url.searchParams.get("timeout") ?? TIMEOUT_DEFAULT);
  const wait = (signal: AbortSignal) => backend.versions.wait(wanted, signal);
  sendJson(response, 200, await withTimeout(request, timeoutMs, wait));
}

/** Runs `work` with a signal that aborts after `timeoutMs`, or when the client disconnects. */
export async function withTimeout<Value>(
  { response }: Pick<ApiRequest, "response">,
  timeoutMs: number,
  work: (signal: AbortSignal) => Promise<Value>,
): Promise<Value> {
  const ending = new AbortController();
  const end = (): void => ending.abort();
  const timer = setTimeout(end, response.destroyed ? 0 : timeoutMs);
  response.once("close", end);
  try {
    return await work(ending.signal);
  } finally {
    clearTimeout(timer);
    response.off("close", end);
  }
}

/**
 * Returns the value of the `patina-version` header. It is a header so that response bodies stay
 * identical to Corrosion's. A write that changed nothing gets this replica's latest version,
 * because it may be a retry of a write that is still propagating.
 */
export function versionHeader(
  { backend }: { readonly backend: Pick<ApiBackend, "actorId" | "versions"> },
  version: number | null,
): string {
  const { actorId, versions } = backend;
  return `${actorId.replaceAll("-", "")}:${version ?? versions.head(actorId)}`;
}

/**
 * Parses `ACTOR:N`. A bare number is rejected, because assuming the local actor could confirm an
 * unrelated write.
 */
export function readVersion(text: string): VersionName {
  const [, actor = "", version] = /^([\da-f-]+):(\d{1,15})$/i.exec(text.trim()) ?? [];
  const hex = actor.replaceAll("-", "");
  if (hex.length !== 32) {
    const allowed = `ACTOR_ID:NUMBER, as in the ${VERSION_HEADER} header of a write's response`;
    throw new HttpProblem(400, `version: found ${JSON.stringify(text)}; allowed: ${allowed}`);
  }
  return { actorId: actorIdFromBytes(Buffer.from(hex, "hex")), version: Number(version) };
}

/** Parses a timeout into milliseconds. A bare number means seconds, as on the other routes. */
export function readTimeout(text: string, name = "timeout"): number {
  const ms = readDuration(/^[\d.]+$/.test(text) ? `${text}s` : text);
  if (ms !== null && ms > 0 && ms <= TIMEOUT_MAX_MS) return ms;
  const allowed = "seconds, or a duration from 1ms to 10m";
  throw new HttpProblem(400, `${name}: found ${JSON.stringify(text)}; allowed: ${allowed}`);
}

export const VERSION_HEADER = "patina-version";
/** The default timeout is longer than sync needs to recover a lost broadcast. */
const TIMEOUT_DEFAULT = "30s";
/** The maximum timeout is the same as for queries. */
const TIMEOUT_MAX_MS = 600_000;

/** Resolves the text of a search or an app field, which may be an app's ID, a hostname or a URL. */
import { PatinaError } from "#base/errors.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { QueryEdge } from "../../table-builder/edge-query.ts";
import { authorityOf } from "../../table-builder/views/typed-request.ts";
import { readHostnameOrPort } from "../apps/objects/documents/hostname.ts";

/** Returns the hostname that a text or a URL names, in its published form. Returns null if there is none. */
export function typedHostnameOf(typed: string): string | null {
  const authority = authorityOf(typed);
  const hostname =
    readHostnameOrPort(authority) ?? readHostnameOrPort(authority.replace(/:\d*$/, ""));
  // A display name such as `AC/DC` is not a URL.
  const isUrl = typed.includes("://") || hostname?.includes(".") === true;
  return isUrl || authority === typed ? hostname : null;
}

/** Returns the app that has this ID, or otherwise the one to which the edge routes this hostname or URL. */
export async function findNamedApp(typed: string, ask: QueryEdge): Promise<string | null> {
  const hostname = typedHostnameOf(typed);
  return hostname === null ? null : await ask({ kind: "namedApp", id: typed, hostname });
}

/**
 * Returns the ID by which to filter records. An ID that `hasRecords` knows is never resolved, because a deleted
 * site's ID is a hostname, which another app's wildcard may match.
 */
export async function resolveAppFilter(
  typed: string,
  ask: QueryEdge | undefined,
  hasRecords: (app: string) => Promise<boolean> | boolean,
): Promise<string> {
  if (ask === undefined || (await hasRecords(typed))) return typed;
  const hostname = typedHostnameOf(typed);
  const siteId = hostname?.includes(".") === true ? hostname : typed;
  try {
    return (await findNamedApp(typed, ask)) ?? siteId;
  } catch (error) {
    const isTimeout = error instanceof PatinaError && error.code === "EDGE_SILENT";
    throw isTimeout ? new HttpProblem(503, error.message) : error;
  }
}

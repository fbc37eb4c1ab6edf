/** Serves `GET /v1/tokens/{name}/history`, which lists what the tokens with a name have done on all members. */
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { pathParameter, sendJson, type ApiRequest } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { QueryEdge } from "#proxy/table-builder/edge-query.ts";
import { limitOf } from "../../../list-pages.ts";
import type { TokenHistory } from "./token-history.ts";

interface HistorySources {
  readonly history: TokenHistory;
  readonly queryEdge: QueryEdge | undefined;
  /** Returns the current tokens that the caller may see. */
  readonly listTokens: () => readonly { readonly name: string }[];
}

export async function sendTokenHistory(
  request: ApiRequest,
  { history, queryEdge, listTokens }: HistorySources,
): Promise<void> {
  const { searchParams } = request.url;
  const name = pathParameter(request, "name", "the name");
  if (!OBJECT_ID.test(name)) throw new HttpProblem(400, "the name is not a valid token name");
  const { entries, next, unreachable } = await history.readEntries({
    kind: "entries",
    name,
    sinceMs: timeOf(searchParams, "since") ?? 0,
    beforeMs: timeOf(searchParams, "before") ?? Number.MAX_SAFE_INTEGER,
    limit: limitOf(searchParams, 200, 1_000),
  });
  const requests = entries.flatMap(({ time, host, key, request: logged }) => {
    const createdAt = Number(key.slice(name.length + 1));
    return logged ? [{ time, host, token_created_at: createdAt, ...logged }] : [];
  });
  const writes = entries.flatMap(({ write }) => write ?? []);
  const page = writes.length === 0 ? null : await queryEdge?.({ ...ALL_CHANGES, writes });
  // An edge that was down has applied a change long after the token wrote it.
  const timeByWrite = new Map(entries.map(({ write, time }) => [write, Math.floor(time)]));
  const changes = (page?.changes ?? [])
    .map((one) => ({ ...one, time: timeByWrite.get(one.write) ?? one.time, token: name }))
    .toSorted((one, other) => other.time - one.time);
  const isUnknown = entries.length === 0 && !listTokens().some((one) => one.name === name);
  const warning = `no token named ${name} is listed here, and no matching request of one is recorded`;
  const truncated = [...new Set(entries.filter((one) => one.isAfterGap).map(({ host }) => host))];
  request.response.setHeader("cache-control", "no-store");
  sendJson(request.response, 200, {
    requests,
    changes,
    unreachable,
    truncated,
    next,
    ...(isUnknown && { warnings: [warning] }),
  });
}

function timeOf(parameters: URLSearchParams, name: string): number | null {
  const text = parameters.get(name);
  if (text === null) return null;
  if (/^\d{1,15}(?:\.\d{1,15})?$/.test(text)) return Number(text);
  throw new HttpProblem(400, `${name}: allowed: a time in Unix milliseconds`);
}

const ALL_CHANGES = {
  kind: "history",
  app: null,
  includesBulk: true,
  sinceMs: 0,
  beforeMs: Infinity,
  cursor: Infinity,
  limit: 5_000,
} as const;

/**
 * Routes that read and change the platform's block list.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/blocklist` | 200 `{"ranges": [...], "node": owner or null}` |
 * | `PUT /v1/blocklist` with `{"ranges": [...]}` | 200 `{"version": n}`; or 409, 422 |
 * | `PATCH /v1/blocklist` with `{"add": [...], "remove": [...]}` | the same |
 */
import { BLOCK_LIST_ROWS, rangesOfColumn } from "#model/rows/block-list.ts";
import { storeError } from "#replica/store/errors.ts";
import { sendJson } from "#replica/api/server/api-request.ts";
import { takeOverParameter } from "./action-routes.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { readObjectBody } from "./object-bodies.ts";
import type { ObjectRequest, ObjectRoute } from "./object-request.ts";
import { pageOf } from "../../list-pages.ts";

export const BLOCK_LIST_ROUTES: readonly ObjectRoute[] = [
  {
    method: "GET",
    path: "/v1/blocklist",
    allow: { read: ["after", "limit", "prefix"] },
    handle: get,
  },
  { method: "PUT", path: "/v1/blocklist", handle: (request) => change(request, true) },
  {
    method: "PATCH",
    path: "/v1/blocklist",
    needsRows: false,
    handle: (request) => change(request, false),
  },
];

async function change(request: ObjectRequest, isReplacement: boolean): Promise<void> {
  const { backend, response } = request;
  const read = await readObjectBody(request, { kind: "blockList", isReplacement });
  if (!read.ok) {
    return sendJson(response, 422, { error: "the block list is invalid", places: read.error });
  }
  const conditions = await takeOverParameter(request, "apps", BLOCK_LIST_ROWS[0] as string);
  const { version } = await backend.act({ kind: "blockList", change: read.value }, conditions);
  response.setHeader(VERSION_HEADER, versionHeader(request, version));
  sendJson(response, 200, { version });
}

async function get({ backend, response, url }: ObjectRequest): Promise<void> {
  const rows = await Promise.all(BLOCK_LIST_ROWS.map((id) => backend.get("apps", id)));
  const ranges = rows.flatMap((row) => {
    const stored = rangesOfColumn(row?.settings ?? "");
    if (stored !== null) return stored;
    throw storeError("STORE_OBJECT", "the stored block list is malformed; replace all of it");
  });
  const prefix = url.searchParams.get("prefix") ?? "";
  const selected = ranges.filter((range) => range.startsWith(prefix));
  const { items, next } = pageOf(selected, url.searchParams, { keyOf: String });
  sendJson(response, 200, { ranges: items, node: rows[0]?.nodeId ?? null, next });
}

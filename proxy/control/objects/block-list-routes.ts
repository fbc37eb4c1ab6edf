/**
 * Routes that read and change the platform's block list.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/blocklist` | 200 `{"ranges": [...], "node": owner or null}` |
 * | `PUT /v1/blocklist` with `{"ranges": [...]}` | 200 `{"version": n}`; or 409, 422 |
 * | `PATCH /v1/blocklist` with `{"add": [...], "remove": [...]}` | the same |
 */
import { BLOCK_LIST_ROWS, rangesOfColumn } from "#base/block-list.ts";
import { storeError } from "../../../replica/store/errors.ts";
import {
  requireMethod,
  sendJson,
  type ApiRequest,
} from "../../../replica/api/server/api-request.ts";
import { takeOverParameter } from "./action-routes.ts";
import { VERSION_HEADER, versionHeader } from "../../../replica/api/routes/wait-route.ts";

export async function handleBlockList(request: ApiRequest): Promise<void> {
  const { backend, bodies, message, response } = request;
  const method = requireMethod(request, "GET", "PUT", "PATCH");
  if (method === "GET") return await get(request);
  const read = await bodies.read(message, { kind: "blockList", isReplacement: method === "PUT" });
  if (!read.ok) {
    return sendJson(response, 422, { error: "the block list is invalid", places: read.error });
  }
  const conditions = await takeOverParameter(request, "apps", BLOCK_LIST_ROWS[0] as string);
  const { version } = await backend.act({ kind: "blockList", change: read.value }, conditions);
  response.setHeader(VERSION_HEADER, versionHeader(request, version));
  sendJson(response, 200, { version });
}

async function get({ backend, response }: ApiRequest): Promise<void> {
  const rows = await Promise.all(BLOCK_LIST_ROWS.map((id) => backend.get("apps", id)));
  const ranges = rows.flatMap((row) => {
    const stored = rangesOfColumn(row?.settings ?? "");
    if (stored !== null) return stored;
    throw storeError("STORE_OBJECT", "the stored block list is malformed; replace all of it");
  });
  sendJson(response, 200, { ranges, node: rows[0]?.nodeId ?? null });
}

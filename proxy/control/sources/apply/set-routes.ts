/** Reads and writes the records of a named set, which `set-records.ts` describes. Any member can serve them. */
import { PatinaError } from "#base/errors.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import {
  ADMIN_SCOPE,
  parseSetRecordId,
  rangeOfScope,
  type SetName,
  setRecordId,
} from "#model/rows/set-records.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { storeError } from "#replica/store/errors.ts";
import type { DryRun } from "#replica/store/write/write-conditions.ts";
import type { Statement } from "#replica/types.ts";
import type { ServiceRequest } from "../../service.ts";
import type { AppGrant } from "../../token-info.ts";
import { paceRead } from "../../apps/objects/object-routes.ts";
import { machinesOnlyError } from "../../apps/objects/restricted-backend.ts";
import { chargeForSize, countWrite } from "../../apps/tokens/write-quota.ts";
import { readBody, type SetMember, SetPatch } from "./requests.ts";
import type { ApplyState } from "./service.ts";

/** Responds with the set's objects among the next rows of its scope, so a page can be empty before the last one. */
export async function listSet(request: ServiceRequest, state: ApplyState): Promise<void> {
  const { scope, name } = setOf(request, state);
  const [start, end] = rangeOfScope(scope);
  const after = start + (request.url.searchParams.get("after") ?? "");
  const rows = await paceRead(request, () => state.replica.store.select(PAGE, [after, end]));
  const objects = rows.flatMap(([rowId, column]): SetMember[] => {
    const { kind, id, name: own } = parseSetRecordId(String(rowId));
    return own === name ? [{ kind, id, digests: digestsIn(column) }] : [];
  });
  const last = rows[PAGE_ROWS - 1]?.[0];
  const next = last === undefined ? null : String(last).slice(start.length);
  sendJson(request.response, 200, { objects, next });
}

export async function patchSet(
  request: ServiceRequest,
  state: ApplyState,
  dryRun?: DryRun,
): Promise<void> {
  const { token, response } = request;
  const set = setOf(request, state);
  const body = await readBody(request, SetPatch);
  if (body === null) return;
  const columns = new Map(
    body.objects.map((one) => [setRecordId(set, one), one.digests.join(" ")]),
  );
  if (token?.scope === "app") {
    if (!dryRun) countWrite(token, performance.now());
    await assertWithinQuota(token, [...columns.keys()], state);
    if (!dryRun) chargeForSize(token, [...columns].flat().join("").length);
  }
  const nowMs = BigInt(Date.now());
  const puts = [...columns].map(([id, column]) => ({ sql: PUT, params: [id, column, nowMs] }));
  if (!dryRun && puts.length > 0) await writeRecords(state, puts);
  const header = versionHeader({ backend: state.objects.backend }, null);
  sendJson(response, 200, {}, { [VERSION_HEADER]: header });
}

/** Returns the set that a request names. Its scope follows from the token, so no request can name another app's. */
export function setOf(request: ServiceRequest, { isRestricted }: ApplyState): SetName {
  if (isRestricted) throw machinesOnlyError();
  const { token } = request;
  const name = pathParameter(request, "name", "the name");
  if (OBJECT_ID.test(name))
    return { scope: token?.scope === "app" ? token.app : ADMIN_SCOPE, name };
  throw new HttpProblem(400, "name: allowed: 1 to 128 letters, digits, . _ : -");
}

export function digestsIn(column: unknown): string[] {
  return String(column).split(" ").filter(Boolean);
}

export async function writeRecords(
  { replica }: ApplyState,
  statements: readonly Statement[],
): Promise<void> {
  if (await replica.publish(statements)) return;
  throw storeError("STORE_BUSY", "writes are paused while this host recovers; retry shortly");
}

/** Bounds the replicated rows of a customer, who can record objects that do not exist. */
async function assertWithinQuota(
  { app, hostnames_max: hostnames = 0, machines_max: machines = 0 }: AppGrant,
  rowIds: readonly string[],
  { replica }: ApplyState,
): Promise<void> {
  const max = Math.max(RECORDS_PER_OBJECT * (hostnames + machines), RECORDS_MIN);
  const params = [...rangeOfScope(app), JSON.stringify(rowIds)];
  const [[stored, added] = []] = await replica.store.select(COUNTS, params);
  if (Number(added) === 0 || Number(stored) + Number(added) <= max) return;
  const text = `the sets of the app ${app} would have more than ${max} objects together; prune them first`;
  throw new PatinaError("TOKEN_QUOTA", text);
}

/** A set has both the new and the old objects until it is pruned. */
const RECORDS_PER_OBJECT = 2;
const RECORDS_MIN = 1_000;
/** The store thread reads this many rows in a few milliseconds. */
const PAGE_ROWS = 2_000;
const PAGE = `SELECT id, name FROM patina_apps WHERE id > ? AND id < ? ORDER BY id LIMIT ${PAGE_ROWS}`;
const PUT = `INSERT INTO patina_apps (id, name, updated_at) VALUES (?, ?, ?)
  ON CONFLICT (id) DO UPDATE SET name = excluded.name WHERE name <> excluded.name`;
const COUNTS = `SELECT (SELECT count(*) FROM patina_apps WHERE id > ? AND id < ?),
  (SELECT count(*) FROM json_each(?) r WHERE NOT EXISTS (SELECT 1 FROM patina_apps a WHERE a.id = r.value))`;

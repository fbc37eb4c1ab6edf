/**
 * `DELETE /v1/sets/{name}/{kind}/{id}`, which deletes an object only if nothing but this set has it. It runs on the
 * object's owner, because only that host knows whether a source declares the object.
 */
import { type SetName, type SetObject, setRecordId } from "#model/rows/set-records.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { sendJson } from "#replica/api/server/api-request.ts";
import type { StoredObject } from "#replica/store/write/objects.ts";
import type { DryRun } from "#replica/store/write/write-conditions.ts";
import type { ServiceRequest } from "../../service.ts";
import { objectIdOf, type ObjectRequest } from "../../apps/objects/object-request.ts";
import { printAll } from "../../apps/objects/object-routes.ts";
import { objectRequestOf } from "../../apps/objects/service.ts";
import { contentDigestOf } from "./content-digest.ts";
import { readHolders } from "./object-holders.ts";
import type { PruneResult } from "./requests.ts";
import type { ApplyState } from "./service.ts";
import { digestsIn, setOf, writeRecords } from "./set-routes.ts";

interface Pruning extends ApplyState {
  readonly request: ObjectRequest;
  readonly set: SetName;
  readonly object: SetObject;
  readonly dryRun: DryRun | undefined;
}

export async function prune(
  received: ServiceRequest,
  kind: SetObject["kind"],
  state: ApplyState,
  dryRun?: DryRun,
): Promise<void> {
  const request = objectRequestOf(received, state.objects, dryRun);
  const set = setOf(received, state);
  const object = { kind, id: objectIdOf(request, kind) };
  const outcome = await deleteIfOwn({ ...state, request, set, object, dryRun });
  // The store removes the records of an object that it deletes.
  if (!dryRun && (outcome.result === "absent" || outcome.result === "released"))
    await writeRecords(state, [{ sql: DELETE_RECORD, params: [setRecordId(set, object)] }]);
  sendJson(request.response, 200, outcome, { [VERSION_HEADER]: versionHeader(request, null) });
}

async function deleteIfOwn(pruning: Pruning): Promise<PruneResult> {
  const { request, object, objects } = pruning;
  const { kind, id } = object;
  const { nodeId: self, expiredHosts } = objects.publisher;
  const stored = await request.backend.get(kind, id);
  if (stored === null) return { result: "absent" };
  const { nodeId: owner, updatedAtMs } = stored;
  const isOfApp = request.token?.scope === "app";
  if (owner !== self && (isOfApp || !expiredHosts.hasExpired(owner)))
    return { result: "kept", reason: `the host ${owner} owns it, which needs a cluster token` };
  const other = await findOtherWriter(pruning, stored);
  if (other !== null) return other;
  if (kind === "apps" && isOfApp)
    return { result: "released", reason: "only an admin token can delete an app" };
  if (kind === "apps" && (await hasRoutes(pruning)))
    return { result: "kept", reason: "its settings apply to hostnames or machines that remain" };
  const conditions = { expected: { updatedAtMs }, ...(owner !== self && { takeOverFrom: owner }) };
  const { existed } = await request.backend.remove(kind, id, conditions);
  return { result: existed ? "deleted" : "absent" };
}

/** Returns why the object does not belong to this set only, or null if it does. */
async function findOtherWriter(
  pruning: Pruning,
  stored: StoredObject<SetObject["kind"]>,
): Promise<PruneResult | null> {
  const { request, set, object } = pruning;
  const [holders] = await readHolders(pruning, object.kind, [stored]);
  const { source, records = [] } = holders ?? {};
  const own = records.find(({ scope, name }) => scope === set.scope && name === set.name);
  // The record may not have reached this host yet, so it is left alone.
  if (own === undefined)
    return { result: "kept", reason: "its owner has no record of it in this set" };
  const release = (reason: string) => ({ result: "released", reason }) as const;
  if (source !== undefined) return release(`the ${source} source declares it`);
  if (records.length > 1) return release("another set has it too");
  const digest = contentDigestOf(JSON.parse(await printAll(request, object.kind, [stored])));
  return digestsIn(own.column).includes(digest) ? null : release("another writer has changed it");
}

async function hasRoutes({ replica, object: { id }, dryRun }: Pruning): Promise<boolean> {
  const [[stored] = []] = await replica.store.select(ROUTE_COUNT, [id, id]);
  const { hostnames = 0, machines = 0 } = dryRun?.earlier ?? {};
  return Number(stored) + hostnames + machines > 0;
}

const DELETE_RECORD = "DELETE FROM patina_apps WHERE id = ?";
const ROUTE_COUNT = `SELECT (SELECT count(*) FROM patina_hostnames WHERE app_id = ?)
  + (SELECT count(*) FROM patina_machines WHERE app_id = ?)`;

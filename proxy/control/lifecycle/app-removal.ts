/**
 * Removes everything that belongs to an app.
 *
 * Hosts own different parts of an app, and their deletions reach an edge in any order. The app is therefore
 * suspended until every live edge has confirmed all of them. No progress is stored: a repeated removal
 * finds the remaining parts.
 *
 * Only the owner of a part knows whether a source declares it. The member that has received the request
 * therefore sends it to each owner, first as a dry run.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { deletionRowId, endOfDeletion, newDeletionId } from "#model/rows/app-deletions.ts";
import { approvalKeyOf, approvalRowId } from "#model/rows/approvals.ts";
import { parseGrant } from "#model/rows/grants.ts";
import { isFromKubernetes } from "#model/rows/kubernetes-ids.ts";
import { rangeOfScope } from "#model/rows/set-records.ts";
import { decodeSiteRecord, parseSiteRecordId, siteRecordId } from "#model/rows/site-records.ts";
import { isClusterToken } from "#replica/api/server/api-request.ts";
import { VERSION_HEADER } from "#replica/api/routes/wait-route.ts";
import type { Replica } from "#replica/replica.ts";
import { storeError } from "#replica/store/errors.ts";
import type { Statement } from "#replica/types.ts";
import type { TokenState } from "../apps/tokens/token-routes.ts";
import { EdgeWatch } from "../deploys/edge-watch.ts";
import { readGrantRows } from "../hosts/grants/grant-rows.ts";
import type { Grants } from "../hosts/grants/grants.ts";
import type { Members } from "../member-api.ts";
import type { ServiceRequest } from "../service.ts";
import type { TokenInfo } from "../token-info.ts";
import {
  type AppPart,
  assertUndeclared,
  certificateFateOf,
  declaredError,
  deleteParts,
  isHosted,
  listParts,
  type PartsContext,
} from "./app-parts.ts";
import type { AppRemoval } from "./operations.ts";
import { confirmWrites, resume, suspend, unconfirmedError } from "./suspensions.ts";

export interface Removal extends PartsContext {
  readonly request: ServiceRequest;
  readonly replica: Replica;
  readonly members: Members;
  readonly grants: Grants;
  readonly tokens: TokenState | null;
  /** Whether other regions have their own clusters. */
  readonly isRegional: boolean;
  /** Whether this host deletes the parts of the owners that it cannot call. */
  readonly takesOver: boolean;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** The result of the checks. `called` has the other hosts that will delete their own parts. */
interface Plan {
  readonly summary: AppRemoval;
  readonly parts: readonly AppPart[];
  readonly called: ReadonlySet<string>;
}

/** Serves the call of another member. Returns the names of this host's tokens for the app. */
export async function removeOwnParts(removal: Removal, isDryRun: boolean): Promise<string[]> {
  const own = (await listParts(removal)).filter(({ owner }) => owner === removal.members.self);
  assertUndeclared(removal, own);
  const tokens = hostTokensOf(removal);
  if (!isDryRun) await deleteParts(removal, own);
  return tokens;
}

/** Lists what a removal deletes, and changes nothing. Rejects if the removal cannot start. */
export async function planRemoval(removal: Removal): Promise<Plan> {
  const { app, members } = removal;
  if (isFromKubernetes({ id: app })) throw declaredError(app, ["Kubernetes"]);
  const parts = await listParts(removal);
  const owners = new Set(parts.flatMap((part) => (isHosted(part) ? [] : part.owner)));
  const tokens = [...(await removeOwnParts(removal, true)), ...clusterTokensOf(removal)];
  const called = new Set<string>();
  for (const owner of owners.difference(new Set([members.self]))) {
    const names = await checkOwner(removal, owner);
    if (names !== null) called.add(owner);
    tokens.push(...(names ?? []));
  }
  await assertNoSite(removal);
  const idsOf = (kind: AppPart["kind"]) =>
    parts.flatMap((one) => (one.kind === kind ? one.id : []));
  const byFate = { deleted: [] as string[], kept: [] as string[] };
  for (const hostname of idsOf("hostnames")) {
    const fate = await certificateFateOf(removal, hostname);
    if (fate !== null) byFate[fate].push(hostname);
  }
  const summary = {
    settings: idsOf("apps").length > 0,
    hostnames: idsOf("hostnames"),
    machines: idsOf("machines"),
    certificates: byFate.deleted,
    kept_certificates: byFate.kept,
    tokens,
    grants: (await grantsOf(removal)).map(({ key }) => `${key.kind}/${key.name}`),
    approvals: await approvedHostsOf(removal),
    warnings: describeLeftovers(removal, parts),
  };
  if (parts.length + tokens.length + summary.grants.length === 0)
    summary.warnings.push(`this cluster has no app, hostname or machine for the ID ${app}`);
  return { summary, parts, called };
}

export async function removeApp(removal: Removal): Promise<AppRemoval> {
  const { app, backend, replica, members, signal } = removal;
  const { summary, parts, called } = await planRemoval(removal);
  const wait = { signal, outcome: `the app ${app} is suspended for its removal` };
  const deletionId = newDeletionId(Date.now());
  // Tokens and grants go first, so that nothing publishes further parts.
  const warnings = [...summary.warnings, ...(await suspendAndRevoke(removal, deletionId))];
  await confirmWrites(backend, wait);
  await removeGrants(removal);
  const writers = [backend.actorId];
  const current = (await listParts(removal)).filter((part) => !isHosted(part));
  const byOwner = [...Map.groupBy(current, ({ owner }) => owner)];
  const rankOf = ([, owned]: [string, AppPart[]]) => Number(owned.at(-1)?.kind === "apps");
  // The app's row is last, so that its access rules apply if the operator resumes an interrupted removal.
  for (const [owner, owned] of byOwner.toSorted((one, other) => rankOf(one) - rankOf(other))) {
    if (called.has(owner)) writers.push(await deleteAt(removal, owner));
    else if (owner === members.self || removal.takesOver) await deleteParts(removal, owned);
  }
  const left = (await listParts(removal)).find((part) => !isHosted(part));
  if (left !== undefined)
    throw remainsError(app, `${left.owner} has published ${left.kind} ${left.id} meanwhile`);
  const outcome = `the app ${app} is deleted and still suspended`;
  for (const writer of writers) await confirmWrites(backend, { signal, outcome }, writer);
  await awaitLastRequests(removal, parts, outcome);
  // The history and requests of the removal itself must not belong to the next app with this ID either.
  const end = recordDeletion(app, endOfDeletion(deletionId, Date.now()));
  recordWrite(removal, await resume(replica, app, end));
  warnings.push(
    ...(await confirmWrites(backend, { signal, outcome: `the app ${app} is deleted` })),
  );
  return { ...summary, warnings };
}

/** Returns the owner's tokens for the app, or null if this host has to delete the owner's parts. */
async function checkOwner(removal: Removal, owner: string): Promise<string[] | null> {
  const { app, request, members, takesOver } = removal;
  const takeOver = "add --take-over (?take_over=true) if that host is gone";
  if (!isClusterToken(request.token)) {
    if (takesOver) return null;
    const text = `node ${owner || "(none)"} owns a part of the app ${app}, and this token is valid only on ${members.self}; use a cluster admin token, or ${takeOver}`;
    throw storeError("STORE_OWNER", text);
  }
  try {
    return (await callOwner(removal, owner, true)).tokens;
  } catch (error) {
    if (!(error instanceof PatinaError) || error.code === "APP_DECLARED") throw error;
    if (takesOver) return null;
    const text = `nothing was deleted, because ${owner} owns a part of the app ${app}: ${error.message}; try again, or ${takeOver}`;
    throw new PatinaError("APP_REMAINS", text, { cause: error });
  }
}

/** Makes an owner delete its parts, and waits for these deletions. Returns the owner's actor ID. */
async function deleteAt(removal: Removal, owner: string): Promise<string> {
  const { app, members, replica, signal } = removal;
  try {
    const { version } = await callOwner(removal, owner, false);
    const actorId = (await members.find(owner))?.actorId ?? "";
    signal.throwIfAborted();
    await replica.versions.wait({ actorId, version }, signal);
    return actorId;
  } catch (error) {
    throw remainsError(app, `the deletion on ${owner} has not finished: ${errorText(error)}`);
  }
}

async function callOwner(
  { app, request, members, timeoutMs }: Removal,
  owner: string,
  isDryRun: boolean,
) {
  const path = `/v1/apps/${encodeURIComponent(app)}/remove?dry_run=${isDryRun}`;
  const reply = await members.call(request, owner, { method: "POST", path, timeoutMs });
  const {
    tokens = [],
    error,
    code,
  } = reply.body as { tokens?: string[]; error?: string; code?: string };
  if (reply.status !== 200) {
    const text = error ?? `${owner} responded with ${reply.status}`;
    throw new PatinaError(code === "APP_DECLARED" ? code : "APP_REMAINS", text);
  }
  return { tokens, version: Number(String(reply.headers[VERSION_HEADER]).split(":")[1]) };
}

/** Finds the hosts that declare the app's site, although another host owns its parts. */
async function assertNoSite(removal: Removal): Promise<void> {
  const { app, members, takesOver } = removal;
  for (const [id, column] of await rowsBelow(removal, siteRecordId(app, ""))) {
    const host = parseSiteRecordId(String(id))?.host ?? "";
    if (!decodeSiteRecord(column)?.declared) continue;
    if (!takesOver || (await members.find(host))?.isUp === true)
      throw declaredError(app, [`a site in the watched directory of ${host}`]);
  }
}

/** Returns warnings about the hosts that may still accept a token. */
async function suspendAndRevoke(removal: Removal, deletionId: string): Promise<string[]> {
  const { app, replica, members, tokens } = removal;
  const start = recordDeletion(app, deletionId);
  recordWrite(removal, await suspend(replica, { app, node: members.self }, start));
  await tokens?.deletions?.revokeEnded([app]);
  const revocation = await tokens?.cluster?.revokeWhere(
    (token) => token.scope === "app" && token.app === app,
  );
  return (revocation?.unconfirmed ?? []).map(
    (host) => `${host} has not confirmed the revocation of the app's tokens`,
  );
}

function recordDeletion(app: string, id: string): Statement[] {
  return [
    { sql: RECORD_DELETION, params: [deletionRowId(app, id), BigInt(Date.now())] },
    // The next app with this ID must not be able to read the sets of this one's tokens.
    { sql: "DELETE FROM patina_apps WHERE id > ? AND id < ?", params: rangeOfScope(app) },
  ];
}

function recordWrite({ request: { token }, tokens }: Removal, version: number | null): void {
  if (token !== null && version !== null) tokens?.history?.recordWrite(token, version);
}

/** A grant that names other apps keeps them. */
async function removeGrants(removal: Removal): Promise<void> {
  const { app, grants } = removal;
  for (const { key, others, networks } of await grantsOf(removal))
    await grants.write(key, others.length === 0 ? null : { apps: others, networks });
  for (const host of await approvedHostsOf(removal))
    await grants.writeApproval({ app, host }, null);
}

/** An edge closes the app's connections a moment after it applies the suspension, which must last until then. */
async function awaitLastRequests(
  { backend, signal }: Removal,
  parts: readonly AppPart[],
  outcome: string,
): Promise<void> {
  const machines = parts.filter((part) => part.kind === "machines" && !isHosted(part));
  const watches = machines.map(({ id }) => new EdgeWatch(backend, { id, goal: "drained" }, signal));
  await Promise.all(watches.map(({ finished }) => finished));
  const unfinished = watches.find(({ facts }) => facts?.reason !== null);
  if (unfinished !== undefined) throw unconfirmedError(outcome, unfinished);
}

function describeLeftovers({ isRegional }: Removal, parts: readonly AppPart[]): string[] {
  const hosts = new Set(parts.filter(isHosted).map(({ owner }) => owner));
  const warnings = [...hosts].map(
    (host) =>
      `the restricted host ${host} loses its grant, but keeps its own copy of the machines; run "patina machines rm" there`,
  );
  if (isRegional)
    warnings.push(
      "this covers one region; repeat it in the app's other regions, and delete the certificates of the global cluster through the global API",
    );
  return warnings;
}

function hostTokensOf({ app, tokens }: Removal): string[] {
  return namesOfApp(tokens?.tokens?.list() ?? [], app);
}

function clusterTokensOf({ app, tokens }: Removal): string[] {
  return namesOfApp(tokens?.cluster?.list() ?? [], app);
}

function namesOfApp(tokens: readonly TokenInfo[], app: string): string[] {
  return tokens.flatMap((token) => (token.scope === "app" && token.app === app ? token.name : []));
}

async function grantsOf({ app, replica }: Removal) {
  return (await readGrantRows(replica)).flatMap(({ column, ...key }) => {
    const { apps = [], networks = [] } = parseGrant(column) ?? {};
    return apps.includes(app) ? { key, networks, others: apps.filter((one) => one !== app) } : [];
  });
}

async function approvedHostsOf(removal: Removal): Promise<string[]> {
  const rows = await rowsBelow(removal, approvalRowId({ app: removal.app, host: "" }));
  return rows.map(([id]) => approvalKeyOf(String(id)).host);
}

/** Returns the ID and the `name` of the hidden rows of `apps` that have a prefix. */
function rowsBelow({ replica }: Removal, prefix: string) {
  const sql = "SELECT id, name FROM patina_apps WHERE id > ? AND id < ?";
  return replica.query({ sql, params: [prefix, `${prefix}~`] });
}

function remainsError(app: string, reason: string): PatinaError {
  const text = `the app ${app} is suspended and partly deleted, because ${reason}; repeat the request`;
  return new PatinaError("APP_REMAINS", text);
}

const RECORD_DELETION = "INSERT INTO patina_apps (id, updated_at) VALUES (?, ?)";

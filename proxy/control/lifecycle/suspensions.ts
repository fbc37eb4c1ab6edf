/** Reads and writes the rows of `#model/rows/suspensions.ts`, and waits until the edges have applied a write. */
import { PatinaError } from "#base/errors.ts";
import { SUSPENSION_COLUMN, suspensionRowId } from "#model/rows/suspensions.ts";
import type { Replica } from "#replica/replica.ts";
import type { Statement } from "#replica/types.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import { EdgeWatch } from "../deploys/edge-watch.ts";

type SuspensionReplica = Pick<Replica, "store" | "stamp" | "committed">;

export async function isSuspended({ store }: SuspensionReplica, app: string): Promise<boolean> {
  return (await store.select(`SELECT 1 ${OF_APP} LIMIT 1`, rangeOf(app))).length > 0;
}

/**
 * Suspends an app in one transaction with the statements in `more`. The row is always inserted again, so that
 * it also survives a resumption that this host has yet to receive.
 */
export function suspend(
  replica: SuspensionReplica,
  { app, node }: { readonly app: string; readonly node: string },
  more: readonly Statement[] = [],
): Promise<number | null> {
  const id = suspensionRowId(app, node);
  return write(replica, [
    { sql: "DELETE FROM patina_apps WHERE id = ?", params: [id] },
    { sql: INSERT, params: [id, node, SUSPENSION_COLUMN, BigInt(Date.now())] },
    ...more,
  ]);
}

/**
 * Ends the suspensions that this host has received, in one transaction with the statements in `more`. Returns the
 * new version, or null if nothing has changed.
 */
export function resume(
  replica: SuspensionReplica,
  app: string,
  more: readonly Statement[] = [],
): Promise<number | null> {
  return write(replica, [{ sql: `DELETE ${OF_APP}`, params: rangeOf(app) }, ...more]);
}

/**
 * Waits until every live edge routes by a writer's versions, and has saved them for its standby process. The
 * writer defaults to this host. Returns warnings, or rejects with `EDGES_UNCONFIRMED` after `signal` aborts.
 */
export async function confirmWrites(
  backend: ObjectBackend,
  { signal, outcome }: { readonly signal: AbortSignal; readonly outcome: string },
  actorId = backend.actorId,
): Promise<string[]> {
  const id = `${actorId}:${backend.versions.head(actorId)}`;
  const watch = new EdgeWatch(backend, { id, goal: "applied" }, signal);
  await watch.finished;
  if (watch.facts?.reason !== null) throw unconfirmedError(outcome, watch);
  return watch.edges.flatMap(({ node, state, isUnsaved }) => {
    if (state === "down") return `edge ${node} is down or unreachable, and has not confirmed it`;
    if (!isUnsaved) return [];
    return `edge ${node} has not saved its routing table yet, so its standby process may lack the change`;
  });
}

export function unconfirmedError(outcome: string, { facts }: EdgeWatch): PatinaError {
  const reason = facts?.reason ?? "the timeout was too short";
  const text = `${outcome}, but not every edge has confirmed it: ${reason}; repeat the request`;
  return new PatinaError("EDGES_UNCONFIRMED", text);
}

async function write(replica: SuspensionReplica, statements: Statement[]): Promise<number | null> {
  const { commit } = await replica.store.transact(statements, replica.stamp());
  if (commit) replica.committed(commit);
  return commit?.version ?? null;
}

/** `0` is the character after the slash. */
function rangeOf(app: string): [string, string] {
  const prefix = suspensionRowId(app, "");
  return [prefix, `${prefix.slice(0, -1)}0`];
}

const OF_APP = "FROM patina_apps WHERE id > ? AND id < ?";
const INSERT = "INSERT INTO patina_apps (id, node_id, settings, updated_at) VALUES (?, ?, ?, ?)";

/**
 * `patina quarantine`: manages the changes that an edge excludes from its routing table, and the
 * changesets that a replica excludes from its database.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { readQuarantine } from "#proxy/table-builder/quarantine/quarantine-file.ts";
import { listing } from "#proxy/table-builder/quarantine/quarantine-store.ts";
import { isNotRunning } from "#replica/admin/admin-client.ts";
import type {
  BlamedChangeset,
  ChangeName,
  Hold,
  OriginHold,
} from "#routing/quarantine/quarantine.ts";
import { loadConfig, stateFolderOf } from "../../config/config-file.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { configFileOf, type GlobalOptions } from "../client/targets.ts";
import { formatListing } from "../../terminal/listing.ts";
import { adminRequest } from "../admin.ts";

type Options = GlobalOptions & { readonly json?: boolean };

interface Listing {
  readonly holds: readonly Hold[];
  readonly origins: readonly OriginHold[];
  readonly changesets: readonly BlamedChangeset[];
}

/** Lists everything in quarantine. Reads the quarantine file if the edge is not running. */
export async function list(options: Options): Promise<void> {
  const { holds, origins, changesets } = (await sendAction("list", "", options).catch(
    (error: unknown) => fromFile(error, options),
  )) as Listing;
  if (options.json === true) return printJson({ holds, origins, changesets });
  if (holds.length + origins.length + changesets.length === 0) {
    remark("nothing is in quarantine");
    return;
  }
  const rows = holds.map(({ id, change, isDown, expiresMs, stalls }) => [
    id,
    isDown ? "in force" : "held",
    `${change.table} ${change.key}`,
    appText(change),
    versionText(change),
    `${stalls} ${stalls === 1 ? "stall" : "stalls"}`,
    untilText(expiresMs),
  ]);
  const others = origins.map(({ id, actorId, expiresMs }) => [
    id,
    "held",
    "all rows",
    "",
    `from ${actorId}`,
    "",
    untilText(expiresMs),
  ]);
  const raw = changesets.map(({ id, table, version, actorId, stalls, expiresMs }) => [
    id,
    "not merged",
    table === "" ? "a changeset" : `a changeset of ${table}`,
    "",
    `version ${version} from ${actorId}`,
    `${stalls} stalls`,
    untilText(expiresMs),
  ]);
  print(formatListing([...rows, ...others, ...raw]));
}

/** Runs an action on one quarantine entry and prints the result as JSON. */
export async function runAction(
  action: "show" | "release" | "drop",
  id: string,
  options: Options,
): Promise<void> {
  const value = await sendAction(action, id, options);
  const problem = (value as { readonly problem?: string }).problem;
  if (problem !== undefined) throw new PatinaError("ADMIN_REFUSED", problem);
  printJson(value);
}

/** Makes a quarantine entry permanent, after asking for confirmation. */
export async function drop(
  id: string,
  options: Options & { readonly yes?: boolean },
): Promise<void> {
  const place = id.startsWith("s") ? "database" : "routing table";
  const plan =
    `this permanently excludes ${id} from the ${place}; a newer version of the same row will` +
    " still be applied";
  await confirm(plan, options);
  await runAction("drop", id, options);
}

function sendAction(action: string, id: string, options: Options): Promise<unknown> {
  return adminRequest({ Edge: { Quarantine: { action, id } } }, options);
}

function fromFile(error: unknown, options: Options): unknown {
  if (!isNotRunning(error)) throw error;
  const file = configFileOf(options);
  const { config } = loadConfig({ file, environment: process.env, mode: "agent" });
  remark("the edge is not running; showing the entries that it will load at the next startup");
  const state = readQuarantine(stateFolderOf(config), (path, thrown) => {
    throw usageError(`${path}: cannot be read: ${errorText(thrown)}`);
  });
  return listing(state);
}

function appText({ app }: ChangeName): string {
  return app === "" ? "" : `app ${app}`;
}

function versionText({ version, actorId }: ChangeName): string {
  return `version ${version} from ${actorId === "" ? "an unknown actor" : actorId}`;
}

function untilText(expiresMs: number | null): string {
  return expiresMs === null ? "dropped" : `until ${new Date(expiresMs).toISOString()}`;
}

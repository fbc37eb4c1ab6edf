/** `patina status`: prints a human-readable summary of a replica's state. */
import { PatinaError } from "#base/errors.ts";
import { CONDITIONS } from "#model/conditions/declarations.ts";
import { callApi, requireSuccess } from "../client/api-client.ts";
import { isNotRunning } from "#replica/admin/admin-client.ts";
import { STANDALONE_ADDRESS } from "#replica/types.ts";
import { readStartup, type Startup } from "#watchdog/supervisor/startup-file.ts";
import { print, printJson } from "../../terminal/output.ts";
import {
  apiTarget,
  configFileOf,
  configWarningsAbout,
  gossipTarget,
  hasGlobalReplica,
  stateFolderTarget,
  type GlobalOptions,
} from "../client/targets.ts";
import { OwnRemoval, REMOVED_TEXT } from "#proxy/removals/own-removal.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { adminRequest } from "../admin.ts";
import { collectionText, removedText } from "../recovery/collection-status.ts";
import { goneHostsText } from "./gone-hosts.ts";
import { conditionLines, problemLines, warningLines } from "./problem-lines.ts";
import { replicaLines } from "./replica-lines.ts";
import { restrictedText, uplinkText } from "./restricted-lines.ts";
import { outdatedLines, supervisorStatus, versionText } from "./build-status.ts";
import { progressText } from "#replica/snapshots/snapshot-progress.ts";
import type { Status } from "./status-reply.ts";
import { throwWithStartObstacles } from "./start-obstacles.ts";
import { unappliedConfig } from "./unapplied-config.ts";
import { installationFor } from "../../config/system-host.ts";

/** Prints a summary, or with `json` the raw status. Includes the global replica if the edge has one. */
export async function status(options: GlobalOptions & { readonly json?: boolean }): Promise<void> {
  const stateFolder = stateFolderTarget(options);
  const startup = (stateFolder === null ? null : readStartup(stateFolder)) ?? undefined;
  const value = (await adminRequest("Status", options).catch((error: unknown) => {
    if (startup === undefined || !isNotRunning(error))
      return throwWithStartObstacles(error, options);
    const text = `the replica is not up yet; ${startupText(startup)}`;
    throw new PatinaError("ADMIN_UNREACHABLE", text, { cause: error });
  })) as Status;
  const globalOptions = { config: configFileOf(options), global: true };
  const global = hasGlobalReplica(options) ? await statusOrProblem(globalOptions) : undefined;
  const removed = stateFolder === null ? null : isRemoved(stateFolder, options);
  // The replica receives only the number of seconds, so the unit is checked in the config file.
  const warnings = configWarningsAbout("replica.tombstone_retention_secs", options);
  const supervisor = stateFolder === null ? null : supervisorStatus(stateFolder);
  const unapplied = supervisor && stateFolder !== null ? unappliedConfig(stateFolder) : null;
  if (unapplied !== null) warnings.push(unapplied.text);
  if (options.json === true)
    return printJson({ ...value, removed, global, startup, supervisor, warnings });
  // `patina tls renew` can learn of the removal before the running process does.
  const isRemovalListed = value.conditions.some(({ code }) => code === "own-host-removed");
  const { label, remedy } = CONDITIONS["own-host-removed"];
  if (removed === true && !isRemovalListed)
    print(conditionLines([{ label, message: REMOVED_TEXT, remedy }]));
  if (startup !== undefined) print(`STARTING ${startupText(startup)}`);
  const installation = installationFor(configFileOf(options));
  print([
    ...(await statusText(value, options)),
    versionText(value.build),
    ...outdatedLines(supervisor, { activeNode: value.build.node, installation }),
    ...warningLines(warnings),
  ]);
  if (global === undefined) return;
  const lines =
    "problem" in global
      ? [`DOWN     ${global.problem}`]
      : await statusText({ ...global, quarantine: {}, http3: null }, globalOptions);
  print(["", "global cluster", ...lines]);
}

/** Returns whether this host has been removed from its cluster, or null if that is unknown. */
function isRemoved(stateFolder: string, options: GlobalOptions): boolean | null {
  const { tls } = gossipTarget(options);
  if (tls === undefined) return false;
  try {
    return new OwnRemoval(stateFolder, tls.cert_file).isRemoved(new RemovalStore(stateFolder).keys);
  } catch (error) {
    // This user may be unable to read the certificate. The rest of the status is still useful.
    if (error instanceof Error) return null;
    throw error;
  }
}

function startupText({ pid, text, elapsedMs }: Startup): string {
  return `process ${pid} after ${Math.round(elapsedMs / 1000)} s: ${text}`;
}

/** The region keeps serving without the global replica, so its absence does not fail the command. */
async function statusOrProblem(
  options: GlobalOptions,
): Promise<Status | { readonly problem: string }> {
  try {
    return (await adminRequest("Status", options)) as Status;
  } catch (error) {
    if (error instanceof PatinaError) return { problem: error.message };
    throw error;
  }
}

async function statusText(value: Status, options: GlobalOptions): Promise<string[]> {
  return summary(value, value.store ? await nodeNames(options) : new Map());
}

/**
 * Returns the members' node names and regions by actor ID. The map is empty if the API is
 * unavailable.
 */
async function nodeNames(options: GlobalOptions): Promise<ReadonlyMap<string, string>> {
  try {
    const call = {
      method: "POST",
      path: `/v1/queries?timeout=${NAMES_SECONDS_MAX}`,
      body: NAMES,
    } as const;
    const lines = (await requireSuccess(await callApi(apiTarget(options), call))).split("\n");
    const rows = lines.flatMap((line): (readonly [string, string, string])[] => {
      const { row } = JSON.parse(line || "{}") as { row?: [number, [string, string, string]] };
      return row === undefined ? [] : [row[1]];
    });
    return new Map(rows.map(([id, name, region]) => [id, region ? `${name} (${region})` : name]));
  } catch (error) {
    if (error instanceof PatinaError) return new Map();
    throw error;
  }
}

const NAMES = "SELECT lower(actor_id), id, region FROM patina_nodes";
/** Timeout of the node name query, so that a busy replica does not delay the status. */
const NAMES_SECONDS_MAX = 2;

/** Returns no line if the edge has not responded, or if a condition explains why HTTP/3 is unavailable. */
function http3Text(http3: Status["http3"]): string[] {
  if (http3?.state === undefined || http3.state === "unavailable") return [];
  if (http3.state === "serving") {
    return [`http3    serving on ${http3.threads} ${http3.threads === 1 ? "thread" : "threads"}`];
  }
  return [`http3    ${http3.state === "off" ? "off (proxy.http3 is false)" : "starting"}`];
}

function completenessText(completeness: Status["completeness"]): string[] {
  if (completeness?.state === "unconfirmed")
    return [
      "sync     no peer has confirmed this database since the start; if none will return, run: patina sync accept-loss",
    ];
  return [];
}

function summary(value: Status, nameById: ReadonlyMap<string, string>): string[] {
  const { actor, gossip, incarnation, members, needs, store, conditions } = value;
  // The condition `rows-unresolved` names the differing rows.
  const collection = value.collection && {
    ...value.collection,
    unresolved: 0,
  };
  const unknown = value.completeness?.state === "incomplete" ? "the cluster's data" : "nothing";
  const missing = needs === 0 ? unknown : `${needs} versions`;
  const needed = value.snapshot ? `a snapshot: ${progressText(value.snapshot)}` : missing;
  const up = members.filter(({ state }) => state === "alive").length;
  const lines = [
    `actor    ${actor}  incarnation ${incarnation}`,
    `gossip   ${gossip === STANDALONE_ADDRESS ? "off (standalone)" : gossip}`,
    ...(value.quic ? [`quic     ${value.quic}`] : []),
    `store    ${store ? `local version ${store.dbVersion}, ${store.queued} requests waiting` : "not responding"}`,
    ...uplinkText(value.uplink),
    ...http3Text(value.http3),
    ...completenessText(value.completeness),
    ...(value.quarantine?.problem === undefined ? [] : [`EDGE     ${value.quarantine.problem}`]),
    ...conditionLines(conditions),
    ...problemLines(value.problems),
    ...(collection === undefined ? [] : collectionText(collection, nameById)),
    ...(conditions.some(({ code }) => code === "rows-removed") ? [] : removedText(store?.removed)),
    `needs    ${needed}`,
    `members  ${members.length}, ${up} alive`,
  ];
  return [
    ...lines,
    ...replicaLines(value, nameById),
    ...restrictedText(value),
    ...goneHostsText(value.goneHosts),
  ];
}

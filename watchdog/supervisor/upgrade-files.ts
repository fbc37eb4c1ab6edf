/**
 * The files in the state directory that an upgrade uses: the config for the next edge process, and
 * the report on the last upgrade.
 */
import { readFile, rename, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import { objectWith, readStateFileSync } from "#base/state-file.ts";
import type { UpgradeFailure, UpgradeRefusal } from "../core/upgrade.ts";
import { type SupervisorConfig, parseSupervisorConfig } from "./supervisor-config.ts";

export interface UpgradeReport {
  /**
   * The `upgradeId` of the requested config, or null if the upgrade was triggered only by a signal.
   */
  readonly id: string | null;
  readonly outcome: "done" | "rolledBack" | "refused";
  /** Explanation for the operator. */
  readonly reason: string;
  /** PID of the edge process that is serving. */
  readonly pid: number;
  /** ISO 8601, UTC. */
  readonly time: string;
}

/** An effective config with its path. */
export interface EdgeConfig {
  readonly config: SupervisorConfig;
  readonly path: string;
}

/**
 * Reason why a config cannot be used for an upgrade. `id` is its `upgradeId`, if that could be
 * read.
 */
interface ClaimFailure {
  readonly reason: string;
  readonly id: string | undefined;
}

/** Returns the path of the config that is staged for an upgrade, next to the active config. */
export function nextConfigFile(configPath: string): string {
  return join(dirname(configPath), "effective-config.next.json");
}

/** Returns the path that the staged config has while the supervisor is running its upgrade. */
export function candidateConfigFile(configPath: string): string {
  return join(dirname(configPath), "effective-config.candidate.json");
}

/** Returns the path of the report on the last upgrade. */
function upgradeReportFile(stateFolder: string): string {
  return join(stateFolder, "upgrade.json");
}

/**
 * Reads the staged config and renames it, so that a later upgrade request cannot overwrite it.
 * Returns the active config if none is staged. The staged file is deleted if it is unusable or
 * `isKept` is false.
 */
export async function claimNextConfig(
  inForce: EdgeConfig,
  { isKept }: { readonly isKept: boolean },
): Promise<Result<EdgeConfig, ClaimFailure>> {
  const waiting = nextConfigFile(inForce.path);
  const path = isKept ? candidateConfigFile(inForce.path) : waiting;
  let text: string;
  try {
    if (isKept) await rename(waiting, path);
    text = await readFile(path, "utf8");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") {
      return failure({ reason: errorText(error), id: undefined });
    }
    return success(inForce);
  }
  const config = parseSupervisorConfig(text, path);
  const isSame =
    config.ok && JSON.stringify(config.value.listen) === JSON.stringify(inForce.config.listen);
  if (!isKept || !isSame) await rm(path, { force: true });
  if (!config.ok) return failure({ reason: config.error, id: undefined });
  if (isSame) return success({ config: config.value, path });
  return failure({ reason: LISTENERS_CHANGED, id: config.value.upgradeId });
}

/** Makes the config of an upgrade's new process the active config. */
export async function takeNextConfig(next: EdgeConfig, inForcePath: string): Promise<EdgeConfig> {
  if (next.path !== inForcePath) await rename(next.path, inForcePath);
  return { config: next.config, path: inForcePath };
}

/** Deletes the config of an upgrade's new process that did not become active. */
export async function dropNextConfig(next: EdgeConfig, inForcePath: string): Promise<void> {
  if (next.path !== inForcePath) await rm(next.path, { force: true });
}

/** Returns the operator's message for a failed upgrade. */
export function failureText({ step, cause, code, signal }: UpgradeFailure): string {
  const what = {
    starting: "before it had loaded its routing table",
    handingOver: "while the old process was handing over",
    takingOver: "while it was taking over the database and the ports",
  }[step];
  const how = {
    exited: `exited (${signal ?? `exit code ${code}`})`,
    tooLate: "timed out and was killed",
    edgeLost: "timed out and was killed",
  }[cause];
  const after =
    cause === "edgeLost"
      ? "the old process exited too and is being restarted"
      : "the old process keeps serving";
  return `the new process ${how} ${what}; ${after}`;
}

/** Returns the operator's message for a rejected upgrade. */
export function rejectionText(reason: UpgradeRefusal): string {
  return {
    underWay: "another upgrade is in progress",
    draining:
      "too many processes of earlier upgrades are still draining; retry when one has exited",
    edgeNotReady: "the edge is not ready; it will use the new build the next time it starts",
    stopping: "the supervisor is shutting down",
  }[reason];
}

/** Writes the upgrade report atomically. */
export async function writeUpgradeReport(
  stateFolder: string,
  report: UpgradeReport,
): Promise<void> {
  const file = upgradeReportFile(stateFolder);
  await writeAtomically(file, `${JSON.stringify(report)}\n`, { durable: false });
}

/** Returns the report on the last upgrade, or null if there is none. */
export function readUpgradeReport(stateFolder: string): UpgradeReport | null {
  const schema = objectWith<UpgradeReport>({ outcome: "string", reason: "string", pid: "number" });
  // The file is not synced, so a power failure can truncate it. The next upgrade replaces it.
  return readStateFileSync(upgradeReportFile(stateFolder), schema, { onDamage: "ignore" });
}

const LISTENERS_CHANGED =
  "the new config changes a listen address or the number of threads; changing proxy.http," +
  " proxy.tls.addr, the addresses in proxy.tcp, api.addr or proxy.threads requires a restart";

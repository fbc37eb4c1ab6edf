/** Reports which builds the processes of a host run, and how to replace those that are outdated. */
import type { Build } from "#base/running-build.ts";
import { type Installation, phrasesOf } from "#model/conditions/remedies.ts";
import { recordedBuild, runningSupervisor } from "#watchdog/supervisor/state-folder.ts";
import { installedBuild } from "#watchdog/supervisor/supervisor-build.ts";
import { isVersionAtLeast } from "#scripts/setup/paths.js";
import { type HostProcess, listHostProcesses } from "./host-processes.ts";

export interface SupervisorStatus {
  readonly pid: number;
  /** Null if the record of its build is missing. */
  readonly version: string | null;
  readonly isOutdated: boolean;
  /** The supervisor and the processes that it has started. */
  readonly processes: readonly HostProcess[];
}

/** Returns null if no supervisor owns the state directory, or if this user cannot read its files. */
export function supervisorStatus(stateFolder: string): SupervisorStatus | null {
  try {
    const pid = runningSupervisor(stateFolder);
    if (pid === null) return null;
    const running = recordedBuild(stateFolder, pid);
    const installed = installedBuild();
    const isOutdated = running?.version !== installed.version || running.hash !== installed.hash;
    const processes = listHostProcesses(pid);
    return { pid, version: running?.version ?? null, isOutdated, processes };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EACCES") return null;
    throw error;
  }
}

/** Returns the line with the versions of the edge or agent process. */
export function versionText(build: Build): string {
  return `version  Patina ${build.version}, Node ${build.node}, OpenSSL ${build.openssl}`;
}

/**
 * Returns a line for a supervisor of another build, and for each process that runs an older Node than this
 * command or the active process.
 */
export function outdatedLines(
  supervisor: SupervisorStatus | null,
  { activeNode, installation }: { activeNode: string; installation: Installation },
): string[] {
  if (supervisor === null) return [];
  const { restart } = phrasesOf(installation);
  const isUpgraded = isVersionAtLeast(activeNode, process.versions.node);
  const newest = isUpgraded ? activeNode : process.versions.node;
  const children = supervisor.processes.flatMap((one) => {
    const problem = one.role === "supervisor" ? null : oldNodeText(one, newest);
    if (problem === null) return [];
    const name = `${one.role === "relay" ? "relay" : "edge or agent process"} (pid ${one.pid})`;
    return isUpgraded
      ? `a previous ${name} ${problem} until it exits; to stop it sooner, ${restart}`
      : `the ${name} ${problem}; run \`patina upgrade\``;
  });
  const problem = supervisorNodeText(supervisor, newest) ?? otherBuildText(supervisor);
  const own = problem === null ? [] : [supervisorText(supervisor, problem, installation)];
  const lines = [...own, ...children].map((text) => `OUTDATED ${text}`);
  return [...lines, ...unknownLines(supervisor)];
}

/** Returns a warning if the supervisor runs an older Node than this command. */
export function oldSupervisorWarnings(stateFolder: string, installation: Installation): string[] {
  const supervisor = supervisorStatus(stateFolder);
  if (supervisor === null) return [];
  const problem = supervisorNodeText(supervisor, process.versions.node);
  return problem === null ? [] : [supervisorText(supervisor, problem, installation)];
}

/** Without this line, a user who cannot inspect the processes would conclude that none is outdated. */
function unknownLines({ processes }: SupervisorStatus): string[] {
  const pids = processes.filter(({ node }) => node === null).map(({ pid }) => pid);
  if (pids.length === 0) return [];
  return [
    `UNKNOWN  this user cannot check the Node of the host's processes (pid ${pids.join(", ")});` +
      " run this command as root",
  ];
}

function supervisorText(
  { pid }: SupervisorStatus,
  problem: string,
  installation: Installation,
): string {
  const { restart } = phrasesOf(installation);
  return `the supervisor (pid ${pid}) ${problem}, and patina upgrade cannot replace it; ${restart}`;
}

function supervisorNodeText({ processes }: SupervisorStatus, newest: string): string | null {
  const own = processes.find(({ role }) => role === "supervisor");
  return own === undefined ? null : oldNodeText(own, newest);
}

function otherBuildText({ isOutdated, version }: SupervisorStatus): string | null {
  return isOutdated ? `is from a different build (${version ?? "unknown"})` : null;
}

function oldNodeText({ node }: HostProcess, newest: string): string | null {
  if (node === null || isVersionAtLeast(node, newest)) return null;
  return `runs Node ${node} instead of ${newest}`;
}

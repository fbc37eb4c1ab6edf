/** Checks for `patina status` whether the running supervisor is from this build. */
import { type Installation, phrasesOf } from "#model/conditions/remedies.ts";
import { recordedBuild, runningSupervisor } from "../../../watchdog/supervisor/state-folder.ts";
import { installedBuild } from "../../../watchdog/supervisor/supervisor-build.ts";

export interface SupervisorStatus {
  readonly pid: number;
  /** Null if the supervisor is from a release that does not record its version. */
  readonly version: string | null;
  readonly isOutdated: boolean;
}

/** Returns null if no supervisor owns the state directory, or if this user cannot read its files. */
export function supervisorStatus(stateFolder: string): SupervisorStatus | null {
  try {
    const pid = runningSupervisor(stateFolder);
    if (pid === null) return null;
    const [running, installed] = [recordedBuild(stateFolder, pid), installedBuild()];
    const isOutdated = running?.version !== installed.version || running.hash !== installed.hash;
    return { pid, version: running?.version ?? null, isOutdated };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EACCES") return null;
    throw error;
  }
}

/** Returns a warning line if the supervisor is outdated. */
export function supervisorText(
  supervisor: SupervisorStatus | null,
  installation: Installation,
): string[] {
  if (supervisor?.isOutdated !== true) return [];
  const { pid, version } = supervisor;
  const build = version === null ? "an earlier release" : `a different build (${version})`;
  return [
    `OUTDATED the supervisor (pid ${pid}) is from ${build}, and patina upgrade cannot replace it;` +
      ` ${phrasesOf(installation).restart}`,
  ];
}

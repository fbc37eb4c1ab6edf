/** Declares what the problems service needs from the services in `hosts`, which is a higher layer. */
import type { Problem } from "../../problem.ts";
import type { ServiceRole } from "../../service.ts";

interface GrantWarnings {
  readonly grants: { onWarning: (message: string | null) => void };
}

/** A restricted host's connection to a member. It forwards the host's problems, and reports its own. */
interface ProblemUplink {
  readonly status: {
    readonly outage: string | null;
    subscribe(listener: (problems: readonly Problem[]) => void): void;
  };
  setProblems(source: string, problems: readonly Problem[]): void;
}

export const GRANT_WARNINGS_ROLE: ServiceRole<GrantWarnings> = { name: "grants" };
export const PROBLEM_UPLINK_ROLE: ServiceRole<ProblemUplink> = { name: "uplink" };

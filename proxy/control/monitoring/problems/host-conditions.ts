/** Lists this host's conditions, and converts them to problems for other hosts and the dashboard. */
import { existsSync, readFileSync } from "node:fs";
import { type ConditionView, conditionViews } from "#model/conditions/condition-views.ts";
import { firstItems } from "#model/conditions/conditions.ts";
import { CONDITIONS } from "#model/conditions/declarations.ts";
import { installationOf } from "#model/conditions/remedies.ts";
import { processConditions } from "#watchdog/process-conditions.ts";
import type { Problem } from "../../problem.ts";

/** It is detected at startup, because the list must be readable while the disk is stalled. */
const INSTALLATION = installationOf({
  cgroup: existsSync("/proc/self/cgroup") ? readFileSync("/proc/self/cgroup", "utf8") : "",
  env: process.env,
  isContainer: existsSync("/.dockerenv") || existsSync("/run/.containerenv"),
});

export function hostConditions(): ConditionView[] {
  return conditionViews(processConditions(), INSTALLATION);
}

export function conditionProblem(view: ConditionView, node: string): Problem {
  const { code, cluster, subject, message, remedy } = view;
  const { kind, isShared, isAppFault, subject: field } = CONDITIONS[code];
  const common = {
    kind,
    severity: view.severity === "warning" || isAppFault ? "warning" : "critical",
    code,
    remedy,
    ...(field === "app" && { app: subject }),
  } as const;
  if (isShared) return { ...common, subject, message };
  const place = cluster === "global" ? `${node} (global cluster)` : node;
  return { ...common, subject: node, message: `On ${place}: ${message}` };
}

/** Replaces a condition that many hosts report with one problem, because a broken app fails on every edge. */
export function groupByCondition(problems: readonly Problem[]): Problem[] {
  const groups = Map.groupBy(problems, (one) =>
    one.code === undefined ? one : `${one.code} ${one.app ?? ""}`,
  );
  return [...groups.values()].flatMap((group) => {
    const [first] = group;
    const [, ...others] = new Set(group.map(({ subject }) => subject));
    if (first === undefined || others.length < SEPARATE_HOSTS_MAX) return group;
    return { ...first, message: `${first.message} (likewise ${firstItems(others)})` };
  });
}

const SEPARATE_HOSTS_MAX = 3;

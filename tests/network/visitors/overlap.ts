/** Decides which steps can run in one round. A round never takes both edges away, because no promise would apply. */
import { EDGES, hasAliasRole, isEdge } from "./layout.ts";
import type { AppStep, HostStep } from "./steps.ts";

export function canOverlap(one: AppStep | HostStep, other: AppStep | HostStep): boolean {
  // A host that has no address for a while cannot take part in any other step.
  if (one.kind === "relocate" || other.kind === "relocate") return false;
  return partsOf(one).every((part) => partsOf(other).every((peer) => areCompatible(part, peer)));
}

/** Returns a step, together with the fault that it includes. The old disk affects no other step. */
function partsOf(step: AppStep | HostStep): (AppStep | HostStep)[] {
  if (step.kind === "conflict")
    return [step, { kind: "interrupt", host: step.other, durationMs: 0 }];
  if (step.kind === "restart-deploy")
    return [step, { kind: "stop", host: step.restarted, durationMs: 0 }];
  return step.kind === "old-disk" ? [] : [step];
}

function areCompatible(one: AppStep | HostStep, other: AppStep | HostStep): boolean {
  if ("app" in one && "app" in other) {
    const isAliasShared = hasAliasRole(one.app) && hasAliasRole(other.app);
    return one.app !== other.app && !isAliasShared;
  }
  if ("app" in one) return !prevents(other as HostStep, one);
  if ("app" in other) return !prevents(one, other);
  if (one.host === other.host || (isEdge(one.host) && isEdge(other.host))) return false;
  // The lab repairs all lines together, and a wiped host needs its peers.
  return !(isLineFault(one) && isLineFault(other)) && one.kind !== "wipe" && other.kind !== "wipe";
}

/** Returns whether a fault takes away something that an operator needs for a step. */
function prevents(fault: HostStep, step: AppStep): boolean {
  if (step.kind === "add-host") return fault.host === EDGES[0];
  if (isLineFault(fault)) return false;
  if (step.kind === "move") return fault.host === step.to;
  return fault.host === step.host && (KINDS_WITH_API.includes(step.kind) || fault.kind === "wipe");
}

function isLineFault({ kind }: HostStep): boolean {
  return kind === "interrupt" || kind === "throttle";
}

const KINDS_WITH_API: readonly AppStep["kind"][] = [
  "deploy",
  "restart-deploy",
  "drain",
  "conflict",
];

/** Carries out the plan of `patina apply`. A dry run takes the same steps in the same order. */
import { errorCode, type PatinaError } from "#base/errors.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import type { DeployLimits } from "../deploy.ts";
import { awaitReplacement, confirm, handOver, probe, rehearse } from "./applied-handovers.ts";
import type { Handover } from "./applied-sites.ts";
import { inBatches } from "./batches.ts";
import { ObjectWriter } from "./object-writer.ts";
import type { Declared } from "./declared-object.ts";
import type { Plan } from "./plan.ts";
import type { Report } from "./report.ts";
import { machinesOf } from "./stored-objects.ts";

export interface Run {
  readonly api: ApiOptions;
  readonly plan: Plan;
  readonly report: Report;
  readonly limits: DeployLimits;
  readonly isDryRun: boolean;
}

/** Rejections of a dry run are recorded in the report. Those of a real run are thrown. */
export async function runSteps(run: Run): Promise<void> {
  const { plan, limits, isDryRun } = run;
  const { objects, handovers, pruned, dropped, set } = plan;
  const writer = new ObjectWriter(run);
  const removeOld = async ({ old, retired }: Handover): Promise<void> => {
    await writer.removeMachines(old);
    await removeInOrder(machinesOf(retired), writer, plan);
  };
  // A host without dry runs has no probes either.
  if (!isDryRun && plan.stored.hasDryRuns) await probeBeforeWrites(run);
  await writer.patchSet(set?.patchesBefore() ?? []);
  const { early = [], late = [] } = Object.groupBy(
    [...pruned, ...machinesOf([...dropped])],
    removalPhaseOf(plan),
  );
  await removeInOrder(early, writer, plan);
  const { evicting = [], gradual = [] } = Object.groupBy(handovers, ({ order }) =>
    order === "evict" ? "evicting" : "gradual",
  );
  await forEachApp(evicting, removeOld);
  const { first = [], last = [] } = Object.groupBy(objects, phaseOf(gradual, plan));
  await writer.put(first);
  await forEachApp(gradual, async (one) => {
    const isDone = !isDryRun && (await handOver(one, limits));
    if (isDone) writer.noteDeploy(one.added, one.old);
    else await writer.put(one.added);
    if (!isDryRun && !isDone) await awaitReplacement(one, limits);
    await removeOld(one);
  });
  await writer.put(last);
  await forEachApp(handovers, (one) => finishHandover(one, writer, run));
  await writer.patchSet(set?.patchesAfter() ?? []);
  await removeInOrder(late, writer, plan);
}

/** Probes the backends for which a real run would wait, and records those that fail in the report. */
export async function rehearseHandovers({ plan, report, limits }: Run): Promise<void> {
  await forEachApp(plan.handovers, async (one) => {
    try {
      await rehearse(one, limits);
    } catch (error) {
      if (errorCode(error) === "API_UNREACHABLE" || errorCode(error) === undefined) throw error;
      report.reject(error as PatinaError);
    }
  });
}

/** A failed deploy rolls back only its own machines, so it must not be the first probe of a run with other writes. */
async function probeBeforeWrites({ plan, limits }: Run): Promise<void> {
  const { objects, handovers, pruned, dropped } = plan;
  const deployed = new Set(handovers[0]?.added);
  const isOnlyDeploy =
    handovers.length === 1 &&
    pruned.length + dropped.size === 0 &&
    objects.every((one) => !one.needsWrite || deployed.has(one));
  await forEachApp(handovers, (one) =>
    isOnlyDeploy ? probe(one, one.probed, limits) : rehearse(one, limits),
  );
}

/** Returns when an object is deleted. A route must not outlast an access rule that the same run weakens. */
function removalPhaseOf({ objects, handovers, stored }: Plan) {
  const replaced = new Set(handovers.flatMap(({ old, retired }) => [...old, ...retired]));
  const weakened = new Set(objects.flatMap(({ id, weakens }) => (weakens.length > 0 ? id : [])));
  const addsHostname = objects.some((one) => one.kind === "hostnames" && one.stored === null);
  return (object: SetObject): "early" | "handover" | "late" => {
    if (object.kind === "machines" && replaced.has(object.id)) return "handover";
    // An app token's quota may have no capacity for both the old and the new hostnames.
    if (object.kind === "hostnames" && addsHostname && stored.grant) return "early";
    return weakened.has(stored.get(object)?.app ?? "") ? "early" : "late";
  };
}

/** Deletes routes before the rules that protect them. */
async function removeInOrder(
  objects: readonly SetObject[],
  writer: ObjectWriter,
  { dropped }: Plan,
): Promise<void> {
  const { hostnames = [], machines = [], apps = [] } = Object.groupBy(objects, ({ kind }) => kind);
  await writer.prune(hostnames);
  await writer.removeMachines(machines.flatMap(({ id }) => (dropped.has(id) ? id : [])));
  await writer.prune(machines.filter(({ id }) => !dropped.has(id)));
  await writer.prune(apps);
}

/** Returns whether an object is written before, during or after the gradual handovers. */
function phaseOf(
  gradual: readonly Handover[],
  plan: Plan,
): (object: Declared) => "first" | "handover" | "last" {
  const added = new Set(gradual.flatMap((one) => one.added));
  const delayed = new Set(
    gradual.flatMap(({ app, order }) => (order === "normal" ? [] : app)),
  ).union(plan.delayed);
  const moving = new Set(gradual.flatMap((one) => one.moving.map(({ hostname }) => hostname)));
  return (object) => {
    if (added.has(object)) return "handover";
    return (object.kind === "apps" && delayed.has(object.id)) || moving.has(object)
      ? "last"
      : "first";
  };
}

async function finishHandover(handover: Handover, writer: ObjectWriter, run: Run): Promise<void> {
  const { order, former, moving, drained } = handover;
  if (order !== "evict" && former.length + moving.length === 0) return;
  if (run.isDryRun) return await writer.removeMachines(drained);
  const remaining = await confirm(handover, run.limits);
  writer.noteDeploy(
    [],
    former.filter((id) => !remaining.has(id)),
  );
  for (const [id, app] of run.plan.pruned.length > 0 ? [] : remaining)
    run.report.warn(
      `${id} stays in the app ${app}; drain and remove it once it is no longer needed`,
    );
}

/** Runs a step for several apps concurrently, and for the hosts of one app in turn. */
async function forEachApp(
  handovers: readonly Handover[],
  step: (handover: Handover) => Promise<void>,
): Promise<void> {
  const runAll = async (own: readonly Handover[]): Promise<void> => {
    for (const one of own) await step(one);
  };
  await inBatches([...Map.groupBy(handovers, ({ app }) => app).values()], runAll, DEPLOYS_MAX);
}

/** Number of apps that deploy concurrently. A failure leaves at most this many others in progress. */
const DEPLOYS_MAX = 8;

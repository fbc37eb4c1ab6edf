/** Finds the warnings that follow from the plan of `patina apply`, which are the same for a dry run. */
import {
  plannedRuleWarnings,
  ruleHostnamesIn,
} from "#proxy/control/apps/objects/documents/rule-warnings.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { listObjects } from "../../client/objects-client.ts";
import { inBatches } from "./batches.ts";
import type { Plan } from "./plan.ts";
import type { Printed } from "./stored-objects.ts";

export async function findPlanWarnings(api: ApiOptions, plan: Plan): Promise<string[]> {
  const { objects, handovers, set, pruned, dropped, leftovers } = plan;
  const weakened = objects.flatMap(({ id, weakens }) =>
    weakens.length > 0 ? `app ${id}: this change removes or weakens ${weakens.join(" and ")}` : [],
  );
  const moves = handovers.flatMap(({ moving }) =>
    moving.map(({ before }) => `${before.id} moves from the app ${before.app}`),
  );
  const replaced = new Set(handovers.flatMap(({ old, drained }) => [...old, ...drained])).union(
    dropped,
  );
  const { length: left } = set?.undeclared.filter(({ id }) => !replaced.has(id)) ?? [];
  const unpruned =
    left > 0 && pruned.length === 0
      ? [
          `objects of this set that the files no longer declare: ${left}; add --prune to delete them`,
        ]
      : [];
  return [...moves, ...weakened, ...leftovers, ...(await checkRules(api, plan)), ...unpruned];
}

/** Checks the rules of the changed apps against the hostnames that they have after the run. */
async function checkRules(api: ApiOptions, { objects, pruned, stored }: Plan): Promise<string[]> {
  if (stored.isIncomplete) return [];
  const { apps = [], hostnames = [] } = Object.groupBy(objects, ({ kind }) => kind);
  const changed = [...apps, ...hostnames].filter(({ needsWrite }) => needsWrite);
  const ids = [...new Set(changed.map(({ id, wanted }) => wanted.app ?? id))];
  await stored.load(
    ids.map((id) => ({ kind: "apps", id })),
    { mayLag: true },
  );
  const declaredApps = new Map(apps.map(({ id, wanted }) => [id, wanted]));
  const hostnamesByApp = Map.groupBy(hostnames, ({ wanted }) => wanted.app);
  // A file may move a published hostname to another app.
  const replaced = new Set(
    [...hostnames, ...pruned].flatMap(({ kind, id }) => (kind === "hostnames" ? id : [])),
  );
  const warnings = await inBatches(ids, async (app) => {
    const column = JSON.stringify(
      (declaredApps.get(app) ?? stored.get({ kind: "apps", id: app }))?.settings,
    );
    if (ruleHostnamesIn(column).length === 0) return [];
    const published = await listObjects<Printed>(api, "hostnames", { app });
    const own = [
      ...published.filter(({ id }) => !replaced.has(id)),
      ...(hostnamesByApp.get(app) ?? []),
    ];
    return plannedRuleWarnings(
      column,
      own.map(({ id }) => id),
    ).map((line) => `app ${app}: ${line}`);
  });
  return warnings.flat();
}

/** Describes the machines that one source publishes or replaces for an app, for `handover-route.ts`. */
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import { type AppHandover, type SourceMachine, STARTING } from "../deploys/handover-route.ts";
import { authAppOf } from "../apps/objects/auth-app.ts";
import { describeReplacement, type Replacement } from "./source-handovers.ts";
import type { Review } from "./source-policy.ts";
import type { SourceError, SourceName, UnreadUnit, Wanted } from "./source-update.ts";

/** The state of a source after a pass of its reconciler. */
export interface PassResult extends Pick<Review, "frozen" | "warnings"> {
  /** The declared machines. */
  readonly machinesByApp: ReadonlyMap<string, readonly Wanted[]>;
  readonly unpublished: ReadonlySet<Wanted>;
  readonly kept: ReadonlyMap<string, Replacement>;
  readonly waits: NonNullable<Review["waits"]>;
  /** See `RetirementPlan`. */
  readonly weakened: ReadonlySet<string>;
  readonly unread: readonly UnreadUnit[] | null;
  readonly errors: readonly SourceError[];
  readonly appByMessage: ReadonlyMap<string, string>;
}

/** Includes the machines of a site's auth server. */
export async function describeHandover(
  appId: string,
  {
    source,
    pass,
    publisher,
  }: { source: SourceName; pass: PassResult | null; publisher: Publisher },
): Promise<AppHandover> {
  if (pass === null) return STARTING;
  const apps = [appId, authAppOf(appId)];
  const reason = pass.waits.get(appId)?.();
  const machines = new Map<string, SourceMachine>();
  for (const one of apps.flatMap((app) => pass.machinesByApp.get(app) ?? [])) {
    const { id } = one.document;
    const state = pass.unpublished.has(one) ? "unpublished" : "declared";
    machines.set(id, { id, source, unit: one.unit, state });
  }
  for (const app of apps) {
    const query = { appId: app, nodeId: publisher.nodeId, after: "", limit: MACHINES_MAX };
    for (const { id } of await publisher.backend.list("machines", query)) {
      const key = objectKey("machines", id);
      const claim = publisher.origins.get(key)?.claim;
      if (claim?.source !== source || machines.has(id)) continue;
      // After a rejected edit, as after an invalid one, no handover is in progress.
      const state = pass.frozen?.has(key) ? "declared" : "waiting";
      const replacement = pass.kept.get(id);
      const progress = replacement ? describeReplacement(replacement) : { reason };
      machines.set(id, { id, source, unit: claim.unit, state, ...progress });
    }
  }
  const units = [...new Set(machines.values().map(({ unit }) => unit))];
  const isRelevant = (text: string): boolean =>
    pass.appByMessage.has(text)
      ? pass.appByMessage.get(text) === appId
      : units.some((unit) => text.startsWith(`${unit}:`) || text.includes(`/${unit}`));
  const errors = pass.errors.filter((one) => one.apps?.includes(appId) ?? true);
  const unreadable = (pass.unread ?? []).flatMap((one) => (one.apps ? [] : (one.reason ?? [])));
  return {
    reason,
    warnings: [pass.warnings?.get(appId) ?? []].flat(),
    pending: reason !== undefined || machines.values().some(({ state }) => state !== "declared"),
    machines: [...machines.values()],
    problems: [...errors.map(({ text }) => text).filter(isRelevant), ...unreadable],
  };
}

const MACHINES_MAX = 1_000;

/**
 * Computes the destinations of a rollout's split. The canary comes first and the stable destination last.
 * Between them are earlier canary versions with a weight of 0, because a destination without a version would
 * otherwise send traffic to their machines.
 */
import { usageError } from "../../errors.ts";
import { DESTINATIONS_MAX, type SplitSetting } from "#routing/rules/rule-settings.ts";

export type Destination = SplitSetting["to"][number];

/** Returns the canary of the app's rollout, or throws if none is in progress. */
export function canaryOf(id: string, to: readonly Destination[]): Destination {
  const [canary] = to;
  const isRollout = to.length > 1 && to.slice(1, -1).every(({ weight }) => weight === 0);
  if (canary !== undefined && isRollout && !isSame(id, canary, stableOf(to))) return canary;
  throw usageError(
    `${id} has no rollout in progress; start one with` +
      ` "patina rollout set ${id} --to-version VERSION --percent 10"`,
  );
}

export function withCanary(
  id: string,
  to: readonly Destination[],
  canary: Destination,
  percent: number,
): Destination[] {
  if (isSame(id, canary, stableOf(to)))
    throw usageError(
      `${nameOf(id, canary)} already is the stable destination of the app's traffic; choose` +
        " a different version, service or app as the canary",
    );
  const stable = { ...stableOf(to), weight: Number((100 - percent).toFixed(2)) };
  return around(id, to, { ...canary, weight: percent }, stable);
}

/** Makes the canary the stable destination. */
export function promoted(id: string, to: readonly Destination[]): Destination[] {
  const stable = { ...canaryOf(id, to), weight: 100 };
  // Listing the stable destination as its own canary keeps an excluded version from looking like one.
  const all = around(id, to, { ...stable, weight: 0 }, stable);
  return all.length === 2 ? [stable] : all;
}

export function nameOf(id: string, { app = id, service, version }: Destination): string {
  return `app ${app}${service ? `, service ${service}` : ""}${version ? `, version ${version}` : ""}`;
}

/** Puts the earlier versions that must stay excluded between a canary and a stable destination. */
function around(
  id: string,
  before: readonly Destination[],
  canary: Destination,
  stable: Destination,
): Destination[] {
  const excluded = before.slice(0, -1).filter((old) => {
    const siblings = [canary, stable].filter(({ app = id }) => app === (old.app ?? id));
    const wouldServe = siblings.some(({ version }) => version === undefined);
    return old.version !== undefined && wouldServe && !isSame(id, old, canary);
  });
  if (excluded.length + 2 > DESTINATIONS_MAX)
    throw usageError(
      `the split of ${id} cannot exclude more than ${DESTINATIONS_MAX - 2} earlier versions; remove` +
        ` their machines, and then run "patina rollout clear ${id}"`,
    );
  return [canary, ...excluded.map((old) => ({ ...old, weight: 0 })), stable];
}

function stableOf(to: readonly Destination[]): Destination {
  return to.at(-1) ?? {};
}

function isSame(id: string, one: Destination, other: Destination): boolean {
  return nameOf(id, one) === nameOf(id, other);
}

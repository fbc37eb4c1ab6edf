/**
 * Derives the steps of a run from its seed. The steps of one round overlap, and the cluster settles between
 * rounds.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import type { Rule } from "./history.ts";
import {
  ALIAS,
  APP_NAMES,
  APPS,
  type AppName,
  EDGES,
  gatewayOf,
  hasAliasRole,
  type HostName,
  INITIAL_HOSTS,
  initialRuleOf,
  LATE_HOST,
  OUTBOUND_ONLY_HOST,
  RELOCATED_HOST,
  TCP_APP,
  WILDCARD,
} from "./layout.ts";
import { canOverlap } from "./overlap.ts";
import type { AppStep, HostStep, Round, Step, Version } from "./steps.ts";

/** `regions` has a cluster per region, and `upgrade` starts with the previous release. */
export const VARIANTS = ["plain", "regions", "upgrade"] as const;
export type Variant = (typeof VARIANTS)[number];

export interface PlanOptions {
  readonly stepCount: number;
  readonly variant: Variant;
  /** False for version 0.6, which cannot deploy. */
  readonly hasDeploys: boolean;
}

export function createPlan(seed: number, options: PlanOptions): Round[] {
  const { stepCount, variant, hasDeploys } = options;
  const random = createPrng(seed);
  const model = new Model(variant === "regions");
  const rounds: Round[] = [];
  const addRound = (round: Step[], size: number, kinds: readonly Step["kind"][]): void => {
    while (round.length < size && round[0]?.kind !== "relocate") {
      const candidates = model
        .listSteps(random.pick(kinds)!, random)
        .filter((step) => round.every((other) => canOverlap(step, other)));
      const step = random.pick(candidates);
      if (step === undefined) continue;
      round.push({ ...step, delayMs: round.length === 0 ? 0 : 100 * random.below(20) });
    }
    for (const step of round) model.apply(step);
    rounds.push(round);
  };
  if (variant === "upgrade")
    for (const host of INITIAL_HOSTS)
      addRound([{ kind: "new-release", host, delayMs: 0 }], 2, KINDS_DURING_UPGRADE);
  const kinds = KINDS.filter((kind) => hasDeploys || !kind.endsWith("deploy")).filter(
    (kind) => variant !== "regions" || !KINDS_FOR_ONE_CLUSTER.includes(kind),
  );
  for (let left = stepCount; ; left -= rounds.at(-1)!.length) {
    const followUps = rounds.at(-1)?.flatMap(followUpsOf) ?? [];
    if (left <= 0 && followUps.length === 0) return rounds;
    addRound(followUps, Math.min(left, random.pick(ROUND_SIZES)!), kinds);
  }
}

/** Returns the steps that must start the next round. They need a cluster that has settled after `step`. */
function followUpsOf(step: Step): Step[] {
  if (step.kind === "relocate")
    return [{ kind: "old-disk", host: step.host, durationMs: OLD_DISK_MS, delayMs: 0 }];
  if (step.kind !== "conflict") return [];
  return [
    { kind: "resolve", app: step.app, host: step.other, rule: step.rule, delayMs: CLOSED_MS },
  ];
}

/** Tracks the effects of earlier rounds, which determine the steps that are possible. */
class Model {
  readonly #hasRegions: boolean;
  readonly #hosts = [...INITIAL_HOSTS];
  /** There is one entry for each app on each of its hosts. */
  #copies = APP_NAMES.flatMap((app) =>
    [...new Set(APPS[app].hosts)].map((host) => ({ app, host, hasRule: APPS[app].hasPassword })),
  );
  /** The rule that applies to each app. */
  readonly #rules = new Map(APP_NAMES.map((app) => [app, initialRuleOf(app)]));
  #isRelocated = false;
  #aliasApp: AppName = ALIAS.apps[0];

  constructor(hasRegions: boolean) {
    this.#hasRegions = hasRegions;
  }

  /** Returns the possible steps of one kind. */
  listSteps(kind: Step["kind"], random: Prng): (AppStep | HostStep)[] {
    const durationMs = 1_000 * (1 + random.below(3));
    switch (kind) {
      case "reload":
      case "upgrade":
      case "new-release":
        return this.#hosts.map((host) => ({ kind, host }));
      case "stop":
      case "kill":
      case "wipe":
      case "crash-main":
      case "crash-relay":
        // Visitors notice these steps most on an edge.
        return [...this.#hosts, ...EDGES].map((host) => ({ kind, host, durationMs }));
      case "freeze-main":
      case "freeze-relay":
      case "interrupt":
      case "throttle":
        return this.#hosts.map((host) => ({
          kind,
          host,
          durationMs: random.pick(SPANS_MS[kind])!,
        }));
      case "relocate":
        return this.#isRelocated ? [] : [{ kind, host: RELOCATED_HOST }];
      case "old-disk":
        throw new Error("the old disk only starts after a relocation");
      case "crash-backend":
        return this.#all.map((copy) => ({ kind, ...copy, durationMs }));
      case "protect":
      case "race":
      case "conflict":
      case "change-rule":
      case "unprotect":
        return this.#listRuleSteps(kind, random);
      default:
        return this.#listAppSteps(kind, random);
    }
  }

  apply(step: Step): void {
    if (step.kind === "relocate") this.#isRelocated = true;
    if (!("app" in step)) return;
    const { app, host } = step;
    const copy = this.#find(app, host)!;
    if (step.kind === "add-host") {
      this.#hosts.push(host);
      this.#copies.push({ app, host, hasRule: step.rule !== null });
    } else if (step.kind === "unprotect") {
      this.#rules.set(app, null);
      for (const one of this.#copies) if (one.app === app) one.hasRule = false;
    } else if ("rule" in step) {
      this.#rules.set(app, step.rule);
      copy.hasRule = true;
    } else if (step.kind === "delete") this.#copies = this.#copies.filter((one) => one !== copy);
    else if (step.kind === "move") copy.host = step.to;
    else if (step.kind === "move-alias") this.#aliasApp = app;
  }

  get #all(): { app: AppName; host: HostName }[] {
    return this.#copies.map(({ app, host }) => ({ app, host }));
  }

  /** Changes of a site on the outbound-only host would need an approval, except those of its backends. */
  get #sites(): { app: AppName; host: HostName }[] {
    return this.#all.filter(
      ({ app, host }) => APPS[app].source === "site" && host !== OUTBOUND_ONLY_HOST,
    );
  }

  /** An edit of a copy that lacks the site's rule does not apply. */
  get #deployable(): { app: AppName; host: HostName }[] {
    return this.#all.filter(({ app, host }) => app !== TCP_APP && !this.#lacksRule(app, host));
  }

  #listAppSteps(kind: AppStep["kind"], random: Prng): AppStep[] {
    const movable = this.#sites.filter(({ app }) => !hasAliasRole(app));
    switch (kind) {
      case "edit": {
        // An edit is most dangerous in an outdated copy.
        const outdated = this.#sites.filter(({ app, host }) => this.#lacksRule(app, host));
        return (outdated.length > 0 ? outdated : this.#sites).map((copy) => ({ kind, ...copy }));
      }
      case "reorder":
        return this.#all
          .filter(({ app }) => new Set(APPS[app].hosts).size === 1)
          .map((copy) => ({ kind, ...copy }));
      case "delete":
        return this.#sites
          .filter(({ app }) => app !== WILDCARD.app)
          .map((copy) => ({ kind, ...copy }));
      case "move":
        return movable.flatMap((copy) =>
          this.#hosts
            .filter((to) => to !== OUTBOUND_ONLY_HOST && !this.#find(copy.app, to))
            .map((to) => ({ kind, ...copy, to })),
        );
      case "move-alias":
        return ALIAS.apps.every((app) => this.#find(app, ALIAS.host))
          ? [{ kind, app: ALIAS.apps.find((app) => app !== this.#aliasApp)!, host: ALIAS.host }]
          : [];
      case "deploy":
        return this.#deployable.map((copy) => ({ kind, ...copy, version: random.pick(VERSIONS)! }));
      case "restart-deploy":
        return this.#deployable.flatMap((copy) => {
          // Only the deploy of a site continues after a restart of its host.
          const isSite = APPS[copy.app].source === "site";
          const hosts = [
            ...EDGES.filter((edge) => edge !== copy.host),
            ...(isSite ? [copy.host] : []),
          ];
          const fields = {
            version: random.pick(["good", ...VERSIONS] as const)!,
            afterMs: 100 * random.below(30),
          };
          return hosts.map((restarted) => ({ kind, ...copy, ...fields, restarted }));
        });
      case "drain":
      case "slow-down":
        return this.#all.map((copy) => ({ kind, ...copy }));
      case "add-host":
        if (this.#hosts.includes(LATE_HOST)) return [];
        return movable.map(({ app }) => {
          // A copy with a rule that has since been replaced could bring that rule back.
          const rule = this.#rules.get(app) === initialRuleOf(app) ? initialRuleOf(app) : null;
          return { kind, app, host: LATE_HOST, rule };
        });
      default:
        throw new Error(`${kind} is not a plain step of an app`);
    }
  }

  #listRuleSteps(
    kind: "protect" | "race" | "conflict" | "change-rule" | "unprotect",
    random: Prng,
  ): AppStep[] {
    const added = { kind: random.pick(RULE_KINDS)!, visitor: "alice" } as const;
    return this.#sites.flatMap(({ app, host }): AppStep[] => {
      const others = this.#sites.filter((copy) => copy.app === app && copy.host !== host);
      // A region denies all requests while its copy lacks another region's rule.
      const isSplit = others.some((copy) => gatewayOf(copy.host) !== gatewayOf(host));
      if (app === WILDCARD.app || (this.#hasRegions && isSplit)) return [];
      const rule = this.#rules.get(app)!;
      if (kind === "change-rule" || kind === "unprotect") {
        if (rule === null || this.#lacksRule(app, host)) return [];
        const changed = { ...rule, visitor: rule.visitor === "alice" ? "bob" : "alice" } as const;
        return [{ kind, app, host, rule: kind === "unprotect" ? null : changed }];
      }
      if (rule !== null) return [];
      if (kind === "protect")
        return [{ kind, app, host, rule: added, hasNewBackend: random.below(2) === 0 }];
      const races = others.map((copy) => ({ app, host, rule: added, other: copy.host }));
      if (kind === "race") return races.map((race) => ({ kind, ...race }));
      const otherRule = { kind: random.pick(RULE_KINDS)!, visitor: "bob" } as const;
      return races.map((race) => ({ kind, ...race, otherRule }));
    });
  }

  #lacksRule(app: AppName, host: HostName): boolean {
    return this.#rules.get(app) !== null && !this.#find(app, host)!.hasRule;
  }

  #find(app: AppName, host: HostName) {
    return this.#copies.find((copy) => copy.app === app && copy.host === host);
  }
}

/** A kind that is listed twice is twice as likely. */
const KINDS: readonly Step["kind"][] = [
  ...(["edit", "edit", "reorder", "move", "move-alias", "delete"] as const),
  ...(["protect", "protect", "protect", "change-rule", "unprotect"] as const),
  ...(["race", "race", "conflict", "conflict", "restart-deploy", "restart-deploy"] as const),
  // A relocation is possible only as a round of its own.
  ...(["relocate", "relocate", "relocate", "relocate"] as const),
  ...(["deploy", "deploy", "deploy", "drain", "slow-down", "crash-backend"] as const),
  ...(["stop", "stop", "kill", "reload", "upgrade", "wipe", "wipe", "add-host"] as const),
  ...(["crash-main", "freeze-main", "crash-relay", "freeze-relay"] as const),
  ...(["interrupt", "interrupt", "throttle"] as const),
];
/** Steps that accompany a host's upgrade. The previous release has known faults in some of the others. */
const KINDS_DURING_UPGRADE: readonly Step["kind"][] = ["edit", "protect", "drain", "move-alias"];
/** With a cluster per region, these steps would need a second edge in a region, or hit a known issue. */
const KINDS_FOR_ONE_CLUSTER: readonly Step["kind"][] = [
  "move",
  "delete",
  "wipe",
  "add-host",
  "relocate",
];
/** The supervisor replaces a frozen process during the longest freezes. Gossip tolerates only the shortest outage. */
const SPANS_MS = {
  "freeze-main": [3_000, 7_000, 12_000],
  "freeze-relay": [1_000, 6_000],
  interrupt: [3_000, 6_000, 9_000, 20_000],
  throttle: [3_000, 6_000, 9_000],
};
const RULE_KINDS: readonly Rule["kind"][] = ["password", "allow", "block"];
const VERSIONS: readonly Version[] = ["good", "slow", "broken"];
const ROUND_SIZES = [1, 2, 2, 3];
/** Time for which a conflict closes its app after the cluster has settled. It exceeds `LIMITS.saveMs`. */
const CLOSED_MS = 3_000;
const OLD_DISK_MS = 6_000;

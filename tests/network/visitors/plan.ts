/**
 * Derives the steps of a run from its seed. The steps of one round overlap, and the cluster settles between
 * rounds. A plan never takes both edges away, because no promise would apply then.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import type { ProcessFaultKind, Rule } from "./history.ts";
import {
  ALIAS,
  APP_NAMES,
  APPS,
  type AppName,
  EDGES,
  gatewayOf,
  type HostName,
  INITIAL_HOSTS,
  initialRuleOf,
  isEdge,
  LATE_HOST,
  OUTBOUND_ONLY_HOST,
  TCP_APP,
  WILDCARD,
} from "./layout.ts";

/** A `slow` version fails every request during its first seconds, and a `broken` one forever. */
export type Version = "good" | "slow" | "broken";

/** A step that changes one host's copy of a site, or an app's machine on that host. */
export type AppStep = { readonly app: AppName; readonly host: HostName } & (
  | { readonly kind: "edit" | "reorder" | "delete" | "drain" | "slow-down" | "move-alias" }
  | { readonly kind: "protect"; readonly rule: Rule; readonly hasNewBackend: boolean }
  | { readonly kind: "change-rule" | "unprotect"; readonly rule: Rule | null }
  /** Adds a rule at the moment at which the host `other` edits its copy. */
  | { readonly kind: "race"; readonly rule: Rule; readonly other: HostName }
  | { readonly kind: "crash-backend"; readonly durationMs: number }
  | { readonly kind: "move"; readonly to: HostName }
  | { readonly kind: "deploy"; readonly version: Version }
  /** Joins the host, with the copy of the site that the seed started with. */
  | { readonly kind: "add-host"; readonly rule: Rule | null }
);

export type HostStep = { readonly host: HostName } & (
  | { readonly kind: "reload" | "upgrade" | "new-release" }
  | {
      readonly kind: "stop" | "kill" | "wipe" | "interrupt" | "throttle" | ProcessFaultKind;
      readonly durationMs: number;
    }
);

/** A step starts `delayMs` after its round. */
export type Step = (AppStep | HostStep) & { readonly delayMs: number };
export type Round = readonly Step[];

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
    while (round.length < size) {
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
  const kinds = KINDS.filter((kind) => hasDeploys || kind !== "deploy").filter(
    (kind) => variant !== "regions" || !KINDS_FOR_ONE_CLUSTER.includes(kind),
  );
  for (let left = stepCount; left > 0; left -= rounds.at(-1)!.length)
    addRound([], Math.min(left, random.pick(ROUND_SIZES)!), kinds);
  return rounds;
}

export function describeStep({ kind, ...fields }: Step): string {
  const describe = (value: string | number | boolean | Rule | null) =>
    typeof value === "object" && value !== null ? `${value.kind}/${value.visitor}` : value;
  const texts = Object.entries(fields).map(([name, value]) => `${name}=${describe(value)}`);
  return [kind, ...texts].join(" ");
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
  /** The apps whose rule has been removed. */
  readonly #reopened = new Set<AppName>();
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
      case "crash-backend":
        return this.#all.map((copy) => ({ kind, ...copy, durationMs }));
      case "protect":
      case "race":
      case "change-rule":
      case "unprotect":
        return this.#listRuleSteps(kind, random);
      default:
        return this.#listAppSteps(kind, random);
    }
  }

  apply(step: Step): void {
    if (!("app" in step)) return;
    const { app, host } = step;
    const copy = this.#find(app, host)!;
    if (step.kind === "add-host") {
      this.#hosts.push(host);
      this.#copies.push({ app, host, hasRule: step.rule !== null });
    } else if (step.kind === "unprotect") {
      this.#rules.set(app, null);
      this.#reopened.add(app);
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
        // An edit of a copy that lacks the site's rule does not apply.
        return this.#all
          .filter(({ app, host }) => app !== TCP_APP && !this.#lacksRule(app, host))
          .map((copy) => ({ kind, ...copy, version: random.pick(VERSIONS)! }));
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

  #listRuleSteps(kind: "protect" | "race" | "change-rule" | "unprotect", random: Prng): AppStep[] {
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
      // The manual lists both cases as known issues of concurrent writes.
      if (added.kind === "block" || this.#reopened.has(app)) return [];
      return others.map((copy) => ({ kind, app, host, rule: added, other: copy.host }));
    });
  }

  #lacksRule(app: AppName, host: HostName): boolean {
    return this.#rules.get(app) !== null && !this.#find(app, host)!.hasRule;
  }

  #find(app: AppName, host: HostName) {
    return this.#copies.find((copy) => copy.app === app && copy.host === host);
  }
}

function canOverlap(one: AppStep | HostStep, other: AppStep | HostStep): boolean {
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
  const needsApi = step.kind === "deploy" || step.kind === "drain";
  return fault.host === step.host && (needsApi || fault.kind === "wipe");
}

function isLineFault({ kind }: HostStep): boolean {
  return kind === "interrupt" || kind === "throttle";
}

function hasAliasRole(app: AppName): boolean {
  return ALIAS.apps.some((one) => one === app);
}

/** A kind that is listed twice is twice as likely. */
const KINDS: readonly Step["kind"][] = [
  ...(["edit", "edit", "reorder", "move", "move-alias", "delete"] as const),
  ...(["protect", "protect", "protect", "change-rule", "unprotect", "race", "race"] as const),
  ...(["deploy", "deploy", "deploy", "drain", "slow-down", "crash-backend"] as const),
  ...(["stop", "stop", "kill", "reload", "upgrade", "wipe", "wipe", "add-host"] as const),
  ...(["crash-main", "freeze-main", "crash-relay", "freeze-relay"] as const),
  ...(["interrupt", "interrupt", "throttle"] as const),
];
/** Steps that accompany a host's upgrade. The previous release has known faults in some of the others. */
const KINDS_DURING_UPGRADE: readonly Step["kind"][] = ["edit", "protect", "drain", "move-alias"];
/** With a cluster per region, these steps would need a second edge in a region, or hit a known issue. */
const KINDS_FOR_ONE_CLUSTER: readonly Step["kind"][] = ["move", "delete", "wipe", "add-host"];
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

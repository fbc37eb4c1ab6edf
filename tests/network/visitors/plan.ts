/**
 * Derives the steps of a run from its seed. The steps of one round overlap, and the cluster settles between
 * rounds. A plan never takes both edges away, because no promise would apply then.
 */
import { createPrng, type Prng } from "#base/prng.ts";
import {
  ALIAS,
  APP_NAMES,
  APPS,
  type AppName,
  EDGES,
  type HostName,
  INITIAL_HOSTS,
  isEdge,
  LATE_HOST,
  OUTBOUND_ONLY_HOST,
  WILDCARD,
} from "./layout.ts";

/** A `slow` version fails every request during its first seconds, and a `broken` one forever. */
export type Version = "good" | "slow" | "broken";

/** A step that changes one host's copy of a site, or an app's machine on that host. */
export type AppStep = { readonly app: AppName; readonly host: HostName } & (
  | { readonly kind: "edit" | "reorder" | "delete" | "drain" | "slow-down" | "move-alias" }
  | { readonly kind: "protect"; readonly hasNewBackend: boolean }
  | { readonly kind: "move"; readonly to: HostName }
  | { readonly kind: "deploy"; readonly version: Version }
  /** Joins the host, with the copy of the site that the seed started with. */
  | { readonly kind: "add-host" }
);

export type HostStep = { readonly host: HostName } & (
  | { readonly kind: "reload" | "upgrade" }
  | {
      readonly kind: "stop" | "kill" | "wipe" | "interrupt" | "throttle";
      readonly durationMs: number;
    }
);

/** A step starts `delayMs` after its round. */
export type Step = (AppStep | HostStep) & { readonly delayMs: number };
export type Round = readonly Step[];

export interface PlanOptions {
  readonly stepCount: number;
  /** False for version 0.6, which cannot deploy. */
  readonly hasDeploys: boolean;
}

export function createPlan(seed: number, { stepCount, hasDeploys }: PlanOptions): Round[] {
  const random = createPrng(seed);
  const model = new Model();
  const kinds = KINDS.filter((kind) => hasDeploys || kind !== "deploy");
  const rounds: Round[] = [];
  for (let left = stepCount; left > 0; left -= rounds.at(-1)!.length) {
    const round: Step[] = [];
    const size = Math.min(left, random.pick(ROUND_SIZES)!);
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
  }
  return rounds;
}

export function describeStep({ kind, ...fields }: Step): string {
  return [kind, ...Object.entries(fields).map((field) => field.join("="))].join(" ");
}

/** Tracks the effects of earlier rounds, which determine the steps that are possible. */
class Model {
  readonly #hosts = [...INITIAL_HOSTS];
  /** There is one entry for each app on each of its hosts. */
  #copies = APP_NAMES.flatMap((app) =>
    [...new Set(APPS[app].hosts)].map((host) => ({
      app,
      host,
      hasPassword: APPS[app].hasPassword,
    })),
  );
  readonly #protected = new Set(APP_NAMES.filter((app) => APPS[app].hasPassword));
  #aliasApp: AppName = ALIAS.apps[0];

  /** Returns the possible steps of one kind. */
  listSteps(kind: Step["kind"], random: Prng): (AppStep | HostStep)[] {
    const all = this.#copies.map(({ app, host }) => ({ app, host }));
    // Other changes on the outbound-only host would need an approval.
    const sites = all.filter(
      ({ app, host }) => APPS[app].source === "site" && host !== OUTBOUND_ONLY_HOST,
    );
    const named = sites.filter(({ app }) => app !== WILDCARD.app);
    const durationMs = 1_000 * (1 + random.below(3));
    switch (kind) {
      case "edit": {
        // An edit is most dangerous in an outdated copy.
        const outdated = sites.filter(({ app, host }) => this.#lacksPassword(app, host));
        return (outdated.length > 0 ? outdated : sites).map((copy) => ({ kind, ...copy }));
      }
      case "reorder":
        return all
          .filter(({ app }) => new Set(APPS[app].hosts).size === 1)
          .map((copy) => ({ kind, ...copy }));
      case "protect":
        return named
          .filter(({ app }) => !this.#protected.has(app))
          .map((copy) => ({ kind, ...copy, hasNewBackend: random.below(2) === 0 }));
      case "delete":
        return named.map((copy) => ({ kind, ...copy }));
      case "move":
        return sites
          .filter(({ app }) => !hasAliasRole(app))
          .flatMap((copy) =>
            this.#hosts
              .filter((to) => to !== OUTBOUND_ONLY_HOST && !this.#find(copy.app, to))
              .map((to) => ({ kind, ...copy, to })),
          );
      case "move-alias":
        return ALIAS.apps.every((app) => this.#find(app, ALIAS.host))
          ? [{ kind, app: ALIAS.apps.find((app) => app !== this.#aliasApp)!, host: ALIAS.host }]
          : [];
      case "deploy":
        // An edit of a copy that lacks the site's password does not apply.
        return all
          .filter(({ app, host }) => !this.#lacksPassword(app, host))
          .map((copy) => ({ kind, ...copy, version: random.pick(VERSIONS)! }));
      case "drain":
      case "slow-down":
        return all.map((copy) => ({ kind, ...copy }));
      case "add-host":
        if (this.#hosts.includes(LATE_HOST)) return [];
        return sites
          .filter(({ app }) => !hasAliasRole(app))
          .map(({ app }) => ({ kind, app, host: LATE_HOST }));
      case "reload":
      case "upgrade":
        return this.#hosts.map((host) => ({ kind, host }));
      case "stop":
      case "kill":
      case "wipe":
        // Visitors notice these steps most on an edge.
        return [...this.#hosts, ...EDGES].map((host) => ({ kind, host, durationMs }));
      case "interrupt":
      case "throttle":
        return this.#hosts.map((host) => ({ kind, host, durationMs: 3 * durationMs }));
    }
  }

  apply(step: Step): void {
    if (!("app" in step)) return;
    const { app, host } = step;
    const copy = this.#find(app, host)!;
    if (step.kind === "protect") {
      copy.hasPassword = true;
      this.#protected.add(app);
    } else if (step.kind === "add-host") {
      this.#hosts.push(host);
      this.#copies.push({ app, host, hasPassword: APPS[app].hasPassword });
    } else if (step.kind === "delete") this.#copies = this.#copies.filter((one) => one !== copy);
    else if (step.kind === "move") copy.host = step.to;
    else if (step.kind === "move-alias") this.#aliasApp = app;
  }

  #lacksPassword(app: AppName, host: HostName): boolean {
    return this.#protected.has(app) && !this.#find(app, host)!.hasPassword;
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
  ...(["edit", "edit", "reorder", "protect", "protect", "move", "move-alias", "delete"] as const),
  ...(["deploy", "deploy", "deploy", "drain", "slow-down"] as const),
  ...(["stop", "stop", "kill", "reload", "upgrade", "wipe", "wipe", "add-host"] as const),
  ...(["interrupt", "throttle"] as const),
];
const VERSIONS: readonly Version[] = ["good", "slow", "broken"];
const ROUND_SIZES = [1, 2, 2, 3];

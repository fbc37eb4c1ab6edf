/**
 * Runs a handover for the machines that a source has replaced with newer machines of the same app and service.
 *
 * A handover cordons and removes old machines, but the reconciler alone writes the declared ones. A machine that
 * must not receive traffic is therefore declared with an additional critical check. Its digest then has a suffix,
 * so that the state survives a restart, and so that an earlier version publishes the machine without the check.
 */
import { errorText } from "#base/errors.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { isTcpProtocol } from "#model/rows/tcp-claims.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { idInKey, objectKey } from "../apps/objects/object-key.ts";
import type { HandoverRules } from "../deploys/core/handover-machine.ts";
import type { SourceMachine } from "../deploys/handover-route.ts";
import { Handover, hasReplaced, type NextMachine } from "../deploys/handover.ts";
import { addressOf, isServing, type Machine, STARTING_CHECK } from "../deploys/machine-health.ts";
import type { PassScope } from "./passes/pass-scope.ts";
import { isSiteMachine } from "./sites/site-machines.ts";
import type { SourceContext } from "./source-policy.ts";
import type { Wanted } from "./source-update.ts";

/** See `RetirementPlan`. */
interface HandoverPass {
  readonly machines: readonly Wanted[];
  readonly scope: PassScope;
  readonly old: readonly Machine[];
  readonly weakened: ReadonlySet<string>;
  readonly switched: ReadonlySet<string>;
}

export interface Replacement {
  readonly appId: string;
  readonly old: readonly Machine[];
  readonly next: readonly NextMachine[];
  /** Null if the handover was rolled back before a restart. */
  readonly handover: Handover | null;
  readonly stop: AbortController;
  /** The error of a write. The next pass starts the handover again. */
  error?: string;
}

type Declared = Wanted & { readonly document: MachineDocument };

export class SourceHandovers {
  readonly #options: SourceContext;
  /** The time at which this process first saw each machine's declaration. */
  readonly #declaredAtMs = new Map<string, number>();
  /** The replacements by their inputs, so that any edit of those starts another handover. */
  #running = new Map<string, Replacement>();
  /** The new machines that a deploy has tried again after a rollback. */
  #retried = new Set<string>();

  constructor(options: SourceContext) {
    this.#options = options;
  }

  /**
   * Starts and stops handovers. Call it before each pass writes anything. Returns the machines to publish, and the
   * replacement of each old machine that must stay. Rejects if the store fails.
   */
  async update(pass: HandoverPass) {
    const before = this.#running;
    const groups = this.#group(pass);
    const problems = [...before.values()].flatMap(({ error }) => error ?? []);
    for (const [key, { stop, handover, error }] of before) {
      if (groups.has(key) && error === undefined) continue;
      stop.abort();
      await handover?.finished;
      before.delete(key);
    }
    for (const [key, group] of groups)
      before.getOrInsertComputed(key, () => this.#start(group, pass));
    const all = [...before.values()];
    // A handover that has removed its old machines needs one more pass, which drops it.
    pass.scope.revisit(all.map(({ appId }) => appId));
    const byNext = new Map(all.flatMap((one) => one.next.map(({ machine }) => [machine.id, one])));
    this.#retried = this.#retried.intersection(byNext);
    for (const one of all.filter(hasRolledBack))
      for (const { id } of one.old) await this.#mark(id, undefined);
    // A reverted edit returns the machine to service, and makes it newer than its replacement.
    for (const {
      document: { id },
    } of pass.machines) {
      if (this.#claimOf(id)?.isDraining !== true) continue;
      const { backend, nodeId } = this.#options.publisher;
      if ((await backend.get("machines", id))?.nodeId === nodeId)
        await backend.act({ kind: "cordon", id, isCordoned: false });
      await this.#mark(id, undefined);
    }
    return {
      machines: pass.machines.map((one) => withheld(one as Declared, byNext.get(one.document.id))),
      kept: new Map(all.flatMap((one) => one.old.map(({ id }) => [id, one] as const))),
      problems: [...problems, ...all.flatMap(describeProblem)],
    };
  }

  /** Lets an app's rolled-back handovers start again. Returns false if there are none. */
  retry(appId: string): boolean {
    const failed = [...this.#running.values()].filter(
      (one) => one.appId === appId && hasRolledBack(one),
    );
    for (const { machine } of failed.flatMap(({ next }) => next)) this.#retried.add(machine.id);
    return failed.length > 0;
  }

  /** Call it after each pass, because a handover may be waiting for the pass's writes. */
  handleWrites(): void {
    for (const { handover } of this.#running.values()) handover?.handleWrites();
  }

  async stop(): Promise<void> {
    for (const { stop } of this.#running.values()) stop.abort();
    for (const { handover } of this.#running.values()) await handover?.finished;
  }

  /** Groups the old machines whose services have a newer machine by app. The others can be removed immediately. */
  #group(pass: HandoverPass) {
    const { machines, old, weakened } = pass;
    const groups = new Map<string, { old: Machine[]; next: Declared[]; services: string[] }>();
    if (this.#options.source === "docker") return groups;
    this.#dateDeclarations(pass);
    const declared = old.length > 0 ? (machines as Declared[]) : [];
    const byApp = Map.groupBy(
      declared.filter((one) => one.document.state === "started"),
      (one) => one.document.appId,
    );
    const byAddress = Map.groupBy(
      declared.flatMap((one) => one.document.services.map(({ address }) => ({ address, one }))),
      ({ address }) => address,
    );
    const withService = (appId: string, names: readonly string[]): Declared[] =>
      (byApp.get(appId) ?? []).filter(({ document }) =>
        document.services.some(({ name }) => names.includes(name)),
      );
    const servicesOf = (machine: Machine): string[] => {
      // Requests must not reach another app that now has the address. Sites often share one, and are edited in turn.
      const isTakenBy = ({ document, digest, site }: Declared): boolean => {
        const claim =
          isSiteMachine({ kind: "machines", id: machine.id }) && this.#claimOf(document.id);
        return (
          document.appId !== machine.appId &&
          !(claim && (site !== undefined || claim.digest === digest))
        );
      };
      if (
        machine.services.some(({ address }) =>
          byAddress.get(address)?.some(({ one }) => isTakenBy(one)),
        )
      )
        return [];
      return machine.services.flatMap(({ name, protocol }) => {
        const isRouted = HTTP_PROTOCOLS.has(protocol) || isTcpProtocol(protocol);
        const isUsed = this.#claimOf(machine.id)?.isDraining ?? isServing(machine, name);
        const peers = withService(machine.appId, [name]);
        return isRouted && isUsed && peers.some(({ document }) => this.#isNewer(document, machine))
          ? name
          : [];
      });
    };
    const replaced = old
      .map((machine) => ({ machine, services: servicesOf(machine) }))
      .filter(
        ({ machine, services }) => services.length > 0 || this.#claimOf(machine.id)?.isDraining,
      );
    // The services of an edit succeed or fail together, but those from Consul change independently.
    const keyOf = ({ machine, services }: (typeof replaced)[number]): string =>
      `${machine.appId}/${this.#options.source === "consul" ? services.join() : services.length > 0}`;
    for (const all of Map.groupBy(replaced, keyOf).values()) {
      const { appId } = (all[0] as (typeof all)[number]).machine;
      const services = [...new Set(all.flatMap((one) => one.services))];
      const next = withService(appId, services);
      const inputs = next.map(({ document: { id }, digest }) => [
        id,
        digest,
        this.#retried.has(id),
      ]);
      const group = { old: all.map(({ machine }) => machine), next, services };
      groups.set(
        JSON.stringify([group.old.map(({ id }) => id), inputs, weakened.has(appId)]),
        group,
      );
    }
    return groups;
  }

  #dateDeclarations({ machines, old, scope }: HandoverPass): void {
    const before = this.#declaredAtMs;
    const nowMs = performance.now();
    // A machine that was already obsolete at startup is older than all others.
    const dates = new Map(old.map(({ id }) => [id, before.get(id) ?? -Infinity]));
    for (const { id } of machines.map(({ document }) => document))
      dates.set(id, (this.#claimOf(id)?.isDraining ? null : before.get(id)) ?? nowMs);
    for (const key of scope.keys) before.delete(idInKey("machines", key) ?? "");
    for (const [id, atMs] of dates) before.set(id, atMs);
  }

  #start(
    { old, next: declared, services }: { old: Machine[]; next: Declared[]; services: string[] },
    { weakened, switched }: HandoverPass,
  ): Replacement {
    const { source, publisher, probes, warn, onChange } = this.#options;
    const { appId } = old[0] as Machine;
    const next = declared.map((one) => this.#describe(one, old));
    const replacement = { appId, old, next, stop: new AbortController() };
    const isRetried = next.some(({ machine }) => this.#retried.has(machine.id));
    const added = declared.filter((_, at) => next[at]?.isNew);
    const hasFailed = ({ document, digest }: Declared) =>
      this.#claimOf(document.id)?.digest === digest + FAILED;
    if (!isRetried && added.length > 0 && added.every(hasFailed))
      return { ...replacement, handover: null };
    const isExclusive = switched.has(appId);
    const rules: HandoverRules =
      source === "consul"
        ? CONSUL_RULES
        : {
            startMs: Infinity,
            drainMs: weakened.has(appId) ? SHORT_DRAIN_MS : DRAIN_MS,
            patienceMs: STARTUP_MS,
            isUnattended: true,
            mayRollBack: added.length > 0 && !isRetried && !isExclusive && !weakened.has(appId),
            isExclusive,
          };
    const handover = new Handover({
      ...replacement,
      publisher,
      probes: source === "consul" ? null : probes,
      services,
      // An instance that has left Consul is about to stop, so it does not wait if an earlier one can serve.
      rules: { ...rules, isExclusive: rules.isExclusive ?? added.length < next.length },
      stopping: replacement.stop.signal,
      onAction: async ({ kind }) => {
        // The claim is marked first, so that the cordon is known to be this source's even after a crash.
        for (const { id } of kind === "cordon" ? old : []) await this.#mark(id, true);
        if (kind !== "remove") onChange();
      },
    });
    const running: Replacement = { ...replacement, handover };
    void handover.finished.then(({ error }) => {
      const { state, reason } = handover.machine;
      if (error !== undefined)
        running.error = `the handover of ${appId} is repeated: ${errorText(error)}`;
      else if (state === "done" || state === "failed") onChange(state === "done" ? old.length : 0);
      if (state === "done" && reason !== null && error === undefined)
        warn(`machines/${old[0]?.id} is removed without a complete drain: ${reason}`);
    });
    return running;
  }

  /** A new HTTP backend without a check is withheld, because some servers listen before their app has loaded. */
  #describe({ document: machine }: Declared, old: readonly Machine[]): NextMachine {
    const published = this.#claimOf(machine.id)?.digest;
    const isWithheld = [STARTING, FAILED].some((suffix) => published?.endsWith(suffix));
    const isRecent = (this.#declaredAtMs.get(machine.id) ?? 0) > performance.now() - STARTUP_MS;
    const isUnchecked =
      machine.checks.length === 0 &&
      machine.services.some(({ protocol }) => HTTP_PROTOCOLS.has(protocol));
    const isUnproven = this.#options.source === "files" && published === undefined && isUnchecked;
    const isNew =
      isWithheld ||
      hasReplaced(this.#options.publisher, machine.id, old) ||
      (isRecent && old.some((one) => this.#isNewer(machine, one)));
    return { machine, isNew, isAdmitted: !isWithheld && !isUnproven };
  }

  #isNewer(one: MachineDocument, other: MachineDocument): boolean {
    return (this.#declaredAtMs.get(one.id) ?? 0) > (this.#declaredAtMs.get(other.id) ?? 0);
  }

  async #mark(id: string, isDraining: true | undefined): Promise<void> {
    const { publisher } = this.#options;
    const origin = publisher.origins.get(objectKey("machines", id));
    if (origin?.claim)
      await publisher.saveOrigin({ ...origin, claim: { ...origin.claim, isDraining } });
  }

  #claimOf(id: string) {
    return this.#options.publisher.origins.get(objectKey("machines", id))?.claim;
  }
}

/** Returns the current state of a replacement's old machines. */
export function describeReplacement(
  replacement: Replacement,
): Omit<SourceMachine, "id" | "source" | "unit"> {
  const { appId, old, handover } = replacement;
  const { state, reason, failure } = handover?.machine ?? {};
  const address = addressOf(old[0] as Machine);
  if (hasRolledBack(replacement)) {
    const text = `${failure ?? "the new machine failed"}. ${address} is in service instead; correct the edit, or run "patina deploy ${appId}" to try it again`;
    return { state: "waiting", reason: text, failure: text };
  }
  if (state !== "draining" && state !== "done")
    return { state: "waiting", reason: reason ?? `${address} has not been replaced yet` };
  return {
    state: "draining",
    reason: reason ?? `${address} is not drained`,
    failure: failure
      ? `${failure}. ${address} cannot return to service; revert the edit to use it again`
      : undefined,
    handover: handover ?? undefined,
  };
}

function hasRolledBack({ handover }: Replacement): boolean {
  return handover === null || handover.machine.state === "failed";
}

function describeProblem(replacement: Replacement): string[] {
  const { failure } = describeReplacement(replacement);
  const delay = replacement.handover?.delay;
  const prefix = `machines/${replacement.old[0]?.id} is not removed, because`;
  if (failure) return [`${prefix} ${failure}`];
  return delay
    ? [
        `${prefix} its replacement is not ready: ${delay}; correct that, or cordon the old machine to stop its traffic`,
      ]
    : [];
}

/** Returns a machine in the form in which it is published at this point of its handover. */
function withheld(one: Declared, replacement: Replacement | undefined): Wanted {
  if (replacement === undefined) return one;
  const { document, digest } = one;
  const { handover, next } = replacement;
  const isNew = next.some(({ machine, isNew }) => isNew && machine.id === document.id);
  const hasFailed = isNew && (handover?.performed.has("withdraw") ?? true);
  if (!hasFailed && handover?.machine.admitted.has(document.id) !== false) return one;
  const checks = [...document.checks, STARTING_CHECK];
  return {
    ...one,
    document: { ...document, checks },
    digest: digest + (hasFailed ? FAILED : STARTING),
  };
}

const STARTING = "+starting";
const FAILED = "+failed";
/** Time that a new machine is given to become healthy, which equals its period of frequent checks. */
const STARTUP_MS = 60_000;
/** Equals the time that a site gives a slow response. */
const DRAIN_MS = 600_000;
/** Limits the time for which an open WebSocket delays a change of the app's settings. */
const SHORT_DRAIN_MS = 30_000;
/** The port of an instance that has left Consul may be reassigned, so it stays only briefly and never returns. */
const CONSUL_RULES: HandoverRules = {
  startMs: STARTUP_MS,
  drainMs: SHORT_DRAIN_MS,
  patienceMs: 0,
  isUnattended: true,
  mayRollBack: false,
};

/** Drives a `HandoverMachine`: probes the machines, watches the edges and performs the writes. */
import { addAbortListener } from "node:events";
import { errorText } from "#base/errors.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import {
  type EdgeFacts,
  type Fallback,
  type HandoverAction,
  HandoverMachine,
  type HandoverRules,
  type Observation,
} from "./core/handover-machine.ts";
import { describeUnconfirmed, EdgeWatch } from "./edge-watch.ts";
import {
  addressOf,
  findExit,
  findFailingCheck,
  findInTime,
  findStoredProblem,
  isStarting,
  type MachineProbes,
} from "./machine-health.ts";
import type { DeployEvent } from "./operations.ts";

export interface NextMachine {
  /** The machine as it is published once it has been admitted. */
  readonly machine: MachineDocument;
  readonly isNew: boolean;
  readonly isAdmitted: boolean;
}

type OldMachine = Pick<MachineDocument, "id" | "services">;

interface Problem {
  readonly id: string;
  readonly text: string;
  /** True if only a check has failed. */
  readonly isRunning?: boolean;
  /** True if the machine's owner has yet to write it. */
  readonly isUnwritten?: boolean;
}

export interface HandoverOptions {
  readonly publisher: Publisher;
  /** The backend for writes, if a token limits them. */
  readonly backend?: ObjectBackend;
  /** Null if only the stored checks decide. */
  readonly probes: MachineProbes | null;
  readonly next: readonly NextMachine[];
  readonly old: readonly MachineDocument[];
  /** The machines whose responses to a probe the new ones are compared with. It defaults to `old`. */
  readonly previous?: readonly MachineDocument[] | undefined;
  /** Machines that have been removed already, but whose requests must finish too. */
  readonly removed?: readonly OldMachine[];
  /** The services that each need a healthy machine among `next`. */
  readonly services?: readonly string[];
  readonly rules: HandoverRules;
  /** Ends the handover with a rollback, where one is due. */
  readonly interruption?: AbortSignal;
  /** Ends the handover without any further write. */
  readonly stopping: AbortSignal;
  /** Performs the owner's part of an action, before the handover's own writes. */
  readonly onAction?: (action: HandoverAction) => Promise<void> | void;
  readonly send?: (event: DeployEvent) => void;
}

export class Handover {
  readonly machine: HandoverMachine;
  /** Resolves after the last write, with the error of the store or of `onAction` if one has ended the handover. */
  readonly finished: Promise<{ readonly error?: unknown }>;
  /** The kinds of action that have been started. */
  readonly performed = new Set<HandoverAction["kind"]>();
  readonly #options: HandoverOptions;
  readonly #backend: ObjectBackend;
  #watches: { readonly subject: OldMachine; readonly watch: EdgeWatch }[] = [];
  #watching = new AbortController();
  #fallback: Fallback = "none";
  /** For each service, the order of the cordon that a rollback removes, or Infinity if an old machine serves. */
  #restorable = new Map<string, number>();
  #enteredMs = performance.now();
  /** The events since the current observation began: an edge's confirmation, and the owner's writes. */
  #confirmed = Promise.withResolvers<void>();
  #written = Promise.withResolvers<void>();
  #problems: readonly Problem[] = [];

  constructor(options: HandoverOptions) {
    const next = options.next.map(({ machine: { id, services }, isNew, isAdmitted }) => {
      const isResumed = hasReplaced(options.publisher, id, options.old);
      const names = services.map(({ name }) => name);
      return { id, services: names, isNew: isNew || isResumed, isAdmitted, isResumed };
    });
    const { services = [], rules } = options;
    this.#options = options;
    this.#backend = options.backend ?? options.publisher.backend;
    this.machine = new HandoverMachine({ next, services }, rules, performance.now());
    this.finished = this.#run().finally(() => this.#watching.abort());
  }

  /** Why the new machines are not in service, once that has taken long enough to be reported. */
  get delay(): string | null {
    const { state, reason } = this.machine;
    return performance.now() - this.#enteredMs >= (USUAL_MS[state] ?? Infinity) ? reason : null;
  }

  /** Notifies the handover that its owner has written machines, which it would otherwise find by polling. */
  handleWrites(): void {
    this.#written.resolve();
  }

  async #run(): Promise<{ readonly error?: unknown }> {
    const { machine } = this;
    const { stopping, interruption, rules, send } = this.#options;
    let changedMs = performance.now();
    while (machine.state !== "done" && machine.state !== "failed" && !stopping.aborted) {
      const { state, reason, isCheckDue } = machine;
      let hasAdvanced: boolean;
      try {
        const facts = await this.#observe();
        if (stopping.aborted) break;
        const actions =
          interruption?.aborted === true && state !== "restoring"
            ? machine.abort(INTERRUPTED, this.#fallback, performance.now())
            : machine.observe(facts, performance.now());
        if (machine.state !== state && machine.failure === null) this.#reportProgress(state);
        await this.#perform(actions);
        if (machine.state !== state) this.#watch();
        else if (machine.reason !== null && machine.reason !== reason)
          send?.({ progress: `waiting: ${machine.reason}` });
        hasAdvanced = machine.state !== state || actions.length > 0;
        if (hasAdvanced) changedMs = performance.now();
      } catch (error) {
        if (rules.isUnattended) return { error };
        const actions = machine.abort(errorText(error), this.#fallback, performance.now());
        await this.#perform(actions).catch((cause: unknown) => {
          send?.({ warning: `the rollback is incomplete: ${errorText(cause)}` });
        });
        return { error };
      }
      const isDue = hasAdvanced || (machine.isCheckDue && !isCheckDue);
      if (!isDue || machine.isFailing) await this.#awaitEvent(performance.now() - changedMs);
    }
    return {};
  }

  /** Waits for the edges or the owner's writes, but only until the machines must be probed again. */
  async #awaitEvent(idleMs: number): Promise<void> {
    const { stopping, interruption = stopping } = this.#options;
    const { promise: aborted, resolve } = Promise.withResolvers<void>();
    using listeners = new DisposableStack();
    // An interrupted handover still waits for its rollback.
    for (const signal of interruption.aborted ? [stopping] : [stopping, interruption])
      listeners.use(addAbortListener(signal, () => resolve()));
    const events = [aborted, this.#confirmed.promise];
    if (this.#problems.some(({ isUnwritten }) => isUnwritten)) events.push(this.#written.promise);
    const isFrequent = idleMs < FREQUENT_MS || this.machine.isFailing;
    // The pauses double while a machine is not ready, because it may be about to listen.
    const pauseMs = this.#problems.length > 0 ? Math.min(idleMs, PAUSE_MS) : PAUSE_MS;
    await withinLimit(Promise.race(events), isFrequent ? pauseMs : LATER_PAUSE_MS, null);
  }

  async #observe(): Promise<Observation> {
    const { stopping, interruption = stopping } = this.#options;
    this.#confirmed = Promise.withResolvers();
    this.#written = Promise.withResolvers();
    const edges = this.#readEdges();
    const found = await this.#probeInTime();
    this.#problems = found;
    if (found.length > 0 && !stopping.aborted && !interruption.aborted)
      this.#fallback = await this.#findFallback(found);
    return {
      edges,
      problems: new Map(found.map(({ id, text }) => [id, text])),
      isRunning: found.every(({ isRunning }) => isRunning),
      fallback: this.#fallback,
    };
  }

  #probeInTime(): Promise<Problem[]> {
    const { next, stopping, interruption = stopping } = this.#options;
    const { watched, deadlineMs } = this.machine;
    const ids = new Set(watched.map(({ id }) => id));
    const find = async (signal: AbortSignal): Promise<Problem[]> => {
      const found = next
        .filter(({ machine }) => ids.has(machine.id))
        .map(async ({ machine }) => (await this.#findProblem(machine, signal)) ?? []);
      return (await Promise.all(found)).flat();
    };
    const abandoned = watched.map(({ id }) => ({ id, text: "a check has not finished" }));
    return findInTime(find, { deadlineMs, signals: [stopping, interruption], abandoned });
  }

  /** A machine is probed before it is admitted, so that a wrong check cannot take an existing one out of service. */
  async #findProblem(wanted: MachineDocument, signal: AbortSignal): Promise<Problem | null> {
    const { probes, publisher, old, previous = old } = this.#options;
    const { admitted, isCheckDue, state } = this.machine;
    const { id, appId, checks } = wanted;
    const stored = await this.#backend.get("machines", id);
    if (stored?.appId !== appId)
      return { id, text: `${addressOf(wanted)} is not published`, isUnwritten: true };
    if (admitted.has(id) && stored.cordonedAtMs !== undefined)
      return { id, text: `${addressOf(stored)} is cordoned` };
    const failure =
      probes && isCheckDue
        ? await findFailingCheck({ ...stored, checks }, { probes, publisher, previous, signal })
        : null;
    const exit = probes && (failure || !isCheckDue) ? await findExit(probes, stored) : null;
    const down = exit ?? (admitted.has(id) ? findStoredProblem(stored) : null);
    const text = state === "starting" ? (failure ?? down) : (down ?? failure);
    const isUnwritten = admitted.has(id) && isStarting(stored);
    return text === null ? null : { id, text, isRunning: down === null, isUnwritten };
  }

  /** Only the running machines that were in service last can return, because the others have an older version. */
  async #findFallback(problems: readonly Problem[]): Promise<Fallback> {
    const { old, probes, publisher } = this.#options;
    const latest = new Map<string, number>();
    for (const { id } of old) {
      const stored = await this.#backend.get("machines", id);
      if (stored === null || findStoredProblem(stored) !== null) continue;
      const order =
        stored.cordonedAtMs === undefined ? Infinity : publisher.cordons.ofHandover(id)?.order;
      // Another cordon is the operator's.
      if (order === undefined) continue;
      const names = stored.services.flatMap(({ name }) =>
        (latest.get(name) ?? 0) < order ? name : [],
      );
      if (names.length === 0 || (probes && (await findExit(probes, stored)) !== null)) continue;
      for (const name of names) latest.set(name, order);
    }
    this.#restorable = latest;
    const times = this.machine.watched
      .filter(({ id }) => problems.some((one) => one.id === id))
      .flatMap(({ services }) => services.flatMap((name) => latest.get(name) ?? []));
    if (times.length === 0) return "none";
    return times.some(Number.isFinite) ? "cordoned" : "serving";
  }

  async #perform(actions: readonly HandoverAction[]): Promise<void> {
    const { old, publisher, onAction, send } = this.#options;
    const successors = this.machine.watched.flatMap(({ id, isNew }) => (isNew ? id : []));
    const orderOf = (id: string): number => publisher.cordons.ofHandover(id)?.order ?? 0;
    for (const action of actions) {
      const { kind } = action;
      const order = old.reduce((max, { id }) => Math.max(max, orderOf(id)), 0) + 1;
      this.performed.add(kind);
      await onAction?.(action);
      for (const { id } of kind === "admit" || kind === "withdraw" ? [] : old) {
        const stored = await this.#backend.get("machines", id);
        if (stored?.nodeId !== publisher.nodeId) continue;
        if (kind === "remove") {
          await this.#backend.remove("machines", id);
          send?.({ progress: `${addressOf(stored)}: removed; you can stop its process` });
        } else if (kind === "cordon" && stored.cordonedAtMs === undefined) {
          await publisher.cordons.cordonForHandover(this.#backend, id, { order, successors });
        } else if (kind === "restore") {
          if (stored.services.some(({ name }) => this.#restorable.get(name) === orderOf(id)))
            await this.#backend.act({ kind: "cordon", id, isCordoned: false });
        }
      }
    }
  }

  /** Replaces the previous state's watches. */
  #watch(): void {
    const { next, old, removed = [], publisher } = this.#options;
    const { state, watched } = this.machine;
    const goal = state === "draining" ? "drained" : "routed";
    const added = next.flatMap(({ machine }) =>
      watched.some(({ id }) => id === machine.id) ? machine : [],
    );
    const originals = old.flatMap(({ id, services }) => {
      const original = publisher.cordons.ofHandover(id)?.original;
      return original === undefined ? [] : { id: original, services };
    });
    const subjects =
      state === "publishing"
        ? added
        : state === "draining" || state === "restoring"
          ? [...old, ...removed, ...originals]
          : [];
    this.#enteredMs = performance.now();
    this.#watching.abort();
    this.#watching = new AbortController();
    this.#watches = subjects.map((subject) => {
      const watch = new EdgeWatch(
        publisher.backend,
        { id: subject.id, goal },
        this.#watching.signal,
      );
      void watch.finished.then(() => this.#confirmed.resolve());
      return { subject, watch };
    });
  }

  #readEdges(): EdgeFacts | null {
    const open = this.#watches.filter(({ watch }) => watch.facts?.reason !== null);
    if (open.some(({ watch }) => watch.facts === null)) return null;
    const busy = open.find(({ watch }) => watch.facts?.streams === 0);
    const first = busy ?? open[0];
    if (first === undefined) return { reason: null, streams: 0 };
    const state =
      this.machine.state === "draining" ? "is not drained" : "has not reached every edge";
    return {
      reason: `${addressOf(first.subject)} ${state}: ${first.watch.facts?.reason}`,
      streams: busy ? 0 : open.reduce((sum, { watch }) => sum + (watch.facts?.streams ?? 0), 0),
    };
  }

  /** Reports the result of the state that has just ended. */
  #reportProgress(ended: HandoverMachine["state"]): void {
    const { next, send } = this.#options;
    for (const { machine } of ended === "starting" ? next : [])
      if (this.machine.watched.some(({ id }) => id === machine.id))
        send?.({ progress: `${addressOf(machine)}: healthy` });
    for (const { subject, watch } of this.#watches) {
      for (const warning of describeUnconfirmed(watch.edges)) send?.({ warning });
      const count = watch.edges.filter(({ state }) => state !== "down").length;
      const verb = ended === "draining" ? "drained" : "in service";
      send?.({
        progress: `${addressOf(subject)}: ${verb} on ${count} ${count === 1 ? "edge" : "edges"}`,
      });
    }
  }
}

/** Returns whether an unfinished handover has cordoned one of the `old` machines for the machine `id`. */
export function hasReplaced(publisher: Publisher, id: string, old: readonly OldMachine[]): boolean {
  return old.some((one) => publisher.cordons.ofHandover(one.id)?.successors.includes(id));
}

export const INTERRUPTED = "the deploy was interrupted";
const USUAL_MS: Readonly<Record<string, number>> = { starting: 30_000, publishing: 3_000 };
const PAUSE_MS = 250;
/** Time for which probes are frequent. It equals a new machine's period of frequent checks. */
const FREQUENT_MS = 60_000;
const LATER_PAUSE_MS = 1_000;

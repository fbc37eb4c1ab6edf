/**
 * Keeps this host's published objects in line with what one source declares.
 *
 * An object is written only when its declaration changes or the object is missing. A rescan or a
 * restart therefore writes nothing, and does not undo what autostart or an operator did to a
 * machine. An object is removed only if this source published it, and only after a successful read
 * that no longer declares it.
 *
 * An app's access rules are published before its machines and hostnames, and removed after them.
 * A pass works only on the objects of its `PassScope`. The steps that only one source needs are in its
 * `SourcePolicy`.
 */
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { MachineProbes } from "../deploys/machine-health.ts";
import type { SourceMessages } from "../monitoring/problems/problem-board.ts";
import { type AppHolds, unpublishedApp } from "./app-holds.ts";
import type { PassResult } from "./handover-state.ts";
import { AppliedFiles } from "./files/applied-files.ts";
import { HostnameRetention } from "./hostname-retention.ts";
import { MachineRetirement, type RetirementPlan } from "./machine-retirement.ts";
import { mergeUnits } from "./merge-units.ts";
import { DeclarationIndex, keyOf } from "./passes/declaration-index.ts";
import { DeclaredUnits } from "./passes/declared-units.ts";
import { forEachObject } from "./passes/each-object.ts";
import { ObjectWriter } from "./passes/object-writer.ts";
import { PassPlanner, type PlannerOptions } from "./passes/pass-planner.ts";
import { ScopeResults } from "./passes/scope-results.ts";
import { ProblemLog } from "./problem-log.ts";
import type {
  Admission,
  PassSteps,
  Review,
  SourcePolicies,
  SourcePolicy,
  SourceState,
} from "./source-policy.ts";
import {
  type DeclaredKind,
  machinesOf,
  type PublishedMachine,
  type SourceError,
  type SourceUpdate,
  type UnreadUnit,
  type Wanted,
} from "./source-update.ts";
import { reviewSuspensions } from "./suspended-apps.ts";

interface ReconcilerOptions extends PlannerOptions {
  readonly policies: SourcePolicies;
  readonly holds: AppHolds;
  readonly probes: MachineProbes | null;
  readonly log: Logger;
  /** Called after each pass with the number of declared objects, and the current problems and warnings. */
  readonly onPass?: (result: SourceMessages & { readonly objects: number }) => void;
}

/** A pass that has decided what to write. */
interface ReviewedPass {
  readonly state: SourceState;
  readonly admission: Admission | undefined;
  readonly review: Review;
  /** The objects to publish, by `objectKey`. */
  readonly wanted: Map<string, Wanted>;
  readonly ignoredApps: readonly Wanted[];
  readonly heldApps: readonly UnreadUnit[];
  readonly conflicts: readonly SourceError[];
  readonly unread: readonly UnreadUnit[] | null;
}

export class Reconciler {
  /** The result of the last complete pass. */
  lastPass: PassResult | null = null;
  readonly #options: ReconcilerOptions;
  readonly #units: DeclaredUnits;
  readonly #planner: PassPlanner;
  readonly #writer: ObjectWriter;
  readonly #results: ScopeResults;
  readonly #problemLog: ProblemLog;
  readonly #appliedFiles: AppliedFiles;
  readonly #retirement: MachineRetirement;
  readonly #policy: SourcePolicy;
  readonly #steps: PassSteps | undefined;
  #running: Promise<void> | null = null;
  #isDirty = false;
  /** True if the next pass does not wait for further changes. */
  #isUrgent = false;
  #updates = 0;
  /** The value of `#updates` at the start of the last complete pass. */
  #appliedUpdates = 0;
  #isStopped = false;

  constructor(options: ReconcilerOptions) {
    const { source, holds, log } = options;
    const index = new DeclarationIndex();
    this.#options = options;
    this.#problemLog = new ProblemLog(source, log);
    this.#appliedFiles = new AppliedFiles(options);
    this.#units = new DeclaredUnits(index, this.#appliedFiles);
    this.#planner = new PassPlanner(options, index);
    this.#policy = options.policies[source];
    const warn = (text: string) => log.warn?.("source-warning", text, { source });
    const onChange = (removed = 0): void => {
      this.#writer.counts.removed += removed;
      this.#isUrgent = true;
      void this.#schedule();
    };
    this.#steps = this.#policy.createSteps?.({ ...options, warn, onChange });
    this.#retirement = new MachineRetirement({ ...options, warn, onChange });
    this.#writer = new ObjectWriter({
      ...options,
      audit: this.#steps?.audit,
      verified: this.#planner.verified,
      onChange: () => void this.#schedule(),
    });
    this.#results = new ScopeResults({ ...options, index, writer: this.#writer });
    holds.watch((other) => {
      // A pass in progress may be about to hold an object because of the previous state.
      const mayBeWaiting = this.#writer.hasHeldObjects || this.#running !== null;
      if (other !== source && mayBeWaiting) void this.#schedule();
      else if (holds.closed.size > 0) options.onPending?.();
    });
  }

  /** True if `lastPass` reflects every update. */
  get isCurrent(): boolean {
    return this.#appliedUpdates === this.#updates;
  }

  /** Returns the units that have published objects, including those of an earlier process. */
  publishedUnits(): string[] {
    return [...new Set(this.#claimed().flatMap(({ claim }) => claim?.unit ?? []))];
  }

  publishedMachines(): PublishedMachine[] {
    return this.#claimed().flatMap(({ kind, id, claim }) =>
      kind === "machines" && claim ? { unit: claim.unit, id, instance: claim.instance } : [],
    );
  }

  /** Applies a source's update. Resolves when the resulting writes are done, and never rejects. */
  update(update: SourceUpdate): Promise<void> {
    const { log, source } = this.#options;
    for (const warning of update.warnings) log.warn?.("source-warning", warning, { source });
    this.#updates += 1;
    this.#units.update(update);
    return this.#schedule();
  }

  /**
   * Retries failed writes, and follows the changes in the store. With `shouldVerify`, one pass includes all
   * objects, and checks that the published ones still exist.
   */
  retry({ shouldVerify = false } = {}): Promise<void> {
    this.#writer.retry();
    this.#planner.retry();
    if (shouldVerify) {
      this.#planner.verified.clear();
      this.#planner.includeAll();
    }
    return this.#schedule();
  }

  /** Verifies the next few objects, which repairs the changes that the store has not reported. */
  audit(): Promise<void> {
    this.#planner.audit();
    return this.#schedule();
  }

  /** See `HandoverReader.retryHandover`. */
  async retryHandover(appId: string): Promise<void> {
    if (this.#retirement.handovers.retry(appId)) await this.#schedule();
  }

  /** Resolves when the writes in progress have finished. Published objects stay. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    this.#planner.stop();
    this.#steps?.stop();
    await this.#retirement.handovers.stop();
  }

  #schedule(): Promise<void> {
    if (this.#isStopped) return this.#running ?? Promise.resolve();
    this.#isDirty = true;
    return (this.#running ??= this.#run());
  }

  async #run(): Promise<void> {
    do {
      // Updates and DNS answers that arrive together share a pass.
      await (this.#isUrgent ? setImmediate() : sleep(COALESCE_MS));
      this.#isDirty = false;
      this.#isUrgent = false;
      await this.#pass().catch((error: unknown) => {
        this.#writer.delays = [`the published objects could not be read: ${errorText(error)}`];
        this.#options.onPending?.();
        if (!this.#isStopped) this.#report(this.#describeProblems([]).messages);
      });
    } while (this.#isDirty && !this.#isStopped);
    this.#running = null;
  }

  async #pass(): Promise<void> {
    const writer = this.#writer;
    const updates = this.#updates;
    const pass = await this.#review();
    const { state, admission, review, wanted, conflicts, unread } = pass;
    const { scope } = state;
    const { obsolete, frozen, waits = new Map(), warnings } = review;
    writer.delays = [...(admission?.problems ?? []), ...(review.problems ?? [])];
    writer.hasHeldObjects = admission?.isWaiting ?? false;
    this.#forgetOthers(pass);
    const plan = await this.#retirement.begin({
      machines: review.machines,
      apps: obsolete.length > 0 ? this.#changed(wanted, "apps") : [],
      scope,
      obsolete: obsolete.flatMap(({ kind, id }) => (kind === "machines" ? id : [])),
    });
    writer.delays.push(...plan.problems);
    await this.#write(plan, pass);
    await this.#verifyAll(wanted);
    const { published, removed } = writer.counts;
    if (published + removed > 0) await this.#steps?.afterWrites(wanted, scope);
    if (this.#isStopped) return;
    scope.revisit([...waits.keys(), ...plan.weakened, ...(admission?.appByProblem.values() ?? [])]);
    scope.revisit(conflicts.flatMap(({ apps }) => apps ?? []));
    scope.needsRetry ||= writer.delays.length + this.#appliedFiles.errors.length > 0;
    const parked = this.#results.record(state, review.declared, plan.machines);
    this.#planner.finish(scope, parked);
    // These writes may allow the next step of an app's change.
    this.#isDirty ||= (published > 0 && waits.size > 0) || this.#planner.hasBacklog;
    this.#appliedUpdates = updates;
    const { errors, appByMessage, messages } = this.#describeProblems(conflicts, admission);
    this.lastPass = {
      errors,
      appByMessage,
      machinesByApp: this.#results.machinesByApp,
      unpublished: new Set(plan.machines.filter((one) => !writer.has(one))),
      frozen,
      kept: plan.kept,
      waits,
      warnings,
      unread,
      weakened: plan.weakened,
    };
    this.#retirement.handovers.handleWrites();
    this.#report(messages);
  }

  /** Selects the objects of a pass, and decides which of them to publish and to remove. */
  async #review(): Promise<ReviewedPass> {
    const { publisher, holds } = this.#options;
    const { unread, ...snapshot } = await this.#units.apply();
    const due = (await this.#steps?.findDue()) ?? [];
    if (due === "all") this.#planner.includeAll();
    const closed = holds.closed.values().map((appId) => objectKey("apps", appId));
    const scope = await this.#planner.begin(
      [...closed, ...(due === "all" ? [] : due)],
      snapshot.isUnread,
    );
    const state = { ...snapshot, scope, declarations: scope.declarations };
    const admission = await this.#policy.admit?.(state);
    const suspensions = await reviewSuspensions(
      this.#options,
      admission?.admitted ?? scope.declarations,
      scope,
    );
    const { declarations } = suspensions;
    const isPublished = (one: Wanted): boolean => this.#writer.has(one);
    const parts = { publisher, policy: this.#policy };
    const { conflicts, ...merged } = await mergeUnits(declarations, parts, isPublished);
    const { wanted, ignoredApps } = merged;
    const isObsolete = ({ kind, id, claim }: Origin): boolean => {
      const key = objectKey(kind, id);
      if (this.#policy.managedKinds?.some((managed) => managed === kind) === true) return false;
      if (admission?.retained?.has(id) === true || suspensions.kept.has(key)) return false;
      return !wanted.has(key) && !state.isUnread(claim?.unit ?? "");
    };
    const findObsolete = () => scope.claimed().filter(isObsolete);
    const weakened = this.lastPass?.weakened;
    const draft = { ...merged, scope, unread, weakened, isPublished, findObsolete };
    const review: Review = this.#steps
      ? await this.#steps.review(draft)
      : { declared: new Map(wanted), machines: machinesOf(wanted), obsolete: findObsolete() };
    return {
      state: { ...state, declarations },
      admission,
      review,
      wanted,
      ignoredApps,
      heldApps: [...(review.heldApps ?? []), ...suspensions.heldApps],
      conflicts: [...conflicts, ...suspensions.conflicts, ...(review.conflicts ?? [])],
      unread,
    };
  }

  /** Drops the state of the objects in the scope on which this pass does not work. */
  #forgetOthers({ state: { scope }, review, wanted }: ReviewedPass): void {
    const { publisher, source } = this.#options;
    const obsolete = new Set(review.obsolete.map(({ kind, id }) => objectKey(kind, id)));
    const undeclared = publisher.undeclared.getOrInsertComputed(source, () => new Set());
    for (const key of scope.keys) {
      if (obsolete.has(key)) undeclared.add(key);
      else undeclared.delete(key);
      if (!wanted.has(key)) this.#planner.verified.delete(key);
    }
    this.#writer.keepOnly((key) => wanted.has(key) || obsolete.has(key));
  }

  /** Performs the writes of a pass in the order that never leaves an app without its access rules. */
  async #write(plan: RetirementPlan, pass: ReviewedPass): Promise<void> {
    const { publisher, holds, source } = this.#options;
    const { wanted, state, unread } = pass;
    const { scope } = state;
    const writer = this.#writer;
    const publish = (all: readonly Wanted[]) =>
      this.#each(all, (one) => writer.publish(one, scope));
    const obsoleteOf = (kind: DeclaredKind) =>
      pass.review.obsolete.filter((origin) => origin.kind === kind);
    const remove = (all: readonly Origin[], retention?: HostnameRetention) =>
      this.#each(all, (one) => writer.remove(one, scope, retention));
    const mayWrite = (one: Wanted): boolean => this.#retirement.mayWrite(plan, one);
    const undelayed = () =>
      this.#changed(wanted, "apps").filter(({ document }) => !plan.delayed.has(document.id));
    for (const one of plan.machines) if (wanted.has(keyOf(one))) wanted.set(keyOf(one), one);
    await remove(obsoleteOf("machines").filter(({ id }) => plan.evicted.has(id)));
    await publish(undelayed().filter(mayWrite));
    if (unread !== null) {
      const failed = [...undelayed(), ...pass.ignoredApps].flatMap((one) =>
        unpublishedApp(publisher, one),
      );
      holds.set(source, unread, { appIds: scope.appIds, held: [...pass.heldApps, ...failed] });
    }
    writer.delays.push(...((await this.#steps?.afterApps()) ?? []));
    await this.#each([...holds.closed], (appId) => writer.withdraw(appId));
    scope.revisit(holds.closed.values().filter((appId) => scope.hasApp(appId)));
    // Publish before removing, so that an app keeps a machine while one replaces another.
    await publish(this.#changed(wanted, "machines"));
    await publish(this.#changed(wanted, "hostnames"));
    const retention = this.#policy.isAuthoritative
      ? undefined
      : new HostnameRetention(publisher, state);
    await remove(obsoleteOf("hostnames"), retention);
    await remove(obsoleteOf("machines").filter(({ id }) => !plan.kept.has(id)));
    await publish(plan.apps.filter((one) => !writer.has(one) && mayWrite(one)));
    await remove(obsoleteOf("apps"));
    await publisher.inherited.settle().catch((error: unknown) => {
      writer.delays.push(`an expired host's objects could not be checked: ${errorText(error)}`);
    });
    scope.needsRetry ||= publisher.inherited.isContested;
  }

  /** Verification gives way to updates, and continues in a later pass. */
  async #verifyAll(wanted: ReadonlyMap<string, Wanted>): Promise<void> {
    const { verified } = this.#planner;
    for (const key of this.#steps?.audit.warnedKeys ?? []) verified.delete(key);
    const unverified = [...wanted].filter(
      ([key, one]) => !verified.has(key) && this.#writer.has(one),
    );
    await this.#each(unverified, async ([key, one]) => {
      if (this.#isDirty) this.#planner.postpone(key);
      else await this.#writer.verify(one);
    });
  }

  #changed(wanted: ReadonlyMap<string, Wanted>, kind: DeclaredKind): Wanted[] {
    return [...wanted.values()].filter((one) => one.kind === kind && !this.#writer.has(one));
  }

  #claimed(): Origin[] {
    const { publisher, source } = this.#options;
    return [...publisher.origins.values()].filter(({ claim }) => claim?.source === source);
  }

  async #each<Item>(items: readonly Item[], work: (item: Item) => Promise<void>): Promise<void> {
    await forEachObject(items, async (item) => {
      if (!this.#isStopped) await work(item);
    });
  }

  #describeProblems(conflicts: readonly SourceError[], admission?: Admission) {
    const files = this.#appliedFiles;
    const units = this.#units;
    const ofSource = [...units.problems, ...files.errors.map(({ text }) => text)];
    const errors = [
      ...ofSource.map((text) => ({ text: files.describe(text) })),
      ...conflicts,
      ...this.#writer.failures,
    ];
    const problems = [...new Set([...errors.map(({ text }) => text), ...this.#writer.delays])];
    const { appByProblem = [], warnings: ofPolicy = [] } = admission ?? {};
    const appByMessage = new Map(appByProblem);
    for (const [text, app] of units.appByMessage)
      appByMessage.getOrInsert(files.describe(text), app);
    for (const { text, app } of files.errors) appByMessage.set(files.describe(text), app);
    const warnings = [...units.warnings, ...ofPolicy, ...(this.#steps?.audit.warnings ?? [])];
    return {
      errors: [...errors, ...(admission?.problems ?? []).map((text) => ({ text }))],
      appByMessage,
      messages: { problems, warnings, appByMessage },
    };
  }

  #report(messages: SourceMessages): void {
    const { log, source, onPass } = this.#options;
    this.#problemLog.update(new Set(messages.problems));
    const { published, removed } = this.#writer.counts;
    if (published + removed > 0) {
      const text = `the ${source} source published ${published} objects and removed ${removed}`;
      log.info?.("source-applied", text, { source, published, removed });
    }
    this.#writer.counts = { published: 0, removed: 0 };
    onPass?.({ ...messages, objects: this.#results.objects });
  }
}

const COALESCE_MS = 10;

/**
 * Keeps this host's published objects in line with what one source declares.
 *
 * An object is written only when its declaration changes or the object is missing. A rescan or a
 * restart therefore writes nothing, and does not undo what autostart or an operator did to a
 * machine. An object is removed only if this source published it, and only after a successful read
 * that no longer declares it.
 *
 * An app's access rules are published before its machines and hostnames, and removed after them.
 * The steps that only one source needs are in its `SourcePolicy`.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { errorCode, errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { HostnameDocument, StoredObject } from "#replica/store/write/objects.ts";
import type { Origin } from "#replica/store/write/origins.ts";
import { namesIn } from "../apps/objects/machine-addresses.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type { MachineProbes } from "../deploys/machine-health.ts";
import type { SourceMessages } from "../monitoring/problems/problem-board.ts";
import { type AppHolds, protectsRoutes, unpublishedApp } from "./app-holds.ts";
import type { PassResult } from "./handover-state.ts";
import { hasFieldsOf } from "./document-equality.ts";
import { AppliedFiles } from "./files/applied-files.ts";
import { HostnameRetention } from "./hostname-retention.ts";
import { MachineRetirement, type RetirementPlan } from "./machine-retirement.ts";
import { mergeUnits } from "./merge-units.ts";
import { ProblemLog } from "./problem-log.ts";
import type {
  Admission,
  DeclarationsByUnit,
  PassSteps,
  Review,
  SourcePolicies,
  SourcePolicy,
  SourceState,
} from "./source-policy.ts";
import {
  appsOf,
  type Declaration,
  type DeclaredKind,
  machinesOf,
  type PublishedMachine,
  type SourceError,
  type SourceName,
  type SourceUpdate,
  type UnreadUnit,
  type Wanted,
} from "./source-update.ts";
import { reviewSuspensions } from "./suspended-apps.ts";

interface ReconcilerOptions {
  readonly source: SourceName;
  readonly policies: SourcePolicies;
  readonly publisher: Publisher;
  readonly holds: AppHolds;
  readonly probes: MachineProbes | null;
  readonly isRestrictedHost: boolean;
  readonly log: Logger;
  /** Called after each pass with the number of declared objects, and the current problems and warnings. */
  readonly onPass?: (result: SourceMessages & { readonly objects: number }) => void;
}

/** Work on an object that has failed, or that cannot be done yet. */
interface Deferred {
  /** The digest that was tried. Another declaration is tried immediately. */
  readonly digest: string;
  readonly problem: SourceError | null;
  /** Number of calls to `retry` between two attempts. It doubles with each failure. */
  readonly backoff: number;
  retriesLeft: number;
}

interface PassWrites {
  readonly wanted: Map<string, Wanted>;
  readonly obsolete: readonly Origin[];
  readonly retention: HostnameRetention | undefined;
  /** Receives the apps that could not be written, before any machine or hostname is published. */
  readonly onAppsWritten: (failed: readonly Wanted[]) => void;
}

export class Reconciler {
  /** The result of the last complete pass. */
  lastPass: PassResult | null = null;
  readonly #options: ReconcilerOptions;
  readonly #declarations = new Map<string, readonly Declaration[]>();
  /** The units of the last successful read. Nothing is removed before the first one. */
  #units: ReadonlySet<string> | null = null;
  #addresses: SourceState["addresses"] = new Map();
  #apps: SourceState["apps"] = [];
  #sourceProblems: readonly string[] = [];
  #sourceWarnings: readonly string[] = [];
  #appByMessage: ReadonlyMap<string, string> = new Map();
  /** Null until the source has reported its unread units. Sources that define no apps never do. */
  #unread: readonly UnreadUnit[] | null = null;
  /** The reasons why objects were neither published nor removed in the current pass. */
  #delays: string[] = [];
  #hasHeldObjects = false;
  readonly #problemLog: ProblemLog;
  readonly #appliedFiles: AppliedFiles;
  readonly #deferred = new Map<string, Deferred>();
  /** Objects that are known to exist in the database. */
  readonly #verified = new Set<string>();
  readonly #retirement: MachineRetirement;
  readonly #policy: SourcePolicy;
  readonly #steps: PassSteps | undefined;
  #counts = { published: 0, removed: 0 };
  #running: Promise<void> | null = null;
  #isDirty = false;
  #updates = 0;
  /** The value of `#updates` at the start of the last complete pass. */
  #appliedUpdates = 0;
  #isStopped = false;

  constructor(options: ReconcilerOptions) {
    this.#options = options;
    this.#problemLog = new ProblemLog(options.source, options.log);
    this.#appliedFiles = new AppliedFiles(options);
    this.#policy = options.policies[options.source];
    const warn = (text: string) =>
      options.log.warn?.("source-warning", text, { source: options.source });
    const onChange = (removed = 0): void => {
      this.#counts.removed += removed;
      if (!this.#isStopped) void this.#schedule();
    };
    this.#steps = this.#policy.createSteps?.({ ...options, warn, onChange });
    this.#retirement = new MachineRetirement({ ...options, warn, onChange });
    options.holds.watch((source) => {
      // A pass in progress may be about to hold an object because of the previous state.
      const mayBeWaiting = this.#hasHeldObjects || this.#running !== null;
      if (source !== options.source && mayBeWaiting && !this.#isStopped) void this.#schedule();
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
    const { units, changed, unread, problems, warnings, currentWarnings } = update;
    const { log, source } = this.#options;
    for (const warning of warnings) log.warn?.("source-warning", warning, { source });
    this.#updates += 1;
    this.#sourceProblems = problems;
    this.#sourceWarnings = currentWarnings ?? this.#sourceWarnings;
    this.#appByMessage = update.appByMessage ?? this.#appByMessage;
    this.#unread = unread ?? this.#unread;
    for (const [unit, declarations] of changed) this.#declarations.set(unit, declarations);
    this.#apps = update.apps ?? this.#apps;
    this.#addresses = update.addresses ?? this.#addresses;
    // An earlier thread of the source may have read these units.
    for (const unit of update.addresses?.keys() ?? []) this.#declarations.delete(unit);
    if (units !== null) {
      this.#units = new Set(units);
      for (const unit of this.#declarations.keys())
        if (!this.#units.has(unit)) this.#declarations.delete(unit);
    }
    return this.#schedule();
  }

  /** Retries failed writes. With `shouldVerify`, also checks that published objects still exist. */
  retry({ shouldVerify = false } = {}): Promise<void> {
    for (const deferred of this.#deferred.values()) deferred.retriesLeft -= 1;
    if (shouldVerify) this.#verified.clear();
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
    this.#steps?.stop();
    await this.#retirement.handovers.stop();
  }

  #schedule(): Promise<void> {
    this.#isDirty = true;
    return (this.#running ??= this.#run());
  }

  async #run(): Promise<void> {
    do {
      // Each pass visits all objects, so combine updates and DNS answers that arrive together.
      await sleep(COALESCE_MS);
      this.#isDirty = false;
      await this.#pass().catch((error: unknown) => {
        this.#delays = [`the published objects could not be read: ${errorText(error)}`];
        if (!this.#isStopped) this.#report(this.#claimed().length, []);
      });
    } while (this.#isDirty && !this.#isStopped);
    this.#running = null;
  }

  async #pass(): Promise<void> {
    // An update that arrives during the pass may report a unit as read that is not in `wanted`.
    const units = this.#units;
    const declared = new Map(this.#declarations);
    const updates = this.#updates;
    const unread = this.#unread && (await this.#appliedFiles.select(this.#unread, declared));
    const state = this.#describeSource(declared);
    const admission = await this.#policy.admit?.(state);
    const suspensions = await reviewSuspensions(this.#options, admission?.admitted ?? declared);
    const { declarations } = suspensions;
    const { publisher } = this.#options;
    const isPublished = (one: Wanted): boolean => this.#has(one);
    const parts = { publisher, policy: this.#policy };
    const { wanted, conflicts, ignoredApps } = mergeUnits(declarations, parts, isPublished);
    const isUnneeded = ({ kind, id }: Origin): boolean =>
      !admission?.retained?.has(id) && !suspensions.kept.has(objectKey(kind, id));
    const findObsolete = () => this.#obsolete(wanted, declarations, units).filter(isUnneeded);
    const weakened = this.lastPass?.weakened;
    const review: Review = this.#steps
      ? await this.#steps.review({
          wanted,
          ignoredApps,
          unread,
          weakened,
          isPublished,
          findObsolete,
        })
      : { objects: wanted.size, machines: machinesOf(wanted), obsolete: findObsolete() };
    const { obsolete, frozen, waits = new Map(), warnings } = review;
    const heldApps = [...(review.heldApps ?? []), ...suspensions.heldApps];
    conflicts.push(...suspensions.conflicts);
    this.#delays = [...(admission?.problems ?? []), ...(review.problems ?? [])];
    this.#hasHeldObjects = admission?.isWaiting ?? false;
    this.#forgetOthers(wanted, obsolete);
    const plan = await this.#retirement.begin({
      machines: review.machines,
      apps: obsolete.length > 0 ? this.#changed(wanted, "apps") : [],
      declarations: declared,
      obsolete: obsolete.flatMap(({ kind, id }) => (kind === "machines" ? id : [])),
    });
    this.#delays.push(...plan.problems);
    await this.#write(plan, {
      wanted,
      obsolete,
      retention: this.#policy.isAuthoritative
        ? undefined
        : new HostnameRetention(publisher, { ...state, declarations }),
      onAppsWritten: (failed) => {
        if (unread !== null) this.#hold([...unread, ...heldApps], [...failed, ...ignoredApps]);
      },
    });
    await this.#verifyAll(wanted);
    if (this.#counts.published + this.#counts.removed > 0) await this.#steps?.afterWrites(wanted);
    if (this.#isStopped) return;
    // These writes may allow the next step of an app's change.
    this.#isDirty ||= this.#counts.published > 0 && waits.size > 0;
    this.lastPass = {
      ...this.#report(review.objects, [...conflicts, ...(review.conflicts ?? [])], admission),
      machines: plan.machines,
      unpublished: new Set(plan.machines.filter((one) => !this.#has(one))),
      frozen,
      kept: plan.kept,
      waits,
      warnings,
      unread,
      weakened: plan.weakened,
    };
    this.#appliedUpdates = updates;
  }

  /** Drops the state of the objects on which this pass does not work. */
  #forgetOthers(wanted: ReadonlyMap<string, Wanted>, obsolete: readonly Origin[]): void {
    const obsoleteKeys = new Set(obsolete.map(({ kind, id }) => objectKey(kind, id)));
    this.#options.publisher.undeclared.set(this.#options.source, obsoleteKeys);
    for (const key of this.#deferred.keys())
      if (!wanted.has(key) && !obsoleteKeys.has(key)) this.#deferred.delete(key);
    for (const key of this.#verified) if (!wanted.has(key)) this.#verified.delete(key);
  }

  /** Performs the writes of a pass in the order that never leaves an app without its access rules. */
  async #write(plan: RetirementPlan, pass: PassWrites): Promise<void> {
    const { wanted, obsolete, retention } = pass;
    const publish = (all: readonly Wanted[]) => this.#inBatches(all, (one) => this.#publish(one));
    const obsoleteOf = (kind: DeclaredKind) => obsolete.filter((origin) => origin.kind === kind);
    const remove = (all: readonly Origin[]) => this.#inBatches(all, (one) => this.#remove(one));
    const mayWrite = (one: Wanted): boolean => this.#retirement.mayWrite(plan, one);
    const undelayed = () =>
      this.#changed(wanted, "apps").filter(({ document }) => !plan.delayed.has(document.id));
    for (const one of plan.machines) {
      const key = objectKey("machines", one.document.id);
      if (wanted.has(key)) wanted.set(key, one);
    }
    await remove(obsoleteOf("machines").filter(({ id }) => plan.evicted.has(id)));
    await publish(undelayed().filter(mayWrite));
    pass.onAppsWritten(undelayed());
    this.#delays.push(...((await this.#steps?.afterApps()) ?? []));
    await this.#withdraw(this.#options.holds.closed);
    // Publish before removing, so that an app keeps a machine while one replaces another.
    await publish(this.#changed(wanted, "machines"));
    await publish(this.#changed(wanted, "hostnames"));
    await this.#inBatches(obsoleteOf("hostnames"), (one) => this.#remove(one, retention));
    await remove(obsoleteOf("machines").filter(({ id }) => !plan.kept.has(id)));
    await publish(plan.apps.filter((one) => !this.#has(one) && mayWrite(one)));
    await remove(obsoleteOf("apps"));
    await this.#options.publisher.inherited.settle().catch((error: unknown) => {
      this.#delays.push(`an expired host's objects could not be checked: ${errorText(error)}`);
    });
  }

  /** Verification gives way to updates, and continues in the next pass. */
  async #verifyAll(wanted: ReadonlyMap<string, Wanted>): Promise<void> {
    for (const key of this.#steps?.audit.takeDue(wanted) ?? []) this.#verified.delete(key);
    const unverified = [...wanted].filter(
      ([key, one]) => !this.#verified.has(key) && this.#has(one),
    );
    await this.#inBatches(unverified, ([, one]) => this.#verify(one), true);
  }

  #changed(wanted: ReadonlyMap<string, Wanted>, kind: DeclaredKind): Wanted[] {
    return [...wanted.values()].filter((one) => one.kind === kind && !this.#has(one));
  }

  #hold(units: readonly UnreadUnit[], rejectedApps: readonly Wanted[]): void {
    const { holds, publisher, source } = this.#options;
    holds.set(source, [...units, ...rejectedApps.flatMap((one) => unpublishedApp(publisher, one))]);
  }

  #describeSource(declarations: DeclarationsByUnit): SourceState {
    const hasGaps = this.#sourceProblems.length > 0 || (this.#unread ?? []).length > 0;
    return {
      units: this.#units,
      declarations,
      hasGaps,
      apps: this.#apps,
      addresses: this.#addresses,
    };
  }

  /** Removes this source's machines of these apps. They are published again once the hold ends. */
  async #withdraw(apps: ReadonlySet<string>): Promise<void> {
    const { backend } = this.#options.publisher;
    const machines =
      apps.size === 0 ? [] : this.#claimed().filter(({ kind }) => kind === "machines");
    await this.#inBatches(machines, ({ kind, id }) => {
      const key = objectKey(kind, id);
      return this.#attempt({ key, digest: "", label: `${key} was not withdrawn` }, async () => {
        const stored = await backend.get("machines", id);
        if (stored === null || !apps.has(stored.appId)) return "waiting";
        await backend.remove(kind, id);
        this.#counts.removed += 1;
        return "done";
      });
    });
  }

  /** Returns the objects of this source whose unit is gone, or was read and lacks them. */
  #obsolete(
    wanted: ReadonlyMap<string, Wanted>,
    read: DeclarationsByUnit,
    units: ReadonlySet<string> | null,
  ): Origin[] {
    if (units === null) return [];
    return this.#claimed().filter(({ kind, id, claim }) => {
      if (this.#policy.managedKinds?.some((managed) => managed === kind) === true) return false;
      const unit = claim?.unit ?? "";
      return !wanted.has(objectKey(kind, id)) && (!units.has(unit) || read.has(unit));
    });
  }

  #claimed(): Origin[] {
    const { publisher, source } = this.#options;
    return [...publisher.origins.values()].filter(({ claim }) => claim?.source === source);
  }

  /** Returns whether this exact declaration has been published. */
  #has({ kind, document, digest, unit, instance }: Wanted): boolean {
    const { publisher, source } = this.#options;
    const claim = publisher.origins.get(objectKey(kind, document.id))?.claim;
    return (
      claim?.source === source &&
      claim.digest === digest &&
      claim.unit === unit &&
      claim.instance === instance
    );
  }

  async #publish(wanted: Wanted): Promise<void> {
    const { publisher, source } = this.#options;
    const { kind, document, digest, unit, instance } = wanted;
    const key = objectKey(kind, document.id);
    const origin = publisher.origins.get(key);
    const claim = { source, unit, digest, ...(instance === undefined ? {} : { instance }) };
    const previous = origin?.claim?.source === source ? origin.claim : null;
    const isSuccessor =
      instance !== undefined &&
      previous !== null &&
      (previous.unit !== unit || (previous.instance ?? instance) !== instance);
    const label = `${unit}: ${key} was not published`;
    await this.#attempt({ key, digest, label, apps: appsOf(wanted) }, async () => {
      if (origin !== undefined && previous?.digest === digest && !isSuccessor) {
        // The declaration has only moved to another unit.
        const { accessEntries } = previous;
        await publisher.saveOrigin({ ...origin, claim: { ...claim, accessEntries } });
        return "done";
      }
      // A slow lookup must not delay the other objects, so it triggers another pass instead.
      const unknown = namesIn(document).filter(({ host }) => !publisher.resolver.peek(host));
      for (const { host } of unknown)
        void publisher.resolver.resolve(host).then(() => this.#schedule());
      if (unknown.length > 0) return "waiting";
      // Of two hosts that have published the same file concurrently, one has a claim but not the object.
      const mayBeProvided = previous === null || this.#policy.isAuthoritative;
      if (mayBeProvided && (await this.#isProvided(wanted))) return "later";
      if (await this.#isHeld(wanted)) return "waiting";
      if (isSuccessor) await publisher.backend.remove(kind, document.id);
      try {
        await publisher.putClaimed(kind, document, claim);
      } catch (error) {
        // Another host's equal object may have arrived since the check above.
        if (mayBeProvided && errorCode(error) === "STORE_OWNER" && (await this.#isProvided(wanted)))
          return "later";
        throw error;
      }
      // The audit inspects an app once its hostnames and machines are published.
      if (kind === "apps" && this.#steps !== undefined) this.#verified.delete(key);
      else this.#verified.add(key);
      this.#counts.published += 1;
      return "done";
    });
  }

  async #isHeld(wanted: Wanted): Promise<boolean> {
    const hold = await this.#options.holds.find(wanted);
    if (hold === null) return false;
    this.#hasHeldObjects = true;
    const { unit, kind, document } = wanted;
    const key = objectKey(kind, document.id);
    if (hold.reason) this.#delays.push(`${unit}: ${key} is not published, because ${hold.reason}`);
    return true;
  }

  /**
   * Returns whether another publisher already provides an equal app or hostname, as happens when
   * an app runs on several hosts. Throws if the declaration must not replace the stored object, for
   * example because a label or tag would redirect a hostname that is in use.
   */
  async #isProvided(wanted: Wanted): Promise<boolean> {
    const { publisher, policies } = this.#options;
    const { kind, document } = wanted;
    const stored = kind === "machines" ? null : await publisher.backend.get(kind, document.id);
    if (stored === null) return false;
    const owner = publisher.origins.get(objectKey(kind, document.id))?.claim?.source;
    for (const [source, policy] of Object.entries(policies))
      if (source === owner) policy.checkTakeOver?.(stored, wanted);
    const { isAuthoritative } = this.#policy;
    if (isAuthoritative && stored.nodeId === publisher.nodeId) return false;
    if (hasFieldsOf(stored, document))
      return !(isAuthoritative && publisher.expiredHosts.isTurnToSucceed(stored.nodeId));
    if (isAuthoritative) return false;
    const { appId, nodeId } = stored as StoredObject<"hostnames">;
    if (appId === (document as HostnameDocument).appId) return true;
    throw new Error(
      `node ${nodeId} has published it for the app ${appId}; remove it there, or use another hostname`,
    );
  }

  async #remove({ kind, id }: Origin, retention?: HostnameRetention): Promise<void> {
    const { publisher } = this.#options;
    const key = objectKey(kind, id);
    await this.#attempt({ key, digest: "", label: `${key} was not removed` }, async () => {
      const reason = (await retention?.reasonToKeep(id)) ?? null;
      if (reason !== null) return reason === "reserved" ? "waiting" : "later";
      if (kind === "apps" && (await protectsRoutes(publisher, id))) {
        this.#delays.push(
          `${key} is not removed, because it has access rules and a hostname or machine; remove` +
            " those too, or define the app without the rules to make it public",
        );
        return "waiting";
      }
      try {
        await publisher.backend.remove(kind, id);
        this.#counts.removed += 1;
      } catch (error) {
        if (errorCode(error) === "HOSTNAME_SUSPENDED") {
          this.#delays.push(`${key} is not removed: ${errorText(error)}`);
          return "waiting";
        }
        if (errorCode(error) !== "STORE_OWNER") throw error;
        // Another host has taken the object over.
        await publisher.forget(kind, id);
      }
      return "done";
    });
  }

  async #verify(wanted: Wanted): Promise<void> {
    const { kind, digest } = wanted;
    const { id } = wanted.document;
    const { publisher } = this.#options;
    const key = objectKey(kind, id);
    await this.#attempt({ key, digest, label: `${key} could not be read` }, async () => {
      const stored = await publisher.backend.get(kind, id);
      if (stored) await this.#steps?.audit.inspect(wanted, stored);
      if (stored && !publisher.expiredHosts.hasExpired(stored.nodeId)) this.#verified.add(key);
      else await publisher.forget(kind, id).then(() => void this.#schedule());
      return "done";
    });
  }

  /** Runs one object's work. After a failure or "later", the same work waits for `retry`. */
  async #attempt(
    { key, digest, label, apps }: { key: string; digest: string; label: string; apps?: string[] },
    work: () => Promise<"done" | "later" | "waiting">,
  ): Promise<void> {
    const deferred = this.#deferred.get(key);
    if (deferred?.digest === digest && deferred.retriesLeft > 0) return;
    try {
      const outcome = await work();
      if (outcome === "done") this.#deferred.delete(key);
      if (outcome === "later")
        this.#deferred.set(key, { digest, problem: null, backoff: 0, retriesLeft: 1 });
    } catch (error) {
      const backoff = Math.min((deferred?.backoff ?? 0) * 2 || 1, BACKOFF_MAX);
      const problem = { text: `${label}: ${errorText(error)}`, apps };
      this.#deferred.set(key, { digest, problem, backoff, retriesLeft: backoff });
    }
  }

  async #inBatches<Item>(
    items: readonly Item[],
    work: (item: Item) => Promise<void>,
    isInterruptible = false,
  ): Promise<void> {
    for (let at = 0; at < items.length; at += BATCH_SIZE) {
      if (this.#isStopped || (isInterruptible && this.#isDirty)) return;
      await Promise.all(items.slice(at, at + BATCH_SIZE).map(work));
    }
  }

  #report(objects: number, conflicts: readonly SourceError[], admission?: Admission) {
    const { log, source, onPass } = this.#options;
    const failures = [...this.#deferred.values()].flatMap(({ problem }) => problem ?? []);
    const files = this.#appliedFiles;
    const ofSource = [...this.#sourceProblems, ...files.errors.map(({ text }) => text)];
    const errors = [
      ...ofSource.map((text) => ({ text: files.describe(text) })),
      ...conflicts,
      ...failures,
    ];
    const problems = new Set([...errors.map(({ text }) => text), ...this.#delays]);
    this.#problemLog.update(problems);
    const { published, removed } = this.#counts;
    if (published + removed > 0) {
      const text = `the ${source} source published ${published} objects and removed ${removed}`;
      log.info?.("source-applied", text, { source, published, removed });
    }
    this.#counts = { published: 0, removed: 0 };
    const { appByProblem = [], warnings: ofPolicy = [] } = admission ?? {};
    const appByMessage = new Map(appByProblem);
    for (const [text, app] of this.#appByMessage)
      appByMessage.getOrInsert(files.describe(text), app);
    for (const { text, app } of files.errors) appByMessage.set(files.describe(text), app);
    const warnings = [...this.#sourceWarnings, ...ofPolicy, ...(this.#steps?.audit.warnings ?? [])];
    onPass?.({ objects, problems: [...problems], warnings, appByMessage });
    return {
      errors: [...errors, ...(admission?.problems ?? []).map((text) => ({ text }))],
      appByMessage,
    };
  }
}

const COALESCE_MS = 10;
const BACKOFF_MAX = 16;
/** Number of concurrent writes, small enough that the API's writes are not delayed. */
const BATCH_SIZE = 16;

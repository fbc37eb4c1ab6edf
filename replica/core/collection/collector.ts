/**
 * The store's side of tombstone collection: it holds the horizon, purges tombstones, and performs
 * the steps of repairs and audits. `collection.ts` decides when each operation runs. See
 * docs/internals/decisions/0050-collect-tombstones-behind-a-horizon.md.
 */
import { RangeSet } from "#base/range-set.ts";
import type { ActorId } from "../../types.ts";
import type { VersionName } from "../quarantine.ts";
import type { AuditRequest, AuditResponse } from "./audit-messages.ts";
import { answerAudit, Audit } from "./audit.ts";
import { EPOCH_MAX, insertFloor } from "./causal-length.ts";
import * as stored from "./collection-state.ts";
import type { CollectionMode, HorizonState, ProgressState } from "./collection-state.ts";
import {
  areUnrelated,
  digestOf,
  extendHorizon,
  hasVersion,
  isCollectible,
  joinHorizons,
  originsOf,
  type Horizon,
} from "./horizon.ts";
import { extendLineage, type Lineage } from "./lineage.ts";
import { LostVersions } from "./lost-versions.ts";
import { MergeFilter } from "./merge-filter.ts";
import type { RowQuery, RowReport, VersionTime } from "./messages.ts";
import { verdictOf, withoutUnsentOrigin, witnessesOf } from "./repair-rules.ts";
import { reportRows } from "./row-reports.ts";
import type { CollectionStorage, RowRewrite, ScanCursor, StoredRow } from "./storage.ts";
import { storedVersions } from "./stored-versions.ts";
import { addUnsent, type UnsentWrites } from "./unsent-writes.ts";

/** A peer's horizon, and the last one of which it has every version. */
type HorizonOffer = Pick<HorizonState, "horizon" | "base">;

/** The parameters of a new epoch. */
interface EpochStart {
  readonly retentionMs: number;
  /** The active members, including this replica. */
  readonly members: readonly ActorId[];
  /** Number of members that are down, but have not yet been forgotten. */
  readonly down?: number;
  /** Number of retired writers above which they are forgotten. */
  readonly retiredMax: number;
  /** The last of this replica's own versions that may enter the horizon. By default, all may. */
  readonly ownVersionMax?: number;
}

/** A summary of the collector's state, for the replica thread. */
export interface CollectorView extends Pick<
  ProgressState,
  "mode" | "uptimeMs" | "epochUptimeMs" | "unresolved" | "unresolvedRows"
> {
  readonly epoch: number;
  readonly digest: bigint;
  readonly members: number;
  readonly isPurgeDue: boolean;
  readonly relatives: Lineage["relatives"];
  /** Counters since the store was opened. */
  readonly purged: number;
  readonly dropped: number;
}

export type CollectorOperation =
  | "recordUptime"
  | "checkLostVersions"
  | "setMode"
  | "startEpoch"
  | "offer"
  | "adopt"
  | "nextQueries"
  | "report"
  | "timesOf"
  | "recordUnsent"
  | "addLineage"
  | "settle"
  | "endRepair"
  | "resumeAudit"
  | "nextAuditRequest"
  | "answerAudit"
  | "settleAudit"
  | "endAudit"
  | "purge";

export interface CollectorRequest<Name extends CollectorOperation = CollectorOperation> {
  readonly name: Name;
  readonly args: Parameters<Collector[Name]>;
  readonly uptimeMs: number;
}

export interface CollectorReply {
  readonly value: unknown;
  readonly view: CollectorView;
  /** Changes to the version bookkeeping, which the replica thread must repeat in its copy. */
  readonly reopened: readonly VersionName[];
  readonly forgotten: readonly ActorId[];
}

interface Repair {
  readonly target: Horizon;
  /** The horizon of which the peer has every version. */
  readonly base: Horizon;
  readonly isNewcomer: boolean;
  /** The page whose reports are awaited, and the position after it. */
  page: { readonly rows: readonly StoredRow[]; readonly next: ScanCursor | null } | null;
  cursor: ScanCursor | null;
  isScanned: boolean;
}

export class Collector {
  readonly mergeFilter: MergeFilter;
  readonly #storage: CollectionStorage;
  #horizons: HorizonState;
  #progress: ProgressState;
  #lineage: Lineage;
  #digest: bigint;
  #uptimeMs: number;
  readonly #lost = new LostVersions();
  #repair: Repair | null = null;
  readonly #audit: Audit;
  #purge: { cursor: ScanCursor | null; readonly limit: number; readonly digest: bigint } | null =
    null;
  readonly #counts = { purged: 0, dropped: 0 };
  #reopened: VersionName[] = [];
  #forgotten: ActorId[] = [];

  constructor(storage: CollectionStorage) {
    this.#storage = storage;
    this.#audit = new Audit(storage);
    this.#horizons = stored.withOwnOrigin(stored.loadHorizons(storage), storage);
    this.#lineage = stored.loadLineage(storage);
    const progress = stored.loadProgress(storage);
    const mode = storage.bookkeeping.actorCount === 0 ? "new" : "existing";
    this.#progress = progress ?? stored.initialProgress(mode);
    this.#uptimeMs = this.#progress.uptimeMs;
    if (progress === null && mode === "new") this.recordUptime();
    this.#digest = digestOf(this.horizon);
    storage.setInsertFloor(insertFloor(this.horizon.epoch));
    this.mergeFilter = new MergeFilter(storage, this);
  }

  get horizon(): Horizon {
    return this.#horizons.horizon;
  }

  get repairTarget(): Horizon | null {
    return this.#repair?.target ?? null;
  }

  get hasDroppedRows(): boolean {
    return this.#progress.droppedPosition > 0;
  }

  /** The oldest position from which the change stream still contains every delete. */
  get retainedFrom(): number {
    return this.#progress.purgeLimit;
  }

  get view(): CollectorView {
    const { mode, uptimeMs, epochUptimeMs, isPurgeDue, unresolved, unresolvedRows } =
      this.#progress;
    const { epoch, members } = this.horizon;
    const state = { epoch, digest: this.#digest, members, isPurgeDue, unresolved, unresolvedRows };
    const { relatives } = this.#lineage;
    return { mode, uptimeMs, epochUptimeMs, relatives, ...state, ...this.#counts };
  }

  /** Runs an operation. If it throws, the stored and the in-memory state still agree. */
  run({ name, args, uptimeMs }: CollectorRequest): CollectorReply {
    this.#uptimeMs = Math.max(this.#uptimeMs, uptimeMs);
    const value: unknown = Reflect.apply(this[name], this, args);
    const effects = { reopened: this.#reopened, forgotten: this.#forgotten };
    [this.#reopened, this.#forgotten] = [[], []];
    return { value, view: this.view, ...effects };
  }

  recordUptime(): void {
    this.#update(() => {});
  }

  /** See `LostVersions.check`. */
  checkLostVersions(waitMs: number | null): void {
    const { bookkeeping } = this.#storage;
    this.#lost.check({ horizon: this.horizon, bookkeeping }, this.#uptimeMs, waitMs);
  }

  setMode(mode: CollectionMode): void {
    this.#update(() => (this.#progress = { ...this.#progress, mode }));
  }

  /** Starts the next epoch, and extends the horizon to the versions that were here a retention ago. */
  startEpoch(start: EpochStart): void {
    const { retentionMs, members, down = 0, retiredMax, ownVersionMax = Infinity } = start;
    const self = this.#storage.actorId;
    // No peer could be repaired to a horizon that has never been anybody's base.
    if (!this.#hasCaughtUp()) return this.recordUptime();
    const epoch = Math.min(this.horizon.epoch + 1, EPOCH_MAX);
    const expected = Math.min(this.horizon.members, members.length + down);
    const known = originsOf(this.horizon);
    const origins = known.length > 0 ? known : [self];
    let next: Horizon = {
      ...this.horizon,
      epoch,
      origins,
      members: Math.max(members.length, expected),
    };
    const { marks } = this.#horizons;
    const mark = marks.findLast(({ uptimeMs }) => this.#uptimeMs - uptimeMs >= retentionMs);
    if (mark !== undefined) {
      const present = storedVersions(this.#storage);
      const stillPresent = mark.versions.map(([actorId, ranges]) => {
        const both = RangeSet.from(ranges).intersect(RangeSet.from(present.get(actorId) ?? []));
        if (actorId === self) both.remove({ start: ownVersionMax + 1, end: Infinity });
        return [actorId, both.ranges] as const;
      });
      next = extendHorizon(next, new Map(stillPresent), mark.epoch);
    }
    this.#advance(this.#withoutRetired(next, members, retiredMax));
  }

  /** Returns the horizons to send to a peer. */
  offer(): HorizonOffer {
    const { horizon, base } = this.#horizons;
    return { horizon, base: this.#hasCaughtUp() ? horizon : base };
  }

  /**
   * Adopts a peer's horizon if this replica has all of its versions, and thus has applied all of its
   * deletes. Otherwise starts a repair, unless the peer is too incomplete to help. With `mayResume`,
   * sync has been paused since the current repair began, so that one can continue.
   */
  adopt(offer: HorizonOffer, mayResume = false): "adopted" | "repairing" | "unhelpful" {
    const own = this.horizon;
    const joined = joinHorizons(own, offer.horizon);
    const knowsForgotten = own.floorEpoch >= joined.forgottenEpoch;
    if (digestOf(joined) === this.#digest || (knowsForgotten && this.#contains(joined))) {
      this.#repair = null;
      this.#advance(joined);
      return "adopted";
    }
    const target = { ...joinHorizons(own, offer.base), epoch: joined.epoch };
    const withEpoch = {
      ...own,
      epoch: joined.epoch,
      members: joined.members,
      origins: originsOf(own),
    };
    if (digestOf(target) === this.#digest) {
      // With equal epochs, the peer requests this replica's horizon, which may help the peer.
      this.#advance(withEpoch);
      return "unhelpful";
    }
    const former = mayResume ? this.repairTarget : null;
    if (former !== null && digestOf(joinHorizons(former, target)) === digestOf(target)) {
      return "repairing";
    }
    const isNewcomer = this.#isNewcomer(target) || this.#sharesNothingWith(offer.base);
    if (isNewcomer) this.#recordStrangers(offer.base, joined.epoch);
    // Local inserts must be above the target's floor before the scan starts.
    this.#advance(withEpoch);
    this.#update(() => {
      this.#reopenPartials();
      const deferred = this.#storage.discardDeferred(insertFloor(target.floorEpoch));
      for (const version of deferred) this.#reopen(version);
    });
    this.#repair = {
      target,
      base: offer.base,
      isNewcomer,
      page: null,
      cursor: null,
      isScanned: false,
    };
    return "repairing";
  }

  /** Returns the next rows of the repair, or null if none are left. */
  nextQueries(): RowQuery[] | null {
    const repair = this.#repair;
    if (repair === null || repair.isScanned) return null;
    repair.page = this.#storage.liveRows(repair.cursor, insertFloor(repair.target.floorEpoch));
    const unsent = stored.loadUnsent(this.#storage);
    return repair.page.rows.map((row) => {
      const witnesses = witnessesOf(withoutUnsentOrigin(row, unsent), repair.base);
      return { table: row.table, pk: row.pk, witnesses };
    });
  }

  /** Responds to a peer's queries. `ownVersionMax` is the last own version for which this replica can vouch. */
  report(queries: readonly RowQuery[], ownVersionMax = Infinity): RowReport[] | null {
    const [storage, lost, { horizon, base }] = [this.#storage, this.#lost, this.offer()];
    return reportRows(queries, {
      storage,
      lost,
      horizon,
      base,
      ownVersionMax,
      lineage: this.#lineage,
    });
  }

  /** See `CollectionStorage.timesOf`. */
  timesOf(actorId: ActorId, from: number): VersionTime[] {
    return this.#storage.timesOf(actorId, from);
  }

  /** Records that this replica's versions above `after` are first sent to a cluster in `epoch`. */
  recordUnsent(after: number, epoch: number): void {
    // The causal length of a row from a recent epoch already shows that it is new.
    const isNeeded = after === 0 ? epoch > 0 : epoch > this.horizon.epoch + 1;
    if (isNeeded) this.#addUnsent([[this.#storage.actorId, after, epoch]]);
  }

  addLineage(added: Partial<Lineage>): void {
    const lineage = extendLineage(this.#lineage, added);
    this.#update(() => stored.saveLineage(this.#storage, lineage));
    this.#lineage = lineage;
  }

  /** Applies a peer's reports for the last `nextQueries`. `members` are the other active members. */
  settle(reports: readonly RowReport[], members: readonly ActorId[]): void {
    const repair = this.#repair;
    if (repair === null) return;
    const { page, target: horizon, base, isNewcomer } = repair;
    if (page === null) return;
    const dropped: RowRewrite[] = [];
    const refetched: VersionName[] = [];
    const [own, unsent] = [this.horizon, stored.loadUnsent(this.#storage)];
    for (const [at, row] of page.rows.entries()) {
      const report = reports[at];
      if (report === undefined) continue;
      const verdict = verdictOf(row, report, { base, own, isNewcomer, unsent, members });
      // A row that was deleted or inserted again since the query needs no repair.
      if (verdict.kind === "keep" || this.#storage.stateOf(row).cl !== row.cl) continue;
      dropped.push({ ...row, cl: verdict.kind === "drop" ? row.cl + 1 : 0 });
      if (verdict.kind === "refetch") refetched.push(...verdict.versions);
    }
    this.#drop(dropped, () => {
      for (const version of refetched) this.#reopen(version);
      if (refetched.length > 0) this.#reopenOverwritten(horizon);
    });
    [repair.page, repair.cursor, repair.isScanned] = [null, page.next, page.next === null];
  }

  /** Ends the repair, and adopts its horizon if every row was checked. Returns whether it did. */
  endRepair(): boolean {
    const repair = this.#repair;
    this.#repair = null;
    if (repair?.isScanned !== true) return false;
    this.#advance(joinHorizons(this.horizon, repair.target));
    return true;
  }

  /** Starts a pass of the audit, unless one is in progress. */
  resumeAudit(): void {
    this.#audit.start();
  }

  /** Returns the audit's next request, or null if none is due. Findings are due after `confirmMs`. */
  nextAuditRequest(confirmMs: number): AuditRequest | null {
    return this.#audit.nextRequest(this.#uptimeMs - confirmMs);
  }

  /** Responds to a peer's audit. `ownVersionMax` is the last own version that this replica can vouch for. */
  answerAudit(request: AuditRequest, ownVersionMax = Infinity): AuditResponse {
    const unconfirmed = { actorId: this.#storage.actorId, version: ownVersionMax + 1 };
    const isVouching = request.kind === "getRows" && !hasVersion(this.horizon, unconfirmed);
    return answerAudit(request, this.#storage, isVouching ? this.#auditDigest() : null);
  }

  /** Applies the response to the last `nextAuditRequest`. Returns false if it does not match. */
  settleAudit(response: AuditResponse): boolean {
    const digest = response.kind === "rows" ? this.#auditDigest() : null;
    const isValid = this.#audit.settle(response, { horizon: this.horizon, digest }, this.#uptimeMs);
    this.#drop(this.#audit.takeFragments().map((row) => ({ ...row, cl: 0 })));
    return isValid;
  }

  /** Ends a visit of the audit, and records the differences. */
  endAudit(): ReturnType<Audit["endVisit"]> {
    const result = this.#audit.endVisit(this.#progress);
    const differences = { unresolved: result.unresolved, unresolvedRows: result.unresolvedRows };
    if (result.isNew) this.#update(() => (this.#progress = { ...this.#progress, ...differences }));
    return result;
  }

  /** Purges one slice of tombstones. */
  purge(): void {
    const digest = this.#digest;
    const pass = (this.#purge ??= { cursor: null, limit: this.#progress.purgeLimit, digest });
    const { horizon } = this;
    const { purged, next } = this.#storage.transaction(() =>
      this.#storage.purge(pass.cursor, {
        position: pass.limit,
        isCollectible: (tombstone) =>
          tombstone.version === 0
            ? horizon.floorEpoch > this.#progress.droppedEpoch
            : isCollectible(horizon, tombstone),
      }),
    );
    this.#counts.purged += purged;
    pass.cursor = next;
    if (next !== null) return;
    this.#purge = null;
    this.#update(() => {
      const { droppedPosition: dropped } = this.#progress;
      const droppedPosition = dropped > pass.limit ? dropped : 0;
      this.#progress = { ...this.#progress, droppedPosition, isPurgeDue: pass.digest !== digest };
    });
  }

  /** Removes rows without replicating anything. `work` runs in the same transaction. */
  #drop(rows: readonly RowRewrite[], work?: () => void): void {
    if (rows.length === 0) return;
    this.#update(() => {
      this.#storage.drop(rows, this.#repair === null ? "audit" : "repair");
      work?.();
      this.#progress = {
        ...this.#progress,
        droppedPosition: this.#storage.position,
        droppedEpoch: this.horizon.epoch,
      };
    });
    this.#counts.dropped += rows.length;
  }

  #advance(horizon: Horizon): void {
    const [storage, former] = [this.#storage, this.horizon];
    const digest = digestOf(horizon);
    if (horizon.epoch === former.epoch && digest === this.#digest) return;
    storage.setInsertFloor(insertFloor(horizon.epoch));
    this.#update(() => {
      const { base } = this.offer();
      let marks = this.#horizons.marks.filter(({ epoch }) => epoch > horizon.floorEpoch);
      if (digest !== this.#digest) {
        // The merge filter checked their buffered chunks against the former horizon.
        this.#reopenPartials();
        this.#forgetWriters(horizon);
        this.#progress = { ...this.#progress, isPurgeDue: true };
      }
      if (horizon.epoch > former.epoch) {
        const uptimeMs = this.#uptimeMs;
        const mark = {
          epoch: horizon.epoch,
          uptimeMs,
          versions: [...storedVersions(this.#storage)],
        };
        marks = [...marks.slice(0, MARKS_MAX - 1), mark];
        const epochStart = { epochUptimeMs: uptimeMs, epochPosition: storage.position };
        const purgeLimit = horizon.floorEpoch > 0 ? this.#progress.epochPosition : 0;
        this.#progress = { ...this.#progress, ...epochStart, purgeLimit };
      }
      this.#horizons = {
        horizon,
        base: this.#contains(horizon) ? horizon : base,
        marks,
      };
      stored.saveHorizons(storage, this.#horizons);
    });
    this.#digest = digest;
  }

  /** Runs `work` and saves the progress in one transaction. Restores the memory if that fails. */
  #update(work: () => void): void {
    const [horizons, progress] = [this.#horizons, this.#progress];
    const [reopened, forgotten] = [this.#reopened.length, this.#forgotten.length];
    try {
      this.#storage.transaction(() => {
        work();
        this.#progress = { ...this.#progress, uptimeMs: this.#uptimeMs };
        stored.saveProgress(this.#storage, this.#progress);
      });
    } catch (thrown) {
      [this.#horizons, this.#progress] = [horizons, progress];
      [this.#reopened.length, this.#forgotten.length] = [reopened, forgotten];
      throw thrown;
    }
  }

  /** See `AuditContext.digest`. A deferred change may be all that a row consists of. */
  #auditDigest(): bigint | null {
    const isSettled = this.#repair === null && !this.#storage.hasDeferred() && this.#hasCaughtUp();
    return isSettled ? this.#digest : null;
  }

  /** Whether every version of the own horizon is stored or lost. */
  #hasCaughtUp(): boolean {
    return this.#contains(this.horizon, this.#lost);
  }

  #contains(horizon: Horizon, lost = new LostVersions()): boolean {
    const { bookkeeping } = this.#storage;
    for (const [actorId, { versions }] of horizon.writers) {
      if (!versions.every((range) => lost.isSettled(bookkeeping, actorId, range))) return false;
    }
    return !this.#storage.truncatedVersions().some((version) => hasVersion(horizon, version));
  }

  #isNewcomer(target: Horizon): boolean {
    if (this.horizon.floorEpoch > 0 || this.#progress.mode !== "new") return false;
    // A replica that has seen an early epoch may have shared its rows under an ID that is forgotten.
    if ((this.#horizons.marks[0]?.epoch ?? Infinity) < target.floorEpoch) return false;
    return !this.#hasAnyVersionOf(target);
  }

  /**
   * Whether this replica has collected apart from a peer's cluster, as a standalone edge does. A former
   * member looks the same once every writer that it knows is forgotten, except for its origins.
   */
  #sharesNothingWith(base: Horizon): boolean {
    const mayBeMember = base.forgottenEpoch > 0 && !areUnrelated(this.horizon, base);
    return !mayBeMember && !this.#hasAnyVersionOf(base);
  }

  #hasAnyVersionOf({ writers }: Horizon): boolean {
    return [...storedVersions(this.#storage)].some(([actorId, ranges]) => {
      const theirs = RangeSet.from(writers.get(actorId)?.versions ?? []);
      return !RangeSet.from(ranges).intersect(theirs).isEmpty;
    });
  }

  /** Records the writers that are new to a cluster. A second repair may come before it has their rows. */
  #recordStrangers(base: Horizon, epoch: number): void {
    const { bookkeeping, actorId: self } = this.#storage;
    const hasForgottenMore = base.forgottenEpoch > this.horizon.forgottenEpoch;
    const others = hasForgottenMore ? bookkeeping.actors() : this.#storage.formerActors();
    const strangers = [...new Set([...others, self])].filter((one) => !base.writers.has(one));
    this.#addUnsent(strangers.map((actorId) => [actorId, 0, epoch]));
  }

  #addUnsent(added: readonly UnsentWrites[]): void {
    const unsent = addUnsent(stored.loadUnsent(this.#storage), added, this.horizon.forgottenEpoch);
    this.#update(() => stored.saveUnsent(this.#storage, unsent));
  }

  #reopenPartials(): void {
    const { bookkeeping } = this.#storage;
    for (const actorId of bookkeeping.actors()) {
      for (const version of Array.from(bookkeeping.partialVersions(actorId))) {
        this.#reopen({ actorId, version });
      }
    }
  }

  /**
   * Marks the versions beyond the horizon as missing for each actor of which nothing is stored. They
   * may have been overwritten by a republished version that was just discarded. Reporting them as
   * empty would make their writer's unsent inserts look deleted.
   */
  #reopenOverwritten(horizon: Horizon): void {
    for (const [actorId, ranges] of storedVersions(this.#storage)) {
      const old = RangeSet.from(horizon.writers.get(actorId)?.versions ?? []);
      const recent = RangeSet.from(ranges).subtract(old);
      if (recent.isEmpty || this.#storage.hasWritesOf(actorId)) continue;
      for (const { start, end } of recent) {
        for (let version = start; version <= end; version += 1) this.#reopen({ actorId, version });
      }
    }
  }

  /** Marks a version as missing. No peer can have a complete own version that is missing here. */
  #reopen({ actorId, version }: VersionName): void {
    const { actorId: self, bookkeeping } = this.#storage;
    if (actorId === self && bookkeeping.partial(actorId, version) === undefined) return;
    this.#storage.reopen({ actorId, version });
    this.#reopened.push({ actorId, version });
  }

  /** Removes the writers that have left and have no rows, once there are too many of them. */
  #withoutRetired(horizon: Horizon, members: readonly ActorId[], retiredMax: number): Horizon {
    const [active, { bookkeeping }] = [new Set(members), this.#storage];
    const retired = [...horizon.writers].filter(
      ([actorId, { lastEpoch, versions }]) =>
        lastEpoch + RETIRED_EPOCHS <= horizon.floorEpoch &&
        !active.has(actorId) &&
        // Peers may have live rows in the versions that this replica treats as lost.
        versions.every((range) => bookkeeping.contains(actorId, range)) &&
        this.#isExhausted(actorId, horizon),
    );
    if (retired.length <= retiredMax) return horizon;
    const writers = new Map(horizon.writers);
    let forgottenEpoch = horizon.forgottenEpoch + 1;
    for (const [actorId, { lastEpoch }] of retired) {
      writers.delete(actorId);
      forgottenEpoch = Math.max(forgottenEpoch, lastEpoch + 1);
    }
    return { ...horizon, writers, forgottenEpoch };
  }

  #forgetWriters(next: Horizon): void {
    for (const actorId of this.horizon.writers.keys()) {
      if (next.writers.has(actorId) || actorId === this.#storage.actorId) continue;
      if (!this.#isExhausted(actorId, this.horizon)) continue;
      this.#storage.forgetActor(actorId);
      this.#forgotten.push(actorId);
    }
  }

  /** Whether a writer has no versions beyond the horizon, and nothing of the others is left here. */
  #isExhausted(actorId: ActorId, horizon: Horizon): boolean {
    const last = horizon.writers.get(actorId)?.versions.at(-1)?.end ?? 0;
    return this.#storage.bookkeeping.head(actorId) <= last && !this.#storage.hasWritesOf(actorId);
  }
}

/** Number of epochs in one retention period. A tombstone stays for at most two epochs longer. */
export const EPOCHS_PER_RETENTION = 8;
/** Number of epochs without a write after which a writer that is not a member counts as retired. */
const RETIRED_EPOCHS = 4 * EPOCHS_PER_RETENTION;
/** Maximum number of marks. The oldest are retained, because they become usable first. */
const MARKS_MAX = 2 * EPOCHS_PER_RETENTION;

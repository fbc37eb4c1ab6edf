/**
 * Decides which change caused a stall or crash, and how long to quarantine it. A quarantine
 * ("hold") keeps a row or an origin (all rows written by one replica) out of the routing table, or
 * an entire changeset (replicated transaction) out of the database.
 *
 * The action depends on what the stall report blames:
 *
 * - A row: that version of the row is quarantined until it expires, is released, or is superseded
 *   by a newer version. Each further stall doubles the duration.
 * - A second row change from the same origin: all changes from that origin are quarantined.
 * - A batch: rows are applied one at a time ("cautious" mode), so that the next stall identifies
 *   the row.
 * - A changeset: it is retried once, because the stall may be a coincidence. A second stall
 *   quarantines it until it expires or is released, and so does every later stall.
 *
 * `quarantine-gate.ts` decides what the routing table receives instead of a quarantined row. The
 * state is plain data that is persisted across restarts.
 */
import { backoffMs } from "#base/backoff.ts";
import type { ImageRow, StreamNumber } from "../types.ts";

/** The columns of a row that routing uses, or null if the row did not exist. */
export type Image = ImageRow | null;

/** Identifies the row change that a thread was applying, as recorded for stall reports. */
export interface ChangeName {
  /**
   * ID of the replica that wrote the change. Empty for a row from the initial table load, where it
   * is unknown.
   */
  readonly actorId: string;
  /** The writing replica's transaction number, or 0 if it is unknown. */
  readonly version: number;
  readonly table: string;
  /** The row's key, formatted by `keyText`. */
  readonly key: string;
  readonly app: string;
  /** The change stream that delivered the row. Omitted for the regional cluster's stream. */
  readonly stream?: StreamNumber;
}

/**
 * A row change that is kept out of the routing table because it was blamed for a stall or crash.
 */
export interface Hold {
  /** Short, stable ID, such as `c1`. */
  readonly id: string;
  readonly change: ChangeName;
  /**
   * Whether the change takes something out of service. If so, it is enforced through the deny set
   * instead of being withheld.
   */
  readonly isDown: boolean;
  /**
   * The row's value before the change. Omitted if it did not fit in the thread's record of its
   * current work.
   */
  readonly previous?: Image;
  /** ID of the most recent stall report that blamed this change. */
  readonly stallId: string;
  readonly heldMs: number;
  /** Expiry time, or null if an operator has dropped the change permanently. */
  readonly expiresMs: number | null;
  /** Number of stalls that this exact change has caused. */
  readonly stalls: number;
}

/** A replica ("origin") whose changes are all quarantined from the routing table. */
export interface OriginHold {
  /** Short, stable ID, such as `o1`. */
  readonly id: string;
  readonly actorId: string;
  readonly heldMs: number;
  readonly expiresMs: number | null;
}

/**
 * Identifies a changeset (replicated transaction) by the replica that wrote it and its version
 * number.
 */
interface ChangesetName {
  readonly actorId: string;
  readonly version: number;
  /** Table of the changeset's first change, or empty if it has no changes. */
  readonly table: string;
}

/**
 * A changeset (replicated transaction) that was being processed when one of the replica's threads
 * stalled or crashed.
 */
export interface BlamedChangeset extends ChangesetName {
  /** Short, stable ID, such as `s1`. */
  readonly id: string;
  /** ID of the most recent stall report that blamed this changeset. */
  readonly stallId: string;
  readonly stalls: number;
  readonly heldMs: number;
  /**
   * Expiry time. Null if an operator has dropped the changeset, or if the record only remembers an
   * earlier quarantine.
   */
  readonly expiresMs: number | null;
  /** Whether the changeset is quarantined. If so, the replica neither accepts nor requests it. */
  readonly isHeld: boolean;
}

/** The quarantine state that is persisted across restarts. */
export interface QuarantineState {
  readonly format: 1;
  readonly nextId: number;
  /**
   * IDs of the existing stall reports that were already processed. A timestamp would not work,
   * because the clock can be set back.
   */
  readonly processedStalls: readonly string[];
  readonly holds: readonly Hold[];
  readonly origins: readonly OriginHold[];
  /**
   * History of changes that caused stalls, newest last. It is used to decide when to quarantine all
   * changes from one replica.
   */
  readonly blamed: readonly { readonly change: ChangeName; readonly atMs: number }[];
  /** Blamed changesets, whether or not they are quarantined, newest last. */
  readonly changesets: readonly BlamedChangeset[];
  /**
   * Rows are applied one at a time, so that a stall identifies the row, up to this local database
   * version. A value of 0 means until the change stream first catches up. Null in normal operation.
   */
  readonly cautiousUntil: number | null;
  /**
   * Row values from before the batch that was blamed for a stall. They are saved because the next
   * process may have only older values.
   */
  readonly images: readonly RowImage[];
}

/** A saved value of a row in the routing table. */
export interface RowImage {
  readonly table: string;
  readonly key: string;
  readonly image: ImageRow;
}

/**
 * The work that was in progress during a stall, from the stall report's breadcrumb (the thread's
 * record of its current work), decoded and validated.
 */
export type Suspect =
  | {
      readonly kind: "row";
      readonly change: ChangeName;
      readonly isDown: boolean;
      readonly previous?: Image;
    }
  | { readonly kind: "batch"; readonly untilVersion: number }
  | { readonly kind: "changeset"; readonly changeset: ChangesetName };

/** A stall or crash of a thread. */
interface Blame {
  readonly stallId: string;
  readonly stalledMs: number;
  /** The blamed change, or null if the report identifies none. */
  readonly suspect: Suspect | null;
  /** Previous values of the most recently applied rows, newest first. */
  readonly images?: readonly RowImage[];
}

/** A quarantine event that the caller reports to the operator. */
export type QuarantineEvent =
  | { readonly kind: "held"; readonly hold: Hold }
  | { readonly kind: "originHeld"; readonly origin: OriginHold }
  | { readonly kind: "changesetHeld"; readonly changeset: BlamedChangeset }
  | { readonly kind: "cautious"; readonly untilVersion: number }
  | { readonly kind: "dropped"; readonly id: string }
  | {
      readonly kind: "ended";
      readonly id: string;
      readonly why: "expired" | "released" | "superseded";
      /**
       * Whether the quarantine applied to the routing table, which then lacks the withheld rows
       * until they are resent.
       */
      readonly isOfTable: boolean;
    };

/**
 * Creates and ends quarantines, which withhold changes that were blamed for a stall. All times are
 * wall-clock milliseconds, because they are persisted across restarts.
 */
export class Quarantine {
  readonly #holdMs: number;
  readonly #outbox: QuarantineEvent[] = [];
  #state: QuarantineState;

  /**
   * `holdMs` is the duration of a change's first quarantine and of every quarantine of a whole
   * replica's changes.
   */
  constructor(state: QuarantineState, options: { readonly holdMs: number }) {
    this.#state = state;
    this.#holdMs = options.holdMs;
  }

  /** The current state, as plain data for the caller to persist. */
  get state(): QuarantineState {
    return this.#state;
  }

  /** Time at which `expire` must be called next. */
  get deadlineMs(): number {
    return Math.min(...this.#all.map(({ expiresMs }) => expiresMs ?? Infinity));
  }

  /** Returns and clears the pending events. */
  drain(): QuarantineEvent[] {
    return this.#outbox.splice(0);
  }

  /**
   * Processes one stall report. Submit reports oldest first. A report that was already processed is
   * ignored.
   */
  blame({ stallId, stalledMs, suspect, images = [] }: Blame): void {
    if (this.#state.processedStalls.includes(stallId)) return;
    this.#set({ processedStalls: [...this.#state.processedStalls, stallId] });
    const stall = { stallId, heldMs: stalledMs };
    if (suspect?.kind === "changeset") this.#blameChangeset(suspect.changeset, stall);
    if (suspect?.kind === "row") {
      this.#hold(suspect, stall);
      this.#checkOrigin(suspect.change, stalledMs);
    }
    if (suspect?.kind === "batch") {
      this.#set({ cautiousUntil: suspect.untilVersion, images });
      this.#outbox.push({ kind: "cautious", untilVersion: suspect.untilVersion });
    }
  }

  /**
   * Forgets the IDs of processed stall reports, except for those in `stallIds`, which still exist
   * on disk.
   */
  pruneProcessedReports(stallIds: readonly string[]): void {
    this.#set({
      processedStalls: this.#state.processedStalls.filter((id) => stallIds.includes(id)),
    });
  }

  /**
   * Ends the quarantines that have expired. One that starts in the future predates a correction of the
   * clock, so it starts again at `nowMs`.
   */
  expire(nowMs: number): void {
    const restart = <One extends Hold | OriginHold | BlamedChangeset>(one: One): One =>
      one.heldMs > nowMs && one.expiresMs !== null
        ? { ...one, heldMs: nowMs, expiresMs: nowMs + one.expiresMs - one.heldMs }
        : one;
    this.#set({
      holds: this.#state.holds.map(restart),
      origins: this.#state.origins.map(restart),
      changesets: this.#state.changesets.map(restart),
    });
    const over = this.#all.filter(({ expiresMs }) => expiresMs !== null && expiresMs <= nowMs);
    for (const { id } of over) this.#end(id, "expired");
  }

  /** Ends a quarantine early. Returns false if there is none with this ID. */
  release(id: string): boolean {
    return this.#end(id, "released");
  }

  /**
   * Quarantines a change permanently, or for a row change until a newer version supersedes it.
   * Returns false if the ID is unknown.
   */
  drop(id: string): boolean {
    const drop = <One extends Hold | BlamedChangeset>(one: One): One =>
      one.id === id ? { ...one, expiresMs: null } : one;
    const { holds, changesets } = this.#state;
    if (![...holds, ...heldChangesets(this.#state)].some((one) => one.id === id)) return false;
    this.#set({ holds: holds.map(drop), changesets: changesets.map(drop) });
    this.#outbox.push({ kind: "dropped", id });
    return true;
  }

  /** Ends a quarantine because a newer version of the row was applied successfully. */
  superseded(id: string): void {
    this.#end(id, "superseded");
  }

  /** Leaves row-by-row mode after the suspected batch has been applied. */
  cautionEnded(): void {
    this.#set({ cautiousUntil: null, images: [] });
  }

  get #all(): readonly (Hold | OriginHold | BlamedChangeset)[] {
    const { holds, origins, changesets } = this.#state;
    return [...holds, ...origins, ...changesets];
  }

  #hold(
    { change, isDown, previous }: Extract<Suspect, { kind: "row" }>,
    stall: { readonly stallId: string; readonly heldMs: number },
  ): void {
    const { holds, blamed, nextId } = this.#state;
    const before = holds.find((hold) => isSameRow(hold.change, change));
    const isSame = before !== undefined && isSameChange(before.change, change);
    const stalls = 1 + blamed.filter((one) => isSameChange(one.change, change)).length;
    const image = (isSame ? before.previous : this.#imageOf(change)) ?? previous;
    const hold: Hold = {
      id: before?.id ?? `c${nextId}`,
      change,
      isDown,
      ...(image === undefined ? {} : { previous: image }),
      ...stall,
      expiresMs: this.#expiryOf(stall, stalls - 1),
      stalls,
    };
    const others = holds.filter((one) => one !== before);
    this.#set({ nextId: nextId + 1, holds: [...others, hold].slice(-HOLDS_MAX) });
    this.#outbox.push({ kind: "held", hold });
  }

  /**
   * Quarantines all changes from a replica if two different changes from it stall within one
   * quarantine period, because it may have many more.
   */
  #checkOrigin(change: ChangeName, atMs: number): void {
    const { blamed, origins, nextId } = this.#state;
    const entry = { change, atMs };
    this.#set({ blamed: [...blamed, entry].slice(-BLAMED_MAX) });
    const { actorId } = change;
    if (actorId === "" || origins.some((one) => one.actorId === actorId)) return;
    const isOther = blamed.some(
      (one) =>
        one.change.actorId === actorId &&
        !isSameChange(one.change, change) &&
        Math.abs(atMs - one.atMs) < this.#holdMs,
    );
    if (!isOther) return;
    const expiresMs = atMs + this.#holdMs;
    const origin: OriginHold = { id: `o${nextId}`, actorId, heldMs: atMs, expiresMs };
    this.#set({ nextId: nextId + 1, origins: [...origins, origin].slice(-ORIGINS_MAX) });
    this.#outbox.push({ kind: "originHeld", origin });
  }

  /**
   * Records a stall for a changeset. Only the second stall quarantines it, because the first may be
   * a coincidence and a quarantine leaves the database incomplete.
   */
  #blameChangeset(
    { actorId, version, table }: ChangesetName,
    stall: { readonly stallId: string; readonly heldMs: number },
  ): void {
    const { changesets, nextId } = this.#state;
    const before = changesets.find((one) => one.actorId === actorId && one.version === version);
    const stalls = 1 + (before?.stalls ?? 0);
    const changeset: BlamedChangeset = {
      id: before?.id ?? `s${nextId}`,
      actorId,
      version,
      // Some stall reports omit the SQL table, so keep the name from an earlier report.
      table: table === "" ? (before?.table ?? "") : table,
      ...stall,
      stalls,
      expiresMs: this.#expiryOf(stall, Math.max(stalls - 2, 0)),
      isHeld: stalls >= 2,
    };
    const others = changesets.filter((one) => one !== before);
    this.#set({
      nextId: before === undefined ? nextId + 1 : nextId,
      changesets: [...others, changeset].slice(-BLAMED_MAX),
    });
    if (changeset.isHeld) this.#outbox.push({ kind: "changesetHeld", changeset });
  }

  /** Returns the expiry time. The duration doubles with each previous quarantine. */
  #expiryOf({ heldMs }: { readonly heldMs: number }, heldBefore: number): number {
    const firstMs = this.#holdMs;
    return heldMs + backoffMs(heldBefore, { firstMs, maxMs: HOLD_FACTOR_MAX * firstMs });
  }

  #imageOf({ table, key }: ChangeName): ImageRow | undefined {
    return this.#state.images.find((one) => one.table === table && one.key === key)?.image;
  }

  #end(id: string, why: "expired" | "released" | "superseded"): boolean {
    const { holds, origins, changesets } = this.#state;
    const isHeld = heldChangesets(this.#state).some((one) => one.id === id);
    const isOfTable = [...holds, ...origins].some((one) => one.id === id);
    this.#set({
      holds: holds.filter((one) => one.id !== id),
      origins: origins.filter((one) => one.id !== id),
      // Remember a changeset that was quarantined. Forget one that stalled only once, which was a
      // coincidence.
      changesets: changesets.flatMap((one) => {
        if (one.id !== id) return one;
        return isHeld ? { ...one, isHeld: false, expiresMs: null } : [];
      }),
    });
    if (isHeld || isOfTable) this.#outbox.push({ kind: "ended", id, why, isOfTable });
    return isHeld || isOfTable;
  }

  #set(part: Partial<QuarantineState>): void {
    this.#state = { ...this.#state, ...part };
  }
}

/** The initial state, with nothing quarantined. */
export const NO_QUARANTINE: QuarantineState = {
  format: 1,
  nextId: 1,
  processedStalls: [],
  holds: [],
  origins: [],
  blamed: [],
  changesets: [],
  cautiousUntil: null,
  images: [],
};

/** Returns the changesets that are currently quarantined. */
export function heldChangesets({ changesets }: QuarantineState): readonly BlamedChangeset[] {
  return changesets.filter(({ isHeld }) => isHeld);
}

/** Returns whether two changes are the same version of the same row. */
function isSameChange(one: ChangeName, other: ChangeName): boolean {
  return isSameRow(one, other) && one.actorId === other.actorId && one.version === other.version;
}

function isSameRow(one: ChangeName, other: ChangeName): boolean {
  return one.table === other.table && one.key === other.key && one.stream === other.stream;
}

/**
 * Maximum number of quarantined changes. Reaching it takes many writing replicas, because a replica
 * with several is quarantined as a whole.
 */
const HOLDS_MAX = 100;
const ORIGINS_MAX = 100;
const BLAMED_MAX = 100;
/** Longest quarantine, as a multiple of the initial duration. */
const HOLD_FACTOR_MAX = 16;

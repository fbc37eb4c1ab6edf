/** The persistent state of tombstone collection, and its format. */
import { assert } from "#base/errors.ts";
import type { ActorId, VersionRange } from "../../types.ts";
import { NO_HORIZON, type Horizon } from "./horizon.ts";
import { NO_LINEAGE, type Lineage } from "./lineage.ts";
import type { CollectionStorage } from "./storage.ts";
import type { UnsentWrites } from "./unsent-writes.ts";

/**
 * Determines whether collection may start. A `new` database has only ever met other new ones, an
 * `existing` one waits for the operator, and `requested` means that the operator has turned it on.
 */
export type CollectionMode = "new" | "existing" | "requested";

/** The part of the state that changes once per epoch, and grows with the number of writers. */
export interface HorizonState {
  /** The replica has no row that a tombstone within this horizon deletes. */
  readonly horizon: Horizon;
  /** The last horizon of which the replica has received every version. */
  readonly base: Horizon;
  /** Future horizons, oldest first. */
  readonly marks: readonly Mark[];
}

/** The versions that the replica had when an epoch began. */
interface Mark {
  readonly epoch: number;
  readonly uptimeMs: number;
  readonly versions: readonly (readonly [ActorId, readonly VersionRange[]])[];
}

/** The part of the state that is small and changes more often. */
export interface ProgressState {
  readonly mode: CollectionMode;
  /** Total running time of the replica. Retention is measured in it, so no wall clock matters. */
  readonly uptimeMs: number;
  /** Uptime and change stream position at which the current epoch began here. */
  readonly epochUptimeMs: number;
  readonly epochPosition: number;
  /** Change stream position up to which tombstones may be purged. Readers have had an epoch to pass it. */
  readonly purgeLimit: number;
  /** True from a change of the horizon until a purge that began after it has finished. */
  readonly isPurgeDue: boolean;
  /** Change stream position of the last row that a repair dropped, or 0 once all are purged. */
  readonly droppedPosition: number;
  /** The epoch of that repair. Its local tombstones are retained until the floor has passed it. */
  readonly droppedEpoch: number;
  /** The differences that the last audit has left to the operator. */
  readonly unresolved: number;
  readonly unresolvedRows: readonly string[];
}

export function loadHorizons(storage: CollectionStorage): HorizonState {
  const stored = load(storage, "horizons");
  if (stored === null) return { horizon: NO_HORIZON, base: NO_HORIZON, marks: [] };
  const [horizon, base] = [fromStored(stored.horizon), fromStored(stored.base)];
  return { horizon, base, marks: stored.marks };
}

/**
 * Patina 0.2 stored no origins. A replica that has no other writer's rows has collected by itself, so it
 * must not share the origin of all other horizons of that version.
 */
export function withOwnOrigin(state: HorizonState, storage: CollectionStorage): HorizonState {
  const { horizon, base } = state;
  if (horizon.epoch === 0 || horizon.origins !== undefined) return state;
  const self = storage.actorId;
  const others = [...storage.bookkeeping.actors()].filter((actorId) => actorId !== self);
  if (others.some((actorId) => storage.hasWritesOf(actorId))) return state;
  return { ...state, horizon: { ...horizon, origins: [self] }, base: { ...base, origins: [self] } };
}

export function saveHorizons(storage: CollectionStorage, state: HorizonState): void {
  const [horizon, base] = [toStored(state.horizon), toStored(state.base)];
  storage.save("horizons", JSON.stringify({ ...state, format: FORMAT, horizon, base }));
}

/** Returns the stored progress, or null if this version of Patina has never opened the database. */
export function loadProgress(storage: CollectionStorage): ProgressState | null {
  const state = load(storage, "progress");
  if (state === null) return null;
  // A restore renumbers the change stream.
  const epochPosition = Math.min(state.epochPosition, storage.position);
  const purgeLimit = Math.min(state.purgeLimit, storage.position);
  const droppedPosition = Math.min(state.droppedPosition, storage.position + 1);
  return { ...NO_DIFFERENCES, ...state, epochPosition, purgeLimit, droppedPosition };
}

export function saveProgress(storage: CollectionStorage, state: ProgressState): void {
  storage.save("progress", JSON.stringify({ ...state, format: FORMAT }));
}

export function loadUnsent(storage: CollectionStorage): readonly UnsentWrites[] {
  return load(storage, "unsent")?.records ?? [];
}

export function saveUnsent(storage: CollectionStorage, records: readonly UnsentWrites[]): void {
  storage.save("unsent", JSON.stringify({ records, format: FORMAT }));
}

export function loadLineage(storage: CollectionStorage): Lineage {
  return load(storage, "lineage") ?? NO_LINEAGE;
}

export function saveLineage(storage: CollectionStorage, lineage: Lineage): void {
  storage.save("lineage", JSON.stringify({ ...lineage, format: FORMAT }));
}

export function initialProgress(mode: CollectionMode): ProgressState {
  const positions = { epochPosition: 0, purgeLimit: 0, droppedPosition: 0 };
  const times = { uptimeMs: 0, epochUptimeMs: 0, droppedEpoch: 0 };
  return { mode, isPurgeDue: false, ...times, ...positions, ...NO_DIFFERENCES };
}

interface StoredStates {
  readonly horizons: {
    horizon: StoredHorizon;
    base: StoredHorizon;
    marks: Mark[];
  };
  readonly lineage: Lineage;
  readonly unsent: { records: UnsentWrites[] };
  readonly progress: Omit<ProgressState, keyof typeof NO_DIFFERENCES>;
}

function load<Name extends keyof StoredStates>(
  storage: CollectionStorage,
  name: Name,
): StoredStates[Name] | null {
  const text = storage.load(name);
  if (text === null) return null;
  const stored = JSON.parse(text) as StoredStates[Name] & { format: unknown };
  assert(stored.format === FORMAT, "a newer Patina has written the state of tombstone collection");
  return stored;
}

type StoredHorizon = ReturnType<typeof toStored>;

function toStored(horizon: Horizon) {
  return { ...horizon, writers: [...horizon.writers] };
}

function fromStored(stored: StoredHorizon): Horizon {
  return { ...stored, writers: new Map(stored.writers) };
}

const NO_DIFFERENCES = { unresolved: 0, unresolvedRows: [] };
/** Patina 0.2 wrote this format without `origins` and the audit's results, and ignores them. */
const FORMAT = 1;

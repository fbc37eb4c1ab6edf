/** Collects a source's updates, and applies them to the index of its declarations between two passes. */
import type { AppliedFiles } from "../files/applied-files.ts";
import type { SourceState } from "../source-policy.ts";
import type { Declaration, SourceUpdate, UnreadUnit } from "../source-update.ts";
import type { DeclarationIndex } from "./declaration-index.ts";

/** The state of a source for one pass, which later updates do not change. */
export interface UnitsSnapshot extends Omit<SourceState, "declarations" | "scope"> {
  /** Null until the source has reported its unread units. Sources that define no apps never do. */
  readonly unread: readonly UnreadUnit[] | null;
}

export class DeclaredUnits {
  problems: readonly string[] = [];
  warnings: readonly string[] = [];
  appByMessage: ReadonlyMap<string, string> = new Map();
  readonly #index: DeclarationIndex;
  readonly #files: AppliedFiles;
  /** The units that have changed since the last pass. Undefined marks one that is deleted or unread. */
  #pending = new Map<string, readonly Declaration[] | undefined>();
  /** The units whose declarations have been received and not removed. */
  readonly #read = new Set<string>();
  /** The units of the last successful read. Nothing is removed before the first one. */
  #units: ReadonlySet<string> | null = null;
  #addresses: SourceState["addresses"] = new Map();
  #apps: SourceState["apps"] = [];
  #unread: readonly UnreadUnit[] | null = null;

  constructor(index: DeclarationIndex, files: AppliedFiles) {
    this.#index = index;
    this.#files = files;
  }

  update(update: SourceUpdate): void {
    this.problems = update.problems;
    this.warnings = update.currentWarnings ?? this.warnings;
    this.appByMessage = update.appByMessage ?? this.appByMessage;
    this.#unread = update.unread ?? this.#unread;
    this.#apps = update.apps ?? this.#apps;
    this.#addresses = update.addresses ?? this.#addresses;
    for (const [unit, declarations] of update.changed) {
      this.#pending.set(unit, declarations);
      this.#read.add(unit);
    }
    // An earlier thread of the source may have read these units.
    for (const unit of update.addresses?.keys() ?? []) this.#delete(unit);
    if (update.units === null) return;
    this.#units = new Set(update.units);
    for (const unit of this.#read) if (!this.#units.has(unit)) this.#delete(unit);
  }

  /** Updates the index. Rejects if the store fails, and then applies the changes in the next call. */
  async apply(): Promise<UnitsSnapshot> {
    const hasGaps = this.problems.length > 0 || (this.#unread ?? []).length > 0;
    const units = this.#units;
    const isUnread = (unit: string): boolean =>
      units === null || (units.has(unit) && !this.#index.units.has(unit));
    const state = { units, isUnread, hasGaps, apps: this.#apps, addresses: this.#addresses };
    const reported = this.#unread;
    this.#files.update(this.#pending);
    this.#pending = new Map();
    const { changed, unread } = await this.#files.select(reported, this.#index.units);
    for (const [unit, declarations] of changed) this.#index.set(unit, declarations);
    this.#index.setRejected(unread ?? []);
    return { ...state, unread };
  }

  #delete(unit: string): void {
    if (this.#read.delete(unit)) this.#pending.set(unit, undefined);
  }
}

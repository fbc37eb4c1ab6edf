/**
 * Records each access rule that an app gains, to tell its removal from a write that has never seen it.
 *
 * A merge keeps only one `settings` column, but a record is a separate row, so it survives a concurrent write.
 * A writer that removes a rule deletes its record. If the app lacks a rule whose record still exists, the record
 * and the rule's guards therefore keep the app closed. SQL leaves records behind, so the sweep releases a record
 * unless the clocks prove that the winning writer cannot have seen it.
 * docs/internals/decisions/0048-route-guards.md has the alternatives.
 */
import type Database from "better-sqlite3";
import type { LostRule } from "#model/rows/lost-rules.ts";
import { BLOCKING_ROUTES, GUARD_PREFIX, guardColumn, ruleRowId } from "#model/rows/route-guards.ts";
import { isLive } from "../../core/collection/causal-length.ts";
import type { AppClocks } from "./app-clocks.ts";

/**
 * The reason why an app lacks a rule that has a record.
 * - `pending`: this replica has yet to receive the write that decides.
 * - `withdrawn`: this host has added the rule before it joined, and the cluster's row has replaced that write.
 * - `unseen`: the winning writer has never seen the rule.
 * - `removed`: the winning writer may have removed the rule on purpose.
 */
export type Verdict = "pending" | "withdrawn" | "unseen" | "removed";

interface RuleRecordsParts {
  readonly prepare: (sql: string) => Database.Statement;
  readonly clocks: AppClocks;
}

/** A row to write into `apps`. */
export interface HiddenRow {
  readonly id: string;
  readonly name: string;
  readonly settings: string | null;
}

export class RuleRecords {
  readonly #prepare: RuleRecordsParts["prepare"];
  readonly #clocks: AppClocks;

  constructor({ prepare, clocks }: RuleRecordsParts) {
    this.#prepare = prepare;
    this.#clocks = clocks;
  }

  /** Returns a rule's record with the app's current clock. With `closes`, it is also a guard. */
  recordOf(appId: string, rule: string, { closes }: { readonly closes: boolean }): HiddenRow {
    const { cl, version } = this.#clocks.of(appId);
    const settings = closes ? guardColumn([rule]) : null;
    return { id: ruleRowId(appId, "added", rule), name: `${cl}.${version}`, settings };
  }

  /**
   * Adds a rule's record to the current transaction. A host that receives only this version of the settings
   * then has a row to delete when it removes the rule. The update loses against a concurrent delete.
   */
  touch(appId: string, rule: string): void {
    this.#prepare(TOUCH).run(ruleRowId(appId, "added", rule));
  }

  /** Returns the causal length of a rule's record, which is odd while it exists and 0 if it is unknown. */
  causalLengthOf(appId: string, rule: string): number {
    return this.#clocks.of(ruleRowId(appId, "added", rule)).cl;
  }

  /** Returns the rules of an app's records and notes, by the ID of their row. */
  rulesById(appId: string): Map<string, string> {
    const prefix = `${GUARD_PREFIX}${appId}/machines/`;
    // `A` is the character after `@`.
    const ids = this.#prepare(IDS).pluck().all(`${prefix}@`, `${prefix}A`) as string[];
    return new Map(ids.map((id) => [id, ruleOf(id)]));
  }

  /** Evaluates a rule that the app lacks. Returns null if the rule has no record. */
  verdictOf(appId: string, rule: string): Verdict | null {
    const id = ruleRowId(appId, "added", rule);
    const name = this.#prepare(NAME).pluck().get(id);
    if (typeof name !== "string") return null;
    const [cl = 0, version = 0] = name.split(".").map(Number);
    const winner = this.#clocks.of(appId);
    const order = winner.cl - cl || winner.version - version;
    const isPartial = name === "" || (isLive(winner.cl) && winner.version === 0);
    if (isPartial || winner.cl === 0) return "pending";
    if (order < 0) return this.#clocks.of(id, "name").isLocal ? "withdrawn" : "pending";
    return order === 0 || winner.isMarked ? "unseen" : "removed";
  }

  /** Returns whether an app has a record of blocking routes, although its routing rules keep no request out. */
  lacksBlocks(appId: string): boolean {
    const settings = this.#prepare(SETTINGS)
      .pluck()
      .get(ruleRowId(appId, "added", "routes"));
    if (settings === undefined) return false;
    const { hasBlockingRoutes = settings !== BLOCKS_GUARD } = this.#clocks.of(appId);
    return !hasBlockingRoutes && this.verdictOf(appId, "routes") !== "pending";
  }

  /**
   * Makes the record of blocking routes close an app that has other routing rules, or stop doing so. Like
   * `touch`, the update loses against a concurrent delete.
   */
  requireBlocks(appId: string, isRequired: boolean): void {
    const column = routesGuardOf(isRequired);
    this.#prepare(REPLACE_GUARD).run(column, ruleRowId(appId, "added", "routes"), column);
  }

  /** Describes the record or note of a rule that the app lacks. Returns null unless the rule is lost. */
  lossOf(appId: string, rowId: string, owner: string): LostRule | null {
    const rule = ruleOf(rowId);
    const isRecord = rowId === ruleRowId(appId, "added", rule);
    if (isRecord && this.verdictOf(appId, rule) !== "unseen") return null;
    const prefix = `${GUARD_PREFIX}${appId}`;
    const guard = rule === "routes" ? routesGuardOf(this.lacksBlocks(appId)) : guardColumn([rule]);
    const isClosed =
      isRecord && this.#prepare(ANY_GUARD).get(`${prefix}/`, `${prefix}0`, guard) !== undefined;
    const isLocal = isRecord && this.#clocks.of(rowId, "name").isLocal;
    return { app: appId, rule, owner, isClosed, isLocal };
  }
}

/** Returns the note by which every host reports a rule that a sweep has released. */
export function noteOf(appId: string, rule: string): HiddenRow {
  return { id: ruleRowId(appId, "removed", rule), name: "", settings: null };
}

/** Returns the rule in the ID of a record or a note. */
export function ruleOf(rowId: string): string {
  return rowId.slice(rowId.lastIndexOf("/") + 1);
}

/** Returns the `settings` column of a record of `routes` that closes its app. */
export function routesGuardOf(lacksBlocks: boolean): string {
  return lacksBlocks ? BLOCKS_GUARD : guardColumn(["routes"]);
}

const BLOCKS_GUARD = guardColumn([BLOCKING_ROUTES]);
const SETTINGS = "SELECT settings FROM patina_apps WHERE id = ?";
const REPLACE_GUARD = "UPDATE patina_apps SET settings = ? WHERE id = ? AND settings <> ?";
const NAME = "SELECT name FROM patina_apps WHERE id = ?";
const TOUCH = "UPDATE patina_apps SET updated_at = updated_at + 1 WHERE id = ?";
const IDS = "SELECT id FROM patina_apps WHERE id > ? AND id < ?";
const ANY_GUARD = "SELECT 1 FROM patina_apps WHERE id > ? AND id < ? AND settings = ? LIMIT 1";

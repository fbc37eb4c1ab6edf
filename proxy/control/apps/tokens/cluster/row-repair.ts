/**
 * Writes the rows of `patina_tokens` that are missing or outdated: the revocation of a token that still has
 * signed rows, the mark of a protected app, and on a signer the signatures of a new CA.
 *
 * Every member could write the first two. To avoid a write from each, a member acts with a probability that
 * makes about one do so per round, and the others then find nothing left to do.
 */
import { PAGE_ROWS } from "#replica/store/thread/table-follower.ts";
import type { Statement } from "#replica/types.ts";
import {
  deleteRows,
  markProtected,
  revokeRows,
  SIGNER_PREFIX,
  signRow,
  type SigningKey,
} from "./token-rows.ts";
import type { TokenTable } from "./token-table.ts";

/** The last row of an app that this host has seen. */
export interface AppState {
  readonly isProtected: boolean;
  readonly isOwn: boolean;
}

interface RowRepairOptions {
  readonly node: string;
  readonly table: TokenTable;
  readonly apps: ReadonlyMap<string, AppState>;
  /** Writes the statements, and reads the rows of the IDs again. Returns false while writes are paused. */
  readonly write: (statements: Statement[], ids: string[]) => Promise<boolean>;
}

interface Round {
  readonly memberCount: number;
  /** Null unless this host is a signer. */
  readonly keys: readonly SigningKey[] | null;
}

export class RowRepair {
  readonly #options: RowRepairOptions;
  /** The IDs whose rows, or whose app, have changed since they were last checked. */
  readonly #due = new Set<string>();
  #pins = "";

  constructor(options: RowRepairOptions) {
    this.#options = options;
  }

  check(ids: Iterable<string>): void {
    for (const id of ids) if (this.#options.table.entries.has(id)) this.#due.add(id);
  }

  /** Runs one round, which writes at most one transaction. */
  async run({ memberCount, keys }: Round): Promise<void> {
    const { table, write } = this.#options;
    const pins = keys?.map(({ pin }) => pin).join() ?? "";
    if (pins !== this.#pins) this.check(table.entries.keys());
    this.#pins = pins;
    if (keys === null && Math.random() * memberCount >= 1) return;
    const repairs = new Map(this.#signerRepair(keys));
    for (const [id, name] of table.leftovers.entries().take(PAGE_ROWS))
      repairs.set(id, revokeRows(id, name));
    for (const id of this.#due) {
      if (repairs.size >= REPAIRS_MAX) break;
      const statements = this.#tokenRepair(id, keys ?? []);
      if (statements.length > 0) repairs.set(id, statements);
      else this.#due.delete(id);
    }
    if (repairs.size > 0) await write([...repairs.values()].flat(), [...repairs.keys()]);
  }

  /** A signer has a row once the cluster has tokens, so a cluster that does not use them gets no rows. */
  #signerRepair(keys: Round["keys"]): [string, Statement[]][] {
    const { node, table } = this.#options;
    const id = SIGNER_PREFIX + node;
    const signatures = table.entries.get(id)?.signatures;
    if (keys === null) return signatures === undefined ? [] : [[id, [deleteRows(id)]]];
    const missing = table.size === 0 ? [] : keys.filter(({ pin }) => !signatures?.has(pin));
    return missing.length === 0 ? [] : [[id, missing.map((key) => signRow({ id }, key))]];
  }

  #tokenRepair(id: string, keys: readonly SigningKey[]): Statement[] {
    const entry = this.#options.table.entries.get(id);
    if (entry === undefined || id.startsWith(SIGNER_PREFIX)) return [];
    const { record, token, signatures, isMarked } = entry;
    const missing = keys.filter(({ pin }) => !signatures.has(pin));
    const statements = missing.map((key) => signRow(record, key));
    const app = token?.scope === "app" ? this.#options.apps.get(token.app) : undefined;
    // Only the app's owner removes the mark, because another member may have an outdated row.
    if (app !== undefined && app.isProtected !== isMarked && (app.isProtected || app.isOwn))
      statements.push(markProtected(id, app.isProtected));
    return statements;
  }
}

/** Signing a row blocks the thread for about a millisecond. */
const REPAIRS_MAX = 50;

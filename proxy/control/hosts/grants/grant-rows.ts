/** Reads and writes the rows of `#model/rows/grants.ts`. They have no owner, so any member can change them. */
import { type ApprovalKey, approvalRowId } from "#model/rows/approvals.ts";
import { GRANT_PREFIX, grantKeyOf, grantRowId, type GrantKey } from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import type { Statement } from "#replica/types.ts";

export type GrantReplica = Pick<Replica, "store" | "stamp" | "committed">;

export interface GrantRow extends GrantKey {
  readonly column: string;
}

/** Returns the rows of all hosts' grants and then of all pools' grants, by name. */
export async function readGrantRows({ store }: GrantReplica): Promise<GrantRow[]> {
  const rows: GrantRow[] = [];
  for (const kind of ["host", "pool"] as const) {
    // `0` is the character after the slash.
    const end = `${GRANT_PREFIX}${kind}0`;
    for (let after: unknown = grantRowId({ kind, name: "" }); typeof after === "string";) {
      const page = await store.select(PAGE, [after, end]);
      for (const [id, column] of page) {
        const key = grantKeyOf(String(id));
        if (key !== null) rows.push({ ...key, column: String(column ?? "") });
      }
      after = page[PAGE_ROWS - 1]?.[0];
    }
  }
  return rows;
}

/** Returns a row's content, or null if the row does not exist. */
export async function readGrantRow({ store }: GrantReplica, key: GrantKey): Promise<string | null> {
  const [row] = await store.select(ONE, [grantRowId(key)]);
  return row === undefined ? null : String(row[0] ?? "");
}

/** Replaces a row, or deletes it if `column` is null. Returns the new version, or null if nothing changed. */
export function writeGrantRow(
  replica: GrantReplica,
  key: GrantKey,
  column: string | null,
): Promise<number | null> {
  return writeRow(replica, grantRowId(key), "settings", column);
}

/** Like `writeGrantRow`, for the record of an approval. */
export function writeApprovalRow(
  replica: GrantReplica,
  key: ApprovalKey,
  column: string | null,
): Promise<number | null> {
  return writeRow(replica, approvalRowId(key), "name", column);
}

async function writeRow(
  replica: GrantReplica,
  id: string,
  columnName: "settings" | "name",
  column: string | null,
): Promise<number | null> {
  const statement: Statement =
    column === null
      ? { sql: DELETE, params: [id] }
      : { sql: upsertOf(columnName), params: [id, column, BigInt(Date.now())] };
  const { commit } = await replica.store.transact([statement], replica.stamp());
  if (commit) replica.committed(commit);
  return commit?.version ?? null;
}

function upsertOf(column: string): string {
  return `INSERT INTO patina_apps (id, ${column}, updated_at) VALUES (?, ?, ?)
    ON CONFLICT (id) DO UPDATE SET ${column} = excluded.${column}, updated_at = excluded.updated_at
    WHERE ${column} IS NOT excluded.${column}`;
}

const PAGE_ROWS = 200;
const PAGE = `SELECT id, settings FROM patina_apps WHERE id > ? AND id < ? ORDER BY id LIMIT ${PAGE_ROWS}`;
const ONE = "SELECT settings FROM patina_apps WHERE id = ?";
const DELETE = "DELETE FROM patina_apps WHERE id = ?";

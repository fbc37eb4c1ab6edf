/** Reads a small database's tables in one piece, for tests. */
import { readTableBatches, type TableSnapshot } from "./table-snapshot.ts";

/** Joins the batches of `readTableBatches`. Returns null if there are none. */
export function readTableSnapshot(
  ...parameters: Parameters<typeof readTableBatches>
): TableSnapshot | null {
  const batches = [...readTableBatches(...parameters)];
  const [first] = batches;
  return first === undefined ? null : { ...first, rows: batches.flatMap(({ rows }) => rows) };
}

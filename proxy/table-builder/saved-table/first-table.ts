/** Loads the initial routing table from the database, if there is no usable memory image. */
import { isJoining } from "#replica/database/join-files.ts";
import type { RouteBuilder } from "../route-builder.ts";
import { readSourceBatches } from "../stream/source-batches.ts";
import { mayLoad, type FirstTableOptions } from "./first-image.ts";

/**
 * The source of the initial routing table. `savedMs` is the wall-clock time at which the snapshot
 * was written.
 */
export type FirstTable =
  | { readonly source: "file"; readonly savedMs: number }
  | { readonly source: "database" };

/**
 * Fills an empty routing table from the databases of its sources. Returns null if none can be used. Throws a
 * store error such as `STORE_CORRUPT` if a database is unreadable.
 */
export function loadFirstRows(
  builder: RouteBuilder,
  { databasePath, cautiousUntil, routing }: Omit<FirstTableOptions, "log">,
): FirstTable | null {
  if (!mayLoad(databasePath, cautiousUntil)) return null;
  // The database contains the batch that was blamed for a stall, so let the change stream deliver
  // its rows one at a time.
  if (cautiousUntil !== null || isJoining(databasePath)) return null;
  const loaded = builder.sources.filter((source) =>
    loadDatabase(builder, source, {
      hasOwnerRule: routing.owner_writes_only && source.stream === 0,
    }),
  );
  return loaded.length === 0 ? null : { source: "database" };
}

/** Loads the rows of one source. Returns false if its database does not exist. */
function loadDatabase(
  { feed }: RouteBuilder,
  source: RouteBuilder["sources"][number],
  { hasOwnerRule }: { readonly hasOwnerRule: boolean },
): boolean {
  const { stream, rowsOf } = source;
  const batches = readSourceBatches(source, hasOwnerRule);
  let exists = false;
  for (const { rows, watermark } of batches) {
    feed.load({ rows: rowsOf ? rows.flatMap(rowsOf) : rows, watermark }, stream);
    exists = true;
  }
  return exists;
}

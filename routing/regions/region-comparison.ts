/**
 * Compares all of a region's rows with the global database, one page at a time.
 *
 * It reads the database and not the routing table's copy of it. That copy has no owners and no capacity rows
 * of this region, and it keeps the rows of a database that has been replaced.
 */
import { readRoom } from "../table/table-rows.ts";
import type { TableRow } from "../types.ts";
import { isGatewayApp, ownerOf, REGION_APPS } from "./global-rows.ts";
import type { RegionCapacity } from "./region-capacity.ts";
import { regionGuardKey } from "./region-guards.ts";
import { isSameName, type NameKey, type RegionNames } from "./region-names.ts";

export type PublishedTable = "apps" | "hostnames" | typeof REGION_APPS;

/** A read of the global database. An ID is the first column of a row's key. */
export type GlobalQuery =
  /** Reads the rows with these IDs. In `patina_region_apps`, it reads only this region's rows. */
  | { readonly kind: "rows"; readonly table: PublishedTable; readonly ids: readonly string[] }
  /** Reads the page that follows an ID, and returns the rows that this region owns, without columns. */
  | { readonly kind: "owned"; readonly table: PublishedTable; readonly after: string };

export interface GlobalPage {
  readonly rowsById: ReadonlyMap<string, TableRow["row"]>;
  /** The `after` of the next page. It is absent at the end of the SQL table. */
  readonly next?: string;
}

export interface ComparedSource {
  /**
   * Yields the IDs that the regional cluster has for an SQL table, and null for each other record that it
   * visits. The routing table may change in between. An ID that exists throughout is yielded at least once.
   */
  scan(table: PublishedTable): IteratorObject<string | null>;
}

interface ComparisonParts {
  readonly region: string;
  readonly source: ComparedSource;
  readonly names: RegionNames;
  readonly capacity: RegionCapacity;
  /** While the region is split, missing rows are added, but none is overwritten or deleted. */
  readonly isSplit: () => boolean;
  /** Publishes a name's current row, or its deletion. */
  readonly publish: (name: NameKey) => void;
  /** Receives a name that another region owns with a different row. */
  readonly suspect: (name: NameKey) => void;
}

export type Comparison = Generator<GlobalQuery, void, GlobalPage>;

/** Apps are added before their hostnames and deleted after them, because they hold the access rules. */
export function* compareRegion(parts: ComparisonParts): Comparison {
  for (const table of [REGION_APPS, "apps", "hostnames"] as const) yield* addRows(parts, table);
  for (const table of ["hostnames", REGION_APPS, "apps"] as const) yield* deleteRows(parts, table);
}

function* addRows(parts: ComparisonParts, table: PublishedTable): Comparison {
  for (const page of pagesOf(parts.source.scan(table))) {
    const ids = page.flatMap((id) => publishedIds(parts, table, id));
    const { rowsById } = yield { kind: "rows", table, ids };
    for (const id of ids) {
      const stored = rowsById.get(id) ?? null;
      if (table === REGION_APPS) parts.capacity.found(id, readRoom(stored));
      else compareName(parts, { table, key: [id] }, stored);
    }
  }
}

/**
 * Sorts runs of IDs, because each row in hash order would make every replica rewrite other database pages.
 * While it collects a run, it yields empty pages to end its steps.
 */
function* pagesOf(scan: Iterable<string | null>): Generator<string[]> {
  const run: string[] = [];
  let visited = 0;
  for (const id of scan) {
    if (id !== null && run.push(id) === RUN_ROWS) yield* sortedPages(run.splice(0));
    else if (++visited % PAGE_VISITS === 0) yield [];
  }
  yield* sortedPages(run);
}

function* sortedPages(ids: readonly string[]): Generator<string[]> {
  const sorted = ids.toSorted();
  for (let at = 0; at < sorted.length; at += PAGE_ROWS) yield sorted.slice(at, at + PAGE_ROWS);
}

/** Returns the IDs that the region publishes for one of its rows. An app can also have a region's guard. */
function publishedIds(
  { names, region }: ComparisonParts,
  table: PublishedTable,
  id: string,
): string[] {
  if (table === REGION_APPS) return isGatewayApp(id) ? [] : [id];
  const guard = regionGuardKey({ table, key: [id] }, region);
  const hasGuard = guard !== null && names.rowsOfBoth({ table, key: guard })[0] !== null;
  return hasGuard ? [id, String(guard[0])] : [id];
}

function compareName(parts: ComparisonParts, name: NameKey, stored: TableRow["row"] | null): void {
  const [ours] = parts.names.rowsOfBoth(name);
  if (ours === null || isSameName(ours, stored)) return;
  if (stored !== null && stored["node_id"] !== ownerOf(parts.region)) parts.suspect(name);
  else if (stored === null || !parts.isSplit()) parts.publish(name);
}

function* deleteRows(parts: ComparisonParts, table: PublishedTable): Comparison {
  for (let after: string | undefined = ""; after !== undefined;) {
    const page: GlobalPage = yield { kind: "owned", table, after };
    // The end of a split starts a new comparison.
    if (parts.isSplit()) return;
    for (const id of page.rowsById.keys()) {
      const name = { table, key: [id] };
      if (table === REGION_APPS) parts.capacity.forgetUnlessLocal(id);
      else if (parts.names.rowsOfBoth(name)[0] === null) parts.publish(name);
    }
    after = page.next;
  }
}

/** A deploy waits for at most one page to be compared and written. */
const PAGE_ROWS = 200;
/** Maximum number of records that a page visits, most of which may be other regions'. */
const PAGE_VISITS = 10_000;
/** Sorting this many IDs takes a few tens of milliseconds. */
const RUN_ROWS = 30_000;

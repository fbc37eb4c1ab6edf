/**
 * Decides what to publish about this region to the global cluster, which links the edges of all
 * regions: which apps have a routable machine here, and the apps and hostnames ("names") that were
 * published in the regional cluster.
 *
 * One edge per region is the publisher. It is the edge with the lowest hash among those that are up
 * in both the regional and the global cluster and have a current routing table. An edge whose table
 * may be stale or incomplete publishes nothing, because a row that it lacks may still exist.
 *
 * A new publisher compares the region with the global database in pages, and writes the rows that differ.
 * It publishes changes between the pages, so a deploy does not wait for the comparison.
 *
 * While edges disagree about the publisher, several may publish, and an isolated edge may publish
 * stale data. The publisher therefore also watches the global cluster's rows for this region, and
 * republishes any that stay different from its own.
 *
 * A name belongs to the first region that publishes it, until that region deletes it. Another
 * region with the same name keeps routing by its own row, reports any conflict, and publishes its row
 * as soon as the name is free. If two regions publish a name concurrently, the global cluster may
 * merge the owner from one with the app from the other.
 *
 * If the region is split in two, one edge on each side publishes, and neither has the other side's
 * new rows. During a split, an edge therefore publishes the changes that it observes and adds
 * missing rows, but does not remove or overwrite unexpected rows. It compares all rows again after
 * the split.
 */
import { backoffMs } from "#base/backoff.ts";
import { SaltedHash } from "#base/bytes/salted-hash.ts";
import type { RowChange, StreamNumber, TableRow } from "../types.ts";
import { readRoom } from "../table/table-rows.ts";
import { isGatewayApp, ownerOf, ROOM, type Room } from "./global-rows.ts";
import { type CapacityOutput, type CapacitySource, RegionCapacity } from "./region-capacity.ts";
import {
  type ComparedSource,
  compareRegion,
  type Comparison,
  type GlobalPage,
  type GlobalQuery,
} from "./region-comparison.ts";
import { regionGuardKey, regionGuardRow } from "./region-guards.ts";
import {
  idOfKey,
  isRegional,
  isSameName,
  type NameKey,
  type NameRow,
  type NameSource,
  RegionNames,
} from "./region-names.ts";

/** An edge that is a member of the regional cluster. */
export interface RegionEdge {
  readonly id: string;
  readonly region: string;
  /**
   * Whether the edge is up in both the regional and the global cluster and reports that its routing
   * table is up to date.
   */
  readonly isCurrent: boolean;
  /**
   * Whether the edge is up and ready in the global cluster but unreachable in the regional cluster.
   */
  readonly isApart: boolean;
}

/** The routing table operations that `RegionSummary` needs. */
export interface RegionSource extends CapacitySource, ComparedSource, NameSource {
  edges(): readonly RegionEdge[];
}

export interface SummarisedTable {
  readonly isInUse: boolean;
  readonly region: RegionSource;
}

export type SummaryOutput =
  | CapacityOutput
  /** Changed app and hostname rows. A null `row` is a deletion. */
  | { readonly kind: "names"; readonly rows: readonly NameRow[] }
  /** A conflict: another region owns this app or hostname and routes it differently. */
  | { readonly kind: "claimed"; readonly ours: NameRow; readonly theirs: TableRow["row"] }
  /** The end of the conflicts of an app and a hostname with this name, or of this edge's duty to report them. */
  | { readonly kind: "unclaimed"; readonly name: string }
  /** A misconfiguration: an edge in the regional cluster reports a different region. */
  | { readonly kind: "mixed"; readonly edge: RegionEdge };

interface RegionSummaryOptions {
  readonly region: string;
  /** Node ID of this edge. */
  readonly node: string;
  readonly table: SummarisedTable;
}

export class RegionSummary {
  readonly #options: RegionSummaryOptions;
  #outputs: SummaryOutput[] = [];
  #isCurrent = false;
  /** Whether this edge is the one that publishes the region's apps to the global cluster. */
  #isPublisher = false;
  #isComparisonDue = true;
  /** The comparison in progress, and the page that it waits for. */
  #comparison: { readonly steps: Comparison; readonly query: GlobalQuery } | null = null;
  #capacity: RegionCapacity;
  readonly #rows: RegionNames;
  /** The apps and hostnames to publish. */
  readonly #names = new Map<string, NameKey>();
  /**
   * Rows that may differ between the global cluster and this region and need verifying, keyed by
   * table and row key.
   */
  readonly #pendingChecks = new Map<string, PendingCheck>();
  /** The pending checks that the current round has yet to run, or null between rounds. */
  #checkRound: Iterator<[string, PendingCheck], undefined> | null = null;
  #nowMs = 0;
  /** Apps and hostnames that another region also claims and that have already been reported. */
  readonly #claimed = new Map<string, NameKey>();
  /**
   * Edges on the other side of a network partition within the region, each with the time until
   * which its rows may be missing here.
   */
  readonly #apartUntilMs = new Map<string, number>();
  #hasReportedMixed = false;
  #bandsAtMs = 0;

  constructor(options: RegionSummaryOptions) {
    this.#options = options;
    this.#capacity = new RegionCapacity(options.table.region);
    this.#rows = new RegionNames(options.table.region, options.region);
  }

  /** Whether `next` has updates to publish. */
  get hasUpdates(): boolean {
    if (!this.#isPublisher) return false;
    return this.#capacity.hasUpdates || this.#names.size > 0 || this.#checkRound !== null;
  }

  /** The read whose result the caller must pass to `pageRead`, or null if no comparison is in progress. */
  get query(): GlobalQuery | null {
    return this.#comparison?.query ?? null;
  }

  /** Compares one page. Ignores the page of a comparison that has been abandoned. */
  pageRead(query: GlobalQuery, page: GlobalPage): void {
    if (this.#comparison?.query !== query) return;
    const { steps } = this.#comparison;
    const step = steps.next(page);
    this.#comparison = step.done ? null : { steps, query: step.value };
  }

  /** Records whether the routing table is up to date with the regional cluster. */
  setCurrent(isCurrent: boolean): void {
    this.#isCurrent = isCurrent;
  }

  /** Makes the next tick start a comparison, because the global database may have lost earlier updates. */
  compareAgain(): void {
    this.#isComparisonDue = true;
  }

  /** Handles a change to an app's candidates. */
  appChanged(appId: string, hasLocal: boolean): void {
    if (!this.#isPublisher || isGatewayApp(appId)) return;
    this.#capacity.appChanged(appId, hasLocal, this.#comparison !== null && !this.#isSplit);
  }

  /** Handles a row change from the regional cluster (stream 0) or the global cluster (stream 1). */
  rowChanged(change: Pick<RowChange, "table" | "key" | "row">, stream: StreamNumber): void {
    if (!this.#isPublisher) return;
    const { table, key, row } = change;
    const isName = (table === "hostnames" || table === "apps") && !isRegional(change);
    const isCapacity = table === "patina_region_apps" && key[1] === this.#options.region;
    if (!isName && !isCapacity) return;
    const id = idOfKey(change);
    const before = this.#pendingChecks.get(id);
    const owner = stream === 0 ? undefined : row?.["node_id"];
    // A global row without an owner is a fallback copy that the routing table switched to, which
    // means that the regional row was deleted.
    const isOfRegion = stream === 0 || (row !== null && owner === undefined);
    const isOurs = owner === undefined ? null : owner === ownerOf(this.#options.region);
    const corrections = before?.corrections ?? 0;
    // Other regions cannot route the name until it is back. Repeated deletions wait for the backoff.
    const isVacated =
      isName &&
      !isOfRegion &&
      row === null &&
      corrections === 0 &&
      this.#rows.rowsOfBoth(change)[0] !== null;
    this.#pendingChecks.set(id, {
      key: { table, key },
      room: readRoom(row),
      isOurs: isOfRegion ? (before?.isOurs ?? null) : isOurs,
      isRepublished: false,
      sinceMs: null,
      corrections: isVacated ? 1 : corrections,
    });
    if (isVacated || (isName && isOfRegion)) this.#names.set(id, { table, key });
    this.#reviewGuard(change, stream);
  }

  /** Schedules this region's guard for an app, which depends on the app's rows in both clusters. */
  #reviewGuard(change: Pick<RowChange, "table" | "key" | "row">, stream: StreamNumber): void {
    const key = regionGuardKey(change, this.#options.region);
    if (key === null) return;
    // The routing table still has the app's previous rows.
    const ours = this.#rows.rowsOfBoth(change)[0];
    const guard = { table: "apps", key, row: null };
    const rows = stream === 0 ? [ours, change.row] : [ours];
    const hasRules = rows.some((row) => regionGuardRow(key, row) !== null);
    if (hasRules || this.#rows.rowsOfBoth(guard)[1] !== null) this.rowChanged(guard, 0);
  }

  /**
   * Re-elects the edge that publishes this region's apps, and runs the periodic checks. Call it
   * about once per second.
   */
  tick(nowMs: number): void {
    const { region, node, table } = this.#options;
    this.#isPublisher = this.#isCurrent && table.isInUse;
    if (this.#isPublisher) {
      const edges = table.region.edges();
      this.#detectSplit(edges, nowMs);
      const [first = node] = edges
        .filter((edge) => edge.region === region && (edge.isCurrent || edge.id === node))
        .map(({ id }) => id)
        .toSorted((one, other) => rankOf(one) - rankOf(other) || (one < other ? -1 : 1));
      this.#isPublisher = first === node;
      this.#detectMixedRegions(edges);
    }
    if (!this.#isPublisher) return this.#forget();
    if (this.#isComparisonDue) this.#startComparison();
    this.#nowMs = nowMs;
    this.#checkRound ??= this.#pendingChecks.entries();
    if (nowMs - this.#bandsAtMs < BANDS_MS) return;
    this.#bandsAtMs = nowMs;
    this.#capacity.startReview();
  }

  /** Runs one step of the periodic checks, and returns and clears the updates that are ready to publish. */
  next(): readonly SummaryOutput[] {
    if (this.hasUpdates) {
      this.#runPendingChecks(this.#nowMs);
      this.#outputs.push(...this.#capacity.next({ mayForget: !this.#isSplit }));
      this.#publishNames();
    }
    const outputs = this.#outputs;
    this.#outputs = [];
    return outputs;
  }

  #forget(): void {
    this.#isComparisonDue = true;
    this.#comparison = null;
    this.#capacity = new RegionCapacity(this.#options.table.region);
    this.#names.clear();
    this.#pendingChecks.clear();
    for (const id of this.#claimed.keys()) this.#unclaim(id);
  }

  #unclaim(id: string): void {
    const name = this.#claimed.get(id)?.key[0];
    if (!this.#claimed.delete(id)) return;
    const isClaimed = (["apps", "hostnames"] as const).some((table) =>
      this.#claimed.has(idOfKey({ table, key: [String(name)] })),
    );
    if (!isClaimed) this.#outputs.push({ kind: "unclaimed", name: String(name) });
  }

  /** Schedules a check of a name that another region may own with a different row. */
  #suspect(key: NameKey): void {
    const check = { key, room: ROOM.none, isOurs: false, isRepublished: false };
    this.#pendingChecks.getOrInsert(idOfKey(key), { ...check, sinceMs: null, corrections: 0 });
  }

  #startComparison(): void {
    this.#isComparisonDue = false;
    for (const key of this.#claimed.values()) this.#suspect(key);
    const steps = compareRegion({
      region: this.#options.region,
      source: this.#options.table.region,
      names: this.#rows,
      capacity: this.#capacity,
      isSplit: () => this.#isSplit,
      publish: (name) => void this.#names.set(idOfKey(name), name),
      suspect: (name) => this.#suspect(name),
    });
    const step = steps.next();
    this.#comparison = step.done ? null : { steps, query: step.value };
  }

  #publishNames(): void {
    const rowsById = new Map<string, NameRow>();
    for (const name of this.#names.values()) {
      for (const key of [...this.#rows.companionsOf(name), name]) {
        const id = idOfKey(key);
        if (rowsById.has(id)) continue;
        const [row, global] = this.#rows.rowsOfBoth(key);
        if (this.#names.has(id) || !this.#isSplit || global === null)
          rowsById.set(id, { ...key, row });
      }
    }
    if (rowsById.size > 0) this.#outputs.push({ kind: "names", rows: [...rowsById.values()] });
    this.#names.clear();
  }

  /**
   * Checks the pending rows against the global cluster, allowing time for a published row to come
   * back through the change stream.
   */
  #runPendingChecks(nowMs: number): void {
    for (let count = 0; count < CHECKS_PER_STEP; count += 1) {
      const entry = this.#checkRound?.next().value;
      if (entry === undefined) return void (this.#checkRound = null);
      const [id, check] = entry;
      check.sinceMs ??= nowMs;
      const forMs = nowMs - check.sinceMs;
      const waitMs = backoffMs(check.corrections, { firstMs: RECHECK_MS, maxMs: RECHECK_MAX_MS });
      if (this.#matchesPublished(check)) {
        this.#unclaim(id);
        // After a correction, keep the entry and its backoff for a while, because a competing
        // publisher would respond after a similar delay.
        if (check.corrections === 0 || forMs > 2 * waitMs) this.#pendingChecks.delete(id);
      } else if (forMs >= waitMs && (!this.#isSplit || this.#isMissing(check))) {
        this.#reconcile(id, check);
        check.isRepublished = true;
        check.sinceMs = nowMs;
        check.corrections += 1;
      }
    }
  }

  #matchesPublished({ key, room, isOurs }: PendingCheck): boolean {
    if (key.table === "patina_region_apps")
      return room === this.#capacity.expected(String(key.key[0]));
    const [ours, theirs] = this.#rows.rowsOfBoth(key);
    return ours === null ? theirs === null || isOurs !== true : isSameName(ours, theirs);
  }

  /** Returns whether the global cluster lacks an app or hostname that this edge has. */
  #isMissing({ key, room }: PendingCheck): boolean {
    if (key.table === "patina_region_apps") return room === ROOM.none;
    return this.#rows.rowsOfBoth(key)[1] === null;
  }

  #reconcile(id: string, { key, room, isOurs, isRepublished }: PendingCheck): void {
    if (key.table === "patina_region_apps") return this.#capacity.found(String(key.key[0]), room);
    const [ours, theirs] = this.#rows.rowsOfBoth(key);
    // If the owner is unknown, republish once. A row that still differs afterwards belongs to
    // another region.
    const isTheirs = isOurs === false || (isOurs === null && isRepublished);
    if (ours === null || theirs === null || !isTheirs) return void this.#names.set(id, key);
    this.#pendingChecks.delete(id);
    if (this.#claimed.has(id)) return;
    this.#claimed.set(id, key);
    this.#outputs.push({ kind: "claimed", ours: { ...key, row: ours }, theirs });
  }

  get #isSplit(): boolean {
    return this.#apartUntilMs.size > 0;
  }

  #detectSplit(edges: readonly RegionEdge[], nowMs: number): void {
    const { region, node } = this.#options;
    const wasSplit = this.#isSplit;
    const before = new Map(this.#apartUntilMs);
    this.#apartUntilMs.clear();
    for (const { id, region: ownRegion, isApart, isCurrent } of edges) {
      if (id === node || ownRegion !== region) continue;
      const untilMs = isApart ? nowMs + HEALING_MS : (before.get(id) ?? 0);
      // An edge that has died or has a stale routing table publishes nothing, so there is no need
      // to wait for it.
      if (untilMs > nowMs && (isApart || isCurrent)) this.#apartUntilMs.set(id, untilMs);
    }
    if (wasSplit && !this.#isSplit) this.compareAgain();
  }

  #detectMixedRegions(edges: readonly RegionEdge[]): void {
    const edge = edges.find(({ region }) => region !== this.#options.region);
    if (edge !== undefined && !this.#hasReportedMixed) this.#outputs.push({ kind: "mixed", edge });
    this.#hasReportedMixed = edge !== undefined;
  }
}

interface PendingCheck {
  readonly key: NameKey;
  /** For an app row, the capacity that the global cluster lists for this region. */
  readonly room: Room;
  /**
   * Whether the global cluster lists this region as the owner of the app or hostname, or null if
   * that is unknown.
   */
  readonly isOurs: boolean | null;
  isRepublished: boolean;
  /**
   * Time at which the row was first checked or last republished, or null if it has not been checked
   * yet.
   */
  sinceMs: number | null;
  /** Number of times that the row was republished. Each one doubles the wait after `sinceMs`. */
  corrections: number;
}

/**
 * Returns an edge's rank in the election of the region's publishing edge, which all edges compute
 * identically. Ranking by name would make a rolling restart hand the role to the next edge to be
 * stopped.
 */
export function rankOf(nodeId: string): number {
  const hash = new SaltedHash([0, 0]);
  hash.compute(nodeId);
  return hash.low;
}

/** Number of pending checks per step, which then takes a few milliseconds. */
const CHECKS_PER_STEP = 1_000;
const BANDS_MS = 5_000;
/**
 * Initial wait before republishing a row. It exceeds the time that a write takes to come back
 * through the change stream.
 */
const RECHECK_MS = 5_000;
/**
 * Time allowed for sync to fetch the unreachable edges' rows after a network partition has healed.
 */
const HEALING_MS = 30_000;
/**
 * Maximum wait before republishing, which bounds the write rate if two edges keep correcting each
 * other's rows.
 */
const RECHECK_MAX_MS = 60_000;

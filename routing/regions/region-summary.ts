/**
 * Decides what to publish about this region to the global cluster, which links the edges of all
 * regions: which apps have a routable machine here, and the apps and hostnames ("names") that were
 * published in the regional cluster.
 *
 * One edge per region is the publisher. It is the edge with the lowest hash among those that are up
 * in both the regional and the global cluster and have a current routing table. An edge whose table
 * may be stale or incomplete publishes nothing, because a row that it lacks may still exist.
 *
 * While edges disagree about the publisher, several may publish, and an isolated edge may publish
 * stale data. The publisher therefore also watches the global cluster's rows for this region, and
 * republishes any that stay different from its own.
 *
 * A name belongs to the first region that publishes it, until that region deletes it. Another
 * region with the same name keeps routing by its own row and reports the conflict. If two regions
 * publish a name concurrently, the global cluster may merge the owner from one with the app from
 * the other.
 *
 * If the region is split in two, one edge on each side publishes, and neither has the other side's
 * new rows. During a split, an edge therefore publishes the changes that it observes and adds
 * missing rows, but does not remove or overwrite unexpected rows. It republishes everything after
 * the split.
 */
import { backoffMs } from "#base/backoff.ts";
import { grantKeyOf } from "#base/rows/grants.ts";
import { idToGuard } from "#base/rows/route-guards.ts";
import { SaltedHash } from "#base/bytes/salted-hash.ts";
import type { RowChange, StreamNumber, TableRow } from "../types.ts";
import { isGatewayApp, ownerOf, ROOM, type Room } from "./global-rows.ts";
import {
  appOfRegionGuard,
  OWNING_REGION,
  regionGuardKey,
  regionGuardRow,
} from "./region-guards.ts";

export type NameKey = Pick<RowChange, "table" | "key">;
export type NameRow = NameKey & { readonly row: TableRow["row"] | null };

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
export interface SummarisedTable {
  readonly isInUse: boolean;
  edges(): readonly RegionEdge[];
  /** Returns the apps that have a routable machine in this region. */
  localApps(): Iterable<string>;
  /** Returns the local apps whose machines are all at their soft limit. */
  fullApps(): Iterable<string>;
  namesOf(stream: StreamNumber): Iterable<TableRow>;
  /** Returns the regional cluster's row and the global cluster's row for a key. */
  rowsOfBoth(key: NameKey): readonly [TableRow["row"] | null, TableRow["row"] | null];
}

export type SummaryOutput =
  /**
   * A complete list of this region's apps and hostnames. Any other global rows for this region must
   * be deleted.
   */
  | { readonly kind: "all"; readonly apps: readonly string[]; readonly names: readonly NameRow[] }
  | { readonly kind: "room"; readonly apps: readonly string[]; readonly room: Room }
  /** Changed app and hostname rows. A null `row` is a deletion. */
  | { readonly kind: "names"; readonly rows: readonly NameRow[] }
  /** A conflict: another region owns this app or hostname and routes it differently. */
  | { readonly kind: "claimed"; readonly ours: NameRow; readonly theirs: TableRow["row"] }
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
  /**
   * Whether this edge is the one that publishes the region's apps to the global cluster. A new
   * publisher sends a full summary and then only changes.
   */
  #isPublisher = false;
  #hasPublishedAll = false;
  /**
   * Apps that were published as having machines here. `#publishedFull` is the subset published as full.
   */
  readonly #published = new Set<string>();
  readonly #publishedFull = new Set<string>();
  readonly #hasLocalByApp = new Map<string, boolean>();
  readonly #names = new Map<string, NameKey>();
  /**
   * Rows that may differ between the global cluster and this region and need verifying, keyed by
   * table and row key.
   */
  readonly #pendingChecks = new Map<string, PendingCheck>();
  /** Apps and hostnames that another region also claims and that have already been reported. */
  readonly #claimed = new Set<string>();
  /**
   * Edges on the other side of a network partition within the region, each with the time until
   * which its rows may be missing here.
   */
  readonly #apartUntilMs = new Map<string, number>();
  #hasReportedMixed = false;
  #bandsAtMs = 0;

  constructor(options: RegionSummaryOptions) {
    this.#options = options;
  }

  /** Whether `next` has updates to publish. */
  get hasUpdates(): boolean {
    if (!this.#isPublisher) return false;
    return !this.#hasPublishedAll || this.#hasLocalByApp.size > 0 || this.#names.size > 0;
  }

  /** Records whether the routing table is up to date with the regional cluster. */
  setCurrent(isCurrent: boolean): void {
    this.#isCurrent = isCurrent;
  }

  /**
   * Schedules publishing all of this region's apps and hostnames again, for when the global cluster
   * may have lost earlier updates.
   */
  republishAll(): void {
    this.#hasPublishedAll = false;
  }

  /** Handles a change to an app's candidates. */
  appChanged(appId: string, hasLocal: boolean): void {
    if (!this.#isPublisher || isGatewayApp(appId)) return;
    if (hasLocal === this.#published.has(appId)) this.#hasLocalByApp.delete(appId);
    else this.#hasLocalByApp.set(appId, hasLocal);
  }

  /** Handles a row change from the regional cluster (stream 0) or the global cluster (stream 1). */
  rowChanged(change: Pick<RowChange, "table" | "key" | "row">, stream: StreamNumber): void {
    if (!this.#isPublisher) return;
    const { table, key, row } = change;
    const isName = (table === "hostnames" || table === "apps") && !isRegional(change);
    const isCapacity = table === "patina_region_apps" && key[1] === this.#options.region;
    if (!isName && !isCapacity) return;
    const id = JSON.stringify([table, ...key.map(String)]);
    const before = this.#pendingChecks.get(id);
    const owner = stream === 0 ? undefined : row?.["node_id"];
    // A global row without an owner is a fallback copy that the routing table switched to, which
    // means that the regional row was deleted.
    const isOfRegion = stream === 0 || (row !== null && owner === undefined);
    const isOurs = owner === undefined ? null : owner === ownerOf(this.#options.region);
    this.#pendingChecks.set(id, {
      key: { table, key },
      room: Number(row?.["room"] ?? ROOM.none),
      isOurs: isOfRegion ? (before?.isOurs ?? null) : isOurs,
      isRepublished: false,
      sinceMs: null,
      corrections: before?.corrections ?? 0,
    });
    if (isName && isOfRegion) this.#names.set(id, { table, key });
    this.#reviewGuard(change, stream);
  }

  /** Schedules this region's guard for an app, which depends on the app's rows in both clusters. */
  #reviewGuard(change: Pick<RowChange, "table" | "key" | "row">, stream: StreamNumber): void {
    const key = regionGuardKey(change, this.#options.region);
    if (key === null) return;
    // The routing table still has the app's previous rows.
    const ours = this.#rowsOfBoth(change)[0];
    const guard = { table: "apps", key, row: null };
    const rows = stream === 0 ? [ours, change.row] : [ours];
    const hasRules = rows.some((row) => regionGuardRow(key, row) !== null);
    if (hasRules || this.#rowsOfBoth(guard)[1] !== null) this.rowChanged(guard, 0);
  }

  /**
   * Re-elects the edge that publishes this region's apps, and runs the periodic checks. Call it
   * about once per second.
   */
  tick(nowMs: number): void {
    const { region, node, table } = this.#options;
    this.#isPublisher = this.#isCurrent && table.isInUse;
    if (this.#isPublisher) {
      const edges = table.edges();
      this.#detectSplit(edges, nowMs);
      const [first = node] = edges
        .filter((edge) => edge.region === region && (edge.isCurrent || edge.id === node))
        .map(({ id }) => id)
        .toSorted((one, other) => rankOf(one) - rankOf(other) || (one < other ? -1 : 1));
      this.#isPublisher = first === node;
      this.#detectMixedRegions(edges);
    }
    if (!this.#isPublisher) return this.#forget();
    if (!this.#hasPublishedAll) return;
    this.#runPendingChecks(nowMs);
    if (nowMs - this.#bandsAtMs < BANDS_MS) return;
    this.#bandsAtMs = nowMs;
    this.#publishCapacityChanges();
  }

  /** Returns and clears the updates that are ready to publish. */
  next(): readonly SummaryOutput[] {
    if (this.hasUpdates) {
      if (this.#hasPublishedAll) this.#publishChanges();
      else this.#publishAll();
    }
    const outputs = this.#outputs;
    this.#outputs = [];
    return outputs;
  }

  /** Like `SummarisedTable.rowsOfBoth`, but derives this region's guards from its rows of the apps. */
  #rowsOfBoth(key: NameKey): ReturnType<SummarisedTable["rowsOfBoth"]> {
    const { table, region } = this.#options;
    const rows = table.rowsOfBoth(key);
    const appId = key.table === "apps" ? appOfRegionGuard(String(key.key[0]), region) : null;
    if (appId === null) return rows;
    const [ours, global] = table.rowsOfBoth({ table: "apps", key: [appId] });
    // A guard outlives another region's row, because this region publishes its own row only later.
    return [(global ?? rows[1]) && regionGuardRow(key.key, ours, global), rows[1]];
  }

  #withGuard(name: TableRow): TableRow[] {
    const key = regionGuardKey(name, this.#options.region);
    const row = key && this.#rowsOfBoth({ table: "apps", key })[0];
    return key && row ? [name, { table: "apps", key, row }] : [name];
  }

  #forget(): void {
    this.#hasPublishedAll = false;
    this.#published.clear();
    this.#publishedFull.clear();
    this.#hasLocalByApp.clear();
    this.#names.clear();
    this.#pendingChecks.clear();
  }

  #publishAll(): void {
    const { table } = this.#options;
    this.#forget();
    this.#hasPublishedAll = true;
    const apps = [...table.localApps()].filter((id) => !isGatewayApp(id));
    for (const id of apps) this.#published.add(id);
    const names = [...table.namesOf(0)]
      .filter((name) => !isRegional(name))
      .flatMap((name) => this.#withGuard(name));
    if (!this.#isSplit) return void this.#outputs.push({ kind: "all", apps, names });
    this.#publishCapacity(apps, ROOM.some);
    const rows = names.filter((name) => this.#rowsOfBoth(name)[1] === null);
    if (rows.length > 0) this.#outputs.push({ kind: "names", rows });
  }

  #publishChanges(): void {
    const changed = [...this.#hasLocalByApp];
    // Publish removals first, because they are more urgent.
    for (const hasLocal of [false, true]) {
      const apps = changed.filter(([, has]) => has === hasLocal).map(([id]) => id);
      for (const id of apps) {
        if (hasLocal) this.#published.add(id);
        else this.#published.delete(id);
        this.#publishedFull.delete(id);
      }
      this.#publishCapacity(apps, hasLocal ? ROOM.some : ROOM.none);
    }
    const rows = [...this.#names.values()].map((key) => {
      return { ...key, row: this.#rowsOfBoth(key)[0] };
    });
    if (rows.length > 0) this.#outputs.push({ kind: "names", rows });
    this.#hasLocalByApp.clear();
    this.#names.clear();
  }

  /**
   * Publishes which apps became full or regained capacity. This is not urgent, because a full
   * region is only tried later, not excluded.
   */
  #publishCapacityChanges(): void {
    const full = new Set(
      [...this.#options.table.fullApps()].filter((id) => this.#published.has(id)),
    );
    const filled = [...full].filter((id) => !this.#publishedFull.has(id));
    const freed = [...this.#publishedFull].filter((id) => !full.has(id));
    for (const id of filled) this.#publishedFull.add(id);
    for (const id of freed) this.#publishedFull.delete(id);
    this.#publishCapacity(filled, ROOM.full);
    this.#publishCapacity(freed, ROOM.some);
  }

  #publishCapacity(apps: readonly string[], room: Room): void {
    if (apps.length > 0) this.#outputs.push({ kind: "room", apps, room });
  }

  /**
   * Checks the pending rows against the global cluster, allowing time for a published row to come
   * back through the change stream.
   */
  #runPendingChecks(nowMs: number): void {
    for (const [id, check] of this.#pendingChecks) {
      check.sinceMs ??= nowMs;
      const forMs = nowMs - check.sinceMs;
      const waitMs = backoffMs(check.corrections, { firstMs: RECHECK_MS, maxMs: RECHECK_MAX_MS });
      if (this.#matchesPublished(check)) {
        this.#claimed.delete(id);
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
    if (key.table === "patina_region_apps") {
      const app = String(key.key[0]);
      if (!this.#published.has(app)) return room === ROOM.none;
      return room === (this.#publishedFull.has(app) ? ROOM.full : ROOM.some);
    }
    const [ours, theirs] = this.#rowsOfBoth(key);
    return ours === null ? theirs === null || isOurs !== true : isSameName(ours, theirs);
  }

  /** Returns whether the global cluster lacks an app or hostname that this edge has. */
  #isMissing({ key, room }: PendingCheck): boolean {
    if (key.table === "patina_region_apps") return room === ROOM.none;
    return this.#rowsOfBoth(key)[1] === null;
  }

  #reconcile(id: string, { key, isOurs, isRepublished }: PendingCheck): void {
    if (key.table === "patina_region_apps") {
      const app = String(key.key[0]);
      return void this.#hasLocalByApp.set(app, this.#published.has(app));
    }
    const [ours, theirs] = this.#rowsOfBoth(key);
    // If the owner is unknown, republish once. A row that still differs afterwards belongs to
    // another region.
    const isTheirs = isOurs === false || (isOurs === null && isRepublished);
    if (ours === null || theirs === null || !isTheirs) return void this.#names.set(id, key);
    this.#pendingChecks.delete(id);
    if (this.#claimed.has(id)) return;
    this.#claimed.add(id);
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
    if (wasSplit && !this.#isSplit) this.republishAll();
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
  readonly room: number;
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
function rankOf(nodeId: string): number {
  const hash = new SaltedHash([0, 0]);
  hash.compute(nodeId);
  return hash.low;
}

/**
 * Returns whether a row is never published. Each edge derives the owning region's guard itself. Only a
 * machine's own region, which checks access again, needs its guards and grants.
 */
function isRegional({ table, key }: NameKey): boolean {
  const id = String(key[0]);
  if (table !== "apps") return false;
  const isDerived = appOfRegionGuard(id, OWNING_REGION) !== null;
  return isDerived || idToGuard(id)?.kind === "machines" || grantKeyOf(id) !== null;
}

/** Returns whether two rows route to the same app and service with the same settings. */
function isSameName(ours: TableRow["row"], theirs: TableRow["row"] | null): boolean {
  if (theirs === null) return false;
  return NAME_COLUMNS.every((column) => (ours[column] ?? null) === (theirs[column] ?? null));
}

const NAME_COLUMNS = ["app_id", "service", "default_service", "settings"];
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

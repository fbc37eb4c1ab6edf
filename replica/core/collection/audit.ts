/**
 * Finds the rows in which this replica differs from a peer although both have the same versions. Sync cannot
 * detect those. The cause may be a reused version number, a delete that was collected before its insert
 * arrived, or a damaged database. Further peers cannot tell which side is right, because they may have copied
 * either. An audit therefore only reports the rows.
 *
 * A pass reads every table in key order, and narrows the rows down in three steps:
 * 1. The replicas compare one digest for each range of keys. If it differs, they compare a hash of each row.
 * 2. A row whose hash differs is a suspect only if each replica has the versions that wrote the other's row.
 *    Otherwise one of them is lagging.
 * 3. A suspect is reported once it has stayed unchanged on both replicas for a while. A replica can receive a
 *    version as overwritten shortly before it receives the version that has overwritten it.
 */
import type { VersionName } from "../quarantine.ts";
import { unpackKey } from "../wire/packed-key.ts";
import { LISTED_MAX, ROWS_MAX } from "./audit-messages.ts";
import type {
  AuditedRow,
  AuditRequest,
  AuditResponse,
  HashedRow,
  RowRange,
} from "./audit-messages.ts";
import type { AuditProgress } from "./audit-schedule.ts";
import { isLive } from "./causal-length.ts";
import { hasVersion, isBelowFloor, type Horizon } from "./horizon.ts";
import { isFragment } from "./repair-rules.ts";
import type { CollectionStorage, RowName } from "./storage.ts";

export interface AuditResult {
  /** Number of fragments that were removed from this replica. See `Finding.isRemovable`. */
  readonly removed: number;
  /** Number of rows that differ from the peer's, up to `FINDINGS_MAX`. They were kept. */
  readonly unresolved: number;
  /** The first of those rows, as returned by `describeRow`. */
  readonly unresolvedRows: readonly string[];
}

/** The state of the replica when it evaluates a message. */
export interface AuditContext {
  readonly horizon: Horizon;
  /** The horizon's digest, or null if a row may be absent here although nothing has deleted it. */
  readonly digest: bigint | null;
}

interface Finding extends RowName {
  /** Identifies the row's state on both replicas. Null if they could not compare it yet. */
  readonly signature: string | null;
  readonly checkedMs: number;
  readonly isConfirmed: boolean;
  readonly isMissing: boolean;
  /**
   * Whether the row consists only of updates within the horizon, and the peer lacks it. Both replicas then
   * show that the row's insert was deleted.
   */
  readonly isRemovable: boolean;
}

export class Audit {
  readonly #storage: CollectionStorage;
  /** The position of the current pass, or null between two passes. */
  #cursor: Pick<RowRange, "table" | "after"> | null = null;
  /** The rows of the last range whose hashes differ. */
  #candidates: RowName[] = [];
  readonly #findings = new Map<string, Finding>();
  #request: AuditRequest | null = null;
  /** Number of fragments that have been taken since the last visit. */
  #removed = 0;
  /** Whether the findings have replaced the differences that an earlier run has stored. */
  #isCurrent = false;

  constructor(storage: CollectionStorage) {
    this.#storage = storage;
  }

  /** Starts a pass, unless one is in progress. */
  start(): void {
    this.#cursor ??= this.#tableAfter(null);
  }

  /** Returns the next request, or null if none is due. Findings are due if last checked by `dueMs`. */
  nextRequest(dueMs: number): AuditRequest | null {
    const due = [...this.#findings.values()].filter(({ checkedMs }) => checkedMs <= dueMs);
    const rows = due.length > 0 ? due : this.#candidates;
    this.#request = rows.length > 0 ? this.#rowsRequest(rows) : this.#rangeRequest();
    return this.#request;
  }

  /** Evaluates the response to the last request. Returns false if it does not match that request. */
  settle(response: AuditResponse, context: AuditContext, nowMs: number): boolean {
    const request = this.#request;
    this.#request = null;
    if (request?.kind === "getRange") return this.#settleRange(request.range, response);
    if (request === null) return false;
    const peer = response.kind === "rows" ? response : null;
    if (peer === null ? response.kind !== "otherSchema" : peer.rows.length !== request.rows.length)
      return false;
    const { table, columns } = request;
    const hasMerged = createMergedTest(this.#storage);
    for (const [at, { pk }] of request.rows.entries()) {
      const row = { table, pk };
      const former = this.#findings.get(idOf(row));
      const theirs = peer?.rows[at];
      const own = describeState(this.#storage, row, columns);
      // The peer has confirmed only the writes in the request.
      const isUnchanged = namesOf(own.writes) === namesOf(request.rows[at]?.writes ?? []);
      const hasSameVersions = isUnchanged && theirs?.hasWrites === true && hasMerged(theirs.writes);
      if (!hasSameVersions || own.checksum === theirs.checksum) {
        this.#findings.delete(idOf(row));
      } else if (former !== undefined || this.#findings.size < FINDINGS_MAX) {
        const hasSameHorizon = context.digest !== null && context.digest === peer?.horizon;
        const verdict = verdictOf({ own, theirs, former }, hasSameHorizon ? context.horizon : null);
        this.#findings.set(idOf(row), { ...row, checkedMs: nowMs, ...verdict });
      }
    }
    const settled = new Set(request.rows.map(({ pk }) => idOf({ table, pk })));
    this.#candidates = this.#candidates.filter((row) => !settled.has(idOf(row)));
    return true;
  }

  /** Returns and forgets the fragments that the last `settle` has confirmed. */
  takeFragments(): RowName[] {
    const rows = [...this.#findings.values()].filter((row) => row.isConfirmed && row.isRemovable);
    for (const row of rows) this.#findings.delete(idOf(row));
    this.#removed += rows.length;
    return rows;
  }

  /** Ends a visit. `isNew` is set if the confirmed differences must replace the `stored` ones. */
  endVisit(stored: Omit<AuditResult, "removed">): AuditResult & AuditProgress & { isNew: boolean } {
    const rows = [...this.#findings.values()].filter(({ isConfirmed }) => isConfirmed);
    const describe = (row: Finding) => describeRow(row) + (row.isMissing ? MISSING_SUFFIX : "");
    const unresolved = rows.length;
    const unresolvedRows = rows.slice(0, NAMED_MAX).map(describe);
    const isScanning = this.#cursor !== null || this.#candidates.length > 0;
    const hasFindings = this.#findings.size > 0;
    const removed = this.#removed;
    this.#removed = 0;
    this.#isCurrent ||= unresolved > 0 || !(isScanning || hasFindings);
    const isSame =
      unresolved === stored.unresolved && unresolvedRows.join() === stored.unresolvedRows.join();
    const isNew = this.#isCurrent && !isSame;
    return { removed, unresolved, unresolvedRows, isScanning, hasFindings, isNew };
  }

  #rangeRequest(): AuditRequest | null {
    if (this.#cursor === null) return null;
    const range = { ...this.#cursor, columns: this.#columnsOf(this.#cursor.table), last: null };
    const page = this.#storage.hashRows(range, RANGE_ROWS);
    const [last = null] =
      page === null || page.isComplete ? [] : page.keysFrom(page.hashes.length - 1);
    return { kind: "getRange", range: { ...range, last }, digest: digestOf(page?.hashes ?? []) };
  }

  #rowsRequest(all: readonly RowName[]): AuditRequest {
    const table = all[0]?.table ?? "";
    const columns = this.#columnsOf(table);
    const rows = all
      .filter((row) => row.table === table)
      .slice(0, ROWS_MAX)
      .map((row) => ({ pk: row.pk, writes: describeState(this.#storage, row, columns).writes }));
    return { kind: "getRows", table, columns, rows };
  }

  #settleRange(range: RowRange, response: AuditResponse): boolean {
    if (response.kind === "rows") return false;
    const { table } = range;
    let last = response.kind === "otherSchema" ? null : range.last;
    if (response.kind === "hashes") {
      if (!response.isComplete) last = response.rows.at(-1)?.pk ?? null;
      const page = this.#storage.hashRows({ ...range, last }, LISTED_MAX);
      const own = page?.keysFrom(0).map((pk, at) => ({ pk, hash: page.hashes[at] ?? 0 })) ?? [];
      this.#candidates = differingKeys(own, response.rows)
        .map((pk) => ({ table, pk }))
        .filter((row) => !this.#findings.has(idOf(row)));
    }
    this.#cursor = last === null ? this.#tableAfter(table) : { table, after: last };
    return true;
  }

  #columnsOf(table: string): readonly string[] {
    return this.#storage.columnsOf(table) ?? [];
  }

  #tableAfter(name: string | null): Pick<RowRange, "table" | "after"> | null {
    const table = this.#storage.tableAfter(name);
    return table === null ? null : { table, after: null };
  }
}

/** Responds to a request of a peer's audit. `horizon` is the `AuditContext.digest` of this replica. */
export function answerAudit(
  request: AuditRequest,
  storage: CollectionStorage,
  horizon: bigint | null,
): AuditResponse {
  const { table, columns } = request.kind === "getRange" ? request.range : request;
  const known = storage.columnsOf(table);
  if (known === null || !columns.every((name) => known.includes(name)))
    return { kind: "otherSchema" };
  if (request.kind === "getRows") {
    const hasMerged = createMergedTest(storage);
    const rows = request.rows.map(({ pk, writes }) => {
      const { checksum, writes: own } = describeState(storage, { table, pk }, columns);
      return { checksum, writes: own, hasWrites: hasMerged(writes) };
    });
    return { kind: "rows", horizon, rows };
  }
  const page = storage.hashRows(request.range, LISTED_MAX);
  if (page === null) return { kind: "otherSchema" };
  const { hashes, isComplete } = page;
  if (isComplete && digestOf(hashes) === request.digest) return { kind: "sameRange" };
  const rows = page.keysFrom(0).map((pk, at) => ({ pk, hash: hashes[at] ?? 0 }));
  return { kind: "hashes", isComplete, rows };
}

/** Returns a row's table and key for an operator, such as `services "m1" "web"`. */
export function describeRow({ table, pk }: RowName): string {
  const key = unpackKey(pk);
  const parts = (key.ok ? key.value : [pk]).map((part) => {
    if (part instanceof Uint8Array) return `x'${part.toHex()}'`;
    return typeof part === "string" ? JSON.stringify(part) : String(part);
  });
  return [table, ...parts].join(" ").slice(0, DESCRIPTION_LENGTH_MAX);
}

type RowDescription = ReturnType<typeof describeState>;

/** Returns a row's checksum, and the versions that have written it or deleted it. */
function describeState(storage: CollectionStorage, row: RowName, columns: readonly string[]) {
  const { cl, actorId, version } = storage.stateOf(row);
  const live = isLive(cl) ? storage.writesOf(row) : [];
  const writes: readonly VersionName[] =
    isLive(cl) || version === 0 ? live : [{ actorId, version }];
  const checksum = storage.hashValues(row, columns);
  return { cl, checksum, writes, isFragment: isLive(cl) && isFragment({ cl, writes: live }) };
}

/** Evaluates a row that differs. `horizon` is null unless both replicas report the same one. */
function verdictOf(
  { own, theirs, former }: { own: RowDescription; theirs: AuditedRow; former: Finding | undefined },
  horizon: Horizon | null,
): Pick<Finding, "signature" | "isConfirmed" | "isMissing" | "isRemovable"> {
  const isMissing = own.checksum === 0;
  // With another horizon, the replica without the row may have collected a delete that the other lacks.
  if (horizon === null && (isMissing || theirs.checksum === 0)) {
    const { signature = null, isConfirmed = false } = former ?? {};
    return { signature, isConfirmed, isMissing, isRemovable: false };
  }
  // Tombstones are omitted, because the replicas purge them at different times.
  const states = [own, theirs].map(
    ({ checksum, writes }) => checksum && `${checksum} ${namesOf(writes)}`,
  );
  const signature = states.join("/");
  const isOld =
    horizon !== null &&
    isBelowFloor(horizon, own.cl) &&
    own.writes.every((one) => hasVersion(horizon, one));
  const isRemovable = isOld && own.isFragment && own.writes.length > 0 && theirs.checksum === 0;
  return { signature, isConfirmed: signature === former?.signature, isMissing, isRemovable };
}

/** Returns a test of whether every change of some versions has been merged, or has lost against another. */
function createMergedTest(
  storage: CollectionStorage,
): (versions: readonly VersionName[]) => boolean {
  const truncated = new Set(storage.truncatedVersions().map((one) => namesOf([one])));
  return (versions) =>
    versions.every(
      ({ actorId, version }) =>
        storage.bookkeeping.contains(actorId, { start: version, end: version }) &&
        !truncated.has(namesOf([{ actorId, version }])),
    );
}

/** Returns the keys that only one list has, or that have different hashes. */
function differingKeys(own: readonly HashedRow[], theirs: readonly HashedRow[]): Uint8Array[] {
  const unmatched = new Map(own.map((row) => [row.pk.toHex(), row]));
  for (const row of theirs) {
    const key = row.pk.toHex();
    if (unmatched.get(key)?.hash === row.hash) unmatched.delete(key);
    else unmatched.set(key, row);
  }
  return Array.from(unmatched.values(), ({ pk }) => pk);
}

/** Combines the hashes of a range, as FNV-1a combines bytes. */
function digestOf(hashes: readonly number[]): number {
  return hashes.reduce(
    (digest, hash) => Math.imul(digest ^ hash, 0x0100_0193) >>> 0,
    hashes.length,
  );
}

function idOf({ table, pk }: RowName): string {
  return `${pk.toHex()} ${table}`;
}

function namesOf(writes: readonly VersionName[]): string {
  const names = new Set(writes.map(({ actorId, version }) => `${actorId} ${version}`));
  return [...names].toSorted().join();
}

/** Follows the description of a row that only the peer has. */
export const MISSING_SUFFIX = " (missing here)";
/** Number of rows in a range, which occupy the store for 10 to 20 ms. */
const RANGE_ROWS = 2_000;
/** Maximum number of rows that are tracked. A later pass finds more once these are resolved. */
const FINDINGS_MAX = 1_000;
/** Number of rows that the log and the status name. */
const NAMED_MAX = 10;
/** Long enough for a table's name and any hostname. */
const DESCRIPTION_LENGTH_MAX = 320;

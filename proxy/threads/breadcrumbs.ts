/**
 * Records and decodes breadcrumbs, which describe what a thread is working on. The hot path stores
 * only a kind, a number and raw bytes. They are decoded when the watchdog writes a stall report.
 */
import type { LoopBeat } from "#watchdog/core/loop-beat.ts";
import type { BreadcrumbRecord } from "#watchdog/types.ts";
import type { Changeset, RowChange, Watermark } from "#replica/types.ts";
import { isDown, keyText } from "#routing/quarantine/deny-set.ts";
import type { ImageRow, StreamNumber } from "#routing/types.ts";
import type { Window } from "../http/types.ts";
import { viewOf } from "../sockets/core/word-views.ts";

/** Breadcrumb kind: a change stream row is being applied to the routing table. */
const ROW_BREADCRUMB = 1;
/**
 * Breadcrumb kind: apps' lists of routable machines are being rebuilt for a batch of several rows.
 */
const BATCH_BREADCRUMB = 3;
/** Breadcrumb kind: a request head is being handled. */
const REQUEST_BREADCRUMB = 2;
/** Breadcrumb kind: a changeset from another replica is being handled or merged. */
const CHANGESET_BREADCRUMB = 4;

/**
 * Records the row that is about to be applied, and its previous value, which the quarantine
 * restores after a stall. A previous value that does not fit is truncated and later ignored.
 */
export function noteRow(
  beat: LoopBeat,
  change: RowChange,
  previous: ImageRow | null,
  stream: StreamNumber = 0,
): void {
  const { actorId, table, key, row } = change;
  const app = String(row?.["app_id"] ?? previous?.["app_id"] ?? "");
  const name = `${actorId}\n${table}\n${keyText(key)}\n${app.includes("\n") ? app.replaceAll("\n", " ") : app}`;
  const flags = `${isDown(change) ? "down" : ""}\n${stream === 0 ? "" : "1"}`;
  const image = previous === null ? "null" : JSON.stringify(previous);
  beat.breadcrumb(ROW_BREADCRUMB, change.version, `${name}\n${flags}\n${image}`);
}

/**
 * Records, for stall reports, that apps' lists of routable machines are about to be rebuilt for
 * these rows. A batch of one row keeps that row's record.
 */
export function noteBatch(beat: LoopBeat, rows: readonly RowChange[], watermark: Watermark): void {
  const named = rows.slice(0, 4).map(({ actorId, version }) => `${version} of ${actorId}`);
  const text = [String(rows.length), ...new Set(named)].join("\n");
  if (rows.length > 1) beat.breadcrumb(BATCH_BREADCRUMB, watermark.dbVersion, text);
}

/**
 * Records the changeset that is about to be handled. For a range of empty versions, it records the
 * first. The SQL table is omitted if the changeset has not been decoded yet.
 */
export function noteChangeset(beat: LoopBeat, changeset: Changeset): void {
  const { actorId } = changeset;
  const version = changeset.kind === "full" ? changeset.version : changeset.versions.start;
  const isDecoded = changeset.kind === "full" && !("changeCount" in changeset);
  const table = isDecoded ? (changeset.changes[0]?.table ?? "") : "";
  beat.breadcrumb(CHANGESET_BREADCRUMB, version, `${actorId}\n${table}`);
}

/**
 * Returns a function that records received changesets for stall reports, and passes each to
 * `onChangeset`. Several changesets are handled together, so none of them stays marked as in progress.
 */
export function changesetRecorder(
  beat: LoopBeat,
  onChangeset: ((changeset: Changeset) => void) | null | undefined,
): (changesets: readonly Changeset[]) => void {
  let isRecorded = false;
  const clear = (): void => {
    isRecorded = false;
    beat.done();
  };
  return (changesets) => {
    if (changesets.length === 0) return;
    // Clear the record later, because an exception in this event-loop iteration is still caused by the
    // changeset.
    if (!isRecorded) setImmediate(clear);
    isRecorded = true;
    for (const changeset of changesets) {
      noteChangeset(beat, changeset);
      onChangeset?.(changeset);
    }
    if (changesets.length > 1) beat.done();
  };
}

/** Records the first bytes of the request head that is about to be handled. */
export function noteRequest(beat: LoopBeat, { bytes, start, end }: Window): void {
  const view = viewOf(bytes);
  if (view === undefined) beat.breadcrumb(REQUEST_BREADCRUMB, 0, bytes.subarray(start, end));
  else beat.rangeBreadcrumb(REQUEST_BREADCRUMB, view, start, end);
}

/**
 * Decodes a breadcrumb for a stall report (see `BreadcrumbDecoder`). A change is identified by
 * actor, version, table and key.
 */
export function decodeBreadcrumb(record: BreadcrumbRecord): unknown {
  const text = new TextDecoder().decode(record.bytes);
  switch (record.kind) {
    case ROW_BREADCRUMB: {
      const [actor, table, key, app, down, stream, ...image] = text.split("\n");
      const version = record.value;
      const from = stream === "1" ? { stream: 1 } : {};
      const named = { what: "row", actor, version, table, key, ...(app ? { app } : {}), ...from };
      const fate = down === "down" ? { isDown: true } : {};
      return { ...named, ...fate, ...decodeImage(image.join("\n")) };
    }
    case BATCH_BREADCRUMB: {
      const [rows, ...first] = text.split("\n");
      return { what: "batch", rows: Number(rows), until: record.value, first };
    }
    case CHANGESET_BREADCRUMB: {
      const [actor, table] = text.split("\n");
      return { what: "changeset", actor, version: record.value, ...(table ? { table } : {}) };
    }
    case REQUEST_BREADCRUMB:
      return { what: "request", line: requestLine(text), headBytes: text.length };
    default:
      return { what: "unknown", kind: record.kind, value: record.value };
  }
}

/**
 * Returns the request line without credentials or query. These may be secret, and stall reports and
 * alerts get shared.
 */
function requestLine(head: string): string {
  const [line = ""] = head.split(/\r?\n/, 1);
  return line.replace(/\?.*?(?= HTTP\/|$)/, "").replace(/:\/\/[^/ ]*@/, "://");
}

function decodeImage(text: string): { readonly previous?: unknown } {
  try {
    return { previous: JSON.parse(text) as unknown };
  } catch {
    // The JSON was truncated to fit the fixed-size breadcrumb buffer, so it cannot be parsed.
    return {};
  }
}

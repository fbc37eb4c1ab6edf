/** `patina history`: lists the routing changes that an edge, or with a cluster token any edge, has applied. */
import { readDuration, DAY_MS } from "#base/text/duration.ts";
import { usageError } from "../../errors.ts";
import type { History, HistoryEntry } from "#proxy/table-builder/views/view-schemas.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { warnOfMissingEdges } from "./missing-edges.ts";

export interface HistoryOptions extends ObjectOptions {
  readonly since?: string;
  readonly before?: string;
  readonly limit: string;
}

export async function history(app: string | undefined, options: HistoryOptions): Promise<void> {
  const query = pageQueryOf(options);
  if (app !== undefined) query.set("app", app);
  const call = { method: "GET", path: `/v1/history?${query.toString()}` } as const;
  const result = await callJson<History>(apiTarget(options), call);
  warnOfMissingEdges(result.missing_edges);
  if (options.json === true) return printJson(result);
  const recorder = result.missing_edges ? "the edges have" : "this edge has";
  if (result.changes.length === 0 && result.next === null)
    return remark(`${recorder} recorded no matching changes`);
  print(formatListing([["time (UTC)", "writer", "app", "change"], ...result.changes.map(rowOf)]));
  if (result.next !== null) remark("there are earlier changes; use --before or --limit");
}

/** Returns the query parameters for `--since`, `--before` and `--limit`. */
export function pageQueryOf(options: HistoryOptions): URLSearchParams {
  const query = new URLSearchParams({ limit: options.limit });
  for (const name of ["since", "before"] as const) {
    const typed = options[name];
    if (typed !== undefined) query.set(name, String(timeOfFlag(`--${name}`, typed)));
  }
  return query;
}

/** Like `readTime`, but throws `USAGE` for an invalid value. */
export function timeOfFlag(flag: string, typed: string): number {
  const timeMs = readTime(typed, Date.now());
  if (timeMs !== null) return timeMs;
  const forms = "an age such as 30m, a time in UTC such as 14:03, or 2026-03-14T14:03+01:00";
  throw usageError(`${flag} ${typed} is not a time; write ${forms}`);
}

/**
 * Returns the Unix time of an age, a time of day or a date, or null if the text is none of these. A
 * time of day means its latest occurrence. The default zone is UTC, as in the listing and the log.
 */
export function readTime(typed: string, nowMs: number): number | null {
  const ageMs = /[a-z]$/.test(typed) ? readDuration(typed) : null;
  if (ageMs !== null) return Math.max(nowMs - ageMs, 0);
  const [, date, clock, zone = "Z"] = TIME.exec(typed.replace(/^\d:/, "0$&")) ?? [];
  if (date === undefined && clock === undefined) return null;
  const day = date ?? new Date(nowMs).toISOString().slice(0, 10);
  const timeMs = Date.parse(`${day}T${clock ?? "00:00"}${zone}`);
  if (Number.isNaN(timeMs)) return null;
  return date === undefined ? timeMs + Math.floor((nowMs - timeMs) / DAY_MS) * DAY_MS : timeMs;
}

function rowOf(entry: HistoryEntry): string[] {
  const { time, writer, token, app } = entry;
  const origin = token === undefined ? writer : `${writer}, token ${token}`;
  return [secondText(time), origin, app || "-", describeChange(entry)];
}

export function secondText(timeMs: number): string {
  return new Date(timeMs).toISOString().slice(0, 19).replace("T", " ");
}

export function describeChange(entry: HistoryEntry): string {
  const { kind, object, action, fields } = entry;
  const details = fields.map(({ name, path, old, new: now }) => {
    const label = path === undefined ? name : `${name}.${path}`;
    if (action !== "changed") return `${label} ${now ?? old}`;
    if (old === now) return `${label} ${now} (a hidden part changed)`;
    return `${label} ${old ?? "(none)"} -> ${now ?? "(none)"}`;
  });
  if (entry.has_more_fields === true) details.push("and more");
  const what = kind === "bulk" ? `${object}, not listed singly` : `${kind} ${object} ${action}`;
  return details.length === 0 ? what : `${what}: ${details.join(", ")}`;
}

const TIME = /^(\d{4}-\d\d-\d\d)?[T ]?(\d\d:\d\d(?::\d\d(?:\.\d+)?)?)?(Z|[+-]\d\d:\d\d)?$/;

/** Identifies and orders history entries in a way that all edges agree on, although each has its own entry IDs. */
import { hash } from "node:crypto";
import type { HistoryEntry } from "../views/view-schemas.ts";

/**
 * Returns a key that is equal on all edges that have recorded a change. It omits the action and the fields,
 * because a lagging edge applies several writes to a row as one. The keys of a writer sort by transaction.
 */
export function changeKeyOf(entry: Omit<HistoryEntry, "id">): string {
  const { write, app, kind, object, time } = entry;
  const version = Number(write.slice(write.lastIndexOf(":") + 1)) || 0;
  // Version 0 stands for any write whose origin is unknown.
  const facts = [write, app, kind, kind === "bulk" ? "" : object, version === 0 ? time : 0];
  const digest = hash("sha256", JSON.stringify(facts), "base64url").slice(0, 10);
  return `${version.toString(36).padStart(9, "0")}${digest}`;
}

/** Returns a text that sorts by time, and is the cursor for the history of all edges. */
export function positionOf(time: number, key: string): string {
  return `${String(time).padStart(15, "0")}_${key}`;
}

export function isPosition(text: string): boolean {
  return /^\d{15}_[\w-]{19,22}$/.test(text);
}

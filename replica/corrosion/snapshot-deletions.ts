/**
 * Decides when to delete rows that are missing from a snapshot of the external Corrosion. A
 * replaced Corrosion node returns only what it has synced so far, which at first is nothing.
 * Trusting that snapshot immediately would remove every machine from routing.
 *
 * | `/v1/health` reports | Under half of the rows missing | Half or more missing |
 * |---|---|---|
 * | no gaps | delete now | delete after 15 s without gaps |
 * | gaps | delete after 1 minute | delete after 10 minutes |
 * | nothing usable (old version, no peers yet) | delete now | delete after 10 minutes |
 *
 * This applies only to snapshots. A row deleted by a change event is removed immediately.
 */
import { tryParseJson } from "#base/text/json.ts";

/** Sync state that a Corrosion node reports. `unknown` means that its response was not usable. */
export type SourceHealth = "current" | "behind" | "unknown";

/**
 * Tracks one table's missing rows, from the first snapshot that lacked any until that is resolved.
 */
export class MissingRowsTracker {
  readonly #sinceMs: number;
  #currentSinceMs: number | null = null;

  constructor(nowMs: number) {
    this.#sinceMs = nowMs;
  }

  /** Returns whether the missing rows can be deleted, given the node's current `health`. */
  canDelete(
    health: SourceHealth,
    rows: { readonly missing: number; readonly all: number },
    nowMs: number,
  ): boolean {
    if (health !== "current") this.#currentSinceMs = null;
    else this.#currentSinceMs ??= nowMs;
    const isMany = rows.missing * 2 >= rows.all;
    if (!isMany && health !== "behind") return true;
    if (nowMs - this.#sinceMs >= (isMany ? MANY_LIMIT_MS : FEW_LIMIT_MS)) return true;
    return this.#currentSinceMs !== null && nowMs - this.#currentSinceMs >= SETTLED_MS;
  }
}

/** Parses the body of a `/v1/health` response, regardless of its status. */
export function sourceHealthOf(text: string): SourceHealth {
  const answer = tryParseJson(text);
  const { response } = (answer ?? {}) as { readonly response?: { readonly gaps?: unknown } | null };
  const gaps = response?.gaps;
  if (typeof gaps !== "number") return "unknown";
  return gaps > 0 ? "behind" : "current";
}

/**
 * How long a Corrosion node must report no gaps (missing versions) before its snapshot is trusted.
 * Corrosion syncs every few seconds, so gaps show by then.
 */
const SETTLED_MS = 15_000;
const FEW_LIMIT_MS = 60_000;
/**
 * Longest delay before missing rows are deleted, long enough for an operator to notice the warning.
 */
const MANY_LIMIT_MS = 600_000;

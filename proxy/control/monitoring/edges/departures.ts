/**
 * Remembers the edges that have left the cluster. The removal or expiry of an edge deletes its row, and without
 * this record the sum of all edges' usage would fall with no explanation.
 *
 * The file also lists the current edges, so a member notices an edge that left while the member was stopped.
 */
import { writeAtomically } from "#base/atomic-file.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { serialTask } from "#base/serial-task.ts";
import { readStateFile } from "#base/state-file.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { EdgeRoster } from "./host-roles.ts";

/** Times are in Unix milliseconds, and are those at which this member noticed the change. */
interface EdgeRecord {
  readonly node: string;
  readonly actorId: string;
  readonly knownAt: number;
  readonly leftAt?: number;
}

export type Departure = Required<EdgeRecord>;

export class Departures {
  readonly #path: string;
  readonly #log: Logger;
  readonly #save = serialTask(() => this.#write());
  #records: readonly EdgeRecord[];
  #savedText: string;

  private constructor(path: string, records: readonly EdgeRecord[], log: Logger) {
    this.#path = path;
    this.#log = log;
    this.#records = records;
    this.#savedText = JSON.stringify(records);
  }

  static async open(path: string, log: Logger): Promise<Departures> {
    const warn = (error: Error): void => {
      const text = `cannot read the list of former edges, so only other members can name them: ${errorText(error)}`;
      log.warn?.("former-edges-failed", text, { file: path });
    };
    const records = await readStateFile(path, asRecords, { onDamage: warn, onReadError: warn });
    return new Departures(path, records ?? [], log);
  }

  /** Returns the recent departures, latest first. */
  list(nowMs: number): Departure[] {
    return recentDepartures(this.#records, nowMs);
  }

  /** Compares the cluster's edges with the known ones. Resolves when the result is saved, and never rejects. */
  update(edges: EdgeRoster["edges"], nowMs: number): Promise<void> {
    const absent = new Map(this.#records.map((record) => [keyOf(record), record]));
    const current = edges.map(([node, actorId]): EdgeRecord => {
      const key = keyOf({ node, actorId });
      const knownAt = absent.get(key)?.knownAt ?? nowMs;
      absent.delete(key);
      return { node, actorId, knownAt };
    });
    const left = [...absent.values()].map((one) => ({ ...one, leftAt: one.leftAt ?? nowMs }));
    this.#records = [...current, ...recentDepartures(left, nowMs)];
    return this.#save();
  }

  async #write(): Promise<void> {
    const text = JSON.stringify(this.#records);
    if (text === this.#savedText) return;
    try {
      await writeAtomically(this.#path, text, { durable: true, mode: 0o600 });
      this.#savedText = text;
    } catch (error) {
      const message = `cannot save the list of former edges, so a restart will lose its latest entries: ${errorText(error)}`;
      this.#log.warn?.("former-edges-failed", message, { file: this.#path });
    }
  }
}

/** Identifies one life of an edge. A later host can have the same name. */
export function keyOf({ node, actorId }: Pick<EdgeRecord, "node" | "actorId">): string {
  return `${actorId} ${node}`;
}

function recentDepartures(records: readonly EdgeRecord[], nowMs: number): Departure[] {
  return records
    .filter((one): one is Departure => one.leftAt !== undefined && nowMs - one.leftAt < KEPT_MS)
    .toSorted((one, other) => other.leftAt - one.leftAt)
    .slice(0, KEPT_MAX);
}

function asRecords(content: unknown): EdgeRecord[] | null {
  return Array.isArray(content) && content.every(isRecord) ? content : null;
}

function isRecord(value: unknown): value is EdgeRecord {
  if (!isObject(value)) return false;
  const { node, actorId, knownAt, leftAt = 0 } = value;
  const hasNames = typeof node === "string" && typeof actorId === "string";
  return hasNames && typeof knownAt === "number" && typeof leftAt === "number";
}

/** Longer than a monthly billing period. */
const KEPT_MS = 35 * DAY_MS;
const KEPT_MAX = 250;

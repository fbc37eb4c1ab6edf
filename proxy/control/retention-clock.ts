/**
 * Provides the time by which a host deletes expired records, so that a clock that is briefly far ahead
 * deletes nothing. For example, a deleted removal would readmit its host once the clock is corrected.
 *
 * `clock.json` stores two readings of the wall clock that are at least a day apart, and the result is at most
 * two days later than the earlier one. A jump forward therefore takes effect only after it has lasted for a day,
 * even across restarts. A long shutdown or suspension delays deletions by the same day.
 */
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { objectWith, readStateFile } from "#base/state-file.ts";
import { DAY_MS } from "#base/text/duration.ts";

interface Readings {
  readonly previousMs: number;
  readonly latestMs: number;
}

/** Returns a Unix time that is never later than the wall clock. Rejects with the file system's error. */
export async function retentionNowMs(stateFolder: string): Promise<number> {
  const path = join(stateFolder, "clock.json");
  let readings = await readStateFile(path, READINGS, { onDamage: "ignore" });
  const nowMs = Date.now();
  if (readings === null || Math.abs(nowMs - readings.latestMs) >= DAY_MS) {
    readings = { previousMs: readings?.latestMs ?? nowMs, latestMs: nowMs };
    const temporaryPath = `${path}.${randomUUID()}.tmp`;
    await writeAtomically(path, JSON.stringify(readings), { durable: true, temporaryPath });
  }
  return Math.min(nowMs, readings.previousMs + 2 * DAY_MS);
}

const READINGS = objectWith<Readings>({ previousMs: "number", latestMs: "number" });

/**
 * Reads and writes `quarantine.json` in the state directory. The file lists the changes that are
 * withheld because they were blamed for a stall. It stores `processedStalls` under the key `judged`.
 *
 * Earlier releases stored quarantined changesets separately in `held-changesets.json`, and recorded
 * only the ID of the last stall report they had processed. Both formats are migrated when they are
 * read.
 */
import { mkdir, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeAtomically } from "#base/atomic-file.ts";
import { readStateFileSync } from "#base/state-file.ts";
import { NO_QUARANTINE, type QuarantineState } from "#routing/quarantine/quarantine.ts";
import { areChangesets, readState } from "#routing/quarantine/quarantine-state.ts";
import { listStalls } from "#watchdog/stall-files.ts";
import { REPLICA_LOOPS } from "../../threads/replica-loops.ts";

/**
 * Reads the quarantine state. An unreadable file is reported to `onDamage` and treated as empty.
 */
export function readQuarantine(
  stateFolder: string,
  onDamage: (file: string, error: unknown) => void,
): QuarantineState {
  const stallIds = listStalls(stateFolder);
  const read = (file: string, parse: (value: unknown) => QuarantineState | null) => {
    const report = (error: Error) => onDamage(file, error);
    return readStateFileSync(file, parse, { onDamage: report, onReadError: report });
  };
  const state =
    read(fileOf(stateFolder), (value) => readState(withProcessedReports(value, stallIds))) ??
    NO_QUARANTINE;
  const older = read(olderFileOf(stateFolder), (value) => readChangesets(value, stallIds));
  // If the legacy file exists, an earlier release ran last, so its changesets are the current ones.
  if (older === null) return state;
  const nextId = Math.max(state.nextId, older.nextId);
  const processedStalls = [...state.processedStalls, ...older.processedStalls];
  return { ...state, nextId, processedStalls, changesets: older.changesets };
}

/** Writes the quarantine state atomically. Rejects if the write fails. */
export async function writeQuarantine(stateFolder: string, state: QuarantineState): Promise<void> {
  // `withProcessedReports` requires this field, also in 0.8 after a rollback.
  const lastStallId = lastOf(state.processedStalls);
  const { processedStalls: judged, ...rest } = state;
  const text = `${JSON.stringify({ ...rest, judged, lastStallId }, null, 2)}\n`;
  await mkdir(stateFolder, { recursive: true });
  await writeAtomically(fileOf(stateFolder), text, { durable: true });
  await rm(olderFileOf(stateFolder), { force: true });
}

/**
 * Migrates a file written by an earlier release: marks the routing table's stall reports up to
 * `lastStallId` as processed.
 */
function withProcessedReports(value: unknown, stallIds: readonly string[]): unknown {
  if (typeof value !== "object" || value === null) return value;
  const { judged = [], lastStallId, ...state } = value as Readonly<Record<string, unknown>>;
  if (!Array.isArray(judged) || typeof lastStallId !== "string") return null;
  const known = lastOf(judged as readonly string[]);
  const since = stallIds.filter((id) => id > known && id <= lastStallId && !isReplicaReport(id));
  return {
    changesets: [],
    ...state,
    processedStalls: [...(judged as readonly string[]), ...since],
  };
}

/**
 * Parses `held-changesets.json`, and marks the replica threads' stall reports up to `lastStallId`
 * as processed.
 */
function readChangesets(value: unknown, stallIds: readonly string[]): QuarantineState | null {
  const { format, nextId, lastStallId, blamed } = (value ?? {}) as Readonly<
    Record<string, unknown>
  >;
  if (format !== 1 || !Number.isSafeInteger(nextId) || typeof lastStallId !== "string") return null;
  if (!areChangesets(blamed)) return null;
  const processedStalls = stallIds.filter((id) => id <= lastStallId && isReplicaReport(id));
  return { ...NO_QUARANTINE, nextId: nextId as number, processedStalls, changesets: blamed };
}

function lastOf(stallIds: readonly string[]): string {
  return stallIds.toSorted().at(-1) ?? "";
}

/**
 * Returns whether a stall report is from a replica thread. A report's ID ends with the name of its
 * event loop.
 */
function isReplicaReport(stallId: string): boolean {
  return REPLICA_LOOPS.some((loop) => stallId.endsWith(`-${loop}`));
}

function fileOf(stateFolder: string): string {
  return join(stateFolder, "quarantine.json");
}

function olderFileOf(stateFolder: string): string {
  return join(stateFolder, "held-changesets.json");
}

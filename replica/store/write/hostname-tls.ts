/**
 * Stores a hostname's `tls` field as a record in `patina_certificates`. A column would be written
 * for every hostname, and Corrosion nodes without that column would reject those changes.
 *
 * The record names the app, so it does not apply to a later owner of the hostname if SQL or an
 * older version removes only the hostname's row. proxy/certificates/records.ts defines the format.
 */
import type Database from "better-sqlite3";

/** Whether a hostname gets a certificate by ACME, from the internal CA, or not at all. */
export type TlsMode = "auto" | "internal" | "off";

type Prepare = (sql: string) => Database.Statement;

export function readTlsMode(
  prepare: Prepare,
  hostname: string,
  appId: unknown,
): TlsMode | undefined {
  const { mode, app } = readRecord(prepare, hostname);
  const isKnown = mode === "auto" || mode === "internal" || mode === "off";
  return app === appId && isKnown ? mode : undefined;
}

/** Sets the field, or removes it if `mode` is undefined. Writes nothing if it is unchanged. */
export function writeTlsMode(
  prepare: Prepare,
  {
    id,
    appId,
    tls: mode,
  }: { readonly id: string; readonly appId: unknown; readonly tls?: TlsMode | undefined },
  nowMs: number,
): void {
  if (readTlsMode(prepare, id, appId) === mode) return;
  writeRecord(prepare, id, mode === undefined ? { removed: true } : { mode, app: appId }, nowMs);
}

/** Removes the field of a hostname that leaves its app. Another region that has the hostname restores it. */
export function releaseTlsMode(
  prepare: Prepare,
  { id, appId }: { readonly id: string; readonly appId: unknown },
  nowMs: number,
): void {
  if (readTlsMode(prepare, id, appId) === undefined) return;
  writeRecord(prepare, id, { isReleased: true, removed: true }, nowMs);
}

function writeRecord(prepare: Prepare, hostname: string, content: object, nowMs: number): void {
  const { at: before } = readRecord(prepare, hostname);
  const at = Math.max(Math.trunc(nowMs), typeof before === "number" ? before + 1 : 0);
  prepare(UPSERT).run(hostname, JSON.stringify({ at, ...content }));
}

function readRecord(prepare: Prepare, hostname: string): Readonly<Record<string, unknown>> {
  const text = prepare(SELECT).pluck().get(hostname);
  return typeof text === "string" ? (JSON.parse(text) as Record<string, unknown>) : {};
}

const SELECT = `SELECT record FROM patina_certificates
  WHERE name = ? AND kind = 'tls' AND record GLOB '{*' AND json_valid(record)`;
const UPSERT = `INSERT INTO patina_certificates (name, kind, record) VALUES (?, 'tls', ?)
  ON CONFLICT (name, kind) DO UPDATE SET record = excluded.record`;

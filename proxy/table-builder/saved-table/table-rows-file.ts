/**
 * Reads routing table snapshots in format versions before 3, which store rows instead of a memory
 * image. This keeps the first startup after an upgrade as fast as any other. Patina does not write
 * this format.
 *
 * ```
 * {"format":"patina-table","version":2,"databaseId":"...","dbVersion":812,"savedMs":1767225600000,
 *  "build":"...","shapes":{...},"notices":[["<hash>","<actor>",1767225600000]]}   one line
 * ["machines",["m1","shop","worker-1","fra","started"],["m2",...]]      512 rows at most per line
 * ["services",...]
 * {"rows":4711,"sha256":"..."}                                          hash of all bytes above
 * ```
 */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { errorText } from "#base/errors.ts";
import { type Result, failure, success } from "#base/result.ts";
import type { RowChange, SqlValue, Watermark } from "../../../replica/types.ts";

/** The contents of a snapshot in the row format. */
export interface RowsFile {
  /** The position from which to resume the change stream. */
  readonly watermark: Watermark;
  /** Time of writing, in milliseconds since the Unix epoch. */
  readonly savedMs: number;
  /** Rows in change stream form, ordered by SQL table. */
  readonly rows: readonly RowChange[];
}

/**
 * Reads a snapshot in the row format. The value is null if the file is missing or has a newer
 * format. Never throws.
 */
export function readRowsFile(path: string): Result<RowsFile | null, string> {
  let bytes: Buffer;
  try {
    bytes = readFileSync(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return success(null);
    return failure(errorText(error));
  }
  try {
    return decode(bytes);
  } catch (error) {
    return failure(errorText(error));
  }
}

/** Parses a snapshot. Throws on malformed JSON, which the caller converts to a failure. */
function decode(bytes: Buffer): Result<RowsFile | null, string> {
  const firstEnd = bytes.indexOf(NEWLINE) + 1;
  if (firstEnd === 0) return failure("the file is truncated");
  const head = JSON.parse(bytes.toString("utf8", 0, firstEnd)) as Partial<FileHead>;
  if (head.format !== FORMAT) return failure("the file is not a routing table snapshot");
  if (Number(head.version) > VERSION) return success(null);
  if (head.version !== VERSION)
    return failure(`unsupported format version ${String(head.version)}`);
  const end = bytes.lastIndexOf(NEWLINE, bytes.length - 2) + 1;
  if (end === 0 || bytes.at(-1) !== NEWLINE) return failure("the file is truncated");
  const lines = bytes.toString("utf8", firstEnd, end).split("\n").filter(Boolean);
  const { databaseId, dbVersion, savedMs } = head;
  if (typeof databaseId !== "string" || !Number.isSafeInteger(dbVersion)) {
    return failure("the file has no change stream position");
  }
  const foot = JSON.parse(bytes.subarray(end).toString("utf8")) as Partial<FileFoot>;
  const sha256 = createHash("sha256").update(bytes.subarray(0, end)).digest("hex");
  if (foot.sha256 !== sha256) return failure("the checksum does not match");
  const rows = lines.flatMap(decodeLine);
  if (rows.length !== foot.rows) return failure("rows are missing");
  const watermark = { databaseId, dbVersion: dbVersion ?? 0 };
  return success({ rows, watermark, savedMs: Number(savedMs) });
}

function decodeLine(line: string): RowChange[] {
  const [table, ...rows] = JSON.parse(line) as [string, ...SqlValue[][]];
  const columns = COLUMNS[table] ?? [];
  const keyColumns = KEY_COLUMNS[table] ?? 0;
  return rows.map((values) => ({
    table,
    key: values.slice(0, keyColumns),
    row: Object.fromEntries(columns.map((column, index) => [column, values[index] ?? null])),
    // The snapshot does not record which transaction wrote a row, so a stall report shows no
    // writing replica.
    actorId: "",
    version: 0,
  }));
}

interface FileHead extends Watermark {
  readonly format: string;
  readonly version: number;
  readonly savedMs: number;
}

interface FileFoot {
  readonly rows: number;
  readonly sha256: string;
}

const FORMAT = "patina-table";
/** Format version. Version 1, which was never released, lacks node kinds and shapes. */
const VERSION = 2;
/**
 * The columns of each SQL table in stored order, key columns first. Columns added later are at the
 * end.
 */
const COLUMNS: Readonly<Record<string, readonly string[]>> = {
  nodes: ["id", "actor_id", "region", "kind", "latitude", "longitude"],
  apps: ["id", "default_service"],
  hostnames: ["hostname", "app_id", "service"],
  machines: ["id", "app_id", "node_id", "region", "state"],
  services: ["machine_id", "name", "protocol", "address", "soft_limit", "hard_limit"],
  checks: ["machine_id", "service", "name", "status"],
};
const KEY_COLUMNS: Readonly<Record<string, number>> = {
  nodes: 1,
  apps: 1,
  hostnames: 1,
  machines: 1,
  services: 2,
  checks: 3,
};
const NEWLINE = 0x0a;

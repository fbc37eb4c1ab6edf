/** `patina collect removed`: lists, publishes, clears and imports the rows that collection removed. */
import { readFileSync } from "node:fs";
import { errorText, PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import { REQUEST_BYTES_MAX } from "#replica/admin/admin-messages.ts";
import { isRemovedRow, savedValueText } from "#replica/store/collection/removed-row.ts";
import type { RemovedRow, SavedRow, SkippedRow } from "#replica/store/collection/removed-row.ts";
import { confirm } from "../../terminal/confirm.ts";
import { formatListing } from "../../terminal/listing.ts";
import { print, printJson } from "../../terminal/output.ts";
import { adminRequest } from "../admin.ts";
import type { GlobalOptions } from "../client/targets.ts";

interface Options extends GlobalOptions {
  readonly table?: string;
  readonly publish?: boolean;
  readonly clear?: boolean;
  readonly import?: string;
  readonly json?: boolean;
  readonly yes?: boolean;
}

/** `keys` selects rows by their first key column. Without keys, all rows are selected. */
export async function removed(keys: readonly string[], options: Options): Promise<void> {
  if (options.import !== undefined) return importRows(options.import, keys, options);
  const rows = (await readAll(options)).filter(
    ({ subject, table }) =>
      (keys.length === 0 || keys.includes(subject)) && (options.table ?? table) === table,
  );
  const unknown = keys.find((key) => !rows.some(({ subject }) => subject === key));
  if (unknown !== undefined) throw usageError(`no saved row has the key ${unknown}`);
  if (options.json === true) return printJson(rows);
  if (rows.length === 0) return print("no removed rows are saved");
  if (options.publish === true) return publish(rows, options);
  if (options.clear !== true) return print(listing(rows));
  await confirm(`this permanently deletes the saved copies of ${countOf(rows.length)}`, options);
  for (const ids of batchesOf(rows)) await adminRequest({ Removed: { Clear: ids } }, options);
  print(`cleared ${countOf(rows.length)}`);
}

async function readAll(options: Options): Promise<SavedRow[]> {
  const rows: SavedRow[] = [];
  for (;;) {
    const request = { Removed: { List: rows.at(-1)?.id ?? 0 } };
    const page = (await adminRequest(request, options)) as SavedRow[];
    if (page.length === 0) return rows;
    rows.push(...page);
  }
}

async function publish(rows: readonly SavedRow[], options: Options): Promise<void> {
  print(listing(rows));
  const plan = `this publishes ${countOf(rows.length)} on every host, even if they were deleted on purpose`;
  await confirm(plan, options);
  const skipped: SkippedRow[] = [];
  for (const ids of batchesOf(rows)) {
    skipped.push(...((await adminRequest({ Removed: { Publish: ids } }, options)) as SkippedRow[]));
  }
  const reasons = new Map(skipped.map(({ id, reason }) => [id, reason]));
  const lines = rows
    .filter(({ id }) => reasons.has(id))
    .map((row) => ["skipped", row.table, keyText(row), reasons.get(row.id) ?? ""]);
  print([...formatListing(lines), `published ${countOf(rows.length - lines.length)}`]);
  if (lines.length > 0) throw new PatinaError("ADMIN_REFUSED", `skipped ${countOf(lines.length)}`);
}

/** Splits rows into transactions. An object stays in one, and apps precede their routes. */
function batchesOf(rows: readonly SavedRow[]): number[][] {
  const hasApp = (group: readonly SavedRow[]): number =>
    Number(group.some(({ table, key, subject }) => table === "apps" && key[0] === subject));
  const groups = [...Map.groupBy(rows, ({ subject }) => subject).values()];
  const batches: number[][] = [];
  for (const group of groups.toSorted((one, other) => hasApp(other) - hasApp(one))) {
    for (let at = 0; at < group.length; at += GROUP_ROWS_MAX) {
      if ((batches.at(-1)?.length ?? BATCH_ROWS) >= BATCH_ROWS) batches.push([]);
      batches.at(-1)?.push(...group.slice(at, at + GROUP_ROWS_MAX).map(({ id }) => id));
    }
  }
  return batches;
}

async function importRows(file: string, keys: readonly string[], options: Options): Promise<void> {
  if (keys.length > 0) throw usageError("--import takes no keys");
  const rows = readRows(file);
  const large = rows.find((row) => Buffer.byteLength(JSON.stringify(row)) > ROW_BYTES_MAX);
  if (large !== undefined) {
    const text = `${large.table} ${keyText(large)} is too large to import; remove it from ${file}, and publish it through the API`;
    throw usageError(text);
  }
  for (const row of rows) await adminRequest({ Removed: { Import: row } }, options);
  print(`imported ${countOf(rows.length)}; publish them with patina collect removed --publish`);
}

function readRows(file: string): RemovedRow[] {
  let rows: unknown;
  try {
    rows = JSON.parse(readFileSync(file, "utf8"));
  } catch (cause) {
    throw usageError(`${file}: ${errorText(cause)}`, { cause });
  }
  if (Array.isArray(rows) && rows.every(isRemovedRow)) return rows;
  throw usageError(`${file} is not the output of patina collect removed --json`);
}

function listing(rows: readonly SavedRow[]): string[] {
  return formatListing([
    ["REMOVED", "BY", "TABLE", "KEY", "APP", "OWNER"],
    ...rows.map((row) => [
      new Date(row.removedAtMs).toISOString().replace(/\.\d+/, ""),
      row.cause,
      row.table,
      keyText(row),
      ...["app_id", "node_id"].map((name) => savedValueText(row.values[name] || "-")),
    ]),
  ]);
}

function keyText({ key }: RemovedRow): string {
  return key.map(savedValueText).join(" ");
}

function countOf(rows: number): string {
  return `${rows} ${rows === 1 ? "row" : "rows"}`;
}

/** Number of rows after which a transaction ends, so that it blocks other writes only briefly. */
const BATCH_ROWS = 200;
/** Number of rows with one key above which even those are split, to fit into an admin request. */
const GROUP_ROWS_MAX = 2_000;
/** Leaves space for the rest of the request. */
const ROW_BYTES_MAX = REQUEST_BYTES_MAX - 64;

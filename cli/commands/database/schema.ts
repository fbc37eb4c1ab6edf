/**
 * `patina schema plan` and `patina schema apply`: estimate the cost of a schema change and apply
 * it, either through the running replica or directly to the database file.
 */
import { existsSync } from "node:fs";
import { PatinaError } from "#base/errors.ts";
import { usageError } from "../../errors.ts";
import {
  GLOBAL_SCHEMA,
  readSchemaFiles,
  readSchemaPaths,
  type SchemaSource as SchemaFile,
} from "#proxy/process/replicas/schema-sources.ts";
import { applyToFile, planForFile, type OfflineSchema } from "#replica/database/schema-offline.ts";
import {
  DISK_FACTOR,
  SAMPLE_ROWS,
  type SchemaPlan,
  type TablePlan,
} from "#replica/database/schema-plan.ts";
import { sendAdminRequest, isNotRunning } from "#replica/admin/admin-client.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { adminTarget, databaseTarget, type GlobalOptions } from "../client/targets.ts";

interface SchemaOptions extends GlobalOptions {
  /** Allows a change that exceeds the schema budget. */
  readonly allow?: boolean;
  readonly json?: boolean;
}

/**
 * Prints the plan without changing anything. Throws `SCHEMA_BUDGET` if it exceeds the budget and
 * `--allow` is not set.
 */
export function planFiles(paths: readonly string[], options: SchemaOptions): void {
  const plan = planOf(readFiles(paths), options);
  if (options.json === true) printJson(plan);
  else print(planText(plan));
  rejectOverBudget(plan, options);
}

/**
 * Applies the schema files atomically. Throws `SCHEMA_BUDGET` if the change exceeds the budget and
 * `--allow` is not set.
 */
export async function applyFiles(paths: readonly string[], options: SchemaOptions): Promise<void> {
  const files = readFiles(paths);
  const plan = planOf(files, options);
  print(planText(plan));
  rejectOverBudget(plan, options);
  const done = (await applyRunning(files, options)) ?? applyToFile(targetOf(files, options));
  print(done.split("\n"));
}

function readFiles(paths: readonly string[]): SchemaFile[] {
  const files = readSchemaPaths(paths, "schema files");
  if (files.length > 0) return files;
  throw usageError(`${paths.join(", ")}: no .sql files found`);
}

function planOf(files: readonly SchemaFile[], options: SchemaOptions): SchemaPlan {
  const target = targetOf(files, options);
  if (!existsSync(target.path)) {
    remark(`${target.path} does not exist; planning for an empty database`);
  }
  return planForFile(target);
}

function targetOf(files: readonly SchemaFile[], options: SchemaOptions): OfflineSchema {
  const extensionPath = crsqlitePath();
  const deadlinePath = sqlDeadlinePath();
  const all = [...readSchemaFiles(options.global === true ? [GLOBAL_SCHEMA] : []), ...files];
  return { path: databaseTarget(options), files: all, extensionPath, deadlinePath };
}

function rejectOverBudget({ exceeded }: SchemaPlan, options: SchemaOptions): void {
  if (exceeded.length === 0 || options.allow === true) return;
  throw new PatinaError(
    "SCHEMA_BUDGET",
    `${exceeded.join("\n")}\nuse --allow to exceed the budget`,
  );
}

/** Applies the files through the admin socket. Returns null if no replica is running. */
async function applyRunning(
  files: readonly SchemaFile[],
  options: SchemaOptions,
): Promise<string | null> {
  const path = adminTarget(options);
  if (!existsSync(path)) return null;
  const request = { Schema: { Apply: { files } } };
  let answer = "";
  try {
    for await (const reply of sendAdminRequest(
      { path, silenceMs: APPLY_IDLE_TIMEOUT_MS },
      request,
    )) {
      if (reply.kind === "log") answer = reply.msg;
    }
  } catch (error) {
    // The socket file was left behind by a replica that has exited.
    if (isNotRunning(error)) return null;
    throw error;
  }
  return answer;
}

function planText({ tables, exceeded }: SchemaPlan): string[] {
  const lines = tables.flatMap(tableText);
  const isRehearsed = tables.some(({ rows, statements }) => rows > 0 && statements.length > 0);
  if (isRehearsed) {
    lines.push(
      `estimated from an in-memory dry run on up to ${amount(SAMPLE_ROWS)} rows, multiplied` +
        ` by ${DISK_FACTOR} to allow for disk I/O`,
    );
  }
  for (const sentence of exceeded) lines.push(`above the budget: ${sentence}`);
  return lines;
}

function tableText(plan: TablePlan): string[] {
  const kept =
    plan.columnsKept.length === 0 ? [] : [`columns kept: ${plan.columnsKept.join(", ")}`];
  const lines = [`${plan.table}  (${plan.source})`];
  if (plan.statements.length === 0) return [...lines, "  nothing to do", ...kept.map(indented)];
  const waiting = `${amount(plan.keptChanges)} deferred changes will be merged`;
  return [
    ...lines,
    ...plan.statements.map((statement) => indented(statement.replaceAll(/\s+/g, " "))),
    ...[
      `rows ${amount(plan.rows)}, touched ${amount(plan.rowsTouched)}`,
      `changes emitted ${amount(plan.changesEmitted)}, ${amount(plan.bytesPerReplica)} bytes per replica`,
      `writes blocked for ${plan.lockSeconds.toFixed(3)} s`,
      ...(plan.keptChanges > 0 ? [waiting] : []),
      ...kept,
    ].map(indented),
  ];
}

function indented(line: string): string {
  return `  ${line}`;
}

function amount(value: number): string {
  return value.toLocaleString("en");
}

/**
 * Idle timeout of the admin socket during an apply. Converting a large existing table is a single
 * transaction, during which the replica sends nothing.
 */
const APPLY_IDLE_TIMEOUT_MS = 900_000;

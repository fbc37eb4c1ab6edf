/**
 * The file in which `patina rebuild` saves the objects that no host publishes again by itself. It is JSON,
 * so that the operator can remove bad entries before republishing the others.
 */
import { existsSync, readFileSync } from "node:fs";
import type Database from "better-sqlite3";
import { z } from "zod";
import { writeAtomicallySync } from "#base/atomic-file.ts";
import { errorText, PatinaError } from "#base/errors.ts";
import { APPROVAL_PREFIX } from "#model/rows/approvals.ts";
import { GRANT_PREFIX, grantKeyOf, parseGrant } from "#model/rows/grants.ts";
import { idToGuard } from "#model/rows/route-guards.ts";
import { suspensionRowId } from "#model/rows/suspensions.ts";
import { decodeUserText } from "#base/text/user-text.ts";
import { usageError } from "../../errors.ts";
import { CERTIFICATES_TABLE, parseRecord } from "#proxy/certificates/records.ts";
import { printCheck } from "#proxy/control/apps/objects/documents/print-object.ts";
import {
  type Approval,
  listedApproval,
  parseApproval,
} from "#proxy/control/hosts/grants/approval-documents.ts";
import { openSource } from "#replica/database/backup.ts";
import { hasTable } from "#replica/store/sql/catalog.ts";
import { enableCorrosionDialect } from "#replica/database/sql-dialect.ts";
import { withNamesInFile } from "#replica/store/schema/own-tables.ts";
import type { CheckDefinition } from "#replica/store/write/check-definition.ts";
import { storedDefinitions } from "#replica/store/write/check-definitions.ts";
import { sqlDeadlinePath } from "#scripts/setup/paths.js";
import { remark } from "../../terminal/output.ts";

/** Chains come first, because certificates refer to them. Saving ACME records avoids the CA's rate limits. */
const RECORD_KINDS = ["chain", "account", "uploaded", "acme"] as const;
const name = z.string();
const names = z.array(name).readonly();
const check = z.looseObject({ service: name, name });
const savedObjects = z.strictObject({
  format: z.literal(1),
  suspended: names.optional(),
  grants: z
    .array(z.strictObject({ kind: z.enum(["host", "pool"]), name, apps: names, networks: names }))
    .default([]),
  approvals: z.array(listedApproval).default([]),
  certificates: z
    .array(z.strictObject({ name, kind: z.enum(RECORD_KINDS), record: z.string() }))
    .default([]),
  checks: z.array(z.strictObject({ machine: name, check })).default([]),
});

export type SavedObjects = z.infer<typeof savedObjects>;

/** Saves the objects of the database at `path`. Returns the file's path, or null if there are none. */
export function saveObjects(path: string, generation: number): string | null {
  if (!existsSync(path)) return null;
  enableCorrosionDialect(sqlDeadlinePath());
  const suspended = readList(path, "suspensions", readSuspendedApps);
  const lists = {
    ...(suspended.length > 0 && { suspended }),
    grants: readList(path, "grants", readGrants),
    approvals: readList(path, "records of approvals", readApprovals),
    certificates: readList(path, "certificates", readCertificates),
    checks: readList(path, "check definitions", readChecks),
  };
  if (Object.values(lists).every((list) => list.length === 0)) return null;
  const file = `${path}.saved-${generation}.json`;
  // One entry per line keeps a large file easy to filter.
  const fields = Object.entries(lists).map(
    ([key, list]) =>
      `"${key}": [\n${list.map((entry) => `  ${JSON.stringify(entry)}`).join(",\n")}\n]`,
  );
  try {
    writeAtomicallySync(file, `{"format": 1,\n${fields.join(",\n")}}\n`, {
      durable: true,
      mode: 0o600,
    });
  } catch (error) {
    throw new PatinaError("BACKUP_TARGET", `${file}: ${errorText(error)}`, { cause: error });
  }
  return file;
}

/** Parses a file of saved objects. Throws `USAGE` if it is missing or invalid. */
export function readSavedObjects(file: string): SavedObjects {
  try {
    return savedObjects.parse(JSON.parse(decodeUserText(readFileSync(file))));
  } catch (error) {
    const reason = error instanceof z.ZodError ? z.prettifyError(error) : errorText(error);
    throw usageError(`${file}: ${reason}`, { cause: error });
  }
}

/** Reads one kind of object. A failure is only reported, because damage may be the reason for the rebuild. */
function readList<Entry>(
  path: string,
  noun: string,
  read: (database: Database.Database) => Entry[],
): Entry[] {
  let database: Database.Database | undefined;
  try {
    database = openSource(path);
    return read(database);
  } catch (error) {
    remark(`cannot save the ${noun} of ${path}: ${errorText(error)}`);
    return [];
  } finally {
    database?.close();
  }
}

function readSuspendedApps(database: Database.Database): string[] {
  const sql = withNamesInFile(database, "SELECT id FROM patina_apps WHERE id GLOB ?");
  const ids = database.prepare<[string], string>(sql).pluck().all(suspensionRowId("*", "*"));
  return [...new Set(ids.flatMap((id) => idToGuard(id)?.appId ?? []))];
}

function readGrants(database: Database.Database): SavedObjects["grants"] {
  const sql = withNamesInFile(database, "SELECT id, settings FROM patina_apps WHERE id GLOB ?");
  const rows = database
    .prepare<[string], { id: string; settings: string }>(sql)
    .all(`${GRANT_PREFIX}*`);
  return rows.flatMap(({ id, settings }) => {
    const key = grantKeyOf(id);
    const grant = parseGrant(settings);
    if ((key?.kind !== "host" && key?.kind !== "pool") || grant === null) return [];
    return [{ kind: key.kind, name: key.name, apps: grant.apps, networks: grant.networks }];
  });
}

function readApprovals(database: Database.Database): Approval[] {
  const sql = withNamesInFile(database, "SELECT id, name FROM patina_apps WHERE id GLOB ?");
  const rows = database
    .prepare<[string], { id: string; name: unknown }>(sql)
    .all(`${APPROVAL_PREFIX}*`);
  return rows.flatMap((row) => parseApproval(row.id, row.name) ?? []);
}

function readCertificates(database: Database.Database): SavedObjects["certificates"] {
  if (!hasTable(database, CERTIFICATES_TABLE)) return [];
  const select = database.prepare<[string], SavedObjects["certificates"][number]>(
    `SELECT name, kind, CAST(record AS TEXT) AS record FROM ${CERTIFICATES_TABLE} WHERE kind = ?`,
  );
  return RECORD_KINDS.flatMap((kind) =>
    select.all(kind).filter(({ record }) => parseRecord(kind, record) !== null),
  );
}

function readChecks(database: Database.Database): SavedObjects["checks"] {
  if (!hasTable(database, "__patina_checks")) return [];
  return storedDefinitions(database).map(([machine = "", service = "", name = "", text = ""]) => {
    const definition = JSON.parse(text) as CheckDefinition;
    return {
      machine,
      check: check.parse(printCheck({ service, name, status: "critical", definition })),
    };
  });
}

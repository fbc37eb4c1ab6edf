/** Adds trial declarations to one service, and checks that they take effect without any other change. */
import { rmSync } from "node:fs";
import { basename, dirname } from "node:path";
import { fileURLToPath } from "node:url";
import { afterAll, expect, test, vi } from "vitest";
import { API_ERRORS } from "#replica/api/errors.ts";
import { readSchema } from "#replica/store/schema/schema-files.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { exitCodeOf } from "#proxy/process/exit-code-of.ts";
import { allocateGlobalMetrics } from "#proxy/process/replicas/global-metrics.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { apiHandlersOf } from "#proxy/control/control-plane.ts";
import type { ServiceDeclarations } from "#proxy/control/service-declarations.ts";
import { SERVICE_TABLES, SERVICES } from "#proxy/control/services.ts";

const schema = await vi.hoisted(async () => {
  const [fs, os, url] = [
    await import("node:fs"),
    await import("node:os"),
    await import("node:url"),
  ];
  const path = `${fs.mkdtempSync(`${os.tmpdir()}/patina-services-`)}/patina_trial.sql`;
  fs.writeFileSync(path, "CREATE TABLE patina_trial (id TEXT NOT NULL PRIMARY KEY);");
  return url.pathToFileURL(path);
});
afterAll(() => rmSync(dirname(fileURLToPath(schema)), { recursive: true }));

vi.mock("#proxy/control/apps/checks/declarations.ts", (): Record<string, ServiceDeclarations> => ({
  CHECKS_DECLARATIONS: {
    metrics: [{ name: "patina_trial_total", help: "Trials.", type: "counter" }],
    errors: {
      TRIAL: { meaning: "", effect: "", retryable: false, httpStatus: 418, exit: "refused" },
    },
    tables: [{ name: "patina_trial", schema, isUrgent: true }],
  },
}));

test("a declared error has its HTTP status and its exit code", () => {
  expect(apiHandlersOf(new Map()).errors?.get("TRIAL")?.httpStatus).toBe(418);
  expect(exitCodeOf("TRIAL")).toBe(EXIT.refused);
});

test("a declared metric is allocated for the global replica too", () => {
  const names = allocateGlobalMetrics().plan.declarations.map(({ name }) => name);
  expect(names).toContain("patina_trial_total");
});

test("each declared table is one of Patina's own, and is created by the file with its name", () => {
  const { tables } = readSchema(readSchemaFiles([]));
  expect(SERVICE_TABLES.map(({ name }) => name)).toContain("patina_trial");
  for (const { name, schema } of SERVICE_TABLES) {
    expect(basename(schema.pathname)).toBe(`${name}.sql`);
    const table = tables.find((one) => one.name === name);
    expect(table).toMatchObject({ isOwn: true, source: expect.stringContaining(`${name}.sql:`) });
  }
});

test("cache purges are urgent, and certificates are not", () => {
  const urgency = Object.fromEntries(SERVICE_TABLES.map(({ name, isUrgent }) => [name, isUrgent]));
  expect(urgency).toMatchObject({ patina_cache_purges: true, patina_certificates: false });
});

test("no service declares an error code that another service or the API has", () => {
  const codes = [API_ERRORS, ...SERVICES.map(({ errors = {} }) => errors)].flatMap(Object.keys);
  expect(codes.filter((code, at) => codes.indexOf(code) !== at)).toEqual([]);
});

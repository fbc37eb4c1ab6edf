/** Opens the files that hosts of every release have written. Each expected value is read from the file itself. */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { zstdDecompressSync } from "node:zlib";
import Database from "better-sqlite3";
import { afterAll, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { crsqlitePath, sqlDeadlinePath } from "#scripts/setup/paths.js";
import { readTokenFiles } from "#proxy/control/apps/tokens/token-documents.ts";
import { HostRegistry } from "#proxy/control/hosts/enrollment/signer/host-registry.ts";
import { TokenStore } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { ContainerRecords } from "#proxy/control/sources/docker/container-records.ts";
import { readSchemaFiles } from "#proxy/process/replicas/schema-sources.ts";
import { RemovalStore } from "#proxy/removals/removal-store.ts";
import { HistoryFile } from "#proxy/table-builder/history/history-file.ts";
import { HistoryLog } from "#proxy/table-builder/history/history-log.ts";
import { readQuarantine } from "#proxy/table-builder/quarantine/quarantine-file.ts";
import { loadTableImage } from "#proxy/table-builder/saved-table/table-file.ts";
import { allocateUsage } from "#proxy/usage/usage-layout.ts";
import { UsageLedger } from "#proxy/usage/usage-ledger.ts";
import { UsageReader } from "#proxy/usage/usage-reader.ts";
import { Store } from "#replica/store/store.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import { callPatina } from "../support/command-fixture.ts";
import { RELEASES } from "../support/earlier-tree.ts";

const root = fs.mkdtempSync(join(tmpdir(), "patina-stored-"));
const archive = fs.readFileSync(new URL("../vectors/stored-data.tar.zst", import.meta.url));
execFileSync("tar", ["-xf", "-", "--no-same-owner", "-C", root], {
  input: zstdDecompressSync(archive),
});
afterAll(() => fs.rmSync(root, { recursive: true }));

const log = createLogger({ level: "warn", nowMs: Date.now, write: (line) => expect.fail(line) });

test("the archive has the files of every release", () => {
  expect(fs.readdirSync(root).toSorted()).toEqual(Object.values(RELEASES).toSorted());
});

test.each(find("*/*/patina.db"))("the database %s opens with all of its rows", (file) => {
  expectToOpen(join(root, file), file);
});

test.each(find("*/{worker-backup.*,checkpoints}"))(
  "%s is restored as a database that has the routes and opens",
  async (file) => {
    const target = join(fs.mkdtempSync(join(root, dirname(file), "restored-")), "patina.db");
    const outcome = await callPatina(["restore", join(root, file), "--db-path", target, "--yes"]);
    expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
    const original = readRows(join(root, dirname(file), "worker/patina.db"))["hostnames"];
    expectToOpen(target, file);
    const [first] = readRows(target)["hostnames"] ?? [];
    // Opening a database can add columns that the release did not have.
    expect(first).toMatchObject(original?.[0] as object);
  },
);

test.each(find("*/*/patina.db.table"))(
  "the routing table %s loads, or is ignored if it has format 2",
  (file) => {
    const path = join(root, file);
    const latest = fs.existsSync(`${path}.delta`) ? `${path}.delta` : path;
    const head = JSON.parse(fs.readFileSync(latest, "latin1").split("\n", 1)[0] ?? "");
    const size = { servicesMax: 4_000, hostsMax: 100, readers: 1, salt: [3, 4] } as const;
    const plan = allocateSharedTable({ bytesMax: 2 ** 22, ...size });
    expect(loadTableImage(path, plan, { guards: head.guards })).toMatchObject({
      value: head.version === 2 ? null : { savedMs: head.savedMs },
    });
  },
);

test.each(find("*/*/patina.db.tokens"))("%s has all of its API tokens", (file) => {
  const content = readJson(file);
  expect(readTokenFiles(content, {})).toMatchObject({ value: content.tokens ?? content });
});

test.each(find("*/*/patina.db.history"))("%s has all of its entries", async (file) => {
  const history = new HistoryLog();
  await new HistoryFile(join(root, file), history, log).stop();
  expect(JSON.parse(history.serialize())).toEqual(readJson(file));
});

test.each(find("*/*/patina.db.docker"))("%s has all of its containers", (file) => {
  const { byId, loadWarning } = new ContainerRecords(join(root, file));
  expect([[...byId.keys()], loadWarning]).toEqual([Object.keys(readJson(file).containers), null]);
});

test.each(find("*/*/state/usage"))("%s has the totals of all of its apps", async (directory) => {
  const lines = find(`${directory}/*.jsonl`).flatMap((file) =>
    fs.readFileSync(join(root, file), "utf8").trim().split("\n").slice(1),
  );
  const plan = allocateUsage([], 2 ** 16, join(root, directory));
  const ledger = new UsageLedger(plan, new UsageReader(plan));
  const { usage } = await ledger.list({ apps: null, after: "", limit: 1_000 });
  const stored = new Set(lines.map((line) => JSON.parse(line)[0]));
  expect(new Set(usage.map(({ app }) => app))).toEqual(stored);
});

test.each(find("*/*/ca"))("the signer in %s knows all of its hosts and tokens", async (ca) => {
  const { hosts, removed, statements } = await new HostRegistry(join(root, ca)).list();
  const tokens = await new TokenStore(join(root, ca)).list();
  const patterns = ["hosts/*.{json,restricted}", "hosts/*.removed", "removals/*", "tokens/*"];
  expect([hosts, removed, statements, tokens].map(({ length }) => length)).toEqual(
    patterns.map((pattern) => fs.globSync(join(root, ca, pattern)).length),
  );
});

test.each(find("*/*/state"))("%s has a readable quarantine and all of its removals", (state) => {
  const directory = join(root, state);
  readQuarantine(directory, (file) => expect.fail(`${file} is damaged`));
  const { length } = fs.globSync(join(directory, "removals/*.json"));
  expect(new RemovalStore(directory, log).all).toHaveLength(length);
});

/** Returns the paths in the archive that match a pattern. Throws if there are none. */
function find(pattern: string): string[] {
  const paths = fs.globSync(pattern, { cwd: root }).toSorted();
  if (paths.length === 0) throw new Error(`the archive has no ${pattern}`);
  return paths;
}

function readJson(file: string) {
  return JSON.parse(fs.readFileSync(join(root, file), "utf8"));
}

/** Opens a database with the current schema and the operator's tables of the release that `file` is from. */
function expectToOpen(path: string, file: string): void {
  const before = readRows(path);
  const [release = "", host] = file.split("/");
  const own = [host === "edge" ? "edge-tables" : "tables", "tables", "schema"]
    .map((name) => join(root, release, name))
    .find((one) => fs.existsSync(one));
  const schemaFiles = readSchemaFiles(own === undefined ? [] : [own]);
  const libraries = { extensionPath: crsqlitePath(), deadlinePath: sqlDeadlinePath() };
  const clocks = { nowMs: () => performance.now(), wallMs: Date.now };
  new Store({ path, nodeId: "test", schemaFiles, ...libraries }, clocks).close();
  expect(Object.keys(before)).toContain("hostnames");
  expect(readRows(path)).toMatchObject(before);
}

/** Returns the rows of all replicated tables, by table. */
function readRows(path: string): Record<string, unknown[]> {
  const database = new Database(path, { fileMustExist: true });
  try {
    const query = "SELECT replace(name, '__crsql_clock', '') FROM sqlite_schema WHERE name GLOB ?";
    const tables = database.prepare<[string], string>(query).pluck().all("*__crsql_clock");
    return Object.fromEntries(
      tables.map((name) => [name, database.prepare(`SELECT * FROM "${name}" ORDER BY 1`).all()]),
    );
  } finally {
    database.close();
  }
}

/**
 * Checks that the manual matches the code. Generated tables must be up to date (`UPDATE=1`
 * regenerates them), hand-written pages must name every key, and links must resolve. It also checks
 * that metrics and error codes are well formed, declared once and used.
 */
import { writeFileSync } from "node:fs";
import { dirname, join, normalize } from "node:path";
import { expect, test } from "vitest";
import { loadConfig } from "#cli/config/config-file.ts";
import { COMMAND_ERRORS } from "#cli/errors.ts";
import { exitCodeOf } from "#proxy/process/exit-code-of.ts";
import { MACHINE_METRICS } from "#proxy/usage/app-metrics.ts";
import { ADMIN_ERRORS } from "#replica/admin/errors.ts";
import { CHECKPOINT_ERRORS } from "#replica/checkpoints/errors.ts";
import { API_ERRORS } from "#replica/api/errors.ts";
import { readDocument } from "#proxy/control/apps/objects/documents/documents.ts";
import { QUERY_ERRORS } from "#replica/query/errors.ts";
import { STORE_ERRORS } from "#replica/store/errors.ts";
import { SUBSCRIPTION_ERRORS } from "#replica/subscriptions/errors.ts";
import { GLOBAL_TABLES } from "#routing/regions/global-rows.ts";
import { toAnchor } from "../../docs-website/manual.ts";
import { EXIT } from "#watchdog/supervisor/exit-codes.ts";
import { SERVICE_ERRORS, SERVICE_TABLES } from "#proxy/control/services.ts";
import { CLUSTER_SECRET_PREFIX } from "#proxy/control/token-info.ts";
import { APP_METRICS } from "#proxy/usage/usage-counters.ts";
import {
  ALL_METRICS,
  configKeys,
  tablesIn,
  TABLES,
  withTable,
  serviceErrors,
} from "./document-tables.ts";
import {
  byText,
  isCode,
  isInTree,
  isTestCode,
  readTree,
  ROOT,
  withoutComments,
  type SourceFile,
} from "../support/source-tree.ts";
import { REQUEST_ERRORS } from "#proxy/filters/settings.ts";

const tree = readTree();
const documents = tree.filter(({ path }) => path.endsWith(".md"));
const product = tree.filter(({ path }) => isCode(path) && !isTestCode(path));

// ------------------------------------------------------------------ documents

test("every relative link points to an existing file", () => {
  const found = documents.flatMap(({ path, text }) =>
    [...text.matchAll(/\]\(([^)\s]+)\)/g)]
      .map((match) => (match[1] ?? "").split("#")[0] ?? "")
      .filter((target) => target !== "" && !/^[a-z]+:/.test(target))
      .filter((target) => !isInTree(normalize(join(dirname(path), target))))
      .map((target) => `${path}: ${target}`),
  );
  expect(found).toEqual([]);
});

test("every link to a heading points to an existing heading", () => {
  const headings = new Map(documents.map(({ path, text }) => [path, headingsOf(text)]));
  const found = documents.flatMap(({ path, text }) =>
    [...text.matchAll(/\]\(([\w./-]*)#([^)\s]+)\)/g)]
      .map(([, file = "", heading = ""]) => ({
        target: file === "" ? path : normalize(join(dirname(path), file)),
        heading,
      }))
      .filter(({ target, heading }) => headings.get(target)?.has(heading) === false)
      .map(({ target, heading }) => `${path}: ${target}#${heading}`),
  );
  expect(found).toEqual([]);
});

test("every file that a document names exists", () => {
  const found = documents
    .filter(({ path }) => path.startsWith("docs/") || /^(?:bench\/|tests\/)?README\.md$/.test(path))
    .flatMap(({ path, text }) =>
      [
        ...text.matchAll(
          /`((?:bin|cli|scripts|proxy|replica|routing|watchdog|docs|tests)\/[\w./-]+)`/g,
        ),
      ]
        .map((match) => (match[1] ?? "").replace(/\/$/, ""))
        .filter((named) => !isInTree(named))
        .map((named) => `${path}: ${named}`),
    );
  expect(found).toEqual([]);
});

test("every generated table appears in a document and is up to date", () => {
  const held = documents.flatMap(({ path, text }) => {
    const names = tablesIn(text);
    const made = names.reduce(withTable, text);
    if (process.env["UPDATE"] === "1" && made !== text) writeFileSync(join(ROOT, path), made);
    else expect(text, path).toBe(made);
    return names;
  });
  expect(held.toSorted()).toEqual(Object.keys(TABLES).toSorted());
});

test("the config reference lists every current key once, with its default and description", () => {
  const page = document("docs/reference/config.md");
  const rows = [
    ...rowsOf(page).slice(rowsOf(page, "Common keys").length),
    ...rowsOf(document("docs/reference/advanced-config.md")),
  ];
  const written = rows.map(([key = "", preset = ""]) => `${bare(key)} = ${bare(preset)}`);
  const declared = configKeys().map(({ key, preset }) => `${key} = ${preset}`);
  expect(written.toSorted(byText)).toEqual(declared.toSorted(byText));
  expect(rows.filter((row) => !/^.{10,}[.]$/.test(row[2] ?? ""))).toEqual([]);
});

test("every common key at the start of the config reference exists", () => {
  const keys = configKeys().flatMap(({ key }) => [key, key.replace(/[^.]+$/, "*")]);
  const common = rowsOf(document("docs/reference/config.md"), "Common keys").flatMap(
    ([cell = ""]) => [...cell.matchAll(/`([^`]+)`/g)].map(([, key = ""]) => key),
  );
  expect(common).toContain("proxy.http");
  expect(common.filter((key) => !keys.includes(key))).toEqual([]);
});

test("the example configs and the example machine document are valid", () => {
  for (const name of ["edge", "worker"]) {
    expect(
      () => loadConfig({ file: join(ROOT, `docs/examples/${name}.toml`) }),
      name,
    ).not.toThrow();
  }
  const { id, ...body } = JSON.parse(document("docs/examples/machine.json").text) as { id: string };
  expect(readDocument("machines", id, body)).toMatchObject({ ok: true, value: { warnings: [] } });
});

test("only internal errors map to the exit code for internal errors", () => {
  const codes = Object.keys({
    ...COMMAND_ERRORS,
    ...ADMIN_ERRORS,
    ...CHECKPOINT_ERRORS,
    ...serviceErrors({ hasStatus: false }),
  });
  const found = codes.filter((code) => exitCodeOf(code) === EXIT.internal);
  expect(found).toEqual(["INTERNAL"]);
});

test("the table of exit codes has every code", () => {
  const rows = rowsOf(document("docs/reference/cli.md"), "Exit codes");
  const written = rows.map(([code = "", name = ""]) => [bare(name), Number(bare(code))]);
  expect(Object.fromEntries(written)).toEqual({ ...EXIT });
});

test("each design decision record has a unique number, an index entry and the standard sections", () => {
  const index = document("docs/internals/decisions/README.md").text;
  const names = tree
    .map(({ path }) => /^docs\/internals\/decisions\/(\d{4}-[a-z0-9-]+\.md)$/.exec(path)?.[1] ?? "")
    .filter((name) => name !== "");
  expect(new Set(names.map((name) => name.slice(0, 4))).size).toBe(names.length);
  expect(names.filter((name) => !index.includes(`(${name})`))).toEqual([]);
  for (const name of names) {
    const { text } = document(`docs/internals/decisions/${name}`);
    expect(text, name).toMatch(new RegExp(`^# ${Number(name.slice(0, 4))}\\. `));
    for (const part of ["## Context", "## Decision", "## Consequences", "## Alternatives"]) {
      expect(text, name).toContain(part);
    }
  }
});

// ------------------------------------------------------------------ declarations

test("metric names consist of an area, a subject and a base unit, and every metric has help text", () => {
  for (const { name, help, type } of ALL_METRICS) {
    expect(name).toMatch(/^patina_(?:[a-z]+|http3)(?:_[a-z]+)*$/);
    expect(name).not.toMatch(/_(?:ms|millis\w*|us|kb|mb|percent)(?:_|$)/);
    expect(help, name).toMatch(/^(?:[A-Z0-9/]|cr-sqlite).*\.$/);
    expect(name.endsWith("_total"), name).toBe(type === "counter");
    if (type === "histogram") expect(name).toMatch(/_(?:seconds|bytes)$/);
    if (type === "gauge") expect(GAUGE_UNITS, name).toContain(name.split("_").at(-1));
  }
});

test("each metric is declared once and is written somewhere", () => {
  const names = ALL_METRICS.map(({ name }) => name);
  expect(names.filter((name, at) => names.indexOf(name) !== at)).toEqual([]);
  const writers = product
    .filter(({ path }) => !DECLARING.has(path) && !path.endsWith("/declarations.ts"))
    .map(({ text }) => text)
    .join("\n");
  const unwritten = names.filter((name) => !writers.includes(name.replace(/^patina_/, "")));
  expect(unwritten).toEqual([]);
});

test("every metric that is written is declared", () => {
  const names = new Set([
    ...[...ALL_METRICS, ...APP_METRICS, ...MACHINE_METRICS].map(({ name }) => name),
    ...Object.keys(GLOBAL_TABLES),
    ...SERVICE_TABLES.map(({ name }) => name),
    CLUSTER_SECRET_PREFIX,
  ]);
  const found = product.flatMap(({ path, text }) =>
    [...text.matchAll(/"(patina_[a-z_]+)"/g)]
      .filter((match) => !names.has(match[1] ?? ""))
      .map((match) => `${path}: ${match[1]}`),
  );
  expect(found).toEqual([]);
});

test("every error code that is thrown is declared by a service or in some errors.ts", () => {
  const declared = new Set([
    ...Object.keys({ ...STORE_ERRORS, ...QUERY_ERRORS, ...SUBSCRIPTION_ERRORS, ...API_ERRORS }),
    ...Object.keys({ ...REQUEST_ERRORS, ...COMMAND_ERRORS, ...ADMIN_ERRORS, ...CHECKPOINT_ERRORS }),
    ...SERVICE_ERRORS.keys(),
    ...tree.filter(({ path }) => path.endsWith("errors.ts")).flatMap(codesDeclared),
  ]);
  const found = product.flatMap(({ path, text }) =>
    [...withoutComments(text, { strings: "keep" }).matchAll(THROWN)]
      .map((match) => match[1] ?? "")
      .filter((code) => !declared.has(code))
      .map((code) => `${path}: ${code}`),
  );
  expect(found).toEqual([]);
});

// ------------------------------------------------------------------ reading

function document(path: string): SourceFile {
  const found = tree.find((file) => file.path === path);
  if (found === undefined) throw new Error(`${path} is missing`);
  return found;
}

/** Returns the anchors of a document's headings, as GitHub generates them. */
function headingsOf(text: string): ReadonlySet<string> {
  const headings = [...text.matchAll(/^#+ (.+)$/gm)].map(([, heading = ""]) => heading);
  return new Set(headings.map((heading) => toAnchor(heading.replaceAll(/\]\([^)]*\)/g, ""))));
}

/**
 * Returns the cells of the tables under a heading, or of all tables, without header and separator
 * rows.
 */
function rowsOf({ text }: SourceFile, heading?: string): string[][] {
  const start = heading === undefined ? 0 : text.indexOf(`## ${heading}\n`);
  if (start === -1) throw new Error(`no heading ${heading}`);
  const end = heading === undefined ? -1 : text.indexOf("\n## ", start + 1);
  const lines = text.slice(start, end === -1 ? undefined : end).split("\n");
  return lines
    .filter((line, at) => line.startsWith("| ") && !(lines[at + 1] ?? "").startsWith("|--"))
    .map((line) => line.slice(2, -2).split(" | "));
}

/**
 * Returns a cell's first code span, or its text if it has none. For "`1000` (1 s)", that is `1000`.
 */
function bare(cell: string): string {
  return /`([^`]*)`/.exec(cell)?.[1] ?? cell.trim();
}

/**
 * Returns the error codes that a directory declares as constants. Tables of codes are imported
 * instead.
 */
function codesDeclared({ text }: SourceFile): string[] {
  return [...text.matchAll(/^export const ([A-Z_]+) = "\1";/gm)].map((match) => match[1] ?? "");
}

/** Allowed suffixes of gauge names: base units and the things that Patina counts. */
const GAUGE_UNITS: readonly string[] = [
  "conditions",
  "up",
  "objects",
  "problems",
  "ranges",
  "services",
  "checks",
  "seconds",
  "bytes",
  "ratio",
  "members",
  "streams",
  "versions",
  "rows",
  "origins",
  "changesets",
  "changes",
  "requests",
  "alerts",
  "connections",
  "apps",
  "machines",
  "hostnames",
  "certificates",
  "files",
  "threads",
  "tables",
  // A score that starts at 0.
  "awareness",
  // Change stream positions, boolean flags, and quarantined rows and origins.
  "watermark",
  "version",
  "ready",
  "writable",
  "fault",
  "stale",
  "frozen",
  "delayed",
  "peers",
  "holds",
];
const DECLARING: ReadonlySet<string> = new Set([
  "proxy/data-plane/metrics.ts",
  "proxy/process/replicas/global-metrics.ts",
  "replica/metrics.ts",
  "watchdog/metric-declarations.ts",
]);
const THROWN = /(?:new PatinaError|\b[a-z]+Error)\(\s*"([A-Z][A-Z_]+)"/g;

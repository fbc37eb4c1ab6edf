// @ts-check
/**
 * Provides the extension that interrupts SQL at its deadline (`sql-deadline.c`), as cr-sqlite is
 * provided: a path the user gives, a copy already built, or a build. It needs a C compiler and
 * SQLite's headers, which better-sqlite3's package holds.
 */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { runCommand } from "./command.js";
import { findCarried } from "./carried.js";
import { findTools } from "./tools.js";
import { ensureBuilt, sqliteHeaders } from "./crsqlite.js";
import { SQL_DEADLINE_SOURCES, builtSqlDeadlinePath, rootFolder } from "./paths.js";
import { SetupError, runStep } from "./report.js";

/**
 * Makes sure of the extension and answers its absolute path. Cost when in place: a few stats and
 * small files. Throws SetupError.
 * @param {{ root: string, nodePath: string }} options nodePath: the pinned Node.
 */
export async function ensureSqlDeadline({ root, nodePath }) {
  const given = process.env["PATINA_SQL_DEADLINE"];
  const built = builtSqlDeadlinePath();
  if (given && resolve(given) !== built) {
    if (existsSync(given)) return resolve(given);
    throw new SetupError(`PATINA_SQL_DEADLINE names ${given}, which does not exist.`);
  }
  const prove = (/** @type {string} */ library) => proveSqlDeadline(nodePath, library);
  if (!existsSync(built)) {
    const carried = await findCarried("sql-deadline", prove);
    if (carried !== null) return carried;
  }
  await ensureBuilt(built, async (output) => {
    const { cc } = await findTools(SQL_DEADLINE_BUILD);
    await runStep("building the extension for SQL deadlines", () => build({ root, cc, output }));
    const fault = await prove(output);
    if (fault === null) return;
    throw new SetupError(
      "the extension for SQL deadlines that was built here interrupts nothing (output above);" +
        ` ${SQL_DEADLINE_BUILD.wayOut}.`,
      { output: fault },
    );
  });
  return built;
}

/** @param {{ root: string, cc: string, output: string }} options */
async function build({ root, cc, output }) {
  const headers = sqliteHeaders(root);
  const sources = SQL_DEADLINE_SOURCES.map((file) => join(rootFolder, "bin", "setup", file));
  const flags = ["-O2", "-std=c99", "-fPIC", "-shared", "-fvisibility=hidden"];
  const built = await runCommand(cc, [
    ...flags,
    `-I${headers}`,
    ...sources,
    "-o",
    output,
    "-lpthread",
  ]);
  if (built.isOk) return;
  throw new SetupError(
    "building the extension for SQL deadlines failed in cc (output above). The C library's headers" +
      ` are needed too: on Debian \`apt-get install gcc libc6-dev\`; or ${SQL_DEADLINE_BUILD.wayOut}.`,
    { output: built.output },
  );
}

/**
 * Tries it on a query without end, which only an interrupt ends; null when it works, else what went wrong.
 * @param {string} nodePath
 * @param {string} library
 */
async function proveSqlDeadline(nodePath, library) {
  const script = `
    const database = new (require("better-sqlite3"))(":memory:").loadExtension(process.argv[1]);
    database.prepare("SELECT patina_deadline(1)").get();
    const endless = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT 1 FROM c) SELECT sum(x) FROM c";
    try { database.prepare(endless).get(); } catch (error) { console.log(error.code); }`;
  const tried = await runCommand(nodePath, ["-e", script, library], {
    cwd: rootFolder,
    timeoutMs: PROOF_MS_MAX,
  });
  if (tried.isOk && tried.stdout === "SQLITE_INTERRUPT\n") return null;
  return tried.output || "it interrupts nothing";
}

/** @type {import("./tools.js").Work<"cc">} */
export const SQL_DEADLINE_BUILD = {
  what: "building the extension for SQL deadlines",
  tools: ["cc"],
  wayOut: "set PATINA_SQL_DEADLINE to one built elsewhere from bin/setup/*.c",
};

/** Far more than the tenth of a second it takes; one that does not interrupt must not hang us. */
const PROOF_MS_MAX = 30_000;

/** Finds stored settings and hostnames that are written in another proxy's syntax. */
import { SITE_PREFIX } from "#model/rows/site-records.ts";
import { LONG_ROW_KEY } from "#model/settings/long-settings.ts";
import { hostname, network, syntaxWarnings, unchecked } from "#model/settings/foreign-syntax.ts";
import { isAboutVariable } from "#model/settings/placeholders.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import { APP_SETTINGS, SETTING_SYNTAX } from "../../../filters/settings.ts";
import { describeUnusableRules } from "../../../filters/unusable-rules.ts";
import { joinLongRow } from "./setting-checks.ts";

type Query = (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;

interface SyntaxFinding {
  readonly app: string;
  readonly message: string;
  readonly isSelfContained?: boolean;
}

/** `scope` is a condition on the table `app`, with `params` for its placeholders. */
export async function findStoredSyntax(
  query: Query,
  scope: string,
  params: readonly SqlValue[],
): Promise<SyntaxFinding[]> {
  const found: SyntaxFinding[] = [];
  // The apps of a platform are often created from one template.
  const warningsByColumn = new Map<string, readonly string[]>();
  for (const page of PAGES) {
    for (let after = ""; ;) {
      const rows = await query({ sql: settingsPage(scope, page), params: [...params, after] });
      for (const [id, column, isSite] of rows) {
        after = String(id);
        if (warningsByColumn.size >= page.rows) warningsByColumn.clear();
        const all = warningsByColumn.getOrInsertComputed(String(column), warningsOf);
        // Only a site's file shows whether a reference is escaped, and the file source reports the others.
        const warnings = Number(isSite) === 1 ? all.filter((one) => !isAboutVariable(one)) : all;
        for (const warning of warnings.slice(0, APP_FINDINGS_MAX))
          found.push({
            app: after,
            isSelfContained: true,
            message: `The app ${after} may not work as intended: ${warning}`,
          });
      }
      if (rows.length < page.rows) break;
    }
  }
  for (const [app, name] of await query({ sql: oddHostnames(scope), params: [...params] })) {
    for (const { warning } of syntaxWarnings(hostname, name)) {
      const message = `A hostname of the app ${String(app)} may receive no requests: ${warning}`;
      found.push({ app: String(app), message });
    }
  }
  return found;
}

function warningsOf(column: string): string[] {
  const { stored } = APP_SETTINGS.decodeColumn(column);
  return [
    ...new Set([...describeUnusableRules({}, stored), ...APP_SETTINGS.syntaxWarnings(stored)]),
  ];
}

function settingsPage(scope: string, { bytes, rows }: (typeof PAGES)[number]): string {
  const tests = [...CHECKED_NAMES, LONG_ROW_KEY].map((name) => `instr(app.settings, '"${name}"')`);
  return `
    SELECT app.id, coalesce(long.settings, app.settings), ${IS_SITE} FROM patina_apps AS app ${joinLongRow("app")}
    WHERE ${scope} AND app.id > ? AND NOT instr(app.id, '/') AND length(app.settings) > 2
      AND octet_length(coalesce(long.settings, app.settings)) ${bytes} AND (${tests.join(" OR ")})
    ORDER BY app.id LIMIT ${rows}`;
}

function oddHostnames(scope: string): string {
  return `
    SELECT app.id, app.hostname FROM (SELECT app_id AS id, node_id, hostname FROM patina_hostnames) AS app
    WHERE ${scope} AND (app.hostname = '_' OR app.hostname GLOB '*[~$(){}!,;%]*') LIMIT ${FINDINGS_MAX}`;
}

/** The character `0` follows `/`, so the range has exactly the records of one site. */
const IS_SITE = `instr(coalesce(long.settings, app.settings), '\${') AND EXISTS (SELECT 1 FROM patina_apps AS site
  WHERE site.id > '${SITE_PREFIX}' || app.id || '/' AND site.id < '${SITE_PREFIX}' || app.id || '0')`;
/** A stored network is always valid, and lists of them are long. */
const CHECKED_NAMES = Object.entries<unknown>(SETTING_SYNTAX)
  .filter(([, syntax]) => syntax !== unchecked && syntax !== network)
  .map(([name]) => name);
/** Each row can have 512 KiB, and the API's thread parses a page without yielding. */
const PAGES = [
  { bytes: "<= 2048", rows: 512 },
  { bytes: "> 2048", rows: 32 },
] as const;
const FINDINGS_MAX = 200;
/** Keeps one app from filling the list. */
const APP_FINDINGS_MAX = 5;

/**
 * Checks whether the settings of some apps can work as they are. An example of a problem is a rule for a
 * hostname that the app does not have. `setting-watch.ts` decides which apps need a check.
 */
import { errorText } from "#base/errors.ts";
import { withinLimit } from "#base/time-limit.ts";
import type { SqlValue, Statement } from "#replica/types.ts";
import {
  unusedRuleWarnings,
  type RuleBackend,
} from "../../apps/objects/documents/rule-warnings.ts";
import type { Problem } from "../../problem.ts";
import {
  dependencyQueries,
  type EdgeFacts,
  type Finding,
  joinLongRow,
  jsonIn,
  settingChecks,
} from "./setting-checks.ts";
import { findStoredSyntax } from "./syntax-scan.ts";

export interface SettingScanOptions {
  readonly node: string;
  /** Null on a worker host, which checks only its own apps. An edge checks all apps of its cluster. */
  readonly edge: EdgeFacts | null;
  readonly backend: RuleBackend;
  readonly query: (statement: Statement) => Promise<readonly (readonly SqlValue[])[]>;
  /** Returns whether an app has a hostname in another region's cluster. */
  readonly hasElsewhere: (app: string, hostname: string) => Promise<boolean>;
}

export interface AppFinding extends Finding {
  readonly app: string;
  /** True if only a change of the app's own settings can resolve the finding. */
  readonly isSelfContained?: boolean;
}

export class SettingScan {
  readonly #options: SettingScanOptions;

  constructor(options: SettingScanOptions) {
    this.#options = options;
  }

  /**
   * Returns nothing after `waitMs`, so that a view of the routing table works while the store is stalled.
   * With `isPrivate`, it omits the problems that reveal something about another app. Never rejects.
   */
  async ofApp(app: string, waitMs: number, { isPrivate = false } = {}): Promise<Problem[]> {
    const problems = Promise.all([
      this.#checkRules(app),
      this.#runChecks("app.id = ?", [app]),
    ]).then(
      (parts) =>
        parts
          .flat()
          .filter(({ namesOtherApp }) => !(isPrivate && namesOtherApp))
          .map(problemOf),
      (error: unknown) => [this.failure(error)],
    );
    return await withinLimit(problems, waitMs, []);
  }

  async ofApps(apps: readonly string[]): Promise<AppFinding[]> {
    const params = this.#paramsOf(apps);
    const found: AppFinding[] = [];
    for (const [app] of await this.#options.query({ sql: CANDIDATES, params }))
      found.push(...(await this.#checkRules(String(app))));
    return [...found, ...(await this.#runChecks(SCOPE, params))];
  }

  /** Returns the rows on which the apps' results depend, each as its table and key with a space between. */
  async dependenciesOf(apps: readonly string[]): Promise<{ app: string; row: string }[]> {
    const queries = dependencyQueries(SCOPE);
    const sql = `${queries.join(" UNION ALL ")} LIMIT ${DEPENDENCIES_MAX}`;
    const rows = await this.#options.query({
      sql,
      params: queries.flatMap(() => this.#paramsOf(apps)),
    });
    return rows.flatMap(([app, table, key]) =>
      key === null ? [] : { app: String(app), row: `${String(table)} ${String(key)}` },
    );
  }

  failure(error: unknown): Problem {
    const { node } = this.#options;
    const message = `${node} cannot check the settings of apps: ${errorText(error)}`;
    return { kind: "setting", severity: "warning", subject: node, message };
  }

  #paramsOf(apps: readonly string[]): SqlValue[] {
    const { edge, node } = this.#options;
    return [JSON.stringify(apps), BigInt(edge !== null), node];
  }

  async #runChecks(scope: string, params: SqlValue[]): Promise<AppFinding[]> {
    const { edge, query } = this.#options;
    const found: AppFinding[] = [];
    for (const check of settingChecks(edge)) {
      for (const row of await query({ sql: `${check.sql(scope)} LIMIT ${ROWS_MAX}`, params })) {
        const finding = await check.describe(row.map(String));
        if (finding !== null) found.push({ ...finding, app: String(row[0]) });
      }
    }
    const ofSyntax = await findStoredSyntax(query, scope, params);
    return [...found, ...ofSyntax.map((one) => ({ ...one, namesOtherApp: false }))];
  }

  async #checkRules(app: string): Promise<AppFinding[]> {
    const { backend, hasElsewhere } = this.#options;
    const warnings = await unusedRuleWarnings(backend, app, hasElsewhere);
    return warnings.map((text) => ({
      app,
      message: `The app ${app} may be open: ${text}`,
      namesOtherApp: false,
    }));
  }
}

export function problemOf({ app, message }: AppFinding): Problem {
  return { kind: "setting", severity: "warning", subject: app, message, app };
}

const ROWS_MAX = 4_000;
const DEPENDENCIES_MAX = 80_000;
const SCOPE = "app.id IN (SELECT value FROM json_each(?)) AND (? OR app.node_id = ?)";
/** Selects the apps that have hostnames, but none that equals or matches one of their rules' names. */
const CANDIDATES = `
  SELECT DISTINCT app.id FROM patina_apps AS app ${joinLongRow("app")}
  CROSS JOIN (SELECT 'client_certificates' AS name UNION ALL SELECT 'routes') AS setting
  CROSS JOIN json_tree(${jsonIn("coalesce(long.settings, app.settings)")}, '$.' || setting.name) AS name
  WHERE (instr(app.settings, 'client_certificates') OR instr(app.settings, 'routes'))
    AND instr(app.settings, setting.name) AND ${SCOPE}
    AND name.path LIKE '%.hostnames'
    AND EXISTS (SELECT 1 FROM patina_hostnames WHERE app_id = app.id)
    AND NOT EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = name.atom AND app_id = app.id)
    AND NOT EXISTS (SELECT 1 FROM patina_hostnames WHERE hostname = '*' AND app_id = app.id)
    AND NOT (name.atom LIKE '*.%' AND EXISTS (SELECT 1 FROM patina_hostnames
      WHERE app_id = app.id AND '*' || substr(hostname, instr(hostname, '.')) = name.atom))`;

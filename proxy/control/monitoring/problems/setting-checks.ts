/** Defines the queries that find app settings and hostname options which cannot work as they are. */
import { isSuffixWildcard } from "#base/net/public-names.ts";
import { UNGUARDED } from "#model/rows/route-guards.ts";
import { decodeTcpService } from "#model/rows/tcp-claims.ts";
import { LONG_ROW_KEY } from "#model/settings/long-settings.ts";
import { parseObject } from "#model/settings/setting-values.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { readHostname } from "#routing/table/table-rows.ts";
import type { CertificateAdvice } from "../../../certificates/certificate-advice.ts";
import { parseRecord } from "../../../certificates/records.ts";
import { withoutQueries } from "../../../certificates/status-reason.ts";
import {
  describeOrphanedOptions,
  hasAuthentication,
  listOrphanedOptions,
} from "../../../filters/auth-mistakes.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { APP_LIMIT_REASON, PERIOD_MS } from "../../certificates/acme/core/app-budgets.ts";

/** The facts about an edge that decide whether a setting works. */
export interface EdgeFacts {
  readonly hasAcme: boolean;
  /** Without it, hostnames that lack a certificate are not reported. */
  readonly certificates?: CertificateAdvice;
  readonly defaults: AppSettings;
  /** Returns whether an app has machines in another region's cluster. Absent without `[global]`. */
  readonly runsElsewhere?: ((app: string) => Promise<boolean>) | undefined;
  /** Returns whether another region has the app. Without it, hostnames of unknown apps are not reported. */
  readonly existsElsewhere?: (app: string) => Promise<boolean>;
}

export interface Finding {
  readonly message: string;
  /** True if the message reveals something about an app other than the checked one. */
  readonly namesOtherApp: boolean;
  /** The list of all problems summarizes the findings of one group. */
  readonly group?: string;
}

export interface SettingCheck {
  /** Returns a query whose first column is an app's ID. `scope` is a condition on the table `app`. */
  sql(scope: string): string;
  /** Returns null if the row is not a problem after all. */
  describe(row: readonly string[]): Finding | null | Promise<Finding | null>;
}

/** A worker host runs only the checks that do not depend on an edge's config or on other regions. */
export function settingChecks(edge: EdgeFacts | null): SettingCheck[] {
  if (edge === null) return [EMPTY_RULES];
  return [
    EMPTY_RULES,
    ...(hasAuthentication(edge.defaults) ? [] : [ORPHANED_AUTH_OPTIONS]),
    missingServices(edge),
    missingConsent(edge),
    ...(edge.hasAcme ? [] : [UNORDERED_CERTIFICATES]),
    ...(edge.certificates
      ? [delayedOrders(edge.certificates), missingCertificates(edge.certificates)]
      : []),
    ...(edge.existsElsewhere ? [unknownApps(edge.existsElsewhere)] : []),
  ];
}

const GUARDED_RULES = APP_SETTINGS.names.filter(
  (name) => APP_SETTINGS.isAccessRule(name) && !UNGUARDED.has(name),
);

/** The API of 0.8 stored a null for an access rule without a value. */
const EMPTY_RULES: SettingCheck = {
  sql: (scope) => `
    SELECT app.id, rule.key FROM ${appsWith(scope, ":null")}, json_each(app.settings) AS rule
    WHERE rule.type = 'null' AND rule.key IN (${GUARDED_RULES.map(quote).join()})`,
  describe: ([app, rule]) => ({
    message:
      `The app ${app} may be open: settings.${rule}: the access rule has no value, so it is ignored; add a` +
      ` value, publish the app without the key, or run "patina apps unset ${app} ${rule}"`,
    namesOtherApp: false,
  }),
};

/** A patch or 0.8 can store such options. An app without hostnames may be in the middle of its setup. */
const ORPHANED_AUTH_OPTIONS: SettingCheck = {
  sql: (scope) => `
    SELECT app.id, json_group_object(one.key, 1) FROM ${appsWith(scope, "auth_")}, json_each(app.settings) AS one
    WHERE instr(one.key, 'auth') AND one.type <> 'null' AND (one.value <> '[]' OR one.key = 'basic_auth')
      AND EXISTS (SELECT 1 FROM patina_hostnames WHERE app_id = app.id)
    GROUP BY app.id HAVING NOT max(one.key IN ('basic_auth', 'forward_auth'))`,
  describe([app, keys = ""]) {
    const names = listOrphanedOptions(parseObject(keys) ?? {});
    if (names.length === 0) return null;
    const message = `The app ${app} may be open: ${describeOrphanedOptions(names)}`;
    return { message, namesOtherApp: false };
  },
};

/** An app without hostnames is skipped, because its rules are published before its machines. */
function missingServices({ runsElsewhere }: EdgeFacts): SettingCheck {
  return {
    sql: (scope) => `
      SELECT DISTINCT id, target, service FROM ${destinations(scope)} AND NOT EXISTS (${SERVING_MACHINES})`,
    async describe([app, target = "", service]) {
      if ((await runsElsewhere?.(target)) === true) return null;
      const missing = service === "" ? "a service" : `the service ${service}`;
      const message =
        `Some requests for the app ${app} fail: a routing rule or split leads to ${target}, but no machine of` +
        ` that app has ${missing}; publish one, or correct the rule`;
      return { message, namesOtherApp: target !== app };
    },
  };
}

/** Returns the table `rule` with the other apps and the named services to which rules lead. */
function destinations(scope: string): string {
  const field = (name: string) => `iif(node.type = 'object', node.value, '{}') ->> '$.${name}'`;
  return `(
    SELECT app.id, coalesce(${field("app")}, app.id) AS target, coalesce(${field("service")}, '') AS service
    FROM ${appsWith(scope, '"to"')}, json_tree(app.settings) AS node
    WHERE (node.path GLOB '$.routes[[]*].to' OR node.path = '$.split.to')
      AND EXISTS (SELECT 1 FROM patina_hostnames WHERE app_id = app.id)) AS rule
    WHERE (service <> '' OR target <> id)`;
}

const SERVING_MACHINES = `
  SELECT machine.id FROM patina_machines AS machine CROSS JOIN patina_services AS one ON one.machine_id = machine.id
  WHERE machine.app_id = rule.target AND rule.service IN ('', one.name)`;

/**
 * Returns queries for the other rows whose change can give an app a new problem. Each result has the app,
 * a table and a key. One machine stands for a destination, which works for as long as that machine exists.
 */
export function dependencyQueries(scope: string): string[] {
  const longRow = (table: string) => `${jsonIn(`${table}.settings`)} ->> '$.${LONG_ROW_KEY}'`;
  const authApp = "app.settings ->> '$.forward_auth.app'";
  const withAuth = appsWith(scope, '"forward_auth"');
  return [
    `SELECT id, 'machines', (${SERVING_MACHINES} LIMIT 1) FROM ${destinations(scope)}`,
    `SELECT app.id, 'apps', ${longRow("app")} FROM patina_apps AS app WHERE ${scope} AND instr(app.settings, '${LONG_ROW_KEY}')`,
    `SELECT app.id, 'apps', ${authApp} FROM ${withAuth}`,
    `SELECT app.id, 'apps', ${longRow("auth")} FROM ${withAuth} CROSS JOIN patina_apps AS auth ON auth.id = ${authApp}`,
    `SELECT app.id, 'hostnames', hostname FROM ${appsWith(scope, '"hostnames"')}
      CROSS JOIN patina_hostnames ON app_id = app.id WHERE instr(app.settings, '"hostnames"')`,
  ];
}

/** An app needs no row, so it is unknown only if it has no machine either. */
function unknownApps(existsElsewhere: (app: string) => Promise<boolean>): SettingCheck {
  return {
    sql: (scope) => `
      SELECT app.id, min(app.hostname) FROM (SELECT app_id AS id, node_id, hostname FROM patina_hostnames) AS app
      WHERE ${scope} AND app.id <> '' AND NOT instr(app.id, '/')
        AND NOT EXISTS (SELECT 1 FROM patina_apps AS own WHERE own.id = app.id)
        AND NOT EXISTS (SELECT 1 FROM patina_machines WHERE app_id = app.id)
      GROUP BY app.id`,
    async describe([app = "", hostname]) {
      if (await existsElsewhere(app)) return null;
      const message =
        `The hostname ${hostname} leads to the app ${app}, which does not exist; correct the hostname's` +
        " app, or publish a machine for it";
      return { message, namesOtherApp: false, group: "unknown app" };
    },
  };
}

/** Mirrors `mayCheck`. With `[global]`, an auth app without a row here may have one in another region. */
function missingConsent({ defaults, runsElsewhere }: EdgeFacts): SettingCheck {
  const listOf = (name: string) =>
    `nullif(${jsonIn("coalesce(long.settings, auth.settings)")} -> '$.${name}', 'null'),` +
    ` ${defaults[name] === undefined ? "NULL" : quote(JSON.stringify(defaults[name]))}`;
  return {
    sql: (scope) => `
      SELECT rule.id, target FROM (
        SELECT app.id, app.settings ->> '$.forward_auth.app' AS target FROM ${appsWith(scope, '"forward_auth"')}) AS rule
      LEFT JOIN patina_apps AS auth ON auth.id = target ${joinLongRow("auth")}
      WHERE target <> rule.id ${runsElsewhere === undefined ? "" : "AND auth.id IS NOT NULL"} AND NOT EXISTS (
        SELECT 1 FROM json_each(coalesce(${listOf("auth_from")}, ${listOf("route_from")}, '[]')) AS listed
        WHERE listed.atom IN (rule.id, '*')
          OR (listed.atom GLOB '*:[*]' AND listed.atom = substr(rule.id, 1, length(listed.atom) - 1) || '*'))`,
    describe: ([app, target]) => ({
      message:
        `Requests for the app ${app} fail: its forward_auth names the app ${target}, which does not allow` +
        ` that; add ${app} to the setting auth_from of ${target}`,
      namesOtherApp: true,
    }),
  };
}

/**
 * Returns the hostname or pattern whose certificate a finding is about, or null for any other message. It
 * reads the message, because other regions report nothing else.
 */
export function certificateHostnameIn(message: string): string | null {
  const [, lacking, unordered] = CERTIFICATE_FINDING.exec(message) ?? [];
  return lacking ?? unordered ?? null;
}

const CERTIFICATE_FINDING =
  /^(?:The hostname (\S+) (?:has no|has an unsuitable|cannot get a new) certificate|No certificate is ordered for (\S+) )/;

const UNORDERED_CERTIFICATES: SettingCheck = {
  sql: (scope) => `
    SELECT app.id, min(app.hostname), count(*) FROM (
      SELECT app_id AS id, node_id, hostname FROM patina_hostnames) AS app
    JOIN patina_certificates AS tls ON tls.name = app.hostname AND tls.kind = 'tls'
    WHERE ${scope} AND ${jsonIn("record")} ->> '$.mode' = 'auto' AND ${jsonIn("record")} ->> '$.app' = app.id
    GROUP BY app.id`,
  describe: ([app, hostname, count]) => ({
    message:
      `No certificate is ordered for ${hostname}${count === "1" ? "" : ` and ${Number(count) - 1} more`}` +
      ` (app ${app}): tls is "auto", but the edge has no [acme] section; add the section, or remove tls`,
    namesOtherApp: false,
  }),
};

/** The statuses count the delayed orders of all edges, and an app's budget refills at a constant rate. */
function delayedOrders({ appOrdersMax }: CertificateAdvice): SettingCheck {
  return {
    sql: (scope) => `
      SELECT app.id, count(*) FROM (SELECT app_id AS id, node_id, hostname FROM patina_hostnames) AS app
      JOIN patina_certificates AS status ON status.name = app.hostname AND status.kind = 'status'
      WHERE ${scope} AND instr(${jsonIn("record")} ->> '$.reason', ${quote(APP_LIMIT_REASON)}) = 1
      GROUP BY app.id`,
    describe([app, count]) {
      if (appOrdersMax === 0) return null;
      const minutes = Math.ceil((Number(count) * PERIOD_MS) / appOrdersMax / 60_000);
      const time = minutes < 120 ? `${minutes} min` : `${Math.round(minutes / 60)} hours`;
      const message =
        `The app ${app} has reached acme.app_orders_max (${appOrdersMax} orders in three hours), which delays` +
        ` ${count} of its certificates for up to about ${time}; raise that limit if the CA allows more orders`;
      return { message, namesOtherApp: false };
    },
  };
}

/** Finds the hostnames that cannot get a certificate, or whose order fails, before a visitor does. */
function missingCertificates(advice: CertificateAdvice): SettingCheck {
  const recordOf = (kind: string) =>
    `(SELECT ${jsonIn("record")} FROM patina_certificates WHERE name = hostname AND kind = '${kind}')`;
  return {
    sql: (scope) => `
      SELECT id, hostname, service, mode, status, is_served FROM (
        SELECT app.id, hostname, coalesce(service, '') AS service, coalesce(${recordOf("status")}, '{}') AS status,
          iif(${recordOf("tls")} ->> '$.app' = app.id, ${recordOf("tls")} ->> '$.mode', '') AS mode,
          EXISTS (SELECT 1 FROM patina_certificates WHERE kind IN ('uploaded', 'acme')
            AND name IN (hostname, '*' || substr(hostname, instr(hostname, '.')))
            AND record NOT GLOB '*,"removed":true}') AS is_served
        FROM (SELECT app_id AS id, node_id, hostname, service FROM patina_hostnames) AS app WHERE ${scope})
      WHERE mode <> 'off' AND (mode = 'internal' OR status ->> '$.state' NOT IN ('active', 'ordering')
        OR (NOT is_served AND ${advice.isAutoByDefault ? "TRUE" : "mode <> ''"}))`,
    describe([app = "", hostname = "", stored = "", mode, statusText, isServed]) {
      const { service } = readHostname({ app_id: app, service: stored });
      if (decodeTcpService(service)?.mode === "passthrough") return null;
      const status = parseRecord("status", statusText);
      const isFailing = status !== null && status.state !== "active" && status.state !== "ordering";
      const hasCertificate = isServed === "1" || advice.isInFiles(hostname);
      // A renewal has weeks to outlast an outage.
      const failure =
        isFailing && !(hasCertificate && status.isTransient) ? withoutQueries(status.reason) : null;
      const obstacle =
        hasCertificate && mode !== "internal" ? null : advice.obstacleOf(hostname, mode || null);
      const reason = obstacle ?? failure;
      if (reason === null) return null;
      const effect = hasCertificate
        ? mode === "internal" && isSuffixWildcard(hostname)
          ? "has an unsuitable certificate"
          : "cannot get a new certificate"
        : "has no certificate, so HTTPS fails";
      const message = `The hostname ${hostname} ${effect}: ${reason}`;
      return { message, namesOtherApp: false, group: obstacle ?? `order ${status?.state}` };
    },
  };
}

/** Returns the table `app` with the ID and complete settings of each app that may contain a word. */
function appsWith(scope: string, word: string): string {
  const tests = [word, LONG_ROW_KEY].map((one) => `instr(app.settings, ${quote(one)})`);
  return `(
    SELECT app.id, ${jsonIn("coalesce(long.settings, app.settings)")} AS settings
    FROM patina_apps AS app ${joinLongRow("app")}
    WHERE ${scope} AND NOT instr(app.id, '/') AND (${tests.join(" OR ")})) AS app`;
}

/** Returns a join of the row `long`, which has the settings of an app if they exceed its own row. */
export function joinLongRow(table: string): string {
  const id = `${jsonIn(`${table}.settings`)} ->> '$.${LONG_ROW_KEY}'`;
  return `LEFT JOIN patina_apps AS long ON long.id = ${id}`;
}

/** Returns an expression for a JSON column that SQL may have filled with any text. */
export function jsonIn(column: string): string {
  return `iif(json_valid(${column}), ${column}, '{}')`;
}

function quote(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

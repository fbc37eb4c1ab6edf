/** Finds the app whose requests a new hostname would receive, by the routing table's rules. */
import type Database from "better-sqlite3";

type Prepare = (sql: string) => Database.Statement;

/**
 * Returns whether requests for a hostname, which has no row yet, are routed to an app other than `appId`.
 * A wildcard covers one label, and a name's own row takes priority over it. A new wildcard therefore
 * receives nothing from the names below it.
 */
export function routesToOtherApp(prepare: Prepare, hostname: string, appId: string): boolean {
  // The routing table matches `Host: name.` with a row `name.` before it removes the dot.
  const name = hostname.replace(/\.+$/, "");
  const dot = name.indexOf(".");
  const exact = appsOf(prepare, name);
  const apps = exact.length > 0 || dot < 0 ? exact : appsOf(prepare, `*${name.slice(dot)}`);
  return [...apps, ...appsOf(prepare, `${name}.`)].some((other) => other !== appId);
}

/**
 * Returns the apps of the rows that have this name in any letter case. SQL can store upper case, which
 * the routing table ignores. Extending only the prefixes that exist avoids a scan of all hostnames.
 */
function appsOf(prepare: Prepare, name: string): string[] {
  const first = prepare(FIRST_FROM).pluck();
  let prefixes = [""];
  for (const character of name) {
    prefixes = prefixes
      .flatMap((prefix) => [...new Set([prefix + character, prefix + character.toUpperCase()])])
      .filter((prefix) => {
        const next = first.get(prefix);
        return typeof next === "string" && next.startsWith(prefix);
      });
  }
  return prefixes.flatMap((stored) => prepare(APP_OF).pluck().all(stored) as string[]);
}

const FIRST_FROM =
  "SELECT hostname FROM patina_hostnames WHERE hostname >= ? ORDER BY hostname LIMIT 1";
const APP_OF = "SELECT app_id FROM patina_hostnames WHERE hostname = ? AND app_id <> ''";

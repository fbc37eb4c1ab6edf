/** Finds the app whose requests a new hostname would receive, by the routing table's rules. */
import type Database from "better-sqlite3";
import { patternsCovering } from "#base/net/hostname-patterns.ts";

type Prepare = (sql: string) => Database.Statement;

/**
 * Returns whether requests for a hostname, which has no row yet, are routed to an app other than `appId`.
 * The most specific row takes priority, so a new wildcard receives nothing from the rows below it. The
 * catch-all owns no name, because no hostname could be published otherwise.
 */
export function routesToOtherApp(prepare: Prepare, hostname: string, appId: string): boolean {
  // The routing table matches `Host: name.` with a row `name.` before it removes the dot.
  const name = hostname.replace(/\.+$/, "");
  let apps: string[] = [];
  for (const pattern of [name, ...patternsCovering(name)])
    if (apps.length === 0) apps = appsOf(prepare, pattern);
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

/**
 * Selects which of a machine's services receives a hostname's requests. The first rule that applies
 * wins:
 *
 * 1. The service that the hostname specifies.
 * 2. The app's default service.
 * 3. The machine's only HTTP service.
 * 4. The machine's first HTTP service in the order of `compareServices`.
 *
 * Rules 3 and 4 skip the services of a site's `paths`.
 *
 * Health does not affect the selection, because a private service must not replace a public one
 * that is down. Row order does not affect it either, so every edge selects the same service.
 *
 * The selection is made for each machine, because one name for the whole app would idle half of the
 * machines while a deploy renames the service.
 */
import { isHttp, type ServiceRow } from "../table/table-rows.ts";

/**
 * The start of the names of the services that a site's `paths` create. A host with an older copy of the site
 * can still publish one after the app has lost its default service, and it must not receive other paths.
 */
export const SITE_PATH_SERVICE = "site-path:";

/**
 * Selects a machine's service when neither the hostname nor the app specifies one. Returns null if
 * the machine has no HTTP service.
 */
export function chooseService(services: Iterable<ServiceRow>): string | null {
  let chosen: string | null = null;
  for (const { name, protocol } of services) {
    if (!isHttp(protocol) || name.startsWith(SITE_PATH_SERVICE)) continue;
    if (chosen === null || compareServices(name, chosen) < 0) chosen = name;
  }
  return chosen;
}

/**
 * Orders service names for the fallback selection. Public names such as `web` and `http` come
 * first, private names such as `admin` and `metrics` come last, and ties are sorted by name. One
 * matching word is enough, so `http-metrics` is private.
 */
export function compareServices(left: string, right: string): number {
  return rankOfService(left) - rankOfService(right) || (left < right ? -1 : Number(left > right));
}

/** Returns 0 for a public name, 2 for a private name, and 1 for any other. */
export function rankOfService(name: string): number {
  const lower = name.toLowerCase();
  if (PRIVATE.test(lower)) return 2;
  return PUBLIC.test(lower) ? 0 : 1;
}

const PUBLIC = /(?<![a-z0-9])(?:web|www|https?)(?![a-z0-9])/;
const PRIVATE =
  /(?<![a-z0-9])(?:admin|debug|health|internal|metrics|private|prometheus)(?![a-z0-9])/;

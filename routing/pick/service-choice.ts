/**
 * Selects the service that receives a hostname's requests if neither the hostname nor its app names one.
 *
 * Each machine offers its first HTTP service in the order of `compareServices`, apart from those of a site's
 * `paths`. Neither health nor row order affects that. The offers form groups by their names, and only the app's
 * best group that can serve receives requests, so a job runner gets none next to a web server.
 *
 * A deploy that renames the service looks the same as a web server that fails next to a job runner, so only the
 * names can distinguish them. The next group takes over from one that is down, unless its name is private.
 */
import { isHttp, type ServiceRow } from "../table/table-rows.ts";

/**
 * The start of the names of the services that a site's `paths` create. A host with an older copy of the site
 * can still publish one after the app has lost its default service, and it must not receive other paths.
 */
export const SITE_PATH_SERVICE = "site-path:";

/** Returns the service that a machine offers, or null if it has no HTTP service. */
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
  if (hasWord(name, PRIVATE)) return 2;
  return PUBLIC.test(name.toLowerCase()) ? 0 : 1;
}

/**
 * Returns a key that is equal for services which share requests, and that sorts the better group first. All public
 * names are one group. Other names are one group if they differ only in a version suffix, as `api` and `api-v2` do.
 */
export function groupOfService(name: string): string {
  // A name that is only a number is a port.
  const unversioned = /^\d+$/.test(name) ? name : name.replace(VERSION_SUFFIX, "");
  const stem = unversioned.toLowerCase();
  if (hasWord(unversioned, PRIVATE)) return `${TIER.private}${stem}`;
  if (hasWord(unversioned, BACKGROUND)) return `${TIER.background}${stem}`;
  return PUBLIC.test(stem) ? TIER.public : `${TIER.other}${stem}`;
}

/** Returns whether a group's name marks it as private, or as the service of a job runner. */
export function isPrivateGroup(group: string): boolean {
  return group >= TIER.background;
}

/** Returns the group that receives an app's requests, or null if there is none. */
export function chooseGroup(
  groups: Iterable<string>,
  isServing: (group: string) => boolean,
): string | null {
  const sorted = [...groups].toSorted();
  const [best = null] = sorted;
  const mayReplaceBest = (group: string): boolean =>
    !isPrivateGroup(group) || group[0] === best?.[0];
  return sorted.find((group) => mayReplaceBest(group) && isServing(group)) ?? best;
}

/** Also finds a word in a name such as `adminPanel`. */
function hasWord(name: string, words: RegExp): boolean {
  const separated = name.replaceAll(/(?<=[a-z])(?=[A-Z])/g, "-");
  return words.test(name.toLowerCase()) || words.test(separated.toLowerCase());
}

/** The first character of a group's key. */
const TIER = { public: "0", other: "1", background: "2", private: "3" } as const;
const VERSION_SUFFIX = /(?:(?:^|[-_.])v|[-_.])?(?<!\d)\d+$/i;
const BACKGROUND =
  /(?<![a-z0-9])(?:background|celery|consumer|cron|job|queue|runner|scheduler|sidecar|sidekiq|task|worker)s?(?![a-z0-9])/;
const PUBLIC = /(?<![a-z0-9])(?:web|www|https?)(?![a-z0-9])/;
const PRIVATE =
  /(?<![a-z0-9])(?:admin|debug|health|internal|metrics|private|prometheus)(?![a-z0-9])/;

/** Describes the parts of an app that the cluster lacks. */
import type { AppDifferences } from "../../hosts/uplink/app-comparison.ts";
import type { WantedApp } from "./wanted-apps.ts";

/**
 * Returns null if nothing is missing. `host` is the name of this host, and `isOpen` is true if the app may be
 * served. The message contains no values, because it is logged and sent to the member.
 */
export function describeMissing(
  { query, values }: Pick<WantedApp, "query" | "values">,
  differences: AppDifferences,
  { host, isOpen }: { host: string; isOpen: boolean },
): string | null {
  const { isGranted } = differences;
  const settings = [...values].filter(([path]) => differences.settings.includes(path));
  const missingIds = new Set(differences.hostnames);
  const hostnames = query.hostnames.filter(({ id }) => missingIds.has(id));
  // Every site has this default, and works without it.
  const hasOnlyDefault = settings.every(
    ([path, value]) => path === "limit_profile" && value === "relaxed",
  );
  if (isGranted && hasOnlyDefault && hostnames.length === 0) return null;
  const parts = isGranted
    ? [...settings.map(([path]) => path), ...hostnames.map(({ id }) => `the hostname ${id}`)]
    : ["a grant for this host"];
  const listed = parts.length > PARTS_MAX ? [...parts.slice(0, PARTS_MAX), "and more"] : parts;
  const isClosed = !isGranted || !isOpen;
  return (
    `the app ${query.app} ${isClosed ? "is closed, and " : ""}needs a change on a member:` +
    ` ${listed.join(", ")} (run patina grants approve ${host} there)`
  );
}

const PARTS_MAX = 6;

/** Describes the parts of an app that the cluster lacks, and builds the command that adds them on a member. */
import { shellWord } from "#base/text/shell-word.ts";
import { visibleText } from "#base/text/visible-text.ts";
import type { AppDifferences, WantedHostname } from "../../hosts/uplink/app-comparison.ts";
import type { WantedApp } from "./wanted-apps.ts";

export interface MissingParts {
  /** Contains no values, because it is logged and sent to the member. */
  readonly message: string;
  /** One line for a POSIX shell, or null if the member can approve. It can contain secrets. */
  readonly command: string | null;
}

/**
 * Returns null if nothing is missing. `host` is the name of this host, and `isOpen` is true if the app may be
 * served. A member of 0.6 cannot approve, so it needs a command for each part.
 */
export function describeMissing(
  { query, values }: Pick<WantedApp, "query" | "values">,
  differences: AppDifferences,
  { host, isOpen, canApprove }: { host: string; isOpen: boolean; canApprove: boolean },
): MissingParts | null {
  const { app } = query;
  const { isGranted } = differences;
  // The member reveals nothing about an app that is not granted, so the command must include everything.
  const settings = [...values].filter(([path, value]) =>
    isGranted ? differences.settings.includes(path) : value !== undefined,
  );
  const missingIds = new Set(differences.hostnames);
  const hostnames = query.hostnames.filter(({ id }) => !isGranted || missingIds.has(id));
  const set = settings.filter(([, value]) => value !== undefined).map(assignmentOf);
  const unset = settings.flatMap(([path, value]) => (value === undefined ? path : []));
  // The access rules must exist before a hostname or a grant makes the app reachable.
  const commands = [
    ...(set.length > 0 ? [["apps", "set", "--create", app, ...set]] : []),
    ...(unset.length > 0 ? [["apps", "unset", app, ...unset]] : []),
    ...hostnameCommands(app, hostnames),
    ...(isGranted ? [] : [["grants", "add", "--host", host, "--app", app]]),
  ];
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
  return {
    message:
      `the app ${app} ${isClosed ? "is closed, and " : ""}needs a change on a member:` +
      ` ${listed.join(", ")} (${canApprove ? `run patina grants approve ${host} there` : `patina status on ${host} prints the command`})`,
    command: canApprove
      ? null
      : commands.map((words) => `patina ${words.map(shellWord).join(" ")}`).join(" && "),
  };
}

/** Uses JSON for all but plain words, because the command gives a leading `@` and `null` a meaning. */
function assignmentOf([path, value]: readonly [string, unknown]): string {
  const [name, ...key] = path.split(".");
  if (key.length === 0 && typeof value === "string" && /^[\w.:-]+$/.test(value))
    return `${name}=${value}`;
  const json = JSON.stringify(key.length === 0 ? value : { [key.join(".")]: value });
  return `${name}=${visibleText(json)}`;
}

/** Omits `--replace`, so that the commands never take a hostname from another app. */
function hostnameCommands(app: string, hostnames: readonly WantedHostname[]): string[][] {
  const flagsOf = ({ id: _id, ...fields }: WantedHostname): string[] =>
    Object.entries({ app, ...fields }).flatMap(([name, value]) =>
      value === undefined ? [] : [`--${name}`, value],
    );
  return [...Map.groupBy(hostnames, (one) => flagsOf(one).join()).values()].map((group) => [
    "hostnames",
    "add",
    ...group.map(({ id }) => id),
    ...group.slice(0, 1).flatMap(flagsOf),
  ]);
}

const PARTS_MAX = 6;

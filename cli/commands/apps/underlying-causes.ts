/** Replaces the fix of a failing step if the operator has made a change that has not reached the edge. */
import { existsSync, statSync } from "node:fs";
import { replacedPath } from "#replica/database/database-files.ts";
import type { Step } from "#proxy/control/monitoring/diagnosis/steps.ts";
import type { UnappliedConfig } from "../monitor/unapplied-config.ts";

interface ExplainedHost {
  readonly host: string;
  readonly app: string | null;
  readonly excluded: readonly unknown[];
  readonly problems?: readonly { readonly message: string; readonly code?: string | undefined }[];
  /** The result of `recentReplacement`. */
  readonly replacedAt?: Date | null;
}

export function withUnderlyingCause(
  step: Step,
  route: ExplainedHost,
  unapplied: UnappliedConfig | null,
): Step {
  if (step.remedy === undefined) return step;
  const isMissing =
    step.step === "hostname" || (step.step === "route" && route.excluded.length === 0);
  const error = isMissing ? sourceErrorAbout(route) : undefined;
  if (error !== undefined) return { ...step, remedy: `Correct this error first. ${error}` };
  if (unapplied?.keys.some((key) => KEYS_BY_STEP[step.step].test(key)))
    return { ...step, remedy: `${unapplied.text}. If the problem remains: ${step.remedy}` };
  const gap = isMissing ? possibleGap(route) : null;
  return gap === null
    ? step
    : { ...step, remedy: `${gap}. If the problem remains: ${step.remedy}` };
}

/** Returns the time at which the database was replaced, for example by a restore, if that was within a day. */
export function recentReplacement(databasePath: string, nowMs: number): Date | null {
  const path = replacedPath(databasePath);
  if (!existsSync(path)) return null;
  const { ctime } = statSync(path);
  return Math.abs(nowMs - ctime.getTime()) < DAY_MS ? ctime : null;
}

/** Describes why this edge may lack an object that was published. */
function possibleGap({ problems = [], replacedAt }: ExplainedHost): string | null {
  if (problems.some(({ code }) => code === "edge-waiting"))
    return "This edge lacks the cluster's data, so first fix the WAITING line of `patina status`";
  if (problems.some(({ code }) => code === "edge-stale" || code === "edge-withdrawn"))
    return "This edge may lack recent changes, so first fix the STALE line of `patina status`";
  if (!replacedAt) return null;
  return `The database was replaced at ${replacedAt.toISOString()}. If you restored a backup, republish the changes that are newer than the backup`;
}

/** A rejected file publishes no hostname, so the app of an unknown hostname is guessed from its labels. */
function sourceErrorAbout({ host, app, problems = [] }: ExplainedHost): string | undefined {
  const hostname = host.replace(/(?<=.):\d*$/, "");
  const errors = problems
    .map(({ message }) => message)
    .filter((text) => /^The \S+ source on /.test(text));
  return [hostname, ...(app === null ? hostname.split(".").slice(0, -1) : [app])]
    .map((name) => errors.find((text) => subjectsOf(text).includes(name)))
    .find(Boolean);
}

/** Returns the names of the objects and files in a message, with and without a suffix such as `-1`. */
function subjectsOf(message: string): string[] {
  return [...message.matchAll(SUBJECT)].flatMap(([, object, file = ""]) => {
    const name = object ?? file;
    return [name, name.replace(/-\d+$/, "")];
  });
}

const DAY_MS = 86_400_000;
const SUBJECT =
  /(?<= )(?:app|hostname|machine|container)(?: |s\/)([\w.:-]*\w)|(?<=[ /])([\w.-]+)\.(?:(?:ya?ml|json|toml)\b|\w+(?= is ignored))/g;
/** The config keys that can change the result of each step. */
const KEYS_BY_STEP: Readonly<Record<Step["step"], RegExp>> = {
  dns: /^acme\.addresses/,
  listener: /^proxy\.(?:http|tls|trusted_proxies)\b/,
  hostname: /^sources\b/,
  certificate: /^(?:proxy\.tls|acme|certificates)\b/,
  redirect: /^proxy\.tls\b/,
  access: /^proxy\.(?:app_defaults|require_app_settings)\b/,
  route: /^(?:sources|routing)\b/,
  gateway: /^global\b/,
  relay: /^relay\b/,
  machine: /^proxy\.upstream_tls\b/,
  requests: /^proxy\.(?!tls\b)/,
};

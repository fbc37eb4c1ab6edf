/** Describes the changes that an approval is about to make, and what it leaves in place. */
import { shellWord } from "#base/text/shell-word.ts";
import { DEFAULT_SERVICE } from "#proxy/control/hosts/uplink/app-comparison.ts";
import { redactSetting } from "#proxy/filters/redacted-settings.ts";
import type { AppPlan } from "./app-plan.ts";
import type { Leftover } from "./plan-draft.ts";

/** Lists every write. Values are in JSON, so that none can pose as a line of its own. */
export function describePlan(plan: AppPlan, host: string): string[] {
  const { app, exists, changes, hostnames, needsGrant, deleted, adopted, released } = plan;
  const lineIf = (condition: boolean, line: string): string[] => (condition ? [line] : []);
  return [
    `app ${app}${exists ? "" : " (new)"}`,
    ...changes.map(({ name, before, after }) => {
      const was = before === undefined ? "" : ` (was ${valueText(name, before)})`;
      if (after === undefined) return `  unset     ${name}${was}`;
      return `  set       ${name} = ${valueText(name, after)}${was}`;
    }),
    ...hostnames.map(({ id, body, current }) => {
      const isChange = current?.id === id && current.app === app;
      const was = isChange ? ` (was${fieldsText(current) || " without options"})` : "";
      return `  hostname  ${id}${fieldsText(body)}${was}`;
    }),
    ...lineIf(needsGrant, `  grant     ${host} may serve this app`),
    ...lineIf(
      adopted.length > 0,
      `  adopt     ${host} may later change or remove ${adopted.join(", ")}`,
    ),
    ...lineIf(
      released.length > 0,
      `  release   only other hosts still ask for ${released.join(", ")}`,
    ),
    ...deleted.hostnames.map((id) => `  delete    the hostname ${id}`),
    ...lineIf(deleted.grant, `  delete    the grant that lets ${host} serve this app`),
    ...lineIf(deleted.app, "  delete    the app and its settings"),
    ...lineIf(plan.isRecorded && plan.record === null, "  delete    the record of its approval"),
  ];
}

/** Returns the host's problems that no approval solves, such as an invalid file, which keeps its previous definition. */
export function selectErrors(problems: readonly string[]): string[] {
  const errors = problems.filter((line) => !line.includes("run patina grants approve"));
  // The host sends such errors first, so a count that follows none stands for more pending approvals.
  return errors.every((line) => line.includes("more problems are not shown")) ? [] : errors;
}

/** Lists the requests that need `--override`, and their effect. */
export function describeConflicts(plan: AppPlan, host: string): string[] {
  const { app, conflicts, moves, hasGaps, isClosed } = plan;
  const author = hasGaps ? UNRECORDED : "the operator";
  const lines = conflicts.flatMap(({ name, before, after, weakened }) => [
    weakened.length > 0
      ? `conflict: ${app} keeps ${name}, because the change would weaken an access rule that ${author} has set`
      : `conflict: ${app} keeps ${name}, because ${author} has ${before === undefined ? "unset" : "set"} it`,
    `  the cluster has: ${valueText(name, before)}`,
    `  ${host} asks for: ${valueText(name, after)}`,
  ]);
  for (const { id, from, operatorRules } of moves.filter(({ isBlocked }) => isBlocked))
    lines.push(
      `conflict: ${id} stays with the app ${from.app}, because ${app} lacks the operator's ${operatorRules.join(", ")}`,
      `  give ${app} the same rules with patina apps set --create, or in its site on ${host}`,
    );
  if (isClosed)
    lines.push(
      `warning: ${app} stays closed, because ${host} asks for stricter access rules than the cluster keeps`,
      `  copy the cluster's rules to the app's definition on ${host}, or add --override`,
    );
  return lines;
}

/** Lists what stays although the host does not ask for it. */
export function describeKept(plan: AppPlan, host: string): string[] {
  const { app, kept } = plan;
  const lines = [...kept].map(([reason, names]) => `${app} keeps ${listOf(names)} (${reason})`);
  const leftovers = listLeftovers(plan, host).flatMap(([text, words]) => [
    `${app} keeps ${text}, which ${UNRECORDED} has added`,
    `  to remove: patina ${words.map(shellWord).join(" ")}`,
  ]);
  return [...lines, ...leftovers];
}

/** Returns a description of each group of leftovers, and the arguments of the command that removes it. */
function listLeftovers({ app, leftovers }: AppPlan, host: string): [string, string[]][] {
  const groups = Map.groupBy(leftovers, (one) =>
    one.kind === "field" ? JSON.stringify([one.text, one.kept]) : one.kind,
  );
  return [...groups.values()].map((group) => {
    const first = group[0] as Leftover;
    const names = group.map((one) => ("id" in one ? one.id : "name" in one ? one.name : ""));
    const shown = names.slice(0, KEPT_MAX);
    const counted = (noun: string) => `the ${noun}${names.length > 1 ? "s" : ""} ${listOf(names)}`;
    if (first.kind === "grant") return ["the grant", ["grants", "revoke", host, "--app", app]];
    if (first.kind === "setting") return [counted("setting"), ["apps", "unset", app, ...shown]];
    if (first.kind !== "field") return [counted("hostname"), ["hostnames", "rm", ...shown]];
    const flags = Object.entries({ app, ...first.kept }).flatMap(([name, value]) => [
      `--${name}`,
      value,
    ]);
    return [
      `${first.text} on ${listOf(names)}`,
      ["hostnames", "add", ...shown, ...flags, "--replace"],
    ];
  });
}

/** Returns a value without its secrets. `path` is the name of a setting, or of one entry of a map. */
function valueText(path: string, value: unknown): string {
  if (value === undefined) return "unset";
  const [name = ""] = path.split(".");
  return JSON.stringify(name === DEFAULT_SERVICE ? value : redactSetting(name, value));
}

function listOf(names: readonly string[]): string {
  const rest = names.length > KEPT_MAX ? ` and ${names.length - KEPT_MAX} more` : "";
  return `${names.slice(0, KEPT_MAX).join(", ")}${rest}`;
}

function fieldsText({ service, tcp, tls }: AppPlan["hostnames"][number]["body"]): string {
  const fields = Object.entries({ service, tcp, tls });
  return fields.map(([name, value]) => (value ? ` ${name}=${value}` : "")).join("");
}

const UNRECORDED = "the operator or an approval of 0.7";
/** An approval of 0.7 had at most this many hostnames. A SaaS can have many more. */
const KEPT_MAX = 1_000;

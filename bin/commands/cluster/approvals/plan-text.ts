/** Describes the changes that an approval is about to make, and what it leaves in place. */
import type { AppPlan } from "./app-plan.ts";

/** Lists every write. Values are complete and in JSON, so that none can pose as a line of its own. */
export function describePlan(plan: AppPlan, host: string): string[] {
  const { app, exists, changes, hostnames, needsGrant, deleted, adopted, released } = plan;
  const lineIf = (condition: boolean, line: string): string[] => (condition ? [line] : []);
  return [
    `app ${app}${exists ? "" : " (new)"}`,
    ...changes.map(({ name, before, after }) => {
      const was = before === undefined ? "" : ` (was ${JSON.stringify(before)})`;
      if (after === undefined) return `  unset     ${name}${was}`;
      return `  set       ${name} = ${JSON.stringify(after)}${was}`;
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

/** Lists the operator's values that stay, with the host's values. */
export function describeConflicts({ app, conflicts }: AppPlan, host: string): string[] {
  const textOf = (value: unknown): string =>
    value === undefined ? "unset" : JSON.stringify(value);
  return conflicts.flatMap(({ name, before, after }) => [
    `conflict: ${app} keeps ${name}, because no recorded approval has written its value`,
    `  the cluster has: ${textOf(before)}`,
    `  ${host} asks for: ${textOf(after)}`,
  ]);
}

/** Lists what stays although the host does not ask for it. */
export function describeKept({ app, kept }: AppPlan): string[] {
  return [...kept].map(([reason, names]) => {
    const rest = names.length > KEPT_MAX ? ` and ${names.length - KEPT_MAX} more` : "";
    return `${app} keeps ${names.slice(0, KEPT_MAX).join(", ")}${rest} (${reason})`;
  });
}

function fieldsText({ service, tcp, tls }: AppPlan["hostnames"][number]["body"]): string {
  const fields = Object.entries({ service, tcp, tls });
  return fields.map(([name, value]) => (value ? ` ${name}=${value}` : "")).join("");
}

/** An approval of 0.7 had at most this many hostnames. A SaaS can have many more. */
const KEPT_MAX = 1_000;

/** Describes the changes that `patina grants approve` is about to make, and warns about their risks. */
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { APP_SETTINGS } from "../../../proxy/filters/settings.ts";
import { type AppPlan, takenNames } from "./approval-plan.ts";

/** Lists every write. Values are complete and in JSON, so that none can pose as a line of its own. */
export function describePlan(plan: AppPlan, host: string): string[] {
  const { app, exists, settings, hostnames, needsGrant } = plan;
  return [
    `app ${app}${exists ? "" : " (new)"}`,
    ...settings.map(({ path, before, after }) => {
      const was = before === undefined ? "" : ` (was ${JSON.stringify(before)})`;
      if (after === undefined) return `  unset     ${path}${was}`;
      return `  set       ${path} = ${JSON.stringify(after)}${was}`;
    }),
    ...hostnames.map(({ id, body: { app: _app, ...fields } }) => {
      const options = Object.entries(fields).map(([name, one]) => (one ? ` ${name}=${one}` : ""));
      return `  hostname  ${id}${options.join("")}`;
    }),
    ...(needsGrant ? [`  grant     ${host} may serve this app`] : []),
  ];
}

/** `networks` are those of the host's grant. */
export function warningsOf(plan: AppPlan, host: string, networks: readonly string[]): string[] {
  const { app, stored, exists, settings, hostnames, needsGrant } = plan;
  const warnings: string[] = [];
  if (exists && needsGrant)
    warnings.push(`${app} is an existing app, and ${host} will receive its requests`);
  if (exists && settings.length + hostnames.length > 0) {
    const owner = stored?.node ? `, which ${stored.node} has published` : "";
    warnings.push(`this changes the existing app ${app}${owner}`);
  }
  for (const { path, before, after } of settings) {
    const isRule = APP_SETTINGS.isAccessRule(path) && path !== "routes";
    if ((isRule && before !== undefined) || (stored !== null && path.startsWith("auth_")))
      warnings.push(`${app} ${after === undefined ? "loses" : "changes"} the access rule ${path}`);
    for (const other of new Set(appsNamedIn(path, after)))
      if (other !== app)
        warnings.push(`edges will send requests of ${app} to the app ${other} (${path})`);
    if (path === "dns_group" && after !== undefined)
      warnings.push(`${app} can resolve the apps in the DNS group ${JSON.stringify(after)}`);
    if (path.startsWith("upstream_") && after !== undefined)
      warnings.push(`${path} changes which servers the edges accept or address for ${app}`);
  }
  for (const { id, current } of takenNames(plan)) {
    const through = current?.id === id ? "" : ` through ${current?.id}`;
    warnings.push(`${app} takes ${id} from the app ${current?.app}, which serves it${through}`);
  }
  for (const { id, body } of hostnames) {
    if (id.startsWith("*")) warnings.push(`${app} will receive every unclaimed name in ${id}`);
    if (isPortClaim(id)) warnings.push(`edges will accept TCP connections on ${id} for ${app}`);
    if (body.tls === "auto") warnings.push(`edges will connect to their ACME CA for ${id}`);
    if (body.tls === "internal")
      warnings.push(`the cluster's CA will sign a certificate for ${id}`);
  }
  if (needsGrant && networks.length > 0)
    warnings.push(
      `edges will connect to any address that ${host} chooses for ${app} in ${networks.join(", ")}`,
    );
  return warnings.map((line) => `warning: ${line}`);
}

/** Returns the apps to which a setting makes edges send checks or requests. */
function appsNamedIn(path: string, value: unknown): string[] {
  const objects = [value].flat().filter(isObject);
  const isRouting = path === "routes" || path === "split";
  const routed = isRouting ? objects.flatMap(({ to }) => to).filter(isObject) : [];
  const targets = path === "forward_auth" ? objects : routed;
  return targets.flatMap(({ app }) => (typeof app === "string" ? app : []));
}

/**
 * `patina grants approve`: shows what a restricted host's sources ask for, and applies it. The requests are
 * fetched only once, so the host cannot change them after they have been shown.
 */
import { isDeepStrictEqual } from "node:util";
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { AppRequest } from "../../../proxy/control/hosts/uplink/app-requests.ts";
import type { HostRequests } from "../../../proxy/control/hosts/uplink/member/request-fetcher.ts";
import { authAppOf } from "../../../proxy/control/sources/sites/auth-app.ts";
import { confirm } from "../../terminal/confirm.ts";
import { print, printJson, remark } from "../../terminal/output.ts";
import { callJson, type ObjectOptions, objectPath } from "../client/objects-client.ts";
import { apiTarget } from "../client/targets.ts";
import { type AppPlan, planApp, takenNames } from "./approval-plan.ts";
import { ClusterReader } from "./approval-state.ts";
import { describePlan, warningsOf } from "./approval-text.ts";
import { extendGrant, readGrants } from "./grants.ts";

interface ApproveOptions extends ObjectOptions {
  readonly app?: string;
  readonly yes?: boolean;
  readonly replace?: boolean;
}

/** The API adds the host's pool from its certificate. */
type Requests = HostRequests & { readonly pool: string | null };

export async function approve(host: string, options: ApproveOptions): Promise<void> {
  if (options.yes === true && options.app === undefined)
    throw new PatinaError("USAGE", "--yes needs --app, because the host could ask for any app");
  const requests = await fetchRequests(host, options);
  const planned = await planAll(host, requests, options);
  const { plans, problems, networks } = planned;
  if (problems.length > 0 && (options.app !== undefined || plans.length === 0))
    throw refusal(problems);
  remark(problems.map((line) => `skipped: ${line}`));
  if (plans.length > 0) {
    const lines = [
      `The restricted host ${host} asks for these changes:`,
      ...plans.flatMap((plan) => ["", ...describePlan(plan, host)]),
      "",
      ...plans.flatMap((plan) => warningsOf(plan, host, networks)),
    ];
    await confirm(lines.map((line) => visibleText(line)).join("\n"), options);
    if (options.yes === true && options.replace !== true && plans.flatMap(takenNames).length > 0)
      throw refusal(["add --replace to take hostnames from other apps without a confirmation"]);
    // The writes replace complete objects, which may have changed while the command was waiting.
    if (!isDeepStrictEqual(planned, await planAll(host, requests, options)))
      throw refusal(["these objects have changed in the cluster; run the command again"]);
    await apply(host, plans, options);
  }
  const approved = plans.map(({ app }) => app);
  if (options.json === true) printJson({ approved });
  else print(plans.length === 0 ? "Nothing to approve" : `Approved ${approved.join(", ")}`);
  if (requests.is_partial) remark(`${host} has further requests. ${PARTIAL}`);
}

async function fetchRequests(host: string, options: ApproveOptions): Promise<Requests> {
  const { app } = options;
  const query = app === undefined ? "" : `?app=${encodeURIComponent(app)}`;
  const path = `/v1/grants/hosts/${encodeURIComponent(host)}/requests${query}`;
  const requests = await callJson<Requests>(apiTarget(options), { method: "GET", path });
  // A file with an error keeps its previous definition, so the requests may lack the latest edit.
  const errors = requests.problems.filter((line) => !line.includes("run patina grants approve"));
  remark(errors.map((line) => visibleText(`from ${host}: ${line}`)));
  if (app === undefined) return requests;
  if (requests.is_partial) throw refusal([`the definition of ${app} is too large. ${PARTIAL}`]);
  // The host is not trusted to apply the filter.
  const named = requests.apps.find((one) => one.app === app);
  if (named === undefined)
    throw refusal([`the sources of ${host} do not define ${app}; run patina status on ${host}`]);
  const auth = named.set["forward_auth"];
  const isItsAuthApp = (one: AppRequest): boolean =>
    one.app === authAppOf(app) && isObject(auth) && auth["app"] === one.app;
  return { ...requests, apps: [...requests.apps.filter(isItsAuthApp), named] };
}

async function planAll(host: string, { apps, pool }: Requests, options: ApproveOptions) {
  const cluster = new ClusterReader(apiTarget(options), await readGrants(options), { host, pool });
  const plans: AppPlan[] = [];
  const problems: string[] = [];
  const appByHostname = new Map<string, string>();
  for (const request of apps) {
    const plan = await planApp(request, cluster);
    if (!plan.ok) {
      problems.push(`the request for ${request.app} is invalid: ${plan.error}`.slice(0, LINE_MAX));
      continue;
    }
    const { app, settings, hostnames, needsGrant } = plan.value;
    const repeated = hostnames.find(({ id }) => appByHostname.getOrInsert(id, app) !== app);
    if (repeated !== undefined)
      problems.push(`${app} and ${appByHostname.get(repeated.id)} both ask for ${repeated.id}`);
    else if (needsGrant || settings.length + hostnames.length > 0) plans.push(plan.value);
  }
  return { plans, problems, networks: cluster.networks };
}

/** Writes the access rules before a grant or a hostname makes an app reachable. */
async function apply(host: string, plans: AppPlan[], options: ApproveOptions): Promise<void> {
  const put = async (kind: string, id: string, body: object): Promise<void> => {
    // Another member may have approved the previous definition.
    const call = { method: "PUT", path: `${objectPath(kind, id)}?take_over=true`, body } as const;
    const { warnings } = await callJson<{ warnings: string[] }>(apiTarget(options), call);
    // The app's rules are written before the hostnames that they mention.
    if (kind === "hostnames") remark(warnings.map((line) => `${id}: ${line}`));
  };
  for (const { app, settings, body } of plans)
    if (settings.length > 0) await put("apps", app, body);
  const added = plans.flatMap(({ app, needsGrant }) => (needsGrant ? app : []));
  if (added.length > 0) await extendGrant({ kind: "host", name: host }, added, options);
  for (const { id, body } of plans.flatMap(({ hostnames }) => hostnames))
    await put("hostnames", id, body);
}

function refusal(reasons: readonly string[]): PatinaError {
  return new PatinaError("USAGE", visibleText(`nothing was changed: ${reasons.join("; ")}`));
}

const PARTIAL =
  "One run covers 100 apps, 1,000 hostnames and 128 KiB. Set larger values with patina apps set";
const LINE_MAX = 400;

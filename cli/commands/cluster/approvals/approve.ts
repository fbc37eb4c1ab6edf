/**
 * `patina grants approve` shows what a restricted host's sources ask for, and applies it. The requests are fetched
 * only once, so the host cannot change them after they have been shown. `patina grants revoke` undoes an approval.
 */
import { isDeepStrictEqual } from "node:util";
import type { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { usageError } from "../../../errors.ts";
import { type AppRequest, namesOf } from "#proxy/control/hosts/uplink/app-requests.ts";
import type { RequestsResponse } from "#proxy/control/hosts/uplink/member/request-fetcher.ts";
import { authAppOf } from "#proxy/control/apps/objects/auth-app.ts";
import { ask, confirm } from "../../../terminal/confirm.ts";
import { print, printJson, remark } from "../../../terminal/output.ts";
import { callJson, type ObjectOptions, objectPath } from "../../client/objects-client.ts";
import { apiTarget } from "../../client/targets.ts";
import { extendGrant, readGrants, reduceGrant } from "../grants.ts";
import type { AppPlan } from "./app-plan.ts";
import { ClusterReader } from "./app-state.ts";
import { type HostPlan, type HostPlanOptions, planHost } from "./host-plan.ts";
import { describeConflicts, describeKept, describePlan, selectErrors } from "./plan-text.ts";
import { describeWarnings } from "./plan-warnings.ts";
import { listWrites, type Write } from "./plan-writes.ts";

interface ApproveOptions extends ObjectOptions {
  readonly app?: string;
  readonly yes?: boolean;
  readonly replace?: boolean;
  readonly prune?: boolean;
  readonly override?: boolean;
}

/** The plans of one run, with the text that the operator confirms. */
interface Proposal extends HostPlan {
  /** The plans that have writes. */
  readonly pending: readonly AppPlan[];
  readonly lines: readonly string[];
  readonly warnings: readonly string[];
  /** Applies the plans. Throws `USAGE` if the cluster has changed since they were made. */
  apply(): Promise<void>;
}

export async function approve(host: string, options: ApproveOptions): Promise<void> {
  const { app, yes, prune, override } = options;
  if (yes === true && app === undefined)
    throw usageError("--yes needs --app, because the host could ask for any app");
  const requests = await fetchRequests(host, options);
  const proposal = await propose(host, requests, prune === true ? "prune" : "none", options);
  const { plans, pending, problems } = proposal;
  if (problems.length > 0 && (app !== undefined || pending.length === 0)) throw refusal(problems);
  if (app !== undefined && !plans.some((one) => one.app === app && isKnown(one)))
    throw refusal([`the sources of ${host} do not define ${app}; run patina status on ${host}`]);
  remark(problems.map((line) => `skipped: ${line}`));
  const conflicting = override === true ? [] : plans;
  remark(conflicting.flatMap((plan) => describeConflicts(plan, host)));
  if (pending.length > 0) {
    const title = `The restricted host ${host} asks for these changes:`;
    await confirm(textOf(title, proposal), options);
    if (yes === true && options.replace !== true && pending.some(({ moves }) => moves.length > 0))
      throw refusal(["add --replace to take hostnames from other apps without a confirmation"]);
    await proposal.apply();
  }
  const unused = prune === true ? proposal : await propose(host, requests, "prune", options);
  remark(unused.plans.flatMap((plan) => describeKept(plan, host)));
  if (unused.gaps !== null) remark(`no app is deleted: ${unused.gaps}`);
  const isPruned = prune === true || (await offerDeletions(host, unused, options));
  printResult(options, {
    approved: pending.flatMap((plan) => (plan.isDefined ? plan.app : [])),
    conflicts: conflicting.flatMap((plan) => [
      ...plan.conflicts.map(({ name }) => ({ app: plan.app, name })),
      ...plan.moves.flatMap(({ id, isBlocked }) => (isBlocked ? { app: plan.app, name: id } : [])),
    ]),
    deleted: isPruned ? listDeletions(unused) : [],
    unused: isPruned ? [] : listDeletions(unused),
  });
  if (requests.is_partial) remark(`${host} has further requests. ${PARTIAL}`);
}

/** Needs nothing from the host, which may be offline, removed or hostile. */
export async function revoke(
  host: string,
  options: ApproveOptions & { app: string },
): Promise<void> {
  const proposal = await propose(host, NO_REQUESTS, "revoke", options);
  if (proposal.problems.length > 0) throw refusal(proposal.problems);
  remark(proposal.plans.flatMap((plan) => describeKept(plan, host)));
  if (proposal.pending.length === 0)
    throw refusal([
      `${host} has no grant of its own for ${options.app}, and nothing else can be removed`,
    ]);
  await confirm(
    textOf(`Revoking the approval for ${host} makes these changes:`, proposal),
    options,
  );
  await proposal.apply();
  if (options.json === true) printJson({ deleted: listDeletions(proposal) });
  else print(`Revoked ${proposal.pending.map(({ app }) => app).join(", ")}`);
}

async function fetchRequests(host: string, options: ApproveOptions): Promise<RequestsResponse> {
  const { app } = options;
  const query = app === undefined ? "" : `?app=${encodeURIComponent(app)}`;
  const path = `/v1/grants/hosts/${encodeURIComponent(host)}/requests${query}`;
  const requests = await callJson<RequestsResponse>(apiTarget(options), { method: "GET", path });
  remark(selectErrors(requests.problems).map((line) => visibleText(`from ${host}: ${line}`)));
  if (app === undefined) return requests;
  if (requests.is_partial) throw refusal([`the definition of ${app} is too large. ${PARTIAL}`]);
  // The host is not trusted to apply the filter.
  const named = requests.apps.filter((one) => one.app === app);
  const auth = named[0]?.set["forward_auth"];
  const isItsAuthApp = (one: AppRequest): boolean =>
    one.app === authAppOf(app) && isObject(auth) && auth["app"] === one.app;
  const apps = [...requests.apps.filter(isItsAuthApp), ...named];
  const omitted = requests.apps.filter((one) => !apps.includes(one)).map(namesOf);
  return { ...requests, apps, reserved: requests.reserved && [...requests.reserved, ...omitted] };
}

async function propose(
  host: string,
  requests: RequestsResponse,
  deletion: HostPlanOptions["deletion"],
  options: ApproveOptions,
): Promise<Proposal> {
  const { pool, app_defaults: defaults, reserved_domains: reservedDomains } = requests;
  const shouldOverride = options.override === true;
  const read = async () => {
    const cluster = new ClusterReader(apiTarget(options), await readGrants(options));
    const planOptions = { host, pool, defaults, deletion, shouldOverride, only: options.app };
    const planned = await planHost(cluster, requests, planOptions);
    const pending = planned.plans.filter(({ hasWrites }) => hasWrites);
    const context = { host, grant: cluster.grantOf(host), reservedDomains, shouldOverride };
    return { ...planned, pending, warnings: describeWarnings(pending, context) };
  };
  const shown = await read();
  return {
    ...shown,
    lines: shown.pending.flatMap((plan) => ["", ...describePlan(plan, host)]),
    async apply() {
      // The writes replace complete objects, which may have changed while the command was waiting.
      if (!isDeepStrictEqual(shown, await read()))
        throw refusal(["these objects have changed in the cluster; run the command again"]);
      for (const write of listWrites(shown.pending)) await send(write, host, options);
    },
  };
}

/** Returns false for an app that has only a grant, as it does until a new host has read its files. */
function isKnown({ isDefined, isRecorded, exists, kept, leftovers }: AppPlan): boolean {
  return isDefined || isRecorded || (exists && kept.size + leftovers.length > 0);
}

/** Lists the unused objects, and deletes them if the operator agrees at a terminal. Returns true if so. */
async function offerDeletions(
  host: string,
  unused: Proposal,
  options: ApproveOptions,
): Promise<boolean> {
  if (unused.pending.length === 0) return false;
  remark(
    textOf(`${host} no longer asks for these objects, which --prune deletes:`, unused).split("\n"),
  );
  if (options.yes === true || !process.stdin.isTTY || !(await ask("delete them?"))) return false;
  await unused.apply();
  return true;
}

async function send(write: Write, host: string, options: ApproveOptions): Promise<void> {
  const key = { kind: "host", name: host } as const;
  const put = (path: string, body: object | null) =>
    callJson<{ warnings?: string[] }>(
      apiTarget(options),
      body === null ? { method: "DELETE", path } : { method: "PUT", path, body },
    );
  switch (write.kind) {
    case "grant":
      return void (await extendGrant(key, write.apps, options));
    case "revocation":
      return await reduceGrant(key, write.apps, options);
    case "record": {
      const path = `/v1/grants/hosts/${encodeURIComponent(host)}/approvals/${encodeURIComponent(write.app)}`;
      return void (await put(path, write.record));
    }
    case "apps":
    case "hostnames": {
      const { kind, id, body } = write;
      // Another member may have approved the previous definition.
      const { warnings = [] } = await put(`${objectPath(kind, id)}?take_over=true`, body);
      // The app's rules are written before the hostnames that they mention.
      if (kind === "hostnames") remark(warnings.map((line) => `${id}: ${line}`));
    }
  }
}

function listDeletions({ pending }: Proposal): Deletion[] {
  return pending.flatMap(({ app, deleted }) => [
    ...deleted.hostnames.map((id) => ({ kind: "hostname", id })),
    ...(["grant", "app"] as const).flatMap((kind) => (deleted[kind] ? { kind, id: app } : [])),
  ]);
}

type Deletion = Readonly<Record<"kind" | "id", string>>;

function printResult(
  { json }: ApproveOptions,
  result: {
    readonly approved: readonly string[];
    readonly conflicts: readonly Readonly<Record<"app" | "name", string>>[];
    readonly deleted: readonly Deletion[];
    readonly unused: readonly Deletion[];
  },
): void {
  if (json === true) return printJson(result);
  const { approved, conflicts, deleted, unused } = result;
  const lines = approved.length > 0 ? [`Approved ${approved.join(", ")}`] : [];
  if (deleted.length > 0) lines.push(`Deleted unused objects: ${deleted.length}`);
  if (unused.length > 0)
    lines.push(`Unused objects that remain: ${unused.length}. Add --prune to delete them.`);
  const names = conflicts.map(({ app, name }) => `${name} in ${app}`).join(", ");
  if (names !== "") lines.push(`Not applied: ${names}. Add --override to apply these too.`);
  print(lines.length > 0 ? lines : "Nothing to approve");
}

function textOf(title: string, { lines, warnings }: Proposal): string {
  return [title, ...lines, "", ...warnings].map((line) => visibleText(line)).join("\n");
}

function refusal(reasons: readonly string[]): PatinaError {
  return usageError(visibleText(`nothing was changed: ${reasons.join("; ")}`));
}

const NO_REQUESTS: RequestsResponse = {
  apps: [],
  reserved: [],
  is_partial: false,
  problems: [],
  pool: null,
  reserved_domains: [],
  app_defaults: {},
};
const PARTIAL =
  "One run covers 100 apps, 1,000 hostnames and 128 KiB. Set larger values with patina apps set";

/** Reads the state of each app that an approval concerns, and collects their plans. */
import type { AppRequests } from "../../../../proxy/control/hosts/uplink/app-requests.ts";
import { authAppOf } from "../../../../proxy/control/sources/sites/auth-app.ts";
import { type AppPlan, planApp } from "./app-plan.ts";
import type { ClusterReader } from "./app-state.ts";
import { type Definition, readDefinition } from "./definition.ts";
import { describeGaps, type PlanOptions } from "./plan-draft.ts";
import { appsNamedIn } from "./plan-warnings.ts";

export interface HostPlanOptions extends Omit<PlanOptions, "reserved" | "isReferenced"> {
  /** Selects one app and its auth app. */
  readonly only: string | undefined;
}

export interface HostPlan {
  /** The plans of the defined apps, and then those of the removed ones. */
  readonly plans: AppPlan[];
  /** The reasons why requests are skipped. */
  readonly problems: string[];
  /** The reason why apps that are missing from the requests stay, or null. */
  readonly gaps: string | null;
}

type Reader = Pick<ClusterReader, "readApp" | "listApps">;

export async function planHost(
  cluster: Reader,
  { apps, reserved }: Pick<AppRequests, "apps" | "reserved">,
  options: HostPlanOptions,
): Promise<HostPlan> {
  const { host, only } = options;
  const plans: AppPlan[] = [];
  const problems: string[] = [];
  const reject = (app: string, reason: string) =>
    problems.push(`the request for ${app} is invalid: ${reason}`.slice(0, LINE_MAX));
  const hostnames = new Set([
    ...(reserved ?? []).flatMap((one) => one.hostnames),
    ...apps.flatMap((one) => one.hostnames.map(({ id }) => id)),
  ]);
  const appByHostname = new Map<string, string>();
  const referenced = new Set<string>();

  const add = async (app: string, definition: Definition | null): Promise<void> => {
    const state = await cluster.readApp(app, definition?.hostnames.keys() ?? []);
    // A hostname that moves to another app does not keep a removed app in use.
    const staying = [...state.hostnames].filter(([id]) => definition || !appByHostname.has(id));
    const settings = new Set(reserved?.flatMap((one) => (one.app === app ? one.settings : [])));
    const plan = planApp({ ...state, hostnames: new Map(staying) }, definition, {
      ...options,
      reserved: reserved && { settings, hostnames },
      isReferenced: referenced.has(app),
    });
    const { settings: next = {} } = (plan.ok ? plan.value.body : state.stored) ?? {};
    for (const other of Object.entries(next).flatMap((entry) => appsNamedIn(...entry)))
      referenced.add(other);
    if (!plan.ok) return void reject(app, plan.error);
    const ids = [...(definition?.hostnames.keys() ?? [])];
    const repeated = ids.find((id) => appByHostname.has(id));
    if (repeated !== undefined)
      return void problems.push(
        `${app} and ${appByHostname.get(repeated)} both ask for ${repeated}`,
      );
    for (const id of ids) appByHostname.set(id, app);
    plans.push(plan.value);
  };

  for (const request of apps) {
    const definition = readDefinition(request);
    if (definition.ok) await add(request.app, definition.value);
    else reject(request.app, definition.error);
  }
  const used = new Set([...apps, ...(reserved ?? [])].map(({ app }) => app));
  const isRemoved = (app: string): boolean =>
    !used.has(app) && (only === undefined || app === only || app === authAppOf(only));
  const { recorded, granted } = await cluster.listApps(host);
  if (reserved === null)
    return { plans, problems, gaps: recorded.some(isRemoved) ? describeGaps(host) : null };
  // A site precedes its auth app, which must stay if the site does.
  for (const app of [...new Set([...recorded, ...granted])].filter(isRemoved).toSorted())
    await add(app, null);
  return { plans, problems, gaps: null };
}

const LINE_MAX = 400;

/** Reads the state of each app that an approval concerns, and collects their plans. */
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { AppRequests } from "#proxy/control/hosts/uplink/app-requests.ts";
import { authAppOf } from "#proxy/control/apps/objects/auth-app.ts";
import { type AppPlan, planApp } from "./app-plan.ts";
import type { ClusterReader } from "./app-state.ts";
import { type Definition, readDefinition } from "./definition.ts";
import { describeGap, type PlanOptions } from "./plan-draft.ts";
import { appsNamedIn } from "./plan-warnings.ts";

export interface HostPlanOptions extends Omit<PlanOptions, "reserved" | "gap" | "referrer"> {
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

type Reader = Pick<ClusterReader, "readApp" | "listApps" | "listAllApps">;

export async function planHost(
  cluster: Reader,
  { apps, reserved, gap }: Omit<AppRequests, "is_partial">,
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
  // The settings of each app that can name another, as they will be after the plans so far.
  const settingsByApp = new Map<string, AppSettings>();

  const add = async (app: string, definition: Definition | null): Promise<void> => {
    const state = await cluster.readApp(app, definition?.hostnames.keys() ?? []);
    // A hostname that moves to another app does not keep a removed app in use.
    const staying = [...state.hostnames].filter(([id]) => definition || !appByHostname.has(id));
    const settings = new Set(reserved?.flatMap((one) => (one.app === app ? one.settings : [])));
    const plan = planApp({ ...state, hostnames: new Map(staying) }, definition, {
      ...options,
      reserved: reserved && { settings, hostnames },
      gap,
      referrer: definition ? undefined : findReferrer(app, settingsByApp),
    });
    if (!plan.ok) return void reject(app, plan.error);
    const blocked = new Set(plan.value.moves.flatMap(({ id, isBlocked }) => (isBlocked ? id : [])));
    const ids = [...(definition?.hostnames.keys() ?? [])].filter((id) => !blocked.has(id));
    const repeated = ids.find((id) => appByHostname.has(id));
    if (repeated !== undefined)
      return void problems.push(
        `${app} and ${appByHostname.get(repeated)} both ask for ${repeated}`,
      );
    for (const id of ids) appByHostname.set(id, app);
    settingsByApp.set(app, plan.value.body.settings);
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
    return { plans, problems, gaps: recorded.some(isRemoved) ? describeGap(host, gap) : null };
  const removed = [...new Set([...recorded, ...granted])].filter(isRemoved);
  if (removed.length > 0 && options.deletion === "prune")
    for (const { id, settings } of await cluster.listAllApps())
      settingsByApp.getOrInsert(id, { ...options.defaults, ...settings });
  // A site precedes its auth app, which must stay if the site does.
  for (const app of removed.toSorted()) await add(app, null);
  return { plans, problems, gaps: null };
}

function findReferrer(
  app: string,
  settingsByApp: ReadonlyMap<string, AppSettings>,
): string | undefined {
  const namesApp = (settings: AppSettings): boolean =>
    Object.entries(settings).some((entry) => appsNamedIn(...entry).includes(app));
  return settingsByApp.entries().find(([id, settings]) => id !== app && namesApp(settings))?.[0];
}

const LINE_MAX = 400;

/** Plans the handovers from the machines that `patina apply` replaces, in the same order as for a watched directory. */
import { PatinaError } from "#base/errors.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import type { AppHandover } from "#proxy/control/deploys/handover-route.ts";
import { isStarting } from "#proxy/control/deploys/machine-health.ts";
import type { DeployRequest } from "#proxy/control/deploys/operations.ts";
import {
  type ChangeOrder,
  changesOnlyHosts,
  orderOf,
} from "#proxy/control/sources/machine-retirement.ts";
import { compareProtection } from "#proxy/filters/protection-changes.ts";
import type { ApiOptions } from "../../client/api-client.ts";
import { callJson, listObjects, nodeQuery, objectPath } from "../../client/objects-client.ts";
import { hasClusterToken } from "../../client/targets.ts";
import { inBatches } from "./batches.ts";
import type { Declared } from "./declared-object.ts";
import type { Ownership } from "./ownership.ts";
import { documentOf } from "./site-hosts.ts";
import type { Printed, PrintedMachine, StoredObjects } from "./stored-objects.ts";

/** An app that now has other backends on one host. Its services there succeed or fail together. */
export interface Handover {
  readonly app: string;
  /** The API with the host's name, if the token can choose one. */
  readonly api: ApiOptions;
  /** The host's machines to delete. It omits those of a source or of another set. */
  readonly old: readonly string[];
  /** The other replaced machines, such as those on a host that the site has left. */
  readonly retired: readonly string[];
  /** The declared machines of each changed service. */
  readonly next: readonly (readonly Declared[])[];
  /** The machines among `next` that have never been in service. */
  readonly added: readonly Declared[];
  /** The hostnames that lead to another app's backends until the new machines serve. */
  readonly moving: readonly Move[];
  /** The host's machines of the apps from which the site takes hostnames. */
  readonly former: readonly string[];
  /** Those of `former` that the deploy is expected to drain and delete. */
  readonly drained: readonly string[];
  readonly order: ChangeOrder;
  /** The machines that must be healthy before anything is written, because the change may not be reversible. */
  readonly probed: readonly Declared[];
  /** The declared settings that probes need. */
  readonly upstream: NonNullable<DeployRequest["probe"]>;
}

interface Move {
  readonly hostname: Declared;
  /** The stored hostname, as the API returns it. */
  readonly before: Printed & { readonly app: string };
  readonly isStricter: boolean;
  readonly isWeaker: boolean;
}

interface Input {
  readonly objects: readonly Declared[];
  /** The pruned objects and the dropped backends. */
  readonly removed: readonly SetObject[];
  readonly stored: StoredObjects;
  readonly ownership: Ownership;
}

/** The declared objects of one app. */
interface AppInput {
  readonly app: string;
  readonly row: Declared | undefined;
  readonly machines: readonly Declared[];
  readonly hostnames: readonly Declared[];
  readonly pruned: readonly PrintedMachine[];
}

interface Context {
  readonly api: ApiOptions;
  readonly stored: StoredObjects;
  readonly ownership: Ownership;
  /** The declared objects by ID. */
  readonly machines: ReadonlyMap<string, Declared>;
  readonly hostnames: ReadonlyMap<string, Declared>;
}

/** Returns the handovers of each app next to each other. */
export async function planHandovers(
  { objects, removed, stored, ownership }: Input,
  api: ApiOptions,
): Promise<Handover[]> {
  const { machines = [], hostnames = [] } = Object.groupBy(objects, ({ kind }) => kind);
  const left = hostnames.flatMap((one) => (isMoved(one) ? (one.stored?.app ?? []) : []));
  await stored.loadBackends(left);
  await stored.load(left.map((id) => ({ kind: "apps", id })));
  const prunedByApp = Map.groupBy(
    removed.flatMap(
      (one) => (one.kind === "machines" && stored.get(one)) || [],
    ) as PrintedMachine[],
    ({ app }) => app,
  );
  const byId = (some: readonly Declared[]) => new Map(some.map((one) => [one.id, one]));
  const context = { api, stored, ownership, machines: byId(machines), hostnames: byId(hostnames) };
  const inputs = [...Map.groupBy(objects, ({ id, wanted }) => wanted.app ?? id)].map(
    ([app, own]): AppInput => {
      const parts = Object.groupBy(own, ({ kind }) => kind);
      const replaced = prunedByApp.get(app) ?? [];
      // Other machines than the backends of sites replace only what is pruned.
      const isSuccessor = (one: Declared): boolean =>
        one.site !== undefined || (replaced.length > 0 && documentOf(one).state === "started");
      return {
        app,
        row: parts.apps?.[0],
        machines: parts.machines?.filter(isSuccessor) ?? [],
        hostnames: parts.hostnames ?? [],
        pruned: replaced,
      };
    },
  );
  return (await inBatches(inputs, (input) => planApp(input, context))).flat();
}

/** Compares two versions of an app, in the form in which the API returns them. */
export function comparePrinted(appId: string, ...printed: [stored: Printed, wanted: Printed]) {
  const [before, after] = printed.map(({ settings }) => JSON.stringify(settings));
  const change = compareProtection(before, after, { appId });
  return { ...change, order: orderOf(change, changesOnlyHosts(before, after)) };
}

async function planApp(input: AppInput, context: Context): Promise<Handover[]> {
  const { app, machines, pruned } = input;
  const fallback = pruned[0]?.node;
  const byHost = Map.groupBy(machines, (one) => one.stored?.node ?? one.host ?? fallback);
  const unused = context.stored.backendsOf(app).filter((one) => isUnused(one, context));
  const unusedByHost = Map.groupBy(unused, ({ node }) => node);
  const hosts = [...byHost].flatMap(([host, declared]) => {
    const onHost = unusedByHost.get(host ?? "") ?? [];
    const sites = declared.filter(({ site }) => site !== undefined);
    return host === undefined ? [] : { host, declared, old: sharingService(onHost, sites) };
  });
  const replaced = new Set(hosts.flatMap(({ old }) => old.map(({ id }) => id)));
  const retired = sharingService(pruned, machines).filter(({ id }) => !replaced.has(id));
  const handovers: Handover[] = [];
  for (const part of hosts) {
    const handover = await planHost({ ...input, ...part, retired }, context);
    if (handover !== null) handovers.push(handover);
  }
  // The retired machines serve until all hosts have their new ones.
  return handovers.map((one, at) => (at < handovers.length - 1 ? { ...one, retired: [] } : one));
}

interface HostInput extends AppInput {
  readonly host: string;
  readonly declared: readonly Declared[];
  readonly old: readonly PrintedMachine[];
  readonly retired: readonly PrintedMachine[];
}

async function planHost(input: HostInput, context: Context): Promise<Handover | null> {
  const { app, row, host, declared, retired } = input;
  const api = hasClusterToken(context.api) ? { ...context.api, node: host } : context.api;
  const ofSources = input.old.length > 0 ? await listSourceMachines(api, app) : new Set<string>();
  const old = input.old.filter(({ id }) => !ofSources.has(id));
  const moved = declared.some(isFresh) ? findMoves(input, context) : [];
  const services = new Set([...old, ...retired].flatMap(servicesOf));
  const changed = declared.filter(
    ({ wanted }) => moved.length > 0 || servicesOf(wanted).some((name) => services.has(name)),
  );
  if (changed.length === 0) return null;
  const next = [...Map.groupBy(changed, ({ wanted }) => servicesOf(wanted)[0]).values()];
  const moving = moved.filter(({ isStricter }) => !isStricter);
  const order = chooseOrder(input, next, context);
  const owner = row?.stored?.node;
  // A host with dry runs reports this itself.
  if (order === "evict" && old.length > 0 && owner !== host && !context.stored.hasDryRuns)
    throw new PatinaError(
      "API_REFUSED",
      `the app ${app} belongs to ${owner}, so apply the file there first; nothing was written`,
    );
  const { upstream_host, upstream_tls } = (row?.wanted ?? appOf(app, context))?.settings ?? {};
  const former = [...new Set(moved.map(({ before }) => before.app))].flatMap((from) =>
    backendsOn(host, from, context).filter((one) => isUnused(one, context)),
  );
  return {
    app,
    api,
    old: old.map(({ id }) => id),
    retired: retired.map(({ id }) => id),
    next,
    // If nothing else serves in the meantime, a failure must not remove the new machines.
    added: old.length + retired.length + moving.length > 0 ? changed.filter(isFresh) : [],
    moving,
    former: former.map(({ id }) => id),
    drained: await findDrained(former, { moved, changed }, context),
    order,
    probed: (order === "normal" && moved.length === 0 ? [] : next).flatMap((machines) =>
      machines.some(isFresh) ? machines.filter(isFresh) : machines,
    ),
    upstream: { upstream_host, upstream_tls },
  };
}

/** At an app token's quota, the old machines leave first if each service has another that keeps serving. */
function chooseOrder(
  { app, row, machines }: AppInput,
  next: Handover["next"],
  { stored }: Context,
): ChangeOrder {
  const created = machines.filter((one) => one.stored === null);
  const isOverQuota =
    created.length > 0 &&
    stored.backendsOf(app).length + created.length > (stored.grant?.machines_max ?? Infinity);
  if (isOverQuota && next.every((service) => !service.every(isFresh))) return "evict";
  return row?.stored ? comparePrinted(app, row.stored, row.wanted).order : "normal";
}

/** Returns the hostnames that leave an app with backends on the host, as after a change of a site's first hostname. */
function findMoves({ app, row, host, hostnames }: HostInput, context: Context): Move[] {
  const byFormerApp = Map.groupBy(hostnames.filter(isMoved), ({ stored }) => stored?.app ?? "");
  return [...byFormerApp].flatMap(([from, moved]) => {
    if (backendsOn(host, from, context).length === 0) return [];
    const stored = appOf(from, context);
    const change = row && stored ? comparePrinted(app, stored, row.wanted) : null;
    return moved.map((hostname) => ({
      hostname,
      before: hostname.stored as Move["before"],
      isStricter: (change?.tightened.length ?? 0) > 0,
      isWeaker: (change?.weakened.length ?? 0) > 0,
    }));
  });
}

/** Returns the former machines that have a successor at another address, and whose app loses all its hostnames. */
async function findDrained(
  former: readonly PrintedMachine[],
  { moved, changed }: { moved: readonly Move[]; changed: readonly Declared[] },
  { api, hostnames }: Context,
): Promise<string[]> {
  const addresses = new Set(changed.map(({ wanted }) => wanted.services?.[0]?.address));
  const replaced = sharingService(former, changed).filter(
    ({ services }) => !addresses.has(services[0]?.address),
  );
  const drained: string[] = [];
  for (const [app, machines] of Map.groupBy(replaced, (one) => one.app)) {
    if (moved.some(({ before, isWeaker }) => before.app === app && isWeaker)) continue;
    const own = await listObjects<Printed>(api, "hostnames", { app });
    if (own.every(({ id }) => (hostnames.get(id)?.wanted.app ?? app) !== app))
      drained.push(...machines.map(({ id }) => id));
  }
  return drained;
}

function sharingService(machines: readonly PrintedMachine[], declared: readonly Declared[]) {
  const services = new Set(declared.flatMap(({ wanted }) => servicesOf(wanted)));
  return machines.filter((one) => servicesOf(one).some((name) => services.has(name)));
}

function servicesOf({ services = [] }: Printed): string[] {
  return services.map(({ name }) => name);
}

function backendsOn(host: string, app: string, { stored }: Context): PrintedMachine[] {
  return stored.backendsOf(app).filter(({ node }) => node === host);
}

/** Returns whether neither these files, nor another set or a source, have a machine. */
function isUnused({ id }: PrintedMachine, { machines, ownership }: Context): boolean {
  return !machines.has(id) && ownership.otherHolderOf({ kind: "machines", id }) === undefined;
}

function appOf(id: string, { stored }: Context): Printed | null {
  return stored.get({ kind: "apps", id });
}

/** Returns whether a machine has never been in service. */
function isFresh({ stored }: Declared): boolean {
  return stored === null || isStarting(stored as PrintedMachine);
}

function isMoved({ stored, wanted }: Declared): boolean {
  return stored !== null && stored.app !== wanted.app;
}

async function listSourceMachines(api: ApiOptions, app: string): Promise<Set<string>> {
  const path = `${objectPath("apps", app)}/handover${nodeQuery(api)}`;
  const { machines } = await callJson<AppHandover>(api, { method: "GET", path });
  return new Set(machines.map(({ id }) => id));
}

/**
 * Matches the backends of the sites that `patina apply` publishes with the host's existing machines, and plans
 * their handover in the same order as for a watched directory.
 */
import { PatinaError } from "#base/errors.ts";
import { visibleText } from "#base/text/visible-text.ts";
import { settingsOf } from "#proxy/control/apps/objects/documents/service-use.ts";
import type { DeployEvent, DeployRequest } from "#proxy/control/deploys/operations.ts";
import { printDeclaration } from "#proxy/control/sources/declaration.ts";
import type { FileObject } from "#proxy/control/sources/files/document-file.ts";
import type { AppHandover } from "#proxy/control/deploys/handover-route.ts";
import { isStarting } from "#proxy/control/deploys/machine-health.ts";
import {
  type ChangeOrder,
  changesOnlyHosts,
  orderOf,
} from "#proxy/control/sources/machine-retirement.ts";
import {
  type Backend,
  findPublishedIds,
  isSiteMachine,
  serviceOf,
  withMachineId,
} from "#proxy/control/sources/sites/site-machines.ts";
import { compareProtection } from "#proxy/filters/protection-changes.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import type {
  AppDocument,
  HostnameDocument,
  MachineDocument,
} from "#replica/store/write/objects.ts";
import { remark } from "../../terminal/output.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import { callJson, listObjects, nodeQuery, objectPath } from "../client/objects-client.ts";
import { hasClusterToken } from "../client/targets.ts";
import { requestDeploy } from "./deploy.ts";

export interface AppliedSites {
  readonly objects: readonly FileObject[];
  readonly handovers: readonly Handover[];
}

/** An app that now has other backends. Its services succeed or fail together. */
export interface Handover {
  readonly app: string;
  /** The machines to delete. It omits those that a source hands over itself. */
  readonly old: readonly string[];
  /** The declared machines of each changed service. */
  readonly next: readonly (readonly string[])[];
  /** The machines among `next` that have never been in service. */
  readonly added: readonly FileObject[];
  /** The hostnames that lead to another app's backends until the new machines serve. */
  readonly moving: readonly Move[];
  /** This host's machines of the apps from which the site takes hostnames. */
  readonly former: readonly string[];
  readonly order: ChangeOrder;
  /** The machines that must be healthy before anything is written, because the change may not be reversible. */
  readonly probed: readonly FileObject[];
  /** The declared settings that those probes need. */
  readonly upstream: NonNullable<DeployRequest["probe"]>;
}

interface Move {
  readonly hostname: FileObject;
  /** The stored hostname, as the API returns it. */
  readonly before: { readonly id: string; readonly app: string };
  readonly isStricter: boolean;
}

export async function matchBackends(
  objects: readonly FileObject[],
  api: ApiOptions,
  node: string,
): Promise<AppliedSites> {
  const listed = await listObjects<
    Omit<Backend, "appId"> & { app: string; checks: { name: string }[] }
  >(api, "machines", {
    node,
  });
  const published = listed
    .filter(({ id }) => isSiteMachine({ kind: "machines", id }))
    .map((one) => ({ ...one, appId: one.app }));
  const ids = findPublishedIds(objects.flatMap(machineOf), published);
  const matched = objects.map((object) => {
    const id = ids.get(object.declaration.document.id);
    return id ? { ...object, declaration: withMachineId(object.declaration, id) } : object;
  });
  const admitted = new Set(published.flatMap((one) => (isStarting(one) ? [] : one.id)));
  const declared = matched.flatMap(machineOf);
  const used = new Set(declared.map(({ id }) => id));
  const services = new Set(declared.map(serviceOf));
  const unused = published.filter((one) => !used.has(one.id) && services.has(serviceOf(one)));
  const oldByApp = Map.groupBy(unused, ({ appId }) => appId);
  const starting = new Set(declared.flatMap(({ id, appId }) => (admitted.has(id) ? [] : appId)));
  const moves = await findMoves(api, objects, {
    from: new Set(published.map(({ appId }) => appId)),
    to: starting,
  });
  const handovers: Handover[] = [];
  for (const app of new Set([...oldByApp.keys(), ...moves.keys()])) {
    const ofSources = await listSourceMachines(api, app);
    const old = (oldByApp.get(app) ?? []).filter(({ id }) => !ofSources.includes(id));
    const moved = moves.get(app) ?? [];
    const isChanged = (one: Backend): boolean =>
      one.appId === app &&
      (moved.length > 0 || old.some((other) => serviceOf(other) === serviceOf(one)));
    const next = [...Map.groupBy(declared.filter(isChanged), serviceOf).values()];
    if (next.length === 0) continue;
    const moving = moved.filter(({ isStricter }) => !isStricter);
    const former = published.filter(
      ({ id, appId }) => !used.has(id) && moved.some(({ before }) => before.app === appId),
    );
    const { order = "normal", owner } =
      (await compareApps(api, objects, { from: app, to: app })) ?? {};
    if (order === "evict" && old.length > 0 && owner !== node && !hasClusterToken(api))
      throw new PatinaError(
        "API_REFUSED",
        `the app ${app} belongs to ${owner}, so apply the file there first; nothing was written`,
      );
    const probedIds = new Set(
      (order === "normal" && moved.length === 0 ? [] : next).flatMap((machines) => {
        const fresh = machines.filter(({ id }) => !admitted.has(id));
        return (fresh.length > 0 ? fresh : machines).map(({ id }) => id);
      }),
    );
    const document = findApp(objects, app)?.declaration.document as AppDocument | undefined;
    const { upstream_host, upstream_tls } = document ? settingsOf(document) : {};
    handovers.push({
      app,
      old: old.map(({ id }) => id),
      next: next.map((machines) => machines.map(({ id }) => id)),
      // If nothing else serves in the meantime, a failure must not remove the new machines.
      added: (old.length + moving.length > 0 ? matched : []).filter((object) =>
        machineOf(object).some((one) => isChanged(one) && !admitted.has(one.id)),
      ),
      moving,
      former: former.map(({ id }) => id),
      order,
      probed: matched.filter((object) => machineOf(object).some(({ id }) => probedIds.has(id))),
      upstream: { upstream_host, upstream_tls },
    });
  }
  return { objects: matched, handovers };
}

/** Warns about failing backends that replace none. They are no error, because a site can precede its backend. */
export async function warnAboutFailingBackends(
  api: ApiOptions,
  { objects, handovers }: AppliedSites,
): Promise<void> {
  const replacing = new Set(handovers.flatMap(({ next }) => next.flat()));
  const machines = objects
    .flatMap(machineOf)
    .filter(({ id, state }) => state === "started" && !replacing.has(id));
  const probe = async ({ id, appId }: MachineDocument): Promise<void> => {
    const response = await requestDeploy(api, appId, { wait_for: [id] }, { timeout: "1ms" });
    const last = (await response.text()).trim().split("\n").at(-1) ?? "";
    // A failure before the first progress line has status 504. Other statuses do not concern the backend.
    if (response.status !== 200 && response.status !== 504) return;
    const [failure] = /the check of .*/.exec((JSON.parse(last) as DeployEvent).error ?? "") ?? [];
    if (failure) remark(`warning: app ${appId}: ${visibleText(failure)}`);
  };
  await Promise.all(machines.slice(0, PROBED_MAX).map(probe));
}

/** Returns the hostnames that move between the given apps, as after a change of a site's first hostname, by new app. */
async function findMoves(
  api: ApiOptions,
  objects: readonly FileObject[],
  apps: Readonly<Record<"from" | "to", ReadonlySet<string>>>,
) {
  const moves = new Map<string, Move[]>();
  for (const hostname of apps.from.size > 0 ? objects : []) {
    const { id, appId: to } = hostname.declaration.document as HostnameDocument;
    if (hostname.declaration.kind !== "hostnames" || !apps.to.has(to)) continue;
    const before = await getIfExists<Move["before"]>(api, objectPath("hostnames", id));
    const from = before?.app ?? to;
    if (!before || from === to || !apps.from.has(from)) continue;
    remark(`${id} moves from the app ${from}`);
    const { tightened = [] } = (await compareApps(api, objects, { from, to })) ?? {};
    moves.getOrInsert(to, []).push({ hostname, before, isStricter: tightened.length > 0 });
  }
  return moves;
}

/** Compares the stored app `from` with the declared app `to`. Returns null if either is missing. */
async function compareApps(
  api: ApiOptions,
  objects: readonly FileObject[],
  { from, to }: Readonly<Record<"from" | "to", string>>,
) {
  const declared = findApp(objects, to);
  const stored = declared && (await getIfExists<{ node: string }>(api, objectPath("apps", from)));
  if (!declared || !stored) return null;
  const wanted = printDeclaration(declared.declaration, APP_SETTINGS);
  return { ...comparePrinted(to, stored, wanted), owner: stored.node };
}

function findApp(objects: readonly FileObject[], id: string): FileObject | undefined {
  return objects.find(
    ({ declaration: { kind, document } }) => kind === "apps" && document.id === id,
  );
}

/** Compares two versions of an app, in the form in which the API returns them. */
export function comparePrinted(appId: string, ...printed: [stored: unknown, wanted: unknown]) {
  const [before, after] = printed.map((one) =>
    JSON.stringify((one as { settings?: unknown }).settings),
  );
  const change = compareProtection(before, after, { appId });
  return { ...change, order: orderOf(change, changesOnlyHosts(before, after)) };
}

function machineOf({ site, declaration: { kind, document } }: FileObject): MachineDocument[] {
  return site !== undefined && kind === "machines" ? [document as MachineDocument] : [];
}

async function listSourceMachines(api: ApiOptions, app: string): Promise<string[]> {
  const path = `/v1/apps/${encodeURIComponent(app)}/handover${nodeQuery(api)}`;
  const { machines } = await callJson<AppHandover>(api, { method: "GET", path });
  return machines.map(({ id }) => id);
}

/** Number of concurrent probes, each of which uses one of the API's connections. */
const PROBED_MAX = 32;

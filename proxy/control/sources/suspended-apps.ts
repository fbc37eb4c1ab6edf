/**
 * Holds back the edits that would publish a suspended app under another ID, such as a new first hostname of a
 * site. The publisher protects the app's hostnames, but the new app would serve through its other ones.
 *
 * An app succeeds a suspended one if it is new to the source and declares one of that app's hostnames. In files,
 * it also does if it appears while the suspended app disappears, in the same file or with the same backend.
 * The files' objects of the suspended app then stay published, so a restart reaches the same result.
 */
import { siteRecordId } from "#model/rows/site-records.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { authAppOf } from "../apps/objects/auth-app.ts";
import { objectKey } from "../apps/objects/object-key.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import { suspendedHostnameError } from "../apps/objects/suspended-hostnames.ts";
import { hasAny } from "./app-holds.ts";
import type { PassScope } from "./passes/pass-scope.ts";
import type { DeclarationsByUnit } from "./source-policy.ts";
import {
  appIdOf,
  type Declaration,
  type SourceError,
  type SourceName,
  type UnreadUnit,
  type Wanted,
} from "./source-update.ts";

interface Source {
  readonly publisher: Publisher;
  readonly source: SourceName;
}

export interface SuspensionReview {
  /** The declarations that may be published. */
  readonly declarations: DeclarationsByUnit;
  /** The keys of the objects that must not be removed. */
  readonly kept: ReadonlySet<string>;
  /** The successors, which other sources must not make reachable without their access rules. */
  readonly heldApps: readonly UnreadUnit[];
  readonly conflicts: readonly SourceError[];
}

interface SuspendedApp {
  readonly id: string;
  /** The keys of the app's hostnames, and of this host's other objects for it. */
  readonly keys: ReadonlySet<string>;
  /** If the files have just dropped the app, the files and the addresses of its machines. */
  readonly dropped: { readonly units: Set<string>; readonly addresses: Set<string> };
}

/** Rejects if the store cannot be read. */
export async function reviewSuspensions(
  source: Source,
  declarations: DeclarationsByUnit,
  { appIds }: PassScope,
): Promise<SuspensionReview> {
  const suspended = await source.publisher.listSuspendedApps(appIds);
  const kept = new Set<string>();
  if (suspended.size === 0) return { declarations, kept, heldApps: [], conflicts: [] };
  const all = [...declarations].flatMap(([unit, some]) => some.map((one) => ({ ...one, unit })));
  const byApp = Map.groupBy(all, ownerOf);
  const holders = new Map<string, SuspendedApp>();
  const apps: SuspendedApp[] = [];
  for (const id of suspended) {
    const app = await readSuspendedApp(source, id, byApp.has(id));
    apps.push(app);
    for (const key of app.keys) holders.set(key, app);
  }
  const withheld = new Set<string>();
  const heldApps: UnreadUnit[] = [];
  const conflicts: SourceError[] = [];
  for (const [id, objects] of byApp) {
    const holderOf = (one: Wanted): SuspendedApp | undefined => {
      const holder = holders.get(keyOf(one));
      return holder?.id === id ? undefined : holder;
    };
    const taken = objects.filter((one) => one.kind === "hostnames" && holderOf(one));
    const isNew = objects.every((one) => holderOf(one) || !isClaimed(source, one));
    const former =
      isNew && objects.some(({ kind }) => kind === "hostnames")
        ? (taken.map(holderOf)[0] ?? apps.find((app) => isReplacedBy(app, objects)))
        : undefined;
    const isSuccessor =
      former !== undefined &&
      (taken.some((one) => isClaimed(source, one)) ||
        !(await hasAny(source.publisher.backend, "hostnames", id)));
    for (const one of isSuccessor ? objects : taken) withheld.add(`${id} ${keyOf(one)}`);
    if (isSuccessor) {
      const reason = `the app ${id} would replace the suspended app ${former.id}`;
      const text = `${objects[0]?.unit}: this change is not applied, because ${reason}; undo it, or resume that app`;
      conflicts.push({ text, apps: [id, former.id] });
      heldApps.push({ apps: new Set([id]), reason: `${objects[0]?.unit} is not applied` });
      // The addresses of containers and services are reused, so their machines must not stay.
      if (source.source === "files") for (const key of former.keys) kept.add(key);
      continue;
    }
    for (const one of taken) {
      const { message } = suspendedHostnameError(one.document.id, holderOf(one)?.id ?? "");
      conflicts.push({ text: `${one.unit}: ${message}`, apps: [id] });
    }
  }
  const isAdmitted = (one: Declaration) => !withheld.has(`${ownerOf(one)} ${keyOf(one)}`);
  const admitted = new Map(
    [...declarations].map(([unit, some]) => [unit, some.filter(isAdmitted)]),
  );
  return { declarations: admitted, kept, heldApps, conflicts };
}

async function readSuspendedApp(
  { publisher, source }: Source,
  id: string,
  isDeclared: boolean,
): Promise<SuspendedApp> {
  const { backend, nodeId, origins } = publisher;
  const page = { after: "", limit: OBJECTS_MAX };
  const hostnames = await backend.list("hostnames", { ...page, appId: id });
  const keys = new Set(hostnames.map((one) => objectKey("hostnames", one.id)));
  const dropped = { units: new Set<string>(), addresses: new Set<string>() };
  if (source !== "files" || isDeclared) return { id, keys, dropped };
  keys.add(objectKey("apps", siteRecordId(id, nodeId)));
  for (const appId of [id, authAppOf(id)]) {
    keys.add(objectKey("apps", appId));
    for (const machine of await backend.list("machines", { ...page, appId, nodeId })) {
      const key = objectKey("machines", machine.id);
      const claim = origins.get(key)?.claim;
      if (claim?.source !== source) continue;
      keys.add(key);
      dropped.units.add(claim.unit);
      if (appId === id) for (const { address } of machine.services) dropped.addresses.add(address);
    }
  }
  return { id, keys, dropped };
}

function isReplacedBy({ dropped }: SuspendedApp, objects: readonly Wanted[]): boolean {
  return objects.some(({ unit, document }) => {
    const { services = [] } = document as Partial<MachineDocument>;
    return (
      dropped.units.has(unit) || services.some(({ address }) => dropped.addresses.has(address))
    );
  });
}

function isClaimed({ publisher, source }: Source, one: Declaration): boolean {
  return publisher.origins.get(keyOf(one))?.claim?.source === source;
}

/** Returns the app of an object's site, or otherwise its own app. */
function ownerOf({ site, document }: Declaration): string {
  return site ?? appIdOf(document);
}

function keyOf({ kind, document }: Declaration): string {
  return objectKey(kind, document.id);
}

/** Maximum number of an app's hostnames, and of its machines, that are read. */
const OBJECTS_MAX = 10_000;

/**
 * Keeps an app unreachable while a source has a definition of it that is not published, because that
 * definition may contain access rules. All sources of a host share one instance, since an app's
 * settings are often in a file while its machines and hostnames come from Docker or Consul.
 *
 * Only writes that would make an app reachable are delayed. An app that has both a hostname and a
 * machine, or that admits only some clients, can still be deployed while its file is invalid. If a valid
 * definition is stricter than the published app, new and changed machines wait. `files/unapplied-rules.ts`
 * decides when the serving ones are withdrawn.
 */
import { DENY_LISTS, guardedRulesOf } from "#model/rows/route-guards.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type { Publisher } from "../apps/objects/publisher.ts";
import type {
  AppDocument,
  HostnameDocument,
  MachineDocument,
  StoredObject,
} from "#replica/store/write/objects.ts";
import type { Declaration, SourceName, UnreadUnit, Wanted } from "./source-update.ts";

type Reader = Pick<ObjectBackend, "get" | "list">;

interface HeldUnit extends UnreadUnit {
  /** Returns why a machine must not serve under the published app, or null if it may. */
  readonly findGap?: (stored: StoredObject<"apps">) => string | null;
  /** Returns whether the published app has all the protection of the unit's definition. */
  readonly isCoveredBy?: (stored: StoredObject<"apps">) => boolean;
}

export class AppHolds {
  readonly #backend: Reader;
  readonly #isRestrictedHost: boolean;
  readonly #unreadBySource = new Map<SourceName, readonly HeldUnit[]>();
  /** The valid definitions that are not published, by the ID of their app. */
  readonly #heldBySource = new Map<SourceName, Map<string, HeldUnit[]>>();
  readonly #closedBySource = new Map<SourceName, ReadonlySet<string>>();
  #closed: ReadonlySet<string> = new Set();
  readonly #listeners = new Set<(source: SourceName) => void>();

  /** A restricted host cannot read apps or hostnames, so it assumes that every app has a public hostname. */
  constructor(backend: Reader, { isRestrictedHost = false } = {}) {
    this.#backend = backend;
    this.#isRestrictedHost = isRestrictedHost;
  }

  /** Replaces the units that a source cannot read, and its unpublished definitions of the apps in `appIds`. */
  set(
    source: SourceName,
    unread: readonly HeldUnit[],
    { appIds = [], held = [] }: { appIds?: readonly string[]; held?: readonly HeldUnit[] } = {},
  ): void {
    const byApp = this.#heldBySource.getOrInsertComputed(source, () => new Map());
    let hadHolds = (this.#unreadBySource.get(source) ?? []).length > 0;
    this.#unreadBySource.set(source, unread);
    for (const appId of appIds) hadHolds = byApp.delete(appId) || hadHolds;
    for (const unit of held)
      for (const appId of unit.apps ?? []) byApp.getOrInsert(appId, []).push(unit);
    if (hadHolds) for (const listener of this.#listeners) listener(source);
  }

  /** Calls `listener` with a source whose unread units may have been read. */
  watch(listener: (source: SourceName) => void): void {
    this.#listeners.add(listener);
  }

  /** Returns an unread unit that may define an app, and prefers one that names it. */
  findUnread(appId: string): UnreadUnit | undefined {
    const all = [...this.#unreadBySource.values()].flat();
    return this.#unitsOf(appId)[0] ?? all.find(({ apps }) => apps === null);
  }

  /** Replaces the apps that a source has closed, because the cluster lacks their rules. */
  setClosed(source: SourceName, apps: ReadonlySet<string>): void {
    const before = this.#closed;
    this.#closedBySource.set(source, apps);
    this.#closed = new Set(this.#closedBySource.values().flatMap((all) => all));
    if (before.symmetricDifference(this.#closed).size > 0)
      for (const listener of this.#listeners) listener(source);
  }

  /** The apps whose machines all sources must withdraw. */
  get closed(): ReadonlySet<string> {
    return this.#closed;
  }

  /** Returns null if an object can be published. The reason is null if the wait needs no report. */
  async find(declaration: Declaration): Promise<{ reason: string | null } | null> {
    const gap = await this.#findGap(declaration);
    if (gap !== null) return { reason: gap };
    const unit = await this.#findUnit(declaration);
    return (
      unit && { reason: unit.reason && `${unit.reason} and may define access rules for its app` }
    );
  }

  async #findGap({ kind, document }: Declaration): Promise<string | null> {
    if (kind !== "machines" || this.#isRestrictedHost) return null;
    const { appId } = document as MachineDocument;
    const units = this.#unitsOf(appId);
    const stored = units.length > 0 ? await this.#backend.get("apps", appId) : null;
    return stored && (units.map(({ findGap }) => findGap?.(stored)).find(Boolean) ?? null);
  }

  #unitsOf(appId: string): HeldUnit[] {
    const unread = [...this.#unreadBySource.values()].flat().filter(({ apps }) => apps?.has(appId));
    return [...unread, ...this.#heldBySource.values().flatMap((byApp) => byApp.get(appId) ?? [])];
  }

  /** Returns the unit for which a machine or hostname must wait, because it would make its app reachable. */
  async #findUnit({ kind, document }: Declaration): Promise<UnreadUnit | null> {
    if (kind === "apps") return null;
    const { appId } = document as HostnameDocument | MachineDocument;
    // The source that has closed the app reports the reason.
    if (this.#closed.has(appId)) return { apps: this.#closed, reason: null };
    const unread = this.findUnread(appId);
    if (unread === undefined) return null;
    if (this.#isRestrictedHost)
      return (await hasAny(this.#backend, "machines", appId)) ? null : unread;
    const stored = await this.#backend.get("apps", appId);
    if (stored !== null && (unread.apps === null || isRestricted(stored))) return null;
    if (stored !== null && this.#unitsOf(appId).every((one) => one.isCoveredBy?.(stored)))
      return null;
    // Machines are published before hostnames, so a machine without a hostname opens nothing yet.
    if (!(await hasAny(this.#backend, "hostnames", appId)))
      return kind === "machines" ? null : unread;
    return (await hasAny(this.#backend, "machines", appId)) ? null : unread;
  }
}

/**
 * Describes a valid definition with access rules that could not be written, or that another overrides. Machines
 * wait for its rules only if `isBinding` accepts the published app.
 */
export function unpublishedApp(
  publisher: Publisher,
  { document, unit }: Wanted,
  isBinding: (stored: StoredObject<"apps">) => boolean = () => true,
): HeldUnit[] {
  const { id, settings } = document as AppDocument;
  if (guardedRulesOf(settings).length === 0) return [];
  const findGap = (stored: StoredObject<"apps">): string | null => {
    const lacked = isBinding(stored) ? lackedRules(publisher, id, settings, stored.settings) : [];
    if (lacked.length === 0) return null;
    const fix =
      stored.nodeId === publisher.nodeId
        ? "resolve the problem of that file"
        : `add that on ${stored.nodeId}, or take the app over`;
    return `the published app ${id} lacks the ${lacked.join(" and ")} of ${unit}; ${fix}`;
  };
  const isCoveredBy = (stored: StoredObject<"apps">): boolean =>
    publisher.compareProtection(id, settings, stored.settings).weakened.length === 0;
  return [{ apps: new Set([id]), reason: `${unit} is not fully published`, findGap, isCoveredBy }];
}

/** Returns the parts of one version's protection that another version lacks. Another password replaces one. */
export function lackedRules(
  publisher: Publisher,
  ...comparison: Parameters<Publisher["compareProtection"]>
): string[] {
  const { weakened, tightened } = publisher.compareProtection(...comparison);
  return weakened.filter((name) => DENY_LISTS.includes(name) || !tightened.includes(name));
}

/** Returns whether an app admits only some clients. */
export function isRestricted(app: Pick<AppDocument, "id" | "settings"> | null): boolean {
  return guardedRulesOf(app?.settings).some((name) => !DENY_LISTS.includes(name));
}

/** Returns whether an app of this host has access rules, and a hostname or machine that needs them. */
export async function protectsRoutes(
  { backend, nodeId }: { readonly backend: Reader; readonly nodeId: string },
  appId: string,
): Promise<boolean> {
  const app = await backend.get("apps", appId);
  if (app?.nodeId !== nodeId || guardedRulesOf(app.settings).length === 0) return false;
  return (await hasAny(backend, "hostnames", appId)) || hasAny(backend, "machines", appId);
}

/** Returns the first machines of an app, or of those that one host has published for it. */
export function sampleMachines(
  backend: Reader,
  filter: { readonly appId: string; readonly nodeId?: string },
): Promise<readonly StoredObject<"machines">[]> {
  return backend.list("machines", { ...filter, after: "", limit: MACHINES_SAMPLED });
}

/** Returns whether an app has at least one hostname, or at least one machine. */
export async function hasAny(
  backend: Reader,
  kind: "hostnames" | "machines",
  appId: string,
): Promise<boolean> {
  return (await backend.list(kind, { appId, after: "", limit: 1 })).length > 0;
}

const MACHINES_SAMPLED = 200;

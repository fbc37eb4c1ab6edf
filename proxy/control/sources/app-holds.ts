/**
 * Keeps an app unreachable while a source has a definition of it that is not published, because that
 * definition may contain access rules. All sources of a host share one instance, since an app's
 * settings are often in a file while its machines and hostnames come from Docker or Consul.
 *
 * Only writes that would make an app reachable are delayed. An app that has both a hostname and a
 * machine, or that admits only some clients, can still be deployed while its file is invalid.
 */
import { DENY_LISTS, guardedRulesOf } from "#model/rows/route-guards.ts";
import type { ObjectBackend } from "../apps/objects/object-backend.ts";
import type {
  AppDocument,
  HostnameDocument,
  MachineDocument,
} from "../../../replica/store/write/objects.ts";
import type { Declaration, SourceName, UnreadUnit } from "./source-update.ts";

type Reader = Pick<ObjectBackend, "get" | "list">;

export class AppHolds {
  readonly #backend: Reader;
  readonly #isRestrictedHost: boolean;
  readonly #unreadBySource = new Map<SourceName, readonly UnreadUnit[]>();
  readonly #closedBySource = new Map<SourceName, ReadonlySet<string>>();
  #closed: ReadonlySet<string> = new Set();
  readonly #listeners = new Set<(source: SourceName) => void>();

  /** A restricted host cannot read apps or hostnames, so it assumes that every app has a public hostname. */
  constructor(backend: Reader, { isRestrictedHost = false } = {}) {
    this.#backend = backend;
    this.#isRestrictedHost = isRestrictedHost;
  }

  /** Replaces the units of a source whose app definitions are not published. */
  set(source: SourceName, unread: readonly UnreadUnit[]): void {
    const before = this.#unreadBySource.get(source) ?? [];
    this.#unreadBySource.set(source, unread);
    if (before.length > 0) for (const listener of this.#listeners) listener(source);
  }

  /** Calls `listener` with a source whose unread units may have been read. */
  watch(listener: (source: SourceName) => void): void {
    this.#listeners.add(listener);
  }

  /** Returns an unread unit that may define an app, and prefers one that names it. */
  findUnread(appId: string): UnreadUnit | undefined {
    const all = [...this.#unreadBySource.values()].flat();
    return all.find(({ apps }) => apps?.has(appId)) ?? all.find(({ apps }) => apps === null);
  }

  /** Replaces the apps that a source of a restricted host has closed, because the cluster lacks their rules. */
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

  /** Returns the unit for which a machine or hostname must wait, or null if it can be published. */
  async find({ kind, document }: Declaration): Promise<UnreadUnit | null> {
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
    // Machines are published before hostnames, so a machine without a hostname opens nothing yet.
    if (!(await hasAny(this.#backend, "hostnames", appId)))
      return kind === "machines" ? null : unread;
    return (await hasAny(this.#backend, "machines", appId)) ? null : unread;
  }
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

/** Returns whether an app has at least one hostname, or at least one machine. */
export async function hasAny(
  backend: Reader,
  kind: "hostnames" | "machines",
  appId: string,
): Promise<boolean> {
  return (await backend.list(kind, { appId, after: "", limit: 1 })).length > 0;
}

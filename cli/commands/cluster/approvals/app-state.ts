/** Reads the objects with which `patina grants approve` compares a restricted host's requests. */
import { CATCH_ALL, patternsCovering } from "#base/net/hostname-patterns.ts";
import type { Grant, GrantKey } from "#model/rows/grants.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { Approval } from "#proxy/control/hosts/grants/approval-documents.ts";
import { type ApiOptions, getIfExists } from "../../client/api-client.ts";
import { callJson, listObjects, objectPath } from "../../client/objects-client.ts";

export interface StoredApp {
  readonly name: string;
  readonly node: string;
  readonly default_service: string | null;
  readonly settings: AppSettings;
  readonly unreadable_settings?: readonly string[];
}

export interface StoredHostname {
  readonly id: string;
  readonly app: string;
  readonly service?: string | null | undefined;
  readonly tcp?: string | undefined;
  readonly tls?: string | undefined;
}

export interface RecordedApp {
  readonly app: string;
  /** The app's row, or null if it has none. */
  readonly stored: StoredApp | null;
  /** The records of all hosts. */
  readonly approvals: readonly Approval[];
}

export interface AppState extends RecordedApp {
  /** The other apps that `hostnames` lead to. */
  readonly otherApps: ReadonlyMap<string, RecordedApp>;
  /** The grants that list the app. */
  readonly grants: readonly GrantKey[];
  readonly machines: readonly { readonly id: string; readonly node: string }[];
  /** The app's hostnames, and for each requested name the hostname or wildcard that serves it now. */
  readonly hostnames: ReadonlyMap<string, StoredHostname>;
}

/** One instance reads each object only once. */
export class ClusterReader {
  readonly #api: ApiOptions;
  readonly #grants: readonly (GrantKey & Grant)[];
  readonly #objects = new Map<string, Promise<unknown>>();

  constructor(api: ApiOptions, grants: readonly (GrantKey & Grant)[]) {
    this.#api = api;
    this.#grants = grants;
  }

  grantOf(host: string): Grant {
    const grant = this.#grants.find(({ kind, name }) => kind === "host" && name === host);
    return grant ?? { apps: [], networks: [] };
  }

  /** Returns the apps that a host has a record for, and those in its own grant. */
  async listApps(host: string): Promise<Record<"recorded" | "granted", readonly string[]>> {
    const approvals = await this.#readApprovals({ host });
    return { recorded: approvals.map(({ app }) => app), granted: this.grantOf(host).apps };
  }

  async #readApprovals(filter: { app: string } | { host: string }): Promise<Approval[]> {
    const path = `/v1/grants/approvals?${new URLSearchParams(filter).toString()}`;
    return (await callJson<{ approvals: Approval[] }>(this.#api, { method: "GET", path }))
      .approvals;
  }

  listAllApps(): Promise<(StoredApp & { id: string })[]> {
    return listObjects(this.#api, "apps");
  }

  async #readRecorded(app: string): Promise<RecordedApp> {
    const approvals = await this.#readApprovals({ app });
    return { app, approvals, stored: await this.#read<StoredApp>("apps", app) };
  }

  async readApp(app: string, requested: Iterable<string>): Promise<AppState> {
    const { stored, approvals } = await this.#readRecorded(app);
    const listed = await listObjects<StoredHostname>(this.#api, "hostnames", { app }, LISTED_MAX);
    const hostnames = new Map(listed.map((one) => [one.id, one]));
    const recorded = approvals.flatMap((one) => one.hostnames.map(({ id }) => id));
    for (const id of [...requested, ...recorded]) {
      const current = hostnames.get(id) ?? (await this.#findHostname(id));
      if (current !== null) hostnames.set(id, current);
    }
    const otherApps = new Map<string, RecordedApp>();
    for (const { app: other } of hostnames.values())
      if (other !== app && !otherApps.has(other))
        otherApps.set(other, await this.#readRecorded(other));
    return {
      app,
      stored,
      otherApps,
      approvals,
      grants: this.#grants.filter(({ apps }) => apps.includes(app)),
      machines: await listObjects(this.#api, "machines", { app }, LISTED_MAX),
      hostnames,
    };
  }

  /** Returns the hostname itself, or otherwise the most specific wildcard that covers it. */
  async #findHostname(id: string): Promise<StoredHostname | null> {
    for (const name of isPortClaim(id) ? [id] : [id, ...patternsCovering(id), CATCH_ALL]) {
      const stored = await this.#read<StoredHostname>("hostnames", name);
      if (stored !== null) return stored;
    }
    return null;
  }

  #read<Stored>(kind: string, id: string): Promise<Stored | null> {
    return this.#objects.getOrInsertComputed(objectPath(kind, id), (path) =>
      getIfExists(this.#api, path),
    ) as Promise<Stored | null>;
  }
}

/** An app with more hostnames or machines than this has some that are not the host's, which is all that a plan needs. */
const LISTED_MAX = 20_000;

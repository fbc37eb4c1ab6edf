/** Reads the objects with which `patina grants approve` compares a restricted host's requests. */
import { CATCH_ALL, patternsCovering } from "#base/net/hostname-patterns.ts";
import type { Grant, GrantKey } from "#model/rows/grants.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { type ApiOptions, getIfExists } from "../client/api-client.ts";
import { callJson, objectPath } from "../client/objects-client.ts";

export interface StoredApp {
  readonly name: string;
  readonly node: string;
  readonly default_service: string | null;
  readonly settings: AppSettings;
  readonly empty_rules?: readonly string[];
  readonly unreadable_settings?: readonly string[];
}

export interface StoredHostname {
  readonly id: string;
  readonly app: string;
  readonly service: string | null;
  readonly tcp?: string | undefined;
  readonly tls?: string | undefined;
}

/** One instance reads each object only once. */
export class ClusterReader {
  /** The networks of the host's own grant. */
  readonly networks: readonly string[];
  readonly #api: ApiOptions;
  readonly #granted: ReadonlySet<string>;
  readonly #grantedToAny: ReadonlySet<string>;
  readonly #objects = new Map<string, Promise<unknown>>();

  constructor(
    api: ApiOptions,
    grants: readonly (GrantKey & Grant)[],
    { host, pool }: { readonly host: string; readonly pool: string | null },
  ) {
    const own = grants.filter(({ kind, name }) => name === (kind === "host" ? host : pool));
    this.#api = api;
    this.#granted = new Set(own.flatMap(({ apps }) => apps));
    this.#grantedToAny = new Set(grants.flatMap(({ apps }) => apps));
    this.networks = own.find(({ kind }) => kind === "host")?.networks ?? [];
  }

  isGranted(app: string): boolean {
    return this.#granted.has(app);
  }

  readApp(app: string): Promise<StoredApp | null> {
    return this.#read("apps", app);
  }

  /** Returns whether an app has a hostname or machine, or is granted only to other hosts. */
  async isInUse(app: string): Promise<boolean> {
    if (!this.#granted.has(app) && this.#grantedToAny.has(app)) return true;
    // The machines of a granted app can be the host's own.
    for (const kind of this.#granted.has(app) ? ["hostnames"] : ["hostnames", "machines"]) {
      const path = `/v1/${kind}?limit=1&app=${encodeURIComponent(app)}`;
      const page = await callJson<Record<string, unknown[]>>(this.#api, { method: "GET", path });
      if (page[kind]?.length !== 0) return true;
    }
    return false;
  }

  /** Returns the hostname itself, or otherwise the most specific wildcard that covers it. */
  async findHostname(id: string): Promise<StoredHostname | null> {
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

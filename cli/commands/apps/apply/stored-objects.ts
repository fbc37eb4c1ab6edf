/** Reads the stored objects with which `patina apply` compares its files. */
import { PatinaError } from "#base/errors.ts";
import type { SetObject } from "#model/rows/set-records.ts";
import type { Holders, LookupFacts } from "#proxy/control/sources/apply/lookup-route.ts";
import { IDS_MAX } from "#proxy/control/sources/apply/requests.ts";
import { objectKey } from "#proxy/control/apps/objects/object-key.ts";
import { digestOf } from "#proxy/control/sources/document-digest.ts";
import { isSiteMachine } from "#proxy/control/sources/sites/site-machines.ts";
import { DECLARED_KINDS, type Declaration } from "#proxy/control/sources/source-update.ts";
import type { AppDocument } from "#replica/store/write/objects.ts";
import { type ApiOptions, callApi, requireSuccess } from "../../client/api-client.ts";
import { callJson, listObjects, objectPath } from "../../client/objects-client.ts";
import { hasClusterToken } from "../../client/targets.ts";
import { inBatches, slicesOf } from "./batches.ts";

/** An object as the API returns it. Each kind has only some of the optional fields. */
export interface Printed {
  readonly id: string;
  readonly node: string;
  readonly app?: string;
  readonly settings?: Readonly<Record<string, unknown>>;
  readonly services?: readonly { readonly name: string; readonly address: string }[];
  readonly checks?: readonly { readonly name: string }[];
}

export type PrintedMachine = Printed & Required<Pick<Printed, "app" | "services" | "checks">>;

type Kind = SetObject["kind"];
type Lookup = LookupFacts & Readonly<Record<Kind, readonly Printed[]>>;

export class StoredObjects {
  /** True if the host has not caught up. It cannot show what exists, but accepts every object. */
  isIncomplete = false;
  readonly #api: ApiOptions;
  /** Null if the host has no lookups, and therefore no dry runs either. */
  readonly #facts: LookupFacts | null;
  readonly #objects = new Map<string, Printed | null>();
  readonly #backendsByApp = new Map<string, PrintedMachine[]>();
  readonly #settingsDigests = new Map<string, string>();
  readonly #expired = new Set<string>();
  readonly #holders = new Map<string, Holders>();
  /** The keys of the objects that their owners have returned. */
  readonly #confirmed = new Set<string>();

  private constructor(api: ApiOptions, facts: LookupFacts | null) {
    this.#api = api;
    this.#facts = facts;
  }

  /** With `mayLag`, an incomplete host is no error. */
  static async open(api: ApiOptions, { mayLag = false } = {}): Promise<StoredObjects> {
    const response = await callApi(api, { method: "POST", path: LOOKUPS, body: {} });
    // A scoped token gets 403 for an unknown route. The reads that follow report any other cause.
    if (![403, 404].includes(response.status) && !(response.status === 503 && mayLag))
      return new StoredObjects(api, JSON.parse(await requireSuccess(response)) as LookupFacts);
    await response.text();
    return new StoredObjects(api, null);
  }

  get hasDryRuns(): boolean {
    return this.#facts !== null;
  }

  /** The permissions of an app token. */
  get grant(): LookupFacts["grant"] {
    return this.#facts?.grant;
  }

  /** Returns a loaded object, or null if it does not exist. */
  get({ kind, id }: SetObject): Printed | null {
    return this.#objects.get(objectKey(kind, id)) ?? null;
  }

  /** Returns the sets and the source that have a loaded object. The source is known only if `isConfirmed`. */
  holdersOf({ kind, id }: SetObject): Holders {
    return this.#holders.get(objectKey(kind, id)) ?? { sets: [] };
  }

  /** Returns whether an object was read from its owner. */
  isConfirmed({ kind, id }: SetObject): boolean {
    return this.#confirmed.has(objectKey(kind, id));
  }

  /** Returns the machines that sites have published for an app. Call `loadBackends` first. */
  backendsOf(app: string): readonly PrintedMachine[] {
    return (this.#backendsByApp.get(app) ?? []).filter(({ id }) => !this.isDeleted(id));
  }

  /** Returns whether a machine was read and does not exist, although a replica may still list it. */
  isDeleted(id: string): boolean {
    return this.#objects.get(objectKey("machines", id)) === null;
  }

  /**
   * Returns whether writing an object that looks unchanged may still have an effect. The printed form shows neither
   * whether an app's settings are absent or empty, nor whether a merge has closed it.
   */
  needsRewrite({ kind, document }: Declaration): boolean {
    if (kind === "machines") return false;
    if (this.#expired.has(this.get({ kind, id: document.id })?.node ?? "")) return true;
    const { id, settings = null } = document as AppDocument;
    return kind === "apps" && this.#settingsDigests.get(id) !== digestOf([settings]);
  }

  /**
   * Reads those of the objects that have not been read yet. With `mayLag`, an incomplete host is no error.
   * With `isReplicaEnough`, machines are not read again from their owners.
   */
  async load(
    objects: readonly SetObject[],
    { mayLag = false, isReplicaEnough = false } = {},
  ): Promise<void> {
    const unread = new Map(objects.map((one) => [objectKey(one.kind, one.id), one]));
    const missing = [...unread].flatMap(([key, one]) => (this.#objects.has(key) ? [] : one));
    if (this.#facts === null)
      return void (await inBatches(missing, (one) => this.#get(one, mayLag)));
    await inBatches(slicesOf(missing, IDS_MAX), (some) => this.#lookUp(idsOf(some)), LOOKUPS_MAX);
    for (const { kind, id } of missing) this.#objects.getOrInsert(objectKey(kind, id), null);
    if (!isReplicaEnough)
      await this.loadFromOwners(missing.filter(({ kind }) => kind === "machines"));
  }

  async loadBackends(apps: readonly string[]): Promise<void> {
    const missing = [...new Set(apps)].filter((app) => !this.#backendsByApp.has(app));
    for (const app of missing) this.#backendsByApp.set(app, []);
    const pages = await (this.#facts === null
      ? inBatches(missing, (app) => listObjects<Printed>(this.#api, "machines", { app }))
      : inBatches(
          slicesOf(missing, IDS_MAX),
          async (some) => (await this.#lookUp({ backends_of: some })).machines,
          LOOKUPS_MAX,
        ));
    for (const machine of pages.flat() as PrintedMachine[])
      if (isSiteMachine({ kind: "machines", id: machine.id }))
        this.#backendsByApp.get(machine.app)?.push(machine);
    await this.loadFromOwners(machinesOf(pages.flat().map(({ id }) => id)));
  }

  /** Returns the name of the host that serves the API. */
  async readNode(): Promise<string> {
    if (this.#facts !== null) return this.#facts.node;
    const call = { method: "GET", path: "/v1/status" } as const;
    const { actor } = await callJson<{ actor: string }>(this.#api, call);
    const nodes = await listObjects<{ id: string; actor: string }>(this.#api, "nodes", {});
    const own = nodes.find((node) => node.actor === actor);
    if (own !== undefined) return own.id;
    throw new PatinaError(
      "API_REFUSED",
      "this host has not published its name, which the machines of a site need; see patina status",
    );
  }

  async #lookUp(body: object, node?: string): Promise<Lookup> {
    const path = node === undefined ? LOOKUPS : `${LOOKUPS}?node=${encodeURIComponent(node)}`;
    const found = await callJson<Lookup>(this.#api, { method: "POST", path, body });
    for (const kind of DECLARED_KINDS)
      for (const one of found[kind]) {
        const key = objectKey(kind, one.id);
        this.#objects.set(key, one);
        if (one.node === found.node) this.#confirmed.add(key);
      }
    for (const one of found.holders) this.#holders.set(objectKey(one.kind, one.id), one);
    for (const entry of Object.entries(found.settings_digests)) this.#settingsDigests.set(...entry);
    for (const owner of found.expired_nodes) this.#expired.add(owner);
    return found;
  }

  /** Reads loaded objects again from their owners. Only these have a source, and a machine's DNS names and checks. */
  async loadFromOwners(loaded: readonly SetObject[]): Promise<void> {
    if (this.#facts === null || !hasClusterToken(this.#api)) return;
    const replicated = loaded.filter((one) => this.get(one) !== null && !this.isConfirmed(one));
    const byOwner = Map.groupBy(replicated, (one) => this.get(one)?.node);
    // The owner may have deleted a machine that the replica still has.
    for (const { kind, id } of replicated)
      if (kind === "machines") this.#objects.set(objectKey(kind, id), null);
    const lookups = [...byOwner].flatMap(([node, objects]) =>
      slicesOf(objects, IDS_MAX).map((some) => ({ node, ids: idsOf(some) })),
    );
    await inBatches(lookups, ({ node, ids }) => this.#lookUp(ids, node), LOOKUPS_MAX);
  }

  async #get({ kind, id }: SetObject, mayLag: boolean): Promise<void> {
    if (this.isIncomplete) return;
    const response = await callApi(this.#api, { method: "GET", path: objectPath(kind, id) });
    const isUnknown = response.status === 503 && mayLag;
    this.isIncomplete ||= isUnknown;
    const isAbsent = response.status === 404 || isUnknown;
    const text = await (isAbsent ? response.text() : requireSuccess(response));
    this.#objects.set(objectKey(kind, id), isAbsent ? null : (JSON.parse(text) as Printed));
  }
}

export function targetOf({ kind, document }: Declaration): SetObject {
  return { kind, id: document.id };
}

export function machinesOf(ids: readonly string[]): SetObject[] {
  return ids.map((id) => ({ kind: "machines", id }));
}

function idsOf(objects: readonly SetObject[]): Partial<Record<Kind, string[]>> {
  const ids: Partial<Record<Kind, string[]>> = {};
  for (const { kind, id } of objects) (ids[kind] ??= []).push(id);
  return ids;
}

const LOOKUPS = "/v1/lookups";
/** A few concurrent lookups hide the round trips, and leave the store's queue short. */
const LOOKUPS_MAX = 4;

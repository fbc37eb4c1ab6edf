/**
 * The one path through which this host writes objects, for both the API and the sources. Each write
 * resolves the object's DNS names and records its origin.
 */
import { evictOldest } from "#base/bounded-map.ts";
import { API_ADDRESS, DASHBOARD_ADDRESS } from "#model/rows/dashboard-address.ts";
import { logRuleLoss } from "#model/rows/lost-rules.ts";
import { siteRecordId } from "#model/rows/site-records.ts";
import { accessSettingsOf } from "#model/settings/access-settings.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import { storeError } from "#replica/store/errors.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { DocumentByKind, MachineDocument, ObjectKind } from "#replica/store/write/objects.ts";
import { isBlankOrigin, type Claim, type Origin } from "#replica/store/write/origins.ts";
import { AUTH_RULES, hasAuthentication } from "../../../filters/auth-mistakes.ts";
import {
  type AppVersion,
  compareProtection,
  type ProtectionChange,
  protectionDigestsOf,
} from "../../../filters/protection-changes.ts";
import { DIGEST_UNCONFIRMED } from "./claim-digests.ts";
import { permissionOf } from "./source-permission.ts";
import { CordonRecords } from "./cordon-records.ts";
import { InheritedObjects } from "./inherited-objects.ts";
import { MachineAddresses, type MachineAddressesOptions, namesIn } from "./machine-addresses.ts";
import type { NameResolver } from "./name-resolver.ts";
import type { ObjectBackend, ObjectWriteResult } from "./object-backend.ts";
import { OriginRecords } from "./origin-records.ts";
import { type ExpiredHosts, withSuccession } from "./succession.ts";
import { keepingSuspendedHostnames, listSuspendedApps } from "./suspended-hostnames.ts";

interface PublisherOptions extends Omit<MachineAddressesOptions, "origins"> {
  readonly store: Pick<StoreClient, "readOrigins" | "saveOrigin" | "select">;
  readonly expiredHosts: ExpiredHosts;
  /** The value of `proxy.app_defaults`. */
  readonly appDefaults?: AppSettings;
  /** Waits briefly while the replica is known to lack the cluster's data, and rejects if it still does. */
  readonly awaitComplete?: () => Promise<void>;
  /** See `OtherRegions.hasEdgeDefault`. */
  readonly hasEdgeDefault?: (names: readonly string[]) => Promise<boolean>;
}

type Document = DocumentByKind[ObjectKind];

export class Publisher {
  /** The backend for the API. It accepts DNS names, and returns them as they were published. */
  readonly backend: ObjectBackend;
  readonly nodeId: string;
  readonly resolver: NameResolver;
  readonly expiredHosts: ExpiredHosts;
  readonly appDefaults: AppSettings;
  readonly records: OriginRecords;
  readonly addresses: MachineAddresses;
  readonly inherited: InheritedObjects;
  readonly cordons: CordonRecords;
  /** The recently removed machines of sources, which may still have requests in flight, by ID. */
  readonly removedMachines = new Map<string, MachineDocument>();
  /** The services of each machine that respond to a probe with a server error, as their previous version did. */
  readonly excusedServices = new Map<string, Set<string>>();
  /** The keys of the objects that each source has published and no longer declares, as of its last pass. */
  readonly undeclared = new Map<string, Set<string>>();
  readonly #options: PublisherOptions;

  private constructor(options: PublisherOptions, origins: readonly Origin[]) {
    this.#options = options;
    this.appDefaults = options.appDefaults ?? {};
    this.nodeId = options.nodeId;
    this.expiredHosts = options.expiredHosts;
    this.resolver = options.resolver;
    this.records = new OriginRecords(options.store, origins);
    this.addresses = new MachineAddresses({ ...options, origins: this.records });
    this.inherited = new InheritedObjects({ ...options, origins: this.records });
    this.cordons = new CordonRecords({ ...options, origins: this.records });
    this.backend = this.#createApiBackend();
  }

  static async open(options: PublisherOptions): Promise<Publisher> {
    const backend = keepingSuspendedHostnames(options.backend, options.store);
    return new Publisher({ ...options, backend }, await options.store.readOrigins());
  }

  /** Returns those of the apps that are suspended. */
  listSuspendedApps(appIds: readonly string[]): Promise<Set<string>> {
    return listSuspendedApps(this.#options.store, appIds);
  }

  /** The recorded origins, by `objectKey`. */
  get origins(): ReadonlyMap<string, Origin> {
    return this.records.all;
  }

  /** Returns whether the `proxy.app_defaults` of this host or of its edges authenticate requests. */
  async hasDefaultAuth(): Promise<boolean> {
    if (hasAuthentication(this.appDefaults)) return true;
    return (await this.#options.hasEdgeDefault?.(AUTH_RULES)) ?? false;
  }

  /** Compares the protection of two versions of an app, with this host's `proxy.app_defaults`. */
  compareProtection(
    appId: string,
    before: AppVersion,
    after: AppVersion,
    edited?: readonly string[],
  ): ProtectionChange {
    return compareProtection(before, after, { defaults: this.appDefaults, appId, edited });
  }

  /** Makes the next deploy of `machine.appId` wait for the machine's requests. */
  noteRemoval(machine: MachineDocument): void {
    this.removedMachines.set(machine.id, machine);
    evictOldest(this.removedMachines, REMOVED_MACHINES_MAX);
  }

  /**
   * Publishes an object for a source. `names` has the settings of an app that labels decide. Rejects like
   * `ObjectBackend.put`, or if the source may not weaken a published rule.
   */
  async putClaimed(
    kind: ObjectKind,
    document: Document,
    claim: Claim,
    names?: readonly string[],
  ): Promise<void> {
    const backend = withSuccession(this.#options.backend, this.expiredHosts, (owner) =>
      this.inherited.add(kind, document, owner),
    );
    const before = kind === "apps" ? await backend.get("apps", document.id) : null;
    const route = kind === "hostnames" ? await backend.get(kind, document.id) : null;
    const column = "settings" in document ? document.settings : null;
    const isApp = kind === "apps" && !document.id.includes("/");
    // A version that cannot list the cluster's versions would conflict with them.
    if (isApp && accessSettingsOf(column) !== accessSettingsOf(before?.settings))
      await this.#options.awaitComplete?.();
    const previous = this.records.get(kind, document.id)?.claim;
    const isSite =
      before !== null && !!this.records.get(kind, siteRecordId(before.id, this.nodeId));
    const conditions = {
      ...(before && { expected: { settings: before.settings ?? null } }),
      ...(isApp && { permission: names ? { names } : permissionOf({ claim, previous, isSite }) }),
    };
    const recorded = isApp
      ? { ...claim, accessEntries: protectionDigestsOf(column, this.appDefaults) }
      : claim;
    await this.#put(kind, document, recorded, (ready) => backend.put(kind, ready, conditions));
    if (route !== null && "appId" in document && route.appId !== document.appId) {
      const fields = { hostname: document.id, app: document.appId, previousApp: route.appId };
      const text = `${claim.unit} has moved ${document.id} from the app ${route.appId} to the app ${document.appId}`;
      this.#options.log.warn?.("hostname-reassigned", text, fields);
    }
    if (before === null) return;
    const { weakened: rules } = this.compareProtection(document.id, before.settings, column);
    const loss = { app: document.id, rules, column, node: this.nodeId, detail: claim.unit };
    logRuleLoss(this.#options.log, loss);
  }

  /** Returns a machine with the addresses that it would be published with, and writes nothing. Rejects like `put`. */
  async preview(machine: MachineDocument): Promise<MachineDocument> {
    this.#options.local?.assertAllowed(machine);
    return this.addresses.prepare(machine, await this.addresses.resolve(machine), true).ready;
  }

  saveOrigin(origin: Origin): Promise<void> {
    return this.records.save(origin);
  }

  /** Deletes the record of an object's origin, but not the object. */
  forget(kind: ObjectKind, id: string): Promise<void> {
    return this.records.forget(kind, id);
  }

  #createApiBackend(): ObjectBackend {
    const { backend } = this.#options;
    return {
      ...backend,
      put: async (kind, document, conditions) => {
        const write = (ready: typeof document) => backend.put(kind, ready, conditions);
        if (conditions?.dryRun) return await write((await this.#prepare(document, null)).ready);
        return await this.#put(kind, document, null, write).finally(() =>
          this.records.notify(kind, document.id),
        );
      },
      patchApp: (id, ...rest) => {
        this.inherited.delete("apps", id);
        return backend.patchApp(id, ...rest).finally(() => this.records.notify("apps", id));
      },
      act: async (action, ...rest) => {
        if (action.kind === "cordon" && action.isCordoned)
          await this.cordons.beforeCordon(action.id);
        const result = await backend.act(action, ...rest);
        if (action.kind === "cordon" && !action.isCordoned) await this.cordons.clear(action.id);
        return result;
      },
      remove: async (kind, id, conditions) => {
        if (conditions?.dryRun) return await backend.remove(kind, id, conditions);
        this.inherited.delete(kind, id);
        const isDeclared = kind === "machines" && this.records.get(kind, id)?.claim;
        const machine = isDeclared ? await backend.get("machines", id) : null;
        const result = await backend.remove(kind, id, conditions);
        if (machine !== null && !this.removedMachines.has(id))
          this.noteRemoval(this.addresses.withNames("machines", machine));
        if (kind === "machines") this.excusedServices.delete(id);
        if (kind === "machines") await this.cordons.clear(id);
        await this.forget(kind, id);
        return result;
      },
      get: async (kind, id) => {
        const stored = await backend.get(kind, id);
        return stored && this.addresses.withNames(kind, stored);
      },
      list: async (kind, request) =>
        (await backend.list(kind, request)).map((stored) => this.addresses.withNames(kind, stored)),
    };
  }

  /** Checks a document's addresses and resolves its names. It stores nothing, so a dry run can call it. */
  async #prepare<Written extends Document>(document: Written, claim: Claim | null) {
    const hasNames = namesIn(document).length > 0;
    // A document that was read from the database can have values that another member wrote.
    const isDeclared = !("nodeId" in document);
    if (isDeclared && "services" in document) this.#options.local?.assertAllowed(document);
    if (isDeclared && claim?.source !== "files" && usesDashboard(document)) {
      const text =
        "only a site in the edge's own watched directory can publish the dashboard or the API";
      throw storeError("STORE_OBJECT", text);
    }
    const names = hasNames ? await this.addresses.resolve(document as MachineDocument) : [];
    return { names, ...this.addresses.prepare(document, names, isDeclared) };
  }

  async #put<Written extends Document>(
    kind: ObjectKind,
    document: Written,
    claim: Claim | null,
    write: (ready: Written) => Promise<ObjectWriteResult>,
  ): Promise<ObjectWriteResult> {
    const { id } = document;
    this.inherited.delete(kind, id);
    if (kind === "machines") this.removedMachines.delete(id);
    const { ready, names, records } = await this.#prepare(document, claim);
    if (isBlankOrigin({ kind, id, claim, names, ...records }) && !this.records.get(kind, id))
      return write(ready);
    const before = this.records.get(kind, id) ?? { kind, id, claim: null, names: [] };
    // Claim first, so that a crash cannot leave an object that its source would never remove.
    const { accessEntries } = before.claim ?? {};
    if (claim !== null)
      await this.saveOrigin({
        ...before,
        claim: { ...claim, digest: DIGEST_UNCONFIRMED, accessEntries },
      });
    let result: ObjectWriteResult;
    try {
      result = await write(ready);
    } catch (error) {
      if (claim !== null) await this.saveOrigin(before);
      throw error;
    }
    const kept = claim ?? this.records.get(kind, id)?.claim ?? null;
    const cordon = kind === "machines" && this.cordons.fieldsOf(id);
    await this.saveOrigin({ kind, id, claim: kept, names, ...records, ...cordon });
    return result;
  }
}

/** Returns whether a document is a machine that leads to its host's dashboard or API. */
export function usesDashboard(document: Document): boolean {
  return builtInAddressOf(document) !== undefined;
}

/** Returns the address with which a machine leads to its host's dashboard or API, if it does. */
export function builtInAddressOf(document: Document): string | undefined {
  const addresses = "services" in document ? document.services.map(({ address }) => address) : [];
  return addresses.find((address) => address === DASHBOARD_ADDRESS || address === API_ADDRESS);
}

const REMOVED_MACHINES_MAX = 1_000;

/**
 * The one path through which this host writes objects, for both the API and the sources. It
 * replaces DNS names with IP addresses, follows later changes of those names, and records each
 * object's origin.
 *
 * Replicated rows only ever contain IP addresses, so edges never wait for DNS and apply the same
 * guards to every machine. A service keeps its address for as long as the name's answer includes
 * it, so a reordered or failed answer writes nothing.
 */
import { isIP } from "node:net";
import { evictOldest } from "#base/bounded-map.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { clearCondition } from "#model/conditions/conditions.ts";
import { AUTH_RULES, hasAuthentication } from "../../../filters/auth-mistakes.ts";
import type { Logger } from "#base/logger.ts";
import { DASHBOARD_ADDRESS } from "#model/rows/dashboard-address.ts";
import { logRuleLoss } from "#model/rows/lost-rules.ts";
import { BLOCKING_ROUTES, guardedRulesOf } from "#model/rows/route-guards.ts";
import { joinVia, socketPathOf } from "#model/rows/service-via.ts";
import { chooseAddress } from "./address-choice.ts";
import type { ObjectBackend, ObjectWriteResult } from "./object-backend.ts";
import { storeError } from "../../../../replica/store/errors.ts";
import type { StoreClient } from "../../../../replica/store/thread/store-client.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type {
  DocumentByKind,
  MachineDocument,
  ObjectKind,
  ServiceDocument,
  StoredObject,
} from "../../../../replica/store/write/objects.ts";
import {
  isBlankOrigin,
  type Claim,
  type NamedService,
  type Origin,
} from "../../../../replica/store/write/origins.ts";
import type { Statement } from "../../../../replica/types.ts";
import {
  type AppVersion,
  compareProtection,
  type ProtectionChange,
  protectionDigestsOf,
} from "../../../filters/protection-changes.ts";
import type { Answer, NameResolver } from "./name-resolver.ts";
import { type ExpiredHosts, withSuccession } from "./succession.ts";
import type { LocalServices, ServiceRecords } from "./local-services.ts";

interface PublisherOptions {
  readonly backend: ObjectBackend;
  readonly store: Pick<StoreClient, "readOrigins" | "saveOrigin">;
  /** Commits and broadcasts a transaction that changes this host's machines. */
  readonly write: (statements: readonly Statement[]) => Promise<void>;
  readonly nodeId: string;
  readonly resolver: NameResolver;
  readonly local?: LocalServices;
  readonly expiredHosts: ExpiredHosts;
  /** The value of `proxy.app_defaults`. */
  readonly appDefaults?: AppSettings;
  /** See `OtherRegions.hasEdgeDefault`. */
  readonly hasEdgeDefault?: (names: readonly string[]) => Promise<boolean>;
  readonly log: Logger;
}

type Document = DocumentByKind[ObjectKind];

export class Publisher {
  /** The backend for the API. It accepts DNS names, and returns them as they were published. */
  readonly backend: ObjectBackend;
  readonly nodeId: string;
  readonly resolver: NameResolver;
  readonly expiredHosts: ExpiredHosts;
  readonly appDefaults: AppSettings;
  /** Called after the record of a machine's local services has changed. */
  onLocalChange: (id: string) => void = () => undefined;
  /** The recently removed machines of sources, which may still have requests in flight, by ID. */
  readonly removedMachines = new Map<string, MachineDocument>();
  /** When and for which new machines a handover has cordoned each machine, until anything else cordons or uncordons it. */
  readonly handoverCordons = new Map<string, { atMs: number; successors: readonly string[] }>();
  readonly #options: PublisherOptions;
  /** The last origin of each object whose save has not finished. */
  readonly #saving = new Map<string, Origin>();
  readonly #origins: Map<string, Origin>;
  /** The names whose last lookup failed, so that each failure is logged once. */
  #failing = new Set<string>();
  #edited = new Set<string>();
  /** The objects that sources have recently taken over from expired hosts, by `objectKey`. */
  readonly #inherited = new Map<
    string,
    { kind: ObjectKind; document: Document; untilMs: number }
  >();

  private constructor(options: PublisherOptions, origins: readonly Origin[]) {
    const { backend } = options;
    this.#options = options;
    this.appDefaults = options.appDefaults ?? {};
    this.nodeId = options.nodeId;
    this.expiredHosts = options.expiredHosts;
    this.resolver = options.resolver;
    this.#origins = new Map(origins.map((origin) => [objectKey(origin.kind, origin.id), origin]));
    this.backend = {
      ...backend,
      put: (kind, document, ...rest) =>
        this.#put(kind, document, null, (ready) => backend.put(kind, ready, ...rest)).finally(() =>
          this.#noteEdit(kind, document.id),
        ),
      patchApp: (id, ...rest) => {
        this.#inherited.delete(objectKey("apps", id));
        return backend.patchApp(id, ...rest).finally(() => this.#noteEdit("apps", id));
      },
      act: async (action, ...rest) => {
        if (action.kind === "cordon") this.handoverCordons.delete(action.id);
        const result = await backend.act(action, ...rest);
        if (action.kind === "cordon" && !action.isCordoned)
          clearCondition(options.log, "machine-address-reused", action.id);
        return result;
      },
      remove: async (kind, id, ...rest) => {
        this.#inherited.delete(objectKey(kind, id));
        const isDeclared = kind === "machines" && this.#origins.get(objectKey(kind, id))?.claim;
        const machine = isDeclared ? await backend.get("machines", id) : null;
        const result = await backend.remove(kind, id, ...rest);
        if (machine !== null && !this.removedMachines.has(id))
          this.noteRemoval(this.#withNames("machines", machine));
        if (kind === "machines") this.handoverCordons.delete(id);
        if (kind === "machines") clearCondition(options.log, "machine-address-reused", id);
        await this.forget(kind, id);
        return result;
      },
      get: async (kind, id) => {
        const stored = await backend.get(kind, id);
        return stored && this.#withNames(kind, stored);
      },
      list: async (kind, request) =>
        (await backend.list(kind, request)).map((stored) => this.#withNames(kind, stored)),
    };
  }

  static async open(options: PublisherOptions): Promise<Publisher> {
    return new Publisher(options, await options.store.readOrigins());
  }

  /** The recorded origins, by `objectKey`. */
  get origins(): ReadonlyMap<string, Origin> {
    return this.#origins;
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

  /** Returns the keys of the objects from files that the API has written since the last call. */
  takeEdited(): ReadonlySet<string> {
    const edited = this.#edited;
    this.#edited = new Set();
    return edited;
  }

  #noteEdit(kind: ObjectKind, id: string): void {
    const key = objectKey(kind, id);
    if (this.#origins.get(key)?.claim?.source === "files") this.#edited.add(key);
  }

  /** Makes the next deploy of `machine.appId` wait for the machine's requests. */
  noteRemoval(machine: MachineDocument): void {
    this.removedMachines.set(machine.id, machine);
    evictOldest(this.removedMachines, REMOVED_MACHINES_MAX);
  }

  /** Publishes an object for a source. Rejects like `ObjectBackend.put`, or with a `staleFileError`. */
  async putClaimed(kind: ObjectKind, document: Document, claim: Claim): Promise<void> {
    const backend = withSuccession(this.#options.backend, this.expiredHosts, (owner) => {
      const key = objectKey(kind, document.id);
      this.#inherited.set(key, { kind, document, untilMs: performance.now() + CONTESTED_MS });
      const text = `this host declares ${key}, and has taken it over from the expired host ${owner}`;
      this.#options.log.info?.("object-inherited", text, { object: key, node: owner });
    });
    const before = kind === "apps" ? await backend.get("apps", document.id) : null;
    const route = kind === "hostnames" ? await backend.get(kind, document.id) : null;
    const column = "settings" in document ? document.settings : null;
    const previous = this.#origins.get(objectKey(kind, document.id))?.claim;
    if (before !== null && claim.digest !== "") this.#assertNoLateRule(before, column, previous);
    // A source has not seen a rule that a merge has dropped, unless it has declared that rule itself.
    const conditions = before
      ? {
          seenRules: [...guardedRulesOf(before.settings), ...(previous?.rules ?? [])],
          expected: { settings: before.settings ?? null },
        }
      : {};
    const isApp = kind === "apps" && !document.id.includes("/");
    const recorded = isApp ? { ...claim, ...this.#describeRules(document.id, column) } : claim;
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

  /**
   * Throws if a change to a site would weaken a rule that has arrived since the change was accepted. From then
   * until its write, the app's claim has no digest, and has the entries that the change may weaken.
   */
  #assertNoLateRule(stored: StoredObject<"apps">, next: AppVersion, claim?: Claim | null): void {
    if (claim?.source !== "files" || claim.digest !== "" || !claim.accessEntries) return;
    const { weakened } = this.compareProtection(
      stored.id,
      stored.settings,
      next,
      claim.accessEntries,
    );
    if (weakened.length > 0 && stored.nodeId === this.nodeId) throw staleFileError(weakened);
  }

  #describeRules(id: string, column: AppVersion): Pick<Claim, "accessEntries" | "rules"> {
    const rules = [...guardedRulesOf(column)];
    if (
      rules.includes("routes") &&
      this.compareProtection(id, null, column).tightened.includes("routes")
    )
      rules.push(BLOCKING_ROUTES);
    return { accessEntries: protectionDigestsOf(column, this.appDefaults), rules };
  }

  /**
   * Resolves concurrent take-overs, whose merged row can have columns of several hosts. The winner writes
   * its declaration again, which changes nothing in an intact row, and the others drop their claims.
   */
  async settleInherited(): Promise<void> {
    const { backend } = this.#options;
    for (const [key, entry] of this.#inherited) {
      const { kind, document, untilMs } = entry;
      const isOwner = (await backend.get(kind, document.id))?.nodeId === this.nodeId;
      if (this.#inherited.get(key) !== entry) continue;
      if (!isOwner || performance.now() > untilMs) this.#inherited.delete(key);
      await (isOwner
        ? backend.put(kind, document, { seenRules: [] })
        : this.forget(kind, document.id));
    }
  }

  /** Deletes the record of an object's origin, but not the object. */
  forget(kind: ObjectKind, id: string): Promise<void> {
    return this.saveOrigin({ kind, id, claim: null, names: [] });
  }

  async saveOrigin(origin: Origin): Promise<void> {
    const key = objectKey(origin.kind, origin.id);
    const before = this.#origins.get(key);
    const after = isBlankOrigin(origin) ? undefined : origin;
    if (JSON.stringify(before) === JSON.stringify(after) && !this.#saving.has(key)) return;
    this.#saving.set(key, origin);
    try {
      await this.#options.store.saveOrigin(origin);
    } finally {
      if (this.#saving.get(key) === origin) this.#saving.delete(key);
    }
    if (after === undefined) this.#origins.delete(key);
    else this.#origins.set(key, after);
    if (origin.kind === "machines" && (before?.local ?? origin.local))
      this.onLocalChange(origin.id);
  }

  /** Returns whether no write has replaced, or is replacing, this origin of a machine. */
  isCurrent(id: string, origin: Origin | undefined): boolean {
    const key = objectKey("machines", id);
    return this.#origins.get(key) === origin && !this.#saving.has(key);
  }

  /** Applies the relay's settings to a stored machine. With `adopts`, services without a record are included. */
  async markAgain(id: string, { adopts }: { readonly adopts: boolean }): Promise<void> {
    const key = objectKey("machines", id);
    const origin = this.#origins.get(key);
    const stored = await this.#options.backend.get("machines", id);
    if (!this.isCurrent(id, origin)) return await this.markAgain(id, { adopts });
    if (stored?.nodeId !== this.nodeId) return;
    // A machine that this host has taken over still runs on the host in its `via`.
    const isOwn = ({ via = this.nodeId }: ServiceDocument) => via.split("@")[0] === this.nodeId;
    const { ready, records } = this.#mark(stored, (service) => adopts && isOwn(service));
    await this.#writeAddresses(stored, ready);
    if (this.isCurrent(id, origin))
      await this.saveOrigin({
        kind: "machines",
        id,
        claim: null,
        names: [],
        ...origin,
        ...NO_RECORDS,
        ...records,
      });
  }

  /** Looks up all names again, and updates the services whose address is gone. */
  async followNames(): Promise<void> {
    const named = [...this.#origins.values()].filter(({ names }) => names.length > 0);
    const hosts = new Set(named.flatMap(({ names }) => names.map(({ host }) => host)));
    const answers = new Map(
      await Promise.all(
        [...hosts].map(async (host) => [host, await this.resolver.refresh(host)] as const),
      ),
    );
    this.#logFailures(answers);
    for (const origin of named) await this.#follow(origin, answers);
  }

  async #put<Written extends Document>(
    kind: ObjectKind,
    document: Written,
    claim: Claim | null,
    write: (ready: Written) => Promise<ObjectWriteResult>,
  ): Promise<ObjectWriteResult> {
    const { id } = document;
    const key = objectKey(kind, id);
    this.#inherited.delete(key);
    if (kind === "machines") this.removedMachines.delete(id);
    const hasNames = namesIn(document).length > 0;
    // A document that was read from the database can have values that another member wrote.
    const isDeclared = !("nodeId" in document);
    if (isDeclared && "services" in document) this.#options.local?.assertAllowed(document);
    if (isDeclared && claim?.source !== "files" && usesDashboard(document)) {
      const text = "only a site in the edge's own watched directory can publish the dashboard";
      throw storeError("STORE_OBJECT", text);
    }
    const names = hasNames ? await this.#resolve(document as MachineDocument) : [];
    const { ready, records } = this.#mark(
      hasNames ? withAddresses(document, names, this.#origins.get(key)?.names) : document,
      () => isDeclared,
    );
    if (isBlankOrigin({ kind, id, claim, names, ...records }) && !this.#origins.has(key))
      return write(ready);
    const before = this.#origins.get(key) ?? { kind, id, claim: null, names: [] };
    // Claim first, so that a crash cannot leave an object that its source would never remove.
    const { accessEntries, rules } = before.claim ?? {};
    if (claim !== null)
      await this.saveOrigin({ ...before, claim: { ...claim, digest: "", accessEntries, rules } });
    let result: ObjectWriteResult;
    try {
      result = await write(ready);
    } catch (error) {
      if (claim !== null) await this.saveOrigin(before);
      throw error;
    }
    const kept = claim ?? this.#origins.get(key)?.claim ?? null;
    await this.saveOrigin({ kind, id, claim: kept, names, ...records });
    return result;
  }

  /** See `LocalServices.mark`. */
  #mark<Written extends Document>(
    document: Written,
    isTrusted: (service: ServiceDocument) => boolean,
  ): { ready: Written; records: ServiceRecords } {
    if (!("services" in document) || !this.#options.local) return { ready: document, records: {} };
    const recorded = this.#origins.get(objectKey("machines", document.id)) ?? {};
    const { services, records } = this.#options.local.mark(document, recorded, isTrusted);
    return { ready: { ...document, services }, records };
  }

  /** Writes only the addresses that differ, and only if no other write has changed them in the meantime. */
  async #writeAddresses(stored: MachineDocument, { services }: MachineDocument): Promise<void> {
    const statements = services.flatMap((service, at): Statement[] => {
      const [before, after] = [joinVia(stored.services[at] ?? service), joinVia(service)];
      const params = [after, BigInt(Date.now()), stored.id, service.name, before];
      return before === after ? [] : [{ sql: UPDATE, params }];
    });
    if (statements.length > 0) await this.#options.write(statements);
  }

  /** Resolves a machine's names. If a lookup fails, the machine keeps the name's last address. */
  #resolve(machine: MachineDocument): Promise<NamedService[]> {
    const known = this.#origins.get(objectKey("machines", machine.id))?.names ?? [];
    return Promise.all(
      namesIn(machine).map(async (name) => {
        const answer = await this.resolver.resolve(name.host);
        const current = known.find(({ host }) => host === name.host)?.ip;
        if (answer.ok)
          return { ...name, ip: await chooseAddress(answer.value, { ...name, ip: current }) };
        if (current !== undefined) return { ...name, ip: current };
        throw storeError("STORE_OBJECT", `service ${name.service}: ${answer.error}`);
      }),
    );
  }

  async #follow(origin: Origin, answers: ReadonlyMap<string, Answer>): Promise<void> {
    const { backend, log } = this.#options;
    const names = await Promise.all(
      origin.names.map(async (name) => {
        const answer = answers.get(name.host);
        return answer?.ok === true
          ? { ...name, ip: await chooseAddress(answer.value, name) }
          : name;
      }),
    );
    const moved = names.filter(({ ip }, at) => ip !== origin.names[at]?.ip);
    if (moved.length === 0) return;
    const stored = await backend.get("machines", origin.id);
    const isCurrent = (): boolean => this.#origins.get(objectKey("machines", origin.id)) === origin;
    if (!isCurrent()) return;
    if (stored?.nodeId !== this.nodeId) return this.forget("machines", origin.id);
    const { ready, records } = this.#mark(withAddresses(stored, moved), ({ name }) =>
      moved.some(({ service }) => service === name),
    );
    await this.#writeAddresses(stored, ready);
    if (isCurrent()) await this.saveOrigin({ ...origin, names, ...NO_RECORDS, ...records });
    for (const { service, host, ip } of moved) {
      const text = `${host} has moved to ${ip}; updated service ${service} of machine ${origin.id}`;
      log.info?.("dns-address-changed", text, { machine: origin.id, service, host, ip });
    }
  }

  #logFailures(answers: ReadonlyMap<string, Answer>): void {
    const failing = new Set<string>();
    for (const [host, answer] of answers) {
      if (answer.ok) continue;
      failing.add(host);
      if (this.#failing.has(host)) continue;
      const text = `${answer.error}; its services keep their last address`;
      this.#options.log.warn?.("dns-unresolved", text, { host });
    }
    this.#failing = failing;
  }

  #withNames<Kind extends ObjectKind>(kind: Kind, stored: StoredObject<Kind>): StoredObject<Kind> {
    const names = this.#origins.get(objectKey(kind, stored.id))?.names ?? [];
    if (names.length === 0) return stored;
    const services = (stored as StoredObject<"machines">).services.map((service) => {
      const name = names.find((one) => one.service === service.name);
      if (name === undefined || joinHostPort(name.ip, name.port) !== service.address)
        return service;
      const address = joinHostPort(name.host, name.port);
      return { ...service, address, resolvedAddress: service.address };
    });
    return Object.assign({}, stored, { services });
  }
}

/** Returns a key that identifies an object among all kinds. */
export function objectKey(kind: ObjectKind, id: string): string {
  return `${kind}/${id}`;
}

/** Returns the error for a file that lacks these access rules of its published app. */
export function staleFileError(names: readonly string[]): Error {
  return new Error(
    `this file lacks the published ${names.join(" and ")}; copy that into the file, or apply the file` +
      " without it with patina apply",
  );
}

/** Returns the services of a document whose address is a DNS name. */
export function namesIn(document: Document): Omit<NamedService, "ip">[] {
  if (!("services" in document)) return [];
  return document.services
    .filter(({ address }) => socketPathOf(address) === null)
    .map(({ name, address }) => ({ service: name, ...splitHostPort(address) }))
    .filter(({ host }) => isIP(host) === 0);
}

/** Returns whether a document is a machine that leads to its host's dashboard. */
export function usesDashboard(document: Document): boolean {
  return (
    "services" in document && document.services.some((one) => one.address === DASHBOARD_ADDRESS)
  );
}

function withAddresses<Written extends Document>(
  machine: Written,
  names: readonly NamedService[],
  previous: readonly NamedService[] = [],
): Written {
  const services = (machine as MachineDocument).services.map((service) => {
    const name = names.find((one) => one.service === service.name);
    if (name === undefined) return service;
    const isSameName = previous.some(
      (one) => one.service === name.service && one.host === name.host && one.port === name.port,
    );
    return { ...service, address: joinHostPort(name.ip, name.port), isSameName };
  });
  return { ...machine, services };
}

const REMOVED_MACHINES_MAX = 1_000;
const NO_RECORDS = { local: undefined, hostsByIp: undefined };
const UPDATE =
  "UPDATE patina_services SET address = ?, updated_at = ?" +
  " WHERE machine_id = ? AND name = ? AND address = ?";
/** Time within which a concurrent take-over arrives, even if only a sync delivers it. */
const CONTESTED_MS = 60_000;

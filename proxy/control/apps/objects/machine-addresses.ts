/**
 * Maintains the stored addresses of this host's machines. It replaces DNS names with IP addresses, follows
 * later changes of those names, and applies the relay's settings.
 *
 * Replicated rows only ever contain IP addresses, so edges never wait for DNS and apply the same
 * guards to every machine. A service keeps its address for as long as the name's answer includes
 * it, so a reordered or failed answer writes nothing.
 */
import { isIP } from "node:net";
import type { Logger } from "#base/logger.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { firstItems, setCondition } from "#model/conditions/conditions.ts";
import { joinVia, socketPathOf } from "#model/rows/service-via.ts";
import { storeError } from "#replica/store/errors.ts";
import type {
  DocumentByKind,
  MachineDocument,
  ObjectKind,
  ServiceDocument,
  StoredObject,
} from "#replica/store/write/objects.ts";
import type { NamedService, Origin } from "#replica/store/write/origins.ts";
import type { Statement } from "#replica/types.ts";
import { chooseAddress, staysAt } from "./address-choice.ts";
import { type LocalServices, recordOf, type ServiceRecords } from "./local-services.ts";
import type { LoopbackNames } from "./loopback-names.ts";
import type { Answer, NameResolver } from "./name-resolver.ts";
import type { ObjectBackend } from "./object-backend.ts";
import type { OriginRecords } from "./origin-records.ts";
import { hasBeenPublic, historyAfter, withoutLoopback } from "./public-backends.ts";

export interface MachineAddressesOptions {
  readonly backend: ObjectBackend;
  readonly origins: OriginRecords;
  /** Commits and broadcasts a transaction that changes this host's machines. */
  readonly write: (statements: readonly Statement[]) => Promise<void>;
  readonly nodeId: string;
  readonly resolver: NameResolver;
  readonly loopbackNames: LoopbackNames;
  readonly local?: LocalServices;
  readonly log: Logger;
}

type Document = DocumentByKind[ObjectKind];

export class MachineAddresses {
  readonly #options: MachineAddressesOptions;
  /** The names whose last lookup failed, with the kind of failure, so that each failure is logged once. */
  #failing = new Set<string>();
  readonly #named: ReadonlyMap<string, Origin>;
  /** The origins with a name that has had a public address. A deploy creates a new machine with the same name. */
  readonly #public: ReadonlyMap<string, Origin>;

  constructor(options: MachineAddressesOptions) {
    this.#options = options;
    this.#named = options.origins.select(({ names }) => names.length > 0);
    this.#public = options.origins.select(({ names }) => names.some(hasBeenPublic));
  }

  /** Resolves a machine's names. If a lookup fails, the machine keeps the name's last address. */
  resolve(machine: MachineDocument): Promise<NamedService[]> {
    const known = this.#options.origins.get("machines", machine.id)?.names ?? [];
    return Promise.all(
      namesIn(machine).map(async (name) => {
        const resolved = await this.#options.resolver.resolve(name.host);
        const answer = await this.#restrict(name.host, resolved, () => this.#publicHosts());
        const current = known.find(({ host }) => host === name.host);
        if (answer.ok) {
          const ip = await chooseAddress(answer.value, { ...name, ip: current?.ip });
          return { ...name, ip, ...historyAfter(current, ip) };
        }
        if (current !== undefined) return { ...current, ...name };
        throw storeError("STORE_OBJECT", `service ${name.service}: ${answer.error}`);
      }),
    );
  }

  /** Returns a document with the resolved `names` as its addresses, and with its local services marked. */
  prepare<Written extends Document>(
    document: Written,
    names: readonly NamedService[],
    isDeclared: boolean,
  ): { ready: Written; records: ServiceRecords } {
    const previous = this.#options.origins.get("machines", document.id)?.names;
    const resolved = names.length > 0 ? withAddresses(document, names, previous) : document;
    return this.#mark(resolved, () => isDeclared);
  }

  /** Returns a stored object with the DNS names under which it was published. */
  withNames<Kind extends ObjectKind>(kind: Kind, stored: StoredObject<Kind>): StoredObject<Kind> {
    const names = this.#options.origins.get(kind, stored.id)?.names ?? [];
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

  /** Applies the relay's settings to a stored machine. With `adopts`, services without a record are included. */
  async markAgain(id: string, { adopts }: { readonly adopts: boolean }): Promise<void> {
    const { backend, origins, nodeId } = this.#options;
    const origin = origins.get("machines", id);
    const stored = await backend.get("machines", id);
    if (!origins.isCurrent(id, origin)) return await this.markAgain(id, { adopts });
    if (stored?.nodeId !== nodeId) return;
    // A machine that this host has taken over still runs on the host in its `via`.
    const isOwn = ({ via = nodeId }: ServiceDocument) => via.split("@")[0] === nodeId;
    const { ready, records } = this.#mark(stored, (service) => adopts && isOwn(service));
    await this.#writeAddresses(stored, ready);
    // Another writer has changed these services, and a repair may be about to restore them.
    const present = new Set(stored.services.map((service) => recordOf(stored, service)));
    const local = [...(records.local ?? []), ...new Set(origin?.local).difference(present)];
    if (origins.isCurrent(id, origin))
      await origins.save({
        kind: "machines",
        id,
        claim: null,
        names: [],
        ...origin,
        ...NO_RECORDS,
        ...records,
        ...(local.length > 0 && { local }),
      });
  }

  /** Looks up all names again, and updates the services whose address is gone. */
  async followNames(): Promise<void> {
    const { resolver } = this.#options;
    const named = [...this.#named.values()];
    const hosts = new Set<string>();
    for (const { names } of named) for (const { host } of names) hosts.add(host);
    const resolved = new Map(
      await Promise.all(
        [...hosts].map(async (host) => [host, await resolver.refresh(host)] as const),
      ),
    );
    let publicHosts: Set<string> | undefined;
    const answers = new Map<string, Answer>();
    for (const [host, answer] of resolved)
      answers.set(
        host,
        await this.#restrict(host, answer, () => (publicHosts ??= this.#publicHosts())),
      );
    this.#reportFailures(answers, resolved);
    const choices = new Map<string, Promise<string>>();
    const mayMove = ({ host, ip }: NamedService): boolean => {
      const answer = answers.get(host);
      return answer?.ok === true && !staysAt(ip, answer.value);
    };
    for (const origin of named)
      if (origin.names.some(mayMove)) await this.#follow(origin, answers, choices);
  }

  /** Removes the loopback addresses from the answer for a public name, and records that name. */
  async #restrict(host: string, answer: Answer, publicHosts: () => Set<string>): Promise<Answer> {
    const { loopbackNames } = this.#options;
    const isPublic = (): boolean => loopbackNames.has(host) || publicHosts().has(host);
    const allowed = withoutLoopback(host, answer, isPublic);
    if (allowed !== answer) await loopbackNames.add(host);
    return allowed;
  }

  /** Returns the names that have had a public address for any machine. */
  #publicHosts(): Set<string> {
    const names = this.#public.values().flatMap((origin) => origin.names);
    return new Set(names.filter(hasBeenPublic).map(({ host }) => host));
  }

  /** `choices` lets the services at one address share their probes. */
  async #follow(
    origin: Origin,
    answers: ReadonlyMap<string, Answer>,
    choices: Map<string, Promise<string>>,
  ): Promise<void> {
    const { backend, origins, nodeId, log } = this.#options;
    const names = await Promise.all(
      origin.names.map(async (name) => {
        const answer = answers.get(name.host);
        if (answer?.ok !== true) return name;
        const key = `${name.host} ${name.ip} ${name.port}`;
        const ip = await choices.getOrInsertComputed(key, () => chooseAddress(answer.value, name));
        return { ...name, ip, ...historyAfter(name, ip) };
      }),
    );
    const moved = names.filter(({ ip }, at) => ip !== origin.names[at]?.ip);
    if (moved.length === 0) return;
    const stored = await backend.get("machines", origin.id);
    const isCurrent = (): boolean => origins.get("machines", origin.id) === origin;
    if (!isCurrent()) return;
    if (stored?.nodeId !== nodeId) return origins.forget("machines", origin.id);
    const { ready, records } = this.#mark(withAddresses(stored, moved), ({ name }) =>
      moved.some(({ service }) => service === name),
    );
    await this.#writeAddresses(stored, ready);
    if (isCurrent()) await origins.save({ ...origin, names, ...NO_RECORDS, ...records });
    for (const { service, host, ip } of moved) {
      const text = `${host} has moved to ${ip}; updated service ${service} of machine ${origin.id}`;
      log.info?.("dns-address-changed", text, { machine: origin.id, service, host, ip });
    }
  }

  #reportFailures(
    answers: ReadonlyMap<string, Answer>,
    resolved: ReadonlyMap<string, Answer>,
  ): void {
    const failing = new Set<string>();
    const rejected: string[] = [];
    for (const [host, answer] of answers) {
      if (answer.ok) continue;
      const isLoopback = resolved.get(host)?.ok === true;
      if (isLoopback) rejected.push(host);
      const key = `${host} ${isLoopback}`;
      failing.add(key);
      if (this.#failing.has(key)) continue;
      const text = `${answer.error}; its services keep their last address`;
      if (isLoopback) this.#options.log.warn?.("dns-loopback-rejected", text, { host });
      else this.#options.log.warn?.("dns-unresolved", text, { host });
    }
    this.#failing = failing;
    const summary = `these backends keep their last address, because their public names now resolve to loopback: ${firstItems(rejected)}`;
    setCondition(this.#options.log, "dns-loopback-rejected", rejected.length > 0 ? summary : null);
  }

  /** See `LocalServices.mark`. */
  #mark<Written extends Document>(
    document: Written,
    isTrusted: (service: ServiceDocument) => boolean,
  ): { ready: Written; records: ServiceRecords } {
    if (!("services" in document) || !this.#options.local) return { ready: document, records: {} };
    const recorded = this.#options.origins.get("machines", document.id) ?? {};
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
}

/** Returns the services of a document whose address is a DNS name. */
export function namesIn(document: Document): Omit<NamedService, "ip">[] {
  if (!("services" in document)) return [];
  return document.services
    .filter(({ address }) => socketPathOf(address) === null)
    .map(({ name, address }) => ({ service: name, ...splitHostPort(address) }))
    .filter(({ host }) => isIP(host) === 0);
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

const NO_RECORDS = { local: undefined, hostsByIp: undefined };
const UPDATE =
  "UPDATE patina_services SET address = ?, updated_at = ?" +
  " WHERE machine_id = ? AND name = ? AND address = ?";

/**
 * Limits the addresses of app tokens. A token's networks do not extend to other apps' backends and containers,
 * whose access rules it could otherwise bypass, or to the ports that a firewall closes on the host itself.
 */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { LOOPBACK, NetworkSet } from "#base/net/network-set.ts";
import { lacksAddress } from "#base/net/own-address.ts";
import { placeText, splitVia } from "#model/rows/service-via.ts";
import { isTcpProtocol } from "#model/rows/tcp-claims.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { MachineDocument, ServiceDocument } from "#replica/store/write/objects.ts";
import { parseAddress } from "#routing/table/table-rows.ts";
import type { Place } from "#routing/types.ts";
import type { PatinaConfig } from "../../../config/config.ts";
import type { LocalTargets } from "../../../relay/host/local-targets.ts";
import { type MachineListener, pacedScan, readOwnServices } from "../objects/own-services.ts";
import { objectKey } from "../objects/object-key.ts";
import type { Publisher } from "../objects/publisher.ts";
import { findAddressUsers } from "./address-users.ts";
import { assertHostGranted, assertPortGranted } from "./app-limits.ts";
import { BOUND_SERVICES, boundStateOf, DETACHED, withBindings } from "./container-binding.ts";
import { ReadPacer } from "./read-pacer.ts";
import type { AppGrant } from "../../token-info.ts";

/** The addresses of a running container. */
export interface AppContainer {
  /** The app in its labels, or null if they name none. */
  readonly app: string | null;
  readonly ips: readonly string[];
  /** The ports of the host that lead to the container. An empty `host` stands for all of its addresses. */
  readonly ports: readonly Place[];
  /** True while the engine cannot confirm the addresses. */
  readonly isUnconfirmed?: boolean;
}

interface AddressLimitsOptions {
  readonly config: PatinaConfig;
  readonly targets: LocalTargets;
  readonly store: Pick<StoreClient, "select">;
  readonly publisher: Pick<Publisher, "backend" | "origins" | "cordons">;
  /** Returns the stored app tokens. Their service starts after this class is constructed. */
  readonly listTokens: () => readonly AppGrant[];
  readonly log: Logger;
}

interface StartedService extends Place {
  readonly machine: string;
  readonly app: string;
}

export class AddressLimits {
  readonly #options: AddressLimitsOptions;
  readonly #review = pacedScan(() => this.#checkMachines());
  readonly #searches = new ReadPacer();
  /** The containers that have an app. */
  #containers: readonly AppContainer[] = [];
  /** All containers by IP address. Null until the Docker source has reported them. */
  #containersByIp: ReadonlyMap<string, readonly AppContainer[]> | null = null;
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: AddressLimitsOptions) {
    this.#options = options;
    this.#reviewLater();
  }

  /**
   * Returns a token's machine as it must be stored. Throws `TOKEN_SCOPE` if the token may not use an address
   * or a port of the machine, or of its checks.
   */
  async admit(grant: AppGrant, machine: MachineDocument): Promise<MachineDocument> {
    const { config, targets } = this.#options;
    if (machine.services.length > 0) assertHostGranted(grant, config.replica.node);
    const isLocalUser = ({ protocol, connectAs }: ServiceDocument): boolean =>
      connectAs === "local" && isTcpProtocol(protocol);
    // The port may belong to a database that the operator shares among apps.
    if (config.local_services.tcp_connect_as === "remote" && machine.services.some(isLocalUser))
      throw scopeError('only an admin token can set connect_as = "local" for a TCP service');
    let started: readonly StartedService[] | undefined;
    const bound = new Set<string>();
    const unlabelled = new Map<string, { place: Place; isOwn: boolean }>();
    for (const { service, ...place } of placesOf(machine)) {
      const isOwn = await this.#isHostAddress(place.host);
      if (isOwn && this.#limitsPorts(grant, place.host)) assertPortGranted(grant, place);
      if (!isOwn && grant.hosts !== undefined) await this.#assertNotMember(place.host);
      if (!isOwn && targets.isOnBridge(place.host)) started ??= await this.#readStarted();
      if (this.#isTaken({ ...place, app: grant.app }, isOwn, started ?? []))
        throw scopeError(`${place.host} (port ${place.port}) leads to a container of another app`);
      if (!isOwn && this.#needsBinding(grant, place.host)) bound.add(service);
      // A label shows whose container it is, even if another app has a stale machine at its address.
      else if (!this.#isOwnedBy(grant.app, place.host))
        unlabelled.set(placeText(place), { place, isOwn });
    }
    for (const { place, isOwn } of unlabelled.values())
      await this.#assertFree(machine, place, isOwn);
    const marked = withBindings(machine, bound);
    return { ...marked, state: this.#stateOf(marked) };
  }

  /** Receives the containers that the Docker source knows, before it publishes their machines. */
  setContainers(containers: readonly AppContainer[]): void {
    this.#containers = containers.filter(({ app }) => app !== null);
    const byIp = new Map<string, AppContainer[]>();
    for (const one of containers) for (const ip of one.ips) byIp.getOrInsert(ip, []).push(one);
    this.#containersByIp = byIp;
    // The source may have recorded a bridge a moment ago.
    this.#options.targets.refresh();
    this.#review();
  }

  readonly machineWritten: MachineListener = (machine) => {
    // A bound machine can outlive its token.
    if (this.#options.listTokens().length === 0 && this.#containersByIp === null) return;
    const isRelevant = ({ address }: { readonly address: string }): boolean =>
      this.#options.targets.isOnBridge(parseAddress(address)?.host ?? "");
    if (this.#containersByIp !== null || (machine?.services.some(isRelevant) ?? true))
      this.#review();
  };

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #reviewLater(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#review, REVIEW_DELAY_MS).unref();
  }

  #limitsPorts(grant: AppGrant, host: string): boolean {
    const { relay, local_services } = this.#options.config;
    // The tokens of the first releases could not list ports, so their networks include all ports.
    const predatesPorts =
      (grant.loopback_ports ?? grant.machines_max ?? grant.writes_per_minute) === undefined;
    if (predatesPorts && relay.mode === "off") return false;
    return LOOPBACK.has(host) || local_services.token_ports === "granted";
  }

  /** Only a host itself can check its ports and containers, so a cluster token cannot publish it elsewhere. */
  async #assertNotMember(ip: string): Promise<void> {
    const { store, config } = this.#options;
    const prefix = joinHostPort(ip, 0).slice(0, -1);
    const [[name] = []] = await store.select(MEMBER_AT, [prefix, config.replica.node]);
    if (name !== undefined)
      throw scopeError(
        `${ip} is the address of the host ${String(name)}; publish the machine there`,
      );
  }

  /** Returns false if only another write can make a machine reachable, so that a token can always stop one. */
  #mayConnectTo({ state, checks }: MachineDocument): boolean {
    const { start_command, start_url } = this.#options.config.autostart;
    return (
      state === "started" ||
      state === DETACHED ||
      checks.some(({ definition }) => definition !== undefined) ||
      (start_command ?? start_url) !== undefined
    );
  }

  /**
   * Throws if another app has a service at the place, unless the machine's app already shares it. That includes
   * a stopped machine, which would keep the other app from starting its own again.
   */
  async #assertFree(machine: MachineDocument, place: Place, isOwn: boolean): Promise<void> {
    const app = machine.appId;
    const users = await this.#searches.run(app, () =>
      findAddressUsers(this.#options, place, isOwn),
    );
    const own = users.filter((one) => one.app === app && one.host === place.host);
    const isShared = own.some(({ state }) => state === "started" || !this.#mayConnectTo(machine));
    if (!isShared && users.some((one) => one.app !== app))
      throw scopeError(`${placeText(place)} leads to a backend of another app`);
  }

  /** Throws if the address is in a container network, and cannot be shown to belong to the token's app. */
  #needsBinding({ app, networks }: AppGrant, host: string): boolean {
    const { config, targets } = this.#options;
    if (config.local_services.token_containers !== "own") return false;
    const holders = this.#containersByIp?.get(host);
    if (holders === undefined && !targets.isOnBridge(host)) return false;
    // The operator has assigned a single address to the app.
    if (new NetworkSet(networks.filter((one) => !one.includes("/"))).has(host)) return false;
    if (config.sources.docker && (holders?.some((one) => one.app === app) ?? true)) return true;
    throw scopeError(
      `${host} may lead to a container of another app; give the container the label patina.owner=${app}` +
        `${config.sources.docker ? "" : " and enable sources.docker"}, or list this single address in the token's --network`,
    );
  }

  /** A container without labels can share its address with one that has them. */
  #isOwnedBy(app: string, host: string): boolean {
    const owners = this.#containersByIp?.get(host)?.filter((one) => one.app !== null) ?? [];
    return (
      owners.length > 0 && owners.every((one) => one.app === app && one.isUnconfirmed !== true)
    );
  }

  #isUsable(app: string, address: string): boolean {
    if (this.#options.config.local_services.token_containers !== "own") return true;
    return this.#isOwnedBy(app, parseAddress(splitVia(address).address)?.host ?? "");
  }

  #stateOf(machine: MachineDocument): string {
    return boundStateOf(machine, (address) => this.#isUsable(machine.appId, address));
  }

  async #isHostAddress(host: string): Promise<boolean> {
    const { targets } = this.#options;
    if (LOOPBACK.has(host)) return true;
    if (!targets.isLocal({ host, port: 1 })) return false;
    // The list of interfaces omits the address of a bridge on which no container is running.
    return (
      targets.ownAddresses().includes(host) ||
      (targets.isOnBridge(host) && !(await lacksAddress(host)))
    );
  }

  /** Labels decide whose container it is. Without them, the app that has published its address is the owner. */
  #isTaken(
    { app, host, port }: Omit<StartedService, "machine">,
    isOwn: boolean,
    published: readonly StartedService[],
  ): boolean {
    const leadsHere = (one: Place): boolean =>
      one.port === port && (one.host === "" ? isOwn : one.host === host);
    const owners = this.#containers.filter(
      ({ ips, ports }) => ips.includes(host) || ports.some(leadsHere),
    );
    if (owners.length > 0) return owners.some((one) => one.app !== app);
    if (isOwn || !this.#options.targets.isOnBridge(host)) return false;
    return published.some((one) => one.host === host && one.app !== app);
  }

  async #checkMachines(): Promise<void> {
    try {
      if (this.#containersByIp !== null) await this.#followContainers();
      await this.#cordonIntruders();
    } catch (error) {
      const text = `cannot check the addresses that app tokens have published, and will retry: ${errorText(error)}`;
      if (this.#isStopped) return;
      this.#options.log.warn?.("token-addresses-not-checked", text);
      this.#reviewLater();
    }
  }

  /** Takes a bound machine out of service when its container exits, and back when its app has the address. */
  async #followContainers(): Promise<void> {
    const { store, config, publisher } = this.#options;
    for (const row of await store.select(BOUND_SERVICES, [config.replica.node])) {
      const [id = "", app = "", state, address = ""] = row.map(String);
      if (this.#isUsable(app, address) === (state !== DETACHED)) continue;
      const stored = await publisher.backend.get("machines", id);
      if (stored === null || this.#stateOf(stored) === stored.state) continue;
      const expected = { state: stored.state, updatedAtMs: stored.updatedAtMs };
      await publisher.backend
        .put("machines", { ...stored, state: this.#stateOf(stored) }, { expected })
        .catch((error: unknown) => {
          // The concurrent write causes another review.
          if (!(error instanceof PatinaError) || error.code !== "STORE_CHANGED") throw error;
        });
    }
  }

  /** A token can publish an address before another app's container receives it. */
  async #cordonIntruders(): Promise<void> {
    const { publisher, listTokens } = this.#options;
    const tokensByApp = Map.groupBy(listTokens(), ({ app }) => app);
    if (tokensByApp.size === 0) return;
    const mayBeFromToken = ({ machine, app, host }: StartedService): boolean =>
      !publisher.origins.get(objectKey("machines", machine))?.claim &&
      tokensByApp.get(app)?.some(({ networks }) => new NetworkSet(networks).has(host)) === true;
    const { suspect = [], trusted = [] } = Object.groupBy(await this.#readStarted(), (one) =>
      mayBeFromToken(one) ? "suspect" : "trusted",
    );
    const trustedByHost = Map.groupBy(trusted, ({ host }) => host);
    for (const service of suspect) {
      const isOwn = await this.#isHostAddress(service.host);
      if (this.#isTaken(service, isOwn, trustedByHost.get(service.host) ?? []))
        await this.#cordon(service);
    }
  }

  async #cordon({ machine: id, host }: StartedService): Promise<void> {
    const { publisher } = this.#options;
    const { version } = await publisher.backend.act({ kind: "cordon", id, isCordoned: true });
    if (version === null) return;
    const text = `the machine ${id} was cordoned, because its address ${host} leads to a container of another app`;
    await publisher.cordons.reportReusedAddress(id, text);
  }

  async #readStarted(): Promise<StartedService[]> {
    const { store, config } = this.#options;
    const started: StartedService[] = [];
    for await (const { machine, app, state, address } of readOwnServices(
      store,
      config.replica.node,
    )) {
      const place = parseAddress(address);
      if (place !== null && state === "started") started.push({ ...place, machine, app });
    }
    return started;
  }
}

/** Returns the endpoints of a machine's services, and those to which its checks connect. */
function placesOf({ services, checks }: MachineDocument): (Place & { service: string })[] {
  return services.flatMap(({ name, address }) => {
    const place = parseAddress(address);
    if (place === null) throw scopeError(`${address} is not an IP address and a port`);
    const probed = checks.filter(({ service }) => service === "" || service === name);
    const ports = new Set([place.port, ...probed.flatMap((one) => one.definition?.port ?? [])]);
    return [...ports].map((port) => ({ host: place.host, port, service: name }));
  });
}

const MEMBER_AT = `SELECT id FROM patina_nodes
  WHERE kind IN ('edge', 'worker') AND substr(address, 1, length(?1)) = ?1 AND id <> ?2 LIMIT 1`;
/** Delay before the first review, which needs the tokens, and after a failed one. */
const REVIEW_DELAY_MS = 5_000;

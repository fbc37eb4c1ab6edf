/**
 * Limits app tokens on this host's local addresses. A token's networks do not extend to other apps' containers,
 * whose access rules it could otherwise bypass, or to the ports that a firewall closes on the host itself.
 */
import { raiseCondition } from "#base/conditions/conditions.ts";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { LOOPBACK, NetworkSet } from "#base/net/network-set.ts";
import { lacksAddress } from "#base/net/own-address.ts";
import { isTcpProtocol } from "#base/rows/tcp-claims.ts";
import { scopeError } from "../../../replica/api/server/route-access.ts";
import type { StoreClient } from "../../../replica/store/thread/store-client.ts";
import type { MachineDocument, ServiceDocument } from "../../../replica/store/write/objects.ts";
import { parseAddress } from "../../../routing/table/table-rows.ts";
import type { Place } from "../../../routing/types.ts";
import type { PatinaConfig } from "../../config/config.ts";
import type { LocalTargets } from "../../relay/local-targets.ts";
import { type MachineListener, pacedScan, readOwnServices } from "../objects/own-services.ts";
import { objectKey, type Publisher } from "../objects/publisher.ts";
import { assertPortGranted } from "./app-limits.ts";
import type { AppGrant } from "./token-documents.ts";

/** The addresses of a running container that has an app in its labels. */
export interface AppContainer {
  readonly app: string;
  readonly ips: readonly string[];
  /** The ports of the host that lead to the container. An empty `host` stands for all of its addresses. */
  readonly ports: readonly Place[];
}

interface AddressGuardOptions {
  readonly config: PatinaConfig;
  readonly targets: LocalTargets;
  readonly store: Pick<StoreClient, "select">;
  readonly publisher: Pick<Publisher, "backend" | "origins">;
  /** Returns the stored app tokens. Their service starts after this guard. */
  readonly listTokens: () => readonly AppGrant[];
  readonly log: Logger;
}

interface StartedService extends Place {
  readonly machine: string;
  readonly app: string;
}

export class AddressGuard {
  readonly #options: AddressGuardOptions;
  readonly #review = pacedScan(() => this.#cordonIntruders());
  #containers: readonly AppContainer[] = [];
  #timer: NodeJS.Timeout | undefined;
  #isStopped = false;

  constructor(options: AddressGuardOptions) {
    this.#options = options;
    this.#reviewLater();
  }

  /** Throws `TOKEN_SCOPE` if a token may not use an address or a port of a machine, or of its checks. */
  async assertAllowed(grant: AppGrant, machine: MachineDocument): Promise<void> {
    const { config, targets } = this.#options;
    const isLocalUser = ({ protocol, connectAs }: ServiceDocument): boolean =>
      connectAs === "local" && isTcpProtocol(protocol);
    // The port may belong to a database that the operator shares among apps.
    if (config.local_services.tcp_connect_as === "remote" && machine.services.some(isLocalUser))
      throw scopeError('only an admin token can set connect_as = "local" for a TCP service');
    let started: readonly StartedService[] | undefined;
    for (const place of placesOf(machine)) {
      const isOwn = await this.#isHostAddress(place.host);
      const isLimited = LOOPBACK.has(place.host) || config.local_services.token_ports === "granted";
      if (isOwn && isLimited && config.relay.mode !== "off") assertPortGranted(grant, place);
      if (!isOwn && targets.isOnBridge(place.host)) started ??= await this.#readStarted();
      if (this.#isTaken({ ...place, app: grant.app }, isOwn, started ?? []))
        throw scopeError(`${place.host} (port ${place.port}) leads to a container of another app`);
    }
  }

  /** Receives the containers that the Docker source knows, before it publishes their machines. */
  setContainers(containers: readonly AppContainer[]): void {
    this.#containers = containers;
    // The source may have recorded a bridge a moment ago.
    this.#options.targets.refresh();
    this.#review();
  }

  readonly machineWritten: MachineListener = (services) => {
    if (this.#options.listTokens().length === 0) return;
    const isRelevant = ({ address }: { readonly address: string }): boolean =>
      this.#options.targets.isOnBridge(parseAddress(address)?.host ?? "");
    if (this.#containers.length > 0 || (services?.some(isRelevant) ?? true)) this.#review();
  };

  stop(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
  }

  #reviewLater(): void {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#review, REVIEW_DELAY_MS).unref();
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

  /** A token can publish an address before another app's container receives it. */
  async #cordonIntruders(): Promise<void> {
    const { publisher, listTokens, log } = this.#options;
    const tokensByApp = Map.groupBy(listTokens(), ({ app }) => app);
    if (tokensByApp.size === 0) return;
    const mayBeFromToken = ({ machine, app, host }: StartedService): boolean =>
      !publisher.origins.get(objectKey("machines", machine))?.claim &&
      tokensByApp.get(app)?.some(({ networks }) => new NetworkSet(networks).has(host)) === true;
    try {
      const { suspect = [], trusted = [] } = Object.groupBy(await this.#readStarted(), (one) =>
        mayBeFromToken(one) ? "suspect" : "trusted",
      );
      const trustedByHost = Map.groupBy(trusted, ({ host }) => host);
      for (const service of suspect) {
        const isOwn = await this.#isHostAddress(service.host);
        if (this.#isTaken(service, isOwn, trustedByHost.get(service.host) ?? []))
          await this.#cordon(service);
      }
    } catch (error) {
      const text = `cannot check the addresses that app tokens have published, and will retry: ${errorText(error)}`;
      if (this.#isStopped) return;
      log.warn?.("token-addresses-not-checked", text);
      this.#reviewLater();
    }
  }

  async #cordon({ machine: id, host }: StartedService): Promise<void> {
    const { publisher, log } = this.#options;
    const { version } = await publisher.backend.act({ kind: "cordon", id, isCordoned: true });
    if (version === null) return;
    const text = `the machine ${id} was cordoned, because its address ${host} leads to a container of another app`;
    raiseCondition(log, "machine-address-reused", text, { machine: id });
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
function placesOf({ services, checks }: MachineDocument): Place[] {
  return services.flatMap(({ name, address }) => {
    const place = parseAddress(address);
    if (place === null) throw scopeError(`${address} is not an IP address and a port`);
    const probed = checks.filter(({ service }) => service === "" || service === name);
    const ports = new Set([place.port, ...probed.flatMap((one) => one.definition?.port ?? [])]);
    return [...ports].map((port) => ({ host: place.host, port }));
  });
}

/** Delay before the first review, which needs the tokens, and after a failed one. */
const REVIEW_DELAY_MS = 5_000;

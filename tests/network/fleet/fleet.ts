/** An autoscaler that replaces the hosts of a small platform, from small pools of addresses and names. */
import { cpSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import type { Prng } from "#base/prng.ts";
import { decodeToken } from "#proxy/control/hosts/enrollment/signer/join-tokens.ts";
import { until } from "../../support/request-fixture.ts";
import { reserveLabNumber } from "../lab/lab.ts";
import { type Attachment, Network } from "../lab/network.ts";
import { assertInSandbox, SANDBOX_DIRECTORY } from "../lab/sandbox.ts";
import { setAddresses } from "./fleet-dns.ts";
import { FleetHost, type Role } from "./fleet-host.ts";
import type { FleetLog } from "./fleet-log.ts";
import { FIRST_HOST } from "./fleet-state.ts";

/** A place in the fleet that always has one host. */
export interface Position {
  readonly role: Role;
  readonly region: string;
}

/** Each app belongs to another customer. Restricted hosts run the second group. */
export const APPS = { worker: ["w1", "w2", "w3"], restricted: ["r1", "r2", "r3"] } as const;

interface FleetOptions {
  readonly random: Prng;
  readonly log: FleetLog;
  /** False for a plain cluster of 0.8, which has neither a relay nor ACME. */
  readonly hasRelay: boolean;
}

export class Fleet implements AsyncDisposable {
  readonly hasRelay: boolean;
  /** The running host of each position. */
  readonly current = new Map<Position, FleetHost>();
  /** Every host so far, in the order of their creation. */
  readonly history: FleetHost[] = [];
  /** Called as soon as a new host has joined. */
  onJoined: () => void = () => undefined;
  readonly #number: number;
  readonly #network: Network;
  readonly #random: Prng;
  readonly #log: FleetLog;
  readonly #addresses: Attachment[] = [];
  readonly #tokens = new Map<Position, string>();

  private constructor(number: number, network: Network, { random, log, hasRelay }: FleetOptions) {
    this.hasRelay = hasRelay;
    this.#number = number;
    this.#network = network;
    this.#random = random;
    this.#log = log;
  }

  /**
   * Creates a cluster as an operator does, and then boots the rest of the fleet. The first
   * position must be the signer's. Several regions get a cluster each.
   */
  static async start(positions: readonly Position[], options: FleetOptions): Promise<Fleet> {
    assertInSandbox();
    const number = reserveLabNumber();
    await using cleanup = new AsyncDisposableStack();
    const fleet = cleanup.use(new Fleet(number, await Network.create(number), options));
    for (let at = 0; at <= positions.length; at++)
      fleet.#addresses.push(await fleet.#network.attach(`address${at}`));
    const [signer, ...others] = positions as [Position, ...Position[]];
    await fleet.#createCluster(signer, others);
    await fleet.#boot(others);
    cleanup.move();
    return fleet;
  }

  /** The IDs of the tokens that the operator has created. */
  get tokenIds(): Set<string> {
    return new Set(this.#tokens.values().map((token) => decodeToken(token)!.id));
  }

  /** Deletes a position's host without notice, and waits until its successor is ready. */
  async replace(position: Position): Promise<void> {
    const host = this.current.get(position) as FleetHost;
    this.#log("test", `${host.label} vanishes`);
    this.current.delete(position);
    await this.#silenceFreeAddresses();
    await host.vanish();
    rmSync(host.plan.directory, { recursive: true });
    await this.#boot([position]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#network.remove();
    rmSync(this.#path("hosts"), { recursive: true, force: true });
  }

  async #createCluster(signer: Position, others: readonly Position[]): Promise<void> {
    const host = await this.#create(signer, FIRST_HOST);
    const isPerRegion = others.some(({ region }) => region !== signer.region);
    const flags = `--ephemeral ${EXPIRY}${isPerRegion ? " --cluster-per-region" : ""}`;
    const init = `patina init --role worker --region "$REGION" --name "$NAME" --addr "$IP" ${flags}`;
    const asPlain = " --set relay.mode=off && rm patina-data/ca/secure.json";
    host.boot(SHORT_GRACE, `${init}${this.hasRelay ? "" : asPlain} && exec patina agent`);
    await until("the first host is ready", () => host.isReady());
    await this.#publishNames();
    const regions = new Set([signer.region]);
    for (const position of others) {
      const { role, region } = position;
      const output = await host.run(
        `patina join-token create --role ${role} --region ${region} --reusable --ttl 365d` +
          ` --ephemeral ${EXPIRY} --signer ${this.#dnsName("signers")}` +
          (role === "restricted" ? " --pool web" : "") +
          (regions.has(region) ? "" : " --new-region"),
      );
      regions.add(region);
      this.#tokens.set(position, /patina1_\S+/.exec(output)?.[0] ?? output);
    }
    const hostnames = Object.values(APPS).flatMap((apps) =>
      apps.map((app) => ({ id: `${app}.test`, app })),
    );
    await host.run(`echo '${JSON.stringify({ hostnames })}' | patina publish -`);
    await host.run(`patina grants set --pool web --app ${APPS.restricted.join(" ")}`);
    // The secret store has only the keys, without the signer's records.
    cpSync(join(host.plan.directory, "patina-data/ca"), this.#path("ca"), {
      recursive: true,
      filter: (path) => !["hosts", "tokens", "removals"].includes(basename(path)),
    });
  }

  /** Boots a host for each position concurrently. */
  async #boot(positions: readonly Position[]): Promise<void> {
    const signer = { CA: this.#path("ca"), MEMBERS: this.#dnsName("members"), EXPIRY };
    const hosts: FleetHost[] = [];
    for (const position of positions) {
      const number = [...this.#tokens.keys()].indexOf(position) + 1;
      const host = await this.#create(
        position,
        `${position.role}${number}-${this.#random.below(2)}`,
      );
      const TOKEN = this.#tokens.get(position);
      host.boot(TOKEN === undefined ? { ...signer, ...SHORT_GRACE } : { TOKEN });
      host.onJoined = () => this.onJoined();
      hosts.push(host);
    }
    for (const host of hosts) {
      await until(`${host.label} is ready`, () => host.isReady(), BOOT_LIMIT_MS);
      this.#log("test", `${host.label} is ready`);
    }
    await this.#publishNames();
  }

  /** Powers a host on at a free address. Its app differs from those of the address's last two hosts. */
  async #create(position: Position, name: string): Promise<FleetHost> {
    const { role } = position;
    const attachment = this.#random.pick(this.#freeAddresses) as Attachment;
    const earlier = this.history.filter(({ plan }) => plan.attachment === attachment).slice(-2);
    const apps: readonly string[] = role === "worker" || role === "restricted" ? APPS[role] : [];
    const unused = apps.filter((app) => earlier.every(({ plan }) => plan.app !== app));
    const app = this.#random.pick(unused) ?? null;
    const directory = this.#path(`hosts/${this.history.length}-${name}`);
    const host = new FleetHost({ ...position, name, app, attachment, directory }, this.#log);
    this.#log("test", `${host.label} powers on with the app ${app}`);
    this.history.push(host);
    this.current.set(position, host);
    await host.powerOn();
    await this.#silenceFreeAddresses();
    return host;
  }

  get #freeAddresses(): Attachment[] {
    const used = new Set([...this.current.values()].map(({ plan }) => plan.attachment));
    return this.#addresses.filter((address) => !used.has(address));
  }

  /** An address without a host sends no resets. */
  async #silenceFreeAddresses(): Promise<void> {
    await this.#network.heal();
    await this.#network.isolate(this.#freeAddresses);
  }

  /** Updates DNS, as an autoscaler does once a host is healthy. Until then, it lists the dead host. */
  async #publishNames(): Promise<void> {
    const { region } = this.history[0]!.plan;
    const addressesOf = (roles: readonly Role[]): string[] =>
      [...this.current.values()]
        .filter(({ plan }) => plan.region === region)
        .filter(({ plan }) => roles.includes(plan.role))
        .map(({ plan }) => plan.attachment.ip);
    await setAddresses(this.#dnsName("signers"), addressesOf(["signer"]));
    await setAddresses(this.#dnsName("members"), addressesOf(["signer", "edge", "worker"]));
  }

  #dnsName(kind: "signers" | "members"): string {
    return `${kind}.lab${this.#number}.test`;
  }

  #path(name: string): string {
    return join(SANDBOX_DIRECTORY, String(this.#number), name);
  }
}

/** Long enough that a successor normally joins while its predecessor's machine is still published. */
const EXPIRY = "15s";
/** A host that reuses a name waits for up to a minute, until the signer considers its owner down. */
const BOOT_LIMIT_MS = 300_000;
const SHORT_GRACE = { PATINA__SIGNER__NAME_GRACE_MS: "1000" };

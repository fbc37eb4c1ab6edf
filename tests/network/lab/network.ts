/**
 * The network of a lab and its faults.
 *
 * ```
 *              198.18.LAB.N                 10.0.N.2
 *   test ─── management bridge ─── host N ─────────── router ─── other hosts
 *            (never has faults)                       (drops, delay, MTU)
 * ```
 *
 * Hosts reach each other only through the router. Faults are applied there, so neither end receives an
 * error or a reset. Clients, the API and the metrics use the management network.
 */
import { join } from "node:path";
import { addBridge, Namespace, run } from "./namespace.ts";

/** A host's connection to the lab. */
export interface Attachment {
  readonly namespace: Namespace;
  /** Address that other hosts connect to. */
  readonly ip: string;
  /** Address that the test connects to. */
  readonly managementIp: string;
  /** Name of the router's link to the host. */
  readonly routerLink: string;
}

/** A group of hosts on one side of a fault. */
type Side = readonly { readonly ip: string }[];

/** Selects the packets to drop. The default is all of them. */
interface PacketFilter {
  readonly protocol?: "tcp" | "udp";
  /** Drops only this percentage of the packets, chosen at random. */
  readonly percent?: number;
}

/** A bottleneck with a drop-tail queue, like a modem's. */
interface Bottleneck {
  readonly mbit: number;
  readonly queueMs: number;
}

export class Network {
  readonly #labNumber: number;
  readonly #router: Namespace;
  readonly #attachments: Attachment[] = [];
  /**
   * For each one-way delay, the kernel routing table that sends packets to the process that delays
   * them (`delay-line.ts`).
   */
  readonly #tableByDelay = new Map<string, number>();
  readonly #delayRules: string[] = [];

  private constructor(labNumber: number) {
    this.#labNumber = labNumber;
    this.#router = new Namespace(`lab${labNumber}-router`);
  }

  /** Creates the router and the management bridge. `labNumber` is from 1 to 254. */
  static async create(labNumber: number): Promise<Network> {
    const network = new Network(labNumber);
    const bridge = network.#bridge;
    await ip([
      `netns add ${network.#router.name}`,
      addBridge(bridge),
      ...network.clientIps.map((address) => `address add ${address}/24 dev ${bridge}`),
    ]);
    await network.#router.run(["sh", "-ec", ROUTER_SETTINGS]);
    await network.#nft(EMPTY_RULESET);
    return network;
  }

  /** The test's addresses on the management network. The first is the default source address. */
  get clientIps(): [string, string, string] {
    const prefix = `198.18.${this.#labNumber}`;
    return [`${prefix}.254`, `${prefix}.253`, `${prefix}.252`];
  }

  /** Creates a namespace for a host and connects it to the router and the management bridge. */
  async attach(name: string): Promise<Attachment> {
    const number = this.#attachments.length + 1;
    const namespace = new Namespace(`lab${this.#labNumber}-${name}`);
    const routerLink = `host${number}`;
    const managementIp = `198.18.${this.#labNumber}.${number}`;
    const attachment = { namespace, ip: `10.0.${number}.2`, managementIp, routerLink };
    this.#attachments.push(attachment);
    const peer = (link: string): string => `type veth peer name ${link} netns ${namespace.name}`;
    await ip([
      `netns add ${namespace.name}`,
      `link add name ${this.#bridge}-${number} master ${this.#bridge} up ${peer("management")}`,
    ]);
    await this.#router.ip([
      `link add name ${routerLink} up ${peer("wan")}`,
      `address add 10.0.${number}.1/30 dev ${routerLink}`,
    ]);
    await namespace.ip([
      "link set dev lo up",
      "link set dev management up",
      // With segmentation offload, the router would drop up to 64 KiB of TCP data as one packet.
      "link set dev wan gso_max_segs 1 up",
      `address add ${managementIp}/24 dev management`,
      `address add ${attachment.ip}/30 dev wan`,
      `route add 10.0.0.0/16 via 10.0.${number}.1`,
    ]);
    return attachment;
  }

  /** Drops packets in one direction until `heal` is called. */
  async drop(from: Side, to: Side, filter: PacketFilter = {}): Promise<void> {
    await this.#nft(dropRule(from, to, filter));
  }

  /** Drops packets between two sides in both directions until `heal` is called. */
  async partition(one: Side, other: Side, filter: PacketFilter = {}): Promise<void> {
    await this.#nft(`${dropRule(one, other, filter)}\n${dropRule(other, one, filter)}`);
  }

  /** Drops packets between these hosts and all others until `heal` is called. */
  async isolate(side: Side, filter: PacketFilter = {}): Promise<void> {
    const others = this.#attachments.filter((each) => !side.some((host) => host.ip === each.ip));
    await this.partition(side, others, filter);
  }

  /** Stops dropping packets. Delays and the MTU stay. */
  async heal(): Promise<void> {
    await this.#nft("flush chain ip lab faults");
  }

  /** Returns the number of packets dropped since the last `heal`. */
  async droppedPackets(): Promise<number> {
    const rules = await this.#router.run(["nft", "list", "chain", "ip", "lab", "faults"]);
    return [...rules.matchAll(/packets (\d+)/g)].reduce((sum, [, count]) => sum + Number(count), 0);
  }

  /**
   * Sets the round-trip time between two sides. `upstream` also limits the rate from the first side to the
   * second. A later call overrides an earlier one.
   */
  async delay(one: Side, other: Side, roundTripMs: number, upstream?: Bottleneck): Promise<void> {
    const back = await this.#delayTable([roundTripMs / 2]);
    const limits = upstream === undefined ? [] : [upstream.mbit, upstream.queueMs];
    const forth = await this.#delayTable([roundTripMs / 2, ...limits]);
    // The rules match the incoming link, so a packet that returns from the delaying TUN device is
    // routed normally.
    const rules = (from: Side, to: Side, table: number): string[] =>
      this.#attachments
        .filter((each) => from.some((host) => host.ip === each.ip))
        .flatMap(({ routerLink }) =>
          to.map((host) => `iif ${routerLink} to ${host.ip} lookup ${table}`),
        );
    const added = [...new Set([...rules(one, other, forth), ...rules(other, one, back)])];
    await this.#router.ip(added.map((rule) => `rule add ${rule}`));
    this.#delayRules.push(...added);
  }

  /** Removes all delays and rate limits. */
  async removeDelays(): Promise<void> {
    await this.#router.ip(this.#delayRules.splice(0).map((rule) => `rule delete ${rule}`));
  }

  /**
   * Limits the size of the IP packets that the router forwards. The router reports larger ones by ICMP,
   * unless `isBlackHole` is set; it then clamps the TCP segment size instead, as tunnels usually do.
   */
  async limitMtu(bytes: number, { isBlackHole = false } = {}): Promise<void> {
    await this.#router.ip(
      this.#attachments.map(
        (host) => `route replace ${host.ip}/32 dev ${host.routerLink} mtu lock ${bytes}`,
      ),
    );
    if (!isBlackHole) return;
    await this.#nft(`
      add rule ip lab output icmp type destination-unreachable drop
      insert rule ip lab forward tcp flags syn tcp option maxseg size set ${bytes - 40}`);
  }

  /** Kills all processes of the lab and removes its namespaces and links. */
  async remove(): Promise<void> {
    await Promise.all(this.#attachments.map(({ namespace }) => namespace.remove()));
    await this.#router.remove();
    await ip([`link delete dev ${this.#bridge}`]);
  }

  get #bridge(): string {
    return `lab${this.#labNumber}`;
  }

  async #delayTable(line: readonly number[]): Promise<number> {
    const known = this.#tableByDelay.get(line.join());
    if (known !== undefined) return known;
    const table = this.#tableByDelay.size + 1;
    this.#tableByDelay.set(line.join(), table);
    const device = `delay${table}`;
    await this.#router.startServer(DELAY_LINE, [device, ...line.map(String)]);
    await this.#router.ip([
      `link set dev ${device} txqueuelen 10000 up`,
      `route add default dev ${device} table ${table}`,
    ]);
    return table;
  }

  async #nft(commands: string): Promise<void> {
    await this.#router.run(["nft", commands]);
  }
}

async function ip(commands: readonly string[]): Promise<void> {
  await run(["ip", "-batch", "-"], commands.join("\n"));
}

function dropRule(from: Side, to: Side, { protocol, percent }: PacketFilter): string {
  const addresses = (side: Side): string => `{ ${side.map((host) => host.ip).join(", ")} }`;
  return [
    `add rule ip lab faults ip saddr ${addresses(from)} ip daddr ${addresses(to)}`,
    protocol === undefined ? "" : `ip protocol ${protocol}`,
    percent === undefined ? "" : `numgen random mod 1000 < ${Math.round(10 * percent)}`,
    "counter drop",
  ].join(" ");
}

const DELAY_LINE = join(import.meta.dirname, "delay-line.ts");
/** Reverse-path filtering would reject the packets that return from a delaying TUN device. */
const ROUTER_SETTINGS = `
cd /proc/sys/net/ipv4
echo 1 > ip_forward
echo 0 > conf/all/rp_filter
echo 0 > conf/default/rp_filter`;
/** A delayed packet is forwarded twice. Faults apply only when it leaves for its destination. */
const EMPTY_RULESET = `
add table ip lab
add chain ip lab faults
add chain ip lab output { type filter hook output priority 0; }
add chain ip lab forward { type filter hook forward priority 0; }
add rule ip lab forward oifname "host*" jump faults`;

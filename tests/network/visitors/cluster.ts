/** Creates a cluster on the lab's network with `patina init` and `patina join`. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { waitForConvergence } from "../lab/convergence.ts";
import { reserveLabNumber } from "../lab/lab.ts";
import { Network } from "../lab/network.ts";
import { assertInSandbox, SANDBOX_DIRECTORY } from "../lab/sandbox.ts";
import type { Visitor } from "./history.ts";
import { Host, type Program } from "./host.ts";
import type { Journal } from "./journal.ts";
import {
  APP_NAMES,
  APPS,
  EDGES,
  gatewayOf,
  type HostName,
  HOSTS,
  INITIAL_HOSTS,
  isEdge,
  OUTBOUND_ONLY_HOST,
} from "./layout.ts";

export class Cluster implements AsyncDisposable {
  readonly network: Network;
  /** Whether there is a cluster per region. */
  readonly hasRegions: boolean;
  /** The copy that `relocate` has left behind. */
  oldDisk: Host | null = null;
  readonly #directory: string;
  readonly #joinTokens = new Map<HostName, string>();
  readonly #hosts = new Map<HostName, Host>();
  readonly #joined = new Set<Host>();

  private constructor(network: Network, directory: string, hasRegions: boolean) {
    this.network = network;
    this.hasRegions = hasRegions;
    this.#directory = directory;
  }

  /** Starts the initial hosts, which run `program` as `patina`. */
  static async start(program: Program, hasRegions: boolean, journal: Journal): Promise<Cluster> {
    assertInSandbox();
    const number = reserveLabNumber();
    const root = join(SANDBOX_DIRECTORY, String(number), "hosts");
    await using cleanup = new AsyncDisposableStack();
    const cluster = cleanup.use(new Cluster(await Network.create(number), root, hasRegions));
    for (const name of HOSTS) {
      const attachment = await cluster.network.attach(name);
      const directory = join(root, name);
      const region = cluster.#isInSecondRegion(name) ? "fra" : "ams";
      if (hasRegions) journal.gateways[name] = gatewayOf(name);
      cluster.#hosts.set(name, new Host({ name, region, attachment, directory, program, journal }));
    }
    const { signer } = cluster;
    const layout = hasRegions ? ["--cluster-per-region"] : [];
    // `program` may be an earlier release, which creates a secure cluster only with the flag.
    await signer.setUp("init", "--secure", "--region=ams", `--addr=${signer.ip}`, ...layout);
    await signer.start();
    cluster.#joined.add(signer);
    const others = INITIAL_HOSTS.filter((name) => name !== signer.name);
    await Promise.all(others.map((name) => cluster.join(name).then((host) => host.start())));
    cleanup.move();
    return cluster;
  }

  get signer(): Host {
    return this.host(EDGES[0]);
  }

  get edges(): Host[] {
    return EDGES.map((name) => this.host(name));
  }

  /** The source address of each visitor. */
  get visitorIps(): Record<Visitor, string> {
    const [guest, alice, bob] = this.network.clientIps;
    return { guest, alice, bob };
  }

  /** The hosts that replicate the cluster's database. */
  get members(): Host[] {
    return [...this.#joined].filter(({ name }) => name !== OUTBOUND_ONLY_HOST);
  }

  host(name: HostName): Host {
    return this.#hosts.get(name)!;
  }

  othersThan(host: Host): Host[] {
    return [...this.#hosts.values()].filter((other) => other !== host);
  }

  /** Joins a host without starting it. */
  async join(name: HostName): Promise<Host> {
    const host = this.host(name);
    const isOutboundOnly = name === OUTBOUND_ONLY_HOST;
    const apps = APP_NAMES.filter((app) => APPS[app].hosts.includes(name));
    const flags = isOutboundOnly
      ? ["--outbound-only", `--name=${name}`, "--app", ...apps]
      : [`--role=${isEdge(name) ? "edge" : "worker"}`];
    if (this.#isInSecondRegion(name)) flags.push("--region=fra", "--new-region");
    const output = await this.signer.run("join-token", "create", ...flags);
    const token = /patina1_\S+/.exec(output)?.[0] ?? output;
    this.#joinTokens.set(name, token);
    await host.setUp("join", token, ...(isOutboundOnly ? [] : [`--addr=${host.ip}`]));
    this.#joined.add(host);
    return host;
  }

  /** Moves a stopped host to a new address as the manual describes, without starting it. */
  async relocate(old: Host): Promise<void> {
    const { name } = old;
    const host = old.copyTo(await this.network.attach(`${name}-moved`));
    const token = this.#joinTokens.get(name)!;
    await host.run("join", token, `--name=${name}`, `--addr=${host.ip}`, "--wait=1m");
    this.#hosts.set(name, host);
    this.#joined.delete(old);
    this.#joined.add(host);
    this.oldDisk = old;
  }

  async converge(): Promise<void> {
    await waitForConvergence(this.members.map(({ api }) => api));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.network.remove();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  #isInSecondRegion(name: HostName): boolean {
    return this.hasRegions && gatewayOf(name) !== EDGES[0];
  }
}

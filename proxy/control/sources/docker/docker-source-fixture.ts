/** Test fixture: the Docker source between a stand-in engine and a real store. It probes no real address. */
import { until } from "#tests/support/request-fixture.ts";
import { PublishingFixture } from "../../apps/objects/publishing-fixture.ts";
import type { Reconciler } from "../reconciler.ts";
import type { PortState } from "./address-watch.ts";
import { DockerStandIn } from "./docker-fixture.ts";
import { DockerSource, type DockerSourceOptions } from "./docker-source.ts";

export class DockerSourceFixture {
  readonly host: PublishingFixture;
  readonly engine: DockerStandIn;
  /** The results of probes by address. Other addresses are open. */
  readonly ports = new Map<string, PortState>();
  /** Number of probes so far. */
  probes = 0;
  /** The source's clock, which stands still so that no stop timeout expires by itself. */
  nowMs = 0;
  reconciler!: Reconciler;
  #stop = async (): Promise<void> => undefined;

  private constructor(host: PublishingFixture, engine: DockerStandIn) {
    this.host = host;
    this.engine = engine;
  }

  static async open(): Promise<DockerSourceFixture> {
    return new DockerSourceFixture(
      await PublishingFixture.start(),
      await new DockerStandIn().listen(),
    );
  }

  start(options: Partial<DockerSourceOptions> = {}): void {
    const reconciler = (this.reconciler = this.host.reconciler("docker"));
    const controller = new AbortController();
    const running = new DockerSource({
      socket: this.engine.socket,
      host: { node: "here", region: "ams", address: "127.0.0.1" },
      published: reconciler.publishedUnits(),
      machines: reconciler.publishedMachines(),
      recordsPath: `${this.engine.socket}.records`,
      nowMs: () => this.nowMs,
      report: (update) => void reconciler.update(update),
      rescanMs: 600_000,
      ownId: null,
      probe: async (address) => {
        this.probes += 1;
        return this.ports.get(address) ?? "open";
      },
      ...options,
    }).run(controller.signal);
    this.#stop = () => {
      controller.abort();
      return running;
    };
  }

  /** Stops the source and replaces the publisher, as the exit of a process does. */
  async stop(): Promise<void> {
    await this.#stop();
    await this.host.restart();
  }

  /** Resolves when all earlier events have been applied, by passing another container through the source. */
  async processEvents(): Promise<void> {
    const labels = { "patina.app": "marker" };
    const marker = this.engine.run("marker", { labels, networks: { bridge: "172.17.0.99" } });
    await this.becomes("started", "marker");
    this.engine.remove(marker);
    await this.becomes("absent", "marker");
    await this.reconciler.retry();
  }

  /** Returns the state of a container's machine, and whether it is cordoned or has no address. */
  async summary(name = "web"): Promise<string> {
    const machine = await this.host.machine(`here:docker:${name}`);
    if (machine === null) return "absent";
    const cordon = machine.cordonedAtMs === undefined ? "" : " cordoned";
    return machine.state + cordon + (machine.services.length === 0 ? " unreachable" : "");
  }

  becomes(wanted: string, name = "web"): Promise<void> {
    return until(`${name} is ${wanted}`, async () => (await this.summary(name)) === wanted);
  }

  hasProblem(text: string): Promise<void> {
    const isLogged = () => this.host.problems.some((line) => line.includes(text));
    return until(`"${text}" is logged`, isLogged);
  }

  async close(): Promise<void> {
    await this.#stop();
    await this.engine[Symbol.asyncDispose]();
    await this.host[Symbol.asyncDispose]();
  }
}

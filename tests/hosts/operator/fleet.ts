/** The hosts of one seed of the operator test, with their writers and the checks against the oracle. */
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { createPrng, type Prng } from "#base/prng.ts";
import { freePorts } from "#cli/demo/ports.ts";
import type { HostDump } from "./host-messages.ts";
import { Host } from "./host.ts";
import { Oracle } from "./oracle.ts";
import { Writer } from "./writer.ts";

export interface FleetOptions {
  readonly seed: number;
  readonly folder: string;
  readonly hasOwnerRule: boolean;
  readonly hasSnapshots: boolean;
  /** Whether tombstones outlast the time for which two rolled-back hosts reuse version numbers. */
  readonly hasLongRetention: boolean;
  /** The port of every machine. */
  readonly machinePort: number;
  /** Time after which hosts that still disagree with the oracle fail the seed. */
  readonly limitMs: number;
}

/** The tombstone retention. An epoch lasts an eighth of it. */
const RETENTION_MS = 3_000;
const LONG_RETENTION_MS = 60_000;
export const ORDERS = "CREATE TABLE orders (id TEXT NOT NULL PRIMARY KEY, doc TEXT);\n";

export class Fleet {
  readonly oracle = new Oracle();
  readonly hosts: Host[] = [];
  /** Decides the actions. Each writer has its own generator, so timing does not change them. */
  readonly prng: Prng;
  /** The host that writes `orders` while the other hosts have a schema that some rows do not fit. */
  rolloutWriter: Host | null = null;
  readonly #options: FleetOptions;
  readonly #writers = new Map<Host, Writer>();
  readonly #problems: string[] = [];
  #addresses = 0;

  constructor(options: FleetOptions) {
    this.#options = options;
    this.prng = createPrng([options.seed, 1]);
  }

  /** Creates a host that bootstraps from all earlier ones. It receives writes as soon as it is started. */
  async addHost(): Promise<Host> {
    const { seed, folder, hasOwnerRule, hasSnapshots, machinePort } = this.#options;
    const [gossip = 0, api = 0] = await freePorts(2);
    const onProblem = (text: string): void => void this.#problems.push(text);
    const id = String.fromCharCode(97 + this.hosts.length);
    const ports = { gossip, api };
    const host = new Host({
      id,
      folder,
      ports,
      retentionMs: this.#options.hasLongRetention ? LONG_RETENTION_MS : RETENTION_MS,
      hasOwnerRule,
      hasSnapshots,
      onCrash: onProblem,
    });
    host.bootstrap = this.hosts.map((other) => other.ports.gossip);
    const writer = new Writer({
      host,
      prng: createPrng([seed, 2, this.hosts.length]),
      oracle: this.oracle,
      nextAddress: () =>
        `127.1.${Math.floor(++this.#addresses / 250)}.${1 + (this.#addresses % 250)}:${machinePort}`,
      trace: (text) => this.trace(text),
      onProblem,
    });
    this.hosts.push(host);
    this.#writers.set(host, writer);
    writer.resume();
    return host;
  }

  /** Like `addHost`, but the host has the table `orders` if any other host does. */
  async addMember(): Promise<Host> {
    const host = await this.addHost();
    if (this.hosts.some((other) => other.schema !== "")) host.schema = ORDERS;
    return host;
  }

  pickHost(): Host {
    return this.prng.pick(this.hosts) as Host;
  }

  writerOf(host: Host): Writer {
    return this.#writers.get(host) as Writer;
  }

  /** Lets the writers run for a random time, in retention periods. */
  async run(least: number, most: number): Promise<void> {
    await sleep(RETENTION_MS * (least + this.prng.next() * (most - least)));
  }

  /**
   * Records that the stopped host is about to lose the writes that it received after `position`. The
   * `survivors` are running and keep their disks.
   */
  async destroyDisk(
    host: Host,
    position: number,
    survivors: readonly Host[] = this.hosts.filter((other) => other !== host),
  ): Promise<void> {
    const writer = this.writerOf(host);
    await writer.pause();
    this.oracle.diskDestroyed(host.id, position, [...(await this.#dump(survivors)).values()]);
    writer.resume();
  }

  /**
   * Waits until every host accepts writes. Then pauses the writers until all hosts agree with each other
   * and with the oracle, and returns their values.
   */
  async converge(): Promise<HostDump["values"]> {
    await this.pauseWriters();
    for (const [host, writer] of this.#writers) {
      await this.waitFor(async () =>
        host.isUp && (await writer.writeOnce()) ? [] : [`${host.id} accepts no write`],
      );
    }
    const isPending = (key: string): boolean =>
      this.rolloutWriter !== null && key.startsWith("orders/");
    let values: HostDump["values"] = {};
    await this.waitFor(async () => {
      const dumps = await this.#dump(this.hosts);
      // The hosts can agree for a moment between a merge and the repetition of the writes that it has replaced.
      const pending = [...dumps].filter(([, dump]) => dump.hasPendingWrites === true);
      if (pending.length > 0)
        return pending.map(([id]) => `${id} has not repeated its early writes`);
      values = [...dumps.values()][0]?.values ?? {};
      return this.oracle.check(dumps, (id, key) => isPending(key) && id !== this.rolloutWriter?.id);
    });
    this.oracle.agree(values, isPending);
    this.trace("# converged");
    return values;
  }

  /**
   * Waits until the horizon has passed all earlier writes, and each host has then finished an audit.
   * Returns the number of hosts that have.
   */
  async awaitAudits(): Promise<number> {
    await this.run(0.5, 0.5);
    await this.pauseWriters();
    await this.run(0.75, 0.75);
    const before = await this.#dump(this.hosts);
    let count = 0;
    await this.waitForAudit(async () => {
      const dumps = [...(await this.#dump(this.hosts))];
      count = dumps.filter(([id, { audits }]) => audits !== before.get(id)?.audits).length;
      return count === this.hosts.length;
    });
    return count;
  }

  /**
   * Polls `isDone` for a limited time. On an overloaded computer no audit may finish in that
   * time, which is not a failure.
   */
  async waitForAudit(isDone: () => Promise<boolean> | boolean): Promise<void> {
    const deadlineMs = performance.now() + 3 * RETENTION_MS;
    while (!(await isDone()) && performance.now() < deadlineMs) await sleep(RETENTION_MS / 8);
  }

  resumeWriters(): void {
    for (const writer of this.#writers.values()) writer.resume();
  }

  async pauseWriters(): Promise<void> {
    await Promise.all([...this.#writers.values()].map((writer) => writer.pause()));
  }

  /** Polls until `check` returns no problems. Throws them after the time limit. */
  async waitFor(check: () => Promise<string[]>): Promise<void> {
    const deadlineMs = performance.now() + this.#options.limitMs;
    for (let pauseMs = 50; ; pauseMs = Math.min(1.5 * pauseMs, 1_000)) {
      if (this.#problems.length > 0) throw new Error(this.#problems.join("\n"));
      const problems = await check();
      if (problems.length === 0) return;
      if (performance.now() > deadlineMs) throw new Error(problems.join("\n"));
      await sleep(pauseMs);
    }
  }

  trace(text: string): void {
    appendFileSync(
      join(this.#options.folder, "trace.log"),
      `${new Date().toISOString()} ${text}\n`,
    );
  }

  async close(): Promise<void> {
    await Promise.all([this.pauseWriters(), ...this.hosts.map((host) => host.stop("SIGKILL"))]);
  }

  /** Reads the hosts' contents, and waits for those that are restarting themselves. */
  async #dump(hosts: readonly Host[]): Promise<Map<string, HostDump>> {
    const dumps = new Map<string, HostDump>();
    await this.waitFor(async () => {
      for (const host of hosts) {
        const dump = await host.request({ kind: "dump" });
        if (dump === null) return [`${host.id} is not running`];
        dumps.set(host.id, dump);
      }
      return [];
    });
    return dumps;
  }
}

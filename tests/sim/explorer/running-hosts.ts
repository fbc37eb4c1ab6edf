/** The hosts that run during one step of the explorer, and the network between them. */
import { join } from "node:path";
import { PatinaError } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { calmNetwork } from "#replica/sim/setup.ts";
import { SimNetwork } from "#replica/sim/sim-network.ts";
import { SimTransport, type ByteNetwork } from "#replica/sim/sim-transport.ts";
import { isSnapshotFrame } from "#replica/snapshots/snapshot-messages.ts";
import type { BiStream, TransportEvents } from "#replica/types.ts";
import { HOSTS, type HostName } from "./steps.ts";
import { readFiles, VirtualHost, writeFiles, type Files } from "./virtual-host.ts";
import type { VirtualTime } from "./virtual-time.ts";

export interface Environment {
  readonly time: VirtualTime;
  /** The parent of the hosts' data directories. */
  readonly folder: string;
  /** Receives the hosts' log lines. Without it, nothing is logged. */
  readonly print?: ((line: string) => void) | undefined;
}

interface RunOptions {
  /** A host that completes sync handshakes, but sends no data. The others sync only with it until it dies. */
  readonly source?: HostName | undefined;
  /** A host without bootstrap peers. */
  readonly founder?: HostName | undefined;
  readonly onReady: (name: HostName) => void;
}

export class RunningHosts {
  readonly #environment: Environment;
  readonly #options: RunOptions;
  readonly #network: ByteNetwork;
  readonly #hosts = new Map<HostName, VirtualHost>();
  readonly #restarts = new Set<Promise<void>>();

  constructor(environment: Environment, options: RunOptions) {
    const { queue, prng } = environment.time;
    this.#environment = environment;
    this.#options = options;
    this.#network = new SimNetwork({ queue, prng, faults: calmNetwork({ min: 1, max: 10 }) });
  }

  host(name: HostName): VirtualHost {
    return this.#hosts.get(name)!;
  }

  async start(name: HostName, files: Files): Promise<void> {
    writeFiles(this.#folderOf(name), files);
    await this.#environment.time.settle(this.#open(name));
  }

  /** Runs until no row has changed for `QUIET_MS` and `isDone` returns true, for at most `limitMs`. */
  async runUntilQuiet(limitMs: number, isDone = (): boolean => true): Promise<void> {
    const { time } = this.#environment;
    let positions = "";
    let quietMs = 0;
    for (let ranMs = 0; ranMs < limitMs; ranMs += POLL_MS) {
      await time.runUntil(() => false, POLL_MS);
      const hosts = [...this.#hosts.values()];
      const present = hosts.map(({ position }) => position).join();
      const isQuiet = present === positions && hosts.every(({ isWritable }) => isWritable);
      positions = present;
      quietMs = isQuiet ? quietMs + POLL_MS : 0;
      if (quietMs >= QUIET_MS && isDone()) break;
    }
    await this.#finishRestarts();
  }

  /** Returns the files of a running host, as a power failure would leave them. */
  copyFiles(name: HostName): Files {
    return readFiles(this.#folderOf(name));
  }

  /** Stops a host without notifying its peers, and returns its files. */
  async kill(name: HostName): Promise<Files> {
    await this.#finishRestarts();
    const host = this.host(name);
    const files = this.copyFiles(name);
    this.#network.detach(addressOf(name), false);
    this.#hosts.delete(name);
    await this.#environment.time.settle(host.stop({ leave: false }));
    host.close();
    return files;
  }

  /** Stops all hosts cleanly, and returns their routes and files. */
  async stop() {
    await this.#finishRestarts();
    const hosts = [...this.#hosts];
    this.#hosts.clear();
    await this.#environment.time.settle(
      Promise.all(hosts.map(([, host]) => host.stop({ leave: true }))),
    );
    return hosts.map(([name, host]) => {
      const { routes } = host;
      host.close();
      return { name, routes, files: this.copyFiles(name) };
    });
  }

  async #open(name: HostName): Promise<void> {
    const { source, founder, onReady } = this.#options;
    const { print } = this.#environment;
    const write = (line: string): void => {
      const { event, msg } = JSON.parse(line) as { event: string; msg: string };
      print?.(`${(performance.now() / 1_000).toFixed(3).padStart(9)} ${name} ${event}: ${msg}`);
    };
    const host: VirtualHost = new VirtualHost({
      name,
      folder: this.#folderOf(name),
      address: addressOf(name),
      bootstrap: name === founder ? [] : HOSTS.filter((other) => other !== name).map(addressOf),
      offersSnapshot: name === source,
      log: createLogger({ level: print ? "info" : "error", nowMs: () => Date.now(), write }),
      openTransport: (events) => this.#openTransport(name, events),
      onReady: () => onReady(name),
      onFailure: (cause) => {
        if (!(cause instanceof PatinaError && cause.code === "STORE_RENEWED")) throw cause;
        if (this.#hosts.get(name) !== host) return;
        const restart = this.#restart(name, host).finally(() => this.#restarts.delete(restart));
        this.#restarts.add(restart);
      },
    });
    this.#hosts.set(name, host);
    await host.start();
  }

  async #restart(name: HostName, host: VirtualHost): Promise<void> {
    await host.stop({ leave: false });
    await new Promise((resolve) => setTimeout(resolve, RESTART_MS));
    host.close();
    await this.#open(name);
  }

  async #finishRestarts(): Promise<void> {
    while (this.#restarts.size > 0)
      await this.#environment.time.settle(Promise.all(this.#restarts));
  }

  #openTransport(name: HostName, events: TransportEvents): SimTransport {
    const { source } = this.#options;
    const biStream = (stream: BiStream): void =>
      events.biStream(name === source ? stallAfterHandshake(stream) : stream);
    const transport = new SimTransport({
      local: addressOf(name),
      network: this.#network,
      queue: this.#environment.time.queue,
      events: { ...events, biStream },
    });
    if (name === source) return Object.assign(transport, { sendUni: async () => true });
    const open = transport.openBi.bind(transport);
    const openBi: typeof open = (target) =>
      source !== undefined && this.#hosts.has(source) && target !== addressOf(source)
        ? Promise.reject(new PatinaError("TRANSPORT_CONNECT", "the explorer delays this stream"))
        : open(target);
    return Object.assign(transport, { openBi });
  }

  #folderOf(name: HostName): string {
    return join(this.#environment.folder, name);
  }
}

/** Makes a server's stream drop snapshot requests, and all that it sends after its state and its clock. */
function stallAfterHandshake(stream: BiStream): BiStream {
  const send = stream.send.bind(stream);
  const onFrame = stream.onFrame.bind(stream);
  const finish = stream.finish.bind(stream);
  let sent = 0;
  const stalling: Pick<BiStream, "send" | "onFrame" | "finish"> = {
    send: async (frame) => (++sent > 2 ? undefined : send(frame)),
    onFrame: (listener) =>
      onFrame((frame) => (frame !== null && isSnapshotFrame(frame) ? undefined : listener(frame))),
    finish: () => (sent > 2 ? undefined : finish()),
  };
  return Object.assign(stream, stalling);
}

function addressOf(name: HostName): string {
  return `10.0.0.${HOSTS.indexOf(name) + 1}:8787`;
}

const POLL_MS = 500;
/** Longer than the pauses between the first sync rounds of a run. */
const QUIET_MS = 3_000;
const RESTART_MS = 500;

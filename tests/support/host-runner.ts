/** Starts a host for a test or a benchmark, and reads its log, readiness and metrics. */
import { createInterface } from "node:readline";
import { type PatinaProcess, type StartOptions, startPatina } from "./process-fixture.ts";
import { get, LIMIT_MS, send } from "./request-fixture.ts";

export interface HostRunnerOptions {
  readonly name: string;
  readonly isEdge: boolean;
  readonly configFile: string;
  /** IP address of the metrics listener. */
  readonly ip: string;
  readonly metricsPort: number;
  /** Called for each line of the log. */
  readonly onLog: (line: string) => void;
}

/** Runs one host, which can be started again after it has exited. */
export class HostRunner {
  readonly #options: HostRunnerOptions;
  readonly #lastLines: string[] = [];
  #process: PatinaProcess | null = null;

  constructor(options: HostRunnerOptions) {
    this.#options = options;
  }

  /** The most recently started process, or null before the first start. */
  get process(): PatinaProcess | null {
    return this.#process;
  }

  /** Starts the host. By default, the arguments run an edge or an agent with the config file. */
  start(options: StartOptions & { readonly args?: readonly string[] } = {}): PatinaProcess {
    const { isEdge, configFile, onLog } = this.#options;
    const { args = [isEdge ? "run" : "agent", "--config", configFile] } = options;
    const started = startPatina(args, options);
    createInterface({ input: started.child.stderr! }).on("line", (line) => {
      if (this.#lastLines.push(line) > TAIL_LINES) this.#lastLines.shift();
      onLog(line);
    });
    this.#process = started;
    return started;
  }

  /** Returns whether `/readyz` responds with 200. Throws if the process has exited. */
  async isReady(limitMs = LIMIT_MS): Promise<boolean> {
    const { name, ip, metricsPort } = this.#options;
    if (this.#process?.hasEnded === true)
      throw new Error(`${name} exited before it was ready:\n${this.tail()}`);
    return (await send(metricsPort, "/readyz", { ip, limitMs })).status === 200;
  }

  /** Returns the sum of the samples that start with `prefix`, which may include labels. */
  async metric(prefix: string): Promise<number> {
    const { ip, metricsPort } = this.#options;
    const { text } = await get(metricsPort, "/metrics", { ip });
    const samples = text.split("\n").filter((line) => line.startsWith(prefix));
    return samples.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  }

  /** Returns the end of the log, across restarts. */
  tail(): string {
    return this.#lastLines.join("\n");
  }
}

const TAIL_LINES = 40;

/** The interface between the benchmark and a proxy, and the process handling that the rivals share. */
import type { Host } from "#tests/network/lab/host.ts";
import type { Scenario } from "../scenario.ts";
import type { Machine, Site } from "../site.ts";

/** One proxy's instance of a scenario. */
export interface App {
  readonly site: Site;
  readonly scenario: Scenario;
  readonly edges: readonly Host[];
  readonly machines: readonly Machine[];
}

/** A proxy that serves an app, at first without the machines that are added at the event. */
export interface Deployment {
  /** Port for clients on each edge. */
  readonly port: number;
  addLateMachines(): Promise<void>;
}

export function hostnameOf(scenario: Scenario): string {
  return `${scenario.name}.test`;
}

/** Runs a program until `stack` is disposed of. An earlier exit ends the benchmark. */
export function startRival(host: Host, command: readonly string[], stack: DisposableStack): void {
  const child = host.namespace.start(command);
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream.on("data", (chunk) => (output = `${output}${String(chunk)}`.slice(-OUTPUT_CHARS_MAX)));
  child.once("close", () => {
    if (!child.killed) throw new Error(`${command.join(" ")} exited on ${host.name}:\n${output}`);
  });
  stack.defer(() => void child.kill("SIGKILL"));
}

const OUTPUT_CHARS_MAX = 4_000;

/** Runs HAProxy with `leastconn` on an app's edges. */
import { join } from "node:path";
import type { Host } from "#tests/network/lab/host.ts";
import { writeHostFile } from "../../fleet/stacks/consul.ts";
import { runCommand } from "../../fleet/stacks/haproxy-api.ts";
import { fillTemplate } from "../../platform/stage.ts";
import { THREADS_PER_EDGE } from "../scenarios.ts";
import { type App, type Deployment, startRival } from "./deployment.ts";

/** With the scope `local`, the remote machines are backups. With `global`, all machines are equal. */
export function deployOnHaproxy(
  app: App,
  scope: "local" | "global",
  stack: DisposableStack,
): Deployment {
  const { site, scenario, edges, machines } = app;
  const port = site.allocatePort();
  const socketOf = (edge: Host): string => join(edge.directory, `haproxy-${port}.sock`);
  const servers = machines.map((machine) =>
    [
      `  server ${machine.name} ${machine.host.ip}:${machine.port}`,
      scenario.protocol === "grpc" ? " proto h2" : "",
      scope === "local" && machine.region === "remote" ? " backup" : "",
      machine.isAddedAtEvent ? " disabled" : "",
    ].join(""),
  );
  for (const edge of edges) {
    const config = fillTemplate("balance-haproxy.cfg", {
      ip: edge.managementIp,
      port,
      threads: THREADS_PER_EDGE,
      socket: socketOf(edge),
      servers: servers.join("\n"),
    });
    startRival(edge, ["haproxy", "-f", writeHostFile(edge, `haproxy-${port}.cfg`, config)], stack);
  }
  return {
    port,
    async addLateMachines() {
      for (const { name } of machines.filter((one) => one.isAddedAtEvent)) {
        for (const edge of edges) {
          const reply = await runCommand(socketOf(edge), `set server app/${name} state ready`);
          if (reply.trim() !== "") throw new Error(`HAProxy did not enable ${name}: ${reply}`);
        }
      }
    },
  };
}

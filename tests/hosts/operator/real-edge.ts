/** Checks the final routes with real traffic, by running `patina run` on a host's data directory. */
import { once } from "node:events";
import { appendFileSync } from "node:fs";
import { createServer } from "node:http";
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { freePorts } from "#cli/demo/ports.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { send } from "../../support/request-fixture.ts";
import type { Fleet } from "./fleet.ts";
import type { HostDump } from "./host-messages.ts";
import { routesOf } from "./oracle.ts";

/** Throws unless each hostname leads to its machine, or gets 503 if it has none. */
export async function checkTraffic(fleet: Fleet, values: HostDump["values"]): Promise<void> {
  const routes = routesOf(values);
  const machines = [...routes.values()].filter(Boolean).map((address) => {
    const { host, port } = splitHostPort(address);
    return createServer((_request, response) => response.end(address)).listen(port, host);
  });
  await Promise.all(machines.map((machine) => once(machine, "listening")));
  const host = fleet.pickHost();
  await host.stop("SIGTERM");
  const [http = 0, metrics = 0] = await freePorts(2);
  host.writeFiles({
    replica: { region: "test", node: host.node, publish_node: true },
    proxy: { http: `127.0.0.1:${http}`, threads: 1, drain_wait_ms: 0 },
    telemetry: { prometheus: { addr: `127.0.0.1:${metrics}` } },
    watchdog: { steady_ms: 10_000, boot_ms: 60_000, silence_ms: 30_000, standby_ms: 0 },
  });
  const edge = startPatina(["run", "--config", host.configFile]);
  try {
    await fleet.waitFor(async () => {
      for (const [hostname, address] of routes) {
        const actual = await send(http, "/", { headers: { host: hostname } }).then(
          ({ status, text }) => (status === 200 ? text : String(status)),
          errorText,
        );
        if (actual !== (address || "503"))
          return [`the edge responds to ${hostname} with ${actual}`];
      }
      return [];
    });
  } finally {
    await edge.end();
    appendFileSync(`${host.folder}.log`, edge.output.stderr);
    for (const machine of machines) machine.close();
  }
}

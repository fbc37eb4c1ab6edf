/** Runs Patina on all hosts of a site. Only addresses, certificates and threads are configured. */
import { createCertificateAuthority } from "#replica/driver/certificates/certificates.ts";
import { writeHostFiles } from "#tests/network/lab/host-config.ts";
import { PORTS } from "#tests/network/lab/host.ts";
import { until } from "#tests/support/request-fixture.ts";
import { forEachConcurrently } from "../../fleet/polling.ts";
import { THREADS_PER_EDGE } from "../scenarios.ts";
import type { Machine, Site } from "../site.ts";
import { type App, type Deployment, hostnameOf } from "./deployment.ts";

/** Starts the edges and the agents, from the source tree `code` if given. */
export async function startPatina({ hosts, edges }: Site, code?: string): Promise<void> {
  const authority = await createCertificateAuthority({ nowMs: Date.now() });
  const seed = edges[0]!;
  for (const host of hosts) {
    const override = {
      ...(host.isEdge && { proxy: { threads: THREADS_PER_EDGE } }),
      // The lab forms a cluster per region, unless all hosts have the same bootstrap address.
      ...(seed.global === null && { gossip: { bootstrap: [`${seed.ip}:${PORTS.gossip}`] } }),
    };
    await writeHostFiles(host, { hosts, authority, overrides: [override] });
  }
  await forEachConcurrently(hosts, STARTING_MAX, async (host) => {
    host.startPatina(code);
    await until(`${host.name} is ready`, () => host.isReady());
  });
}

/** Publishes the hostname last, so that an edge that routes it already has the machines. */
export async function deployOnPatina(app: App): Promise<Deployment> {
  const { scenario, machines } = app;
  const publishAll = async (selected: readonly Machine[]): Promise<void> => {
    await Promise.all(selected.map((machine) => publish(app, machine)));
  };
  await publishAll(machines.filter((one) => !one.isAddedAtEvent));
  await machines[0]!.host.regional.put(`/v1/hostnames/${hostnameOf(scenario)}`, {
    app: scenario.name,
  });
  return {
    port: PORTS.http,
    addLateMachines: () => publishAll(machines.filter((one) => one.isAddedAtEvent)),
  };
}

/** Publishes a machine on its host, and waits until the edges of its cluster have stored it. */
async function publish(
  { site, scenario }: App,
  { name, region, host, port }: Machine,
): Promise<void> {
  const path = `/v1/machines/${scenario.name}-${name}`;
  const protocol = scenario.protocol === "grpc" ? "h2c" : "http";
  const services = [{ name: "web", address: `${host.ip}:${port}`, protocol }];
  await host.regional.put(path, { app: scenario.name, region, state: "started", services });
  for (const edge of site.hosts.filter(({ isEdge }) => isEdge)) {
    if (scenario.hasClusterPerRegion && edge.region !== region) continue;
    await until(
      `${edge.name} has ${path}`,
      async () => (await edge.regional.request("GET", path)).status === 200,
    );
  }
}

/** Number of hosts that start at the same time. */
const STARTING_MAX = 3;

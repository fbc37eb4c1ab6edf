/** Upgrades a cluster per region from the previous release under traffic, and rolls it back. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type HostOptions, type TestHost } from "../support/cluster-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { globalListeners } from "../support/global-fixture.ts";
import { runPatina } from "../support/process-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";
import { ROOT } from "../support/source-tree.ts";
import { Traffic, tryRequest } from "../support/traffic-fixture.ts";

const REGIONS = ["ams", "nrt"];

// CI runs the shorter `mixed-cluster.e2e.test.ts` instead.
test.runIf(IS_FULL)(
  "two regions lose no request and keep replicating while each host is upgraded and rolled back",
  { timeout: 600_000 },
  async ({ skip }) => {
    const earlier = await earlierTree(PREVIOUS_RELEASE);
    if (!earlier.ok) return skip(earlier.error);
    const env = { NODE_COMPILE_CACHE: join(earlier.value, "compile-cache") };
    const options = await hostsOf({ code: earlier.value, env });
    const cluster = await Cluster.create(options);
    onTestFinished(async () => {
      await cluster.close();
      rmSync(earlier.value, { recursive: true, force: true });
    });
    await cluster.start(...options.map(({ name }) => name));
    const hosts = options.map(({ name }) => cluster.host(name));
    const edges = hosts.filter((host) => host.options.kind === "edge");
    const workerOf = (region: string) => cluster.host(`${region}-worker`);
    using stack = new DisposableStack();
    const traffic: Traffic[] = [];
    for (const region of REGIONS) {
      await workerOf(region).publish(`${region}.test`, await cluster.startMachine(region));
      for (const edge of edges) {
        await edge.routes(`${region}.test`, region);
        traffic.push(stack.use(visit(edge, `${region}.test`)));
      }
    }

    const steps = [ROOT, earlier.value].flatMap((code) => hosts.map((host) => ({ code, host })));
    for (const [step, { code, host }] of steps.entries()) {
      const outcome = await runPatina(["upgrade", "--config", host.configFile], { code, env });
      expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
      for (const region of REGIONS) {
        const hostname = `step-${step}.${region}.test`;
        await workerOf(region).put(`/v1/hostnames/${hostname}`, { app: region });
        for (const edge of edges) await edge.routes(hostname, region);
      }
      await Promise.all(traffic.map((one) => one.flows()));
    }

    expect((await Promise.all(traffic.map((one) => one.stop()))).flat()).toEqual([]);
    const events = hosts.flatMap(({ log }) => log.map(({ event }) => event));
    expect(events.filter((event) => /-damaged$|^edge-bounced$/.test(event))).toEqual([]);
  },
);

async function hostsOf(build: Pick<HostOptions, "code" | "env">): Promise<HostOptions[]> {
  const listeners = await globalListeners(REGIONS.length);
  // The previous release rejects `api.authz.required`, so a token is the decision that the upgrade needs.
  const api = { authz: { "bearer-token": "token-of-both-releases" } };
  return REGIONS.flatMap((region, at): HostOptions[] => [
    {
      ...build,
      name: `${region}-edge`,
      kind: "edge",
      bootstrap: [`${region}-worker`],
      config: { api, replica: { region }, global: listeners[at]!.section },
    },
    { ...build, name: `${region}-worker`, kind: "worker", config: { api, replica: { region } } },
  ]);
}

function visit({ ip, httpPort }: TestHost, host: string): Traffic {
  const request = { host: ip, port: httpPort, headers: { host } };
  return new Traffic((agent) => tryRequest({ ...request, agent }), { pauseMs: 100 });
}

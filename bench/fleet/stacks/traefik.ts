/**
 * Runs Traefik with Consul's catalog provider. That provider reads one datacenter and cannot declare a
 * failover, so a generated file sends requests to the other regions' edges.
 */
import { PORTS } from "#tests/network/lab/host.ts";
import { get } from "#tests/support/request-fixture.ts";
import { fillTemplate } from "../../platform/stage.ts";
import { hostnameOf, nameOf } from "../../platform/workload.ts";
import type { Stack, Testbed } from "../testbed.ts";
import { type Machine, range, type Region, REGIONS, regionsOf } from "../topology.ts";
import { startConsul, writeHostFile } from "./consul.ts";

export async function startTraefik(testbed: Testbed): Promise<Stack> {
  const stack = await startConsul(testbed, {
    tagsOf,
    async isRouted({ app, region }, address) {
      const path = `/api/http/services/${nameOf(app)}@consulcatalog`;
      const { text } = await get(PORTS.api, path, { ip: testbed.edge(region).managementIp });
      return text.includes(`"http://${address}"`);
    },
  });
  for (const region of REGIONS) {
    const edge = testbed.edge(region);
    const routes = writeHostFile(edge, "routes.yml", JSON.stringify(routesOf(testbed, region)));
    const values = { ip: edge.ip, managementIp: edge.managementIp, routes };
    const file = writeHostFile(edge, "traefik.yml", fillTemplate("fleet-traefik.yml", values));
    testbed.startProgram(edge, ["traefik", "--configFile", file]);
  }
  return stack;
}

/** Returns the tags that define an app's local service. Its default router serves the other regions. */
function tagsOf({ app }: Machine): string[] {
  return [
    "strategy=leasttime",
    "passivehealthcheck.maxfailedattempts=1",
    "passivehealthcheck.failurewindow=10s",
  ].map((option) => `traefik.http.services.${nameOf(app)}.loadbalancer.${option}`);
}

/** Returns the dynamic configuration that routes an edge's visitors. */
function routesOf(testbed: Testbed, here: Region): object {
  const routers: Record<string, object> = {};
  const services: Record<string, object> = {};
  for (const region of REGIONS.filter((other) => other !== here)) {
    const servers = [{ url: `h2c://${testbed.edge(region).ip}:${PORTS.gateway}` }];
    services[region] = {
      loadBalancer: { servers, serversTransport: "wan", healthCheck: REGION_CHECK },
    };
  }
  for (const app of range(testbed.apps)) {
    const name = nameOf(app);
    const route = (service: string, priority: number): void => {
      const rule = `Host(\`${hostnameOf(app)}\`)`;
      routers[`${name}-${priority}`] = { entryPoints: ["web"], rule, service, priority };
    };
    const [first, second] = regionsOf(app, here);
    const service = first === here ? `${name}@consulcatalog` : first!;
    if (second === undefined) {
      route(service, 2);
      continue;
    }
    const failover = `${first === here ? name : first}-or-${second}`;
    services[failover] = { failover: { service, fallback: second, errors: NO_MACHINE } };
    route(failover, 2);
    // A service without healthy machines disappears from the catalog provider, which disables its router.
    if (first === here) route(second, 1);
  }
  const middlewares = { retry: { retry: RETRY } };
  return { http: { routers, services, middlewares, serversTransports: { wan: WAN } } };
}

/** Traefik retries any request that it has not sent, and on these statuses only idempotent ones. */
const RETRY = { attempts: 4, status: ["500", "502", "504"] };
/** A failover also resends a POST, so it uses only the statuses which show that no machine received it. */
const NO_MACHINE = { status: ["404", "503"] };
/** HTTP/2 pings abort the requests to an unresponsive region after 5 s. */
const WAN = { forwardingTimeouts: { readIdleTimeout: "1s", pingTimeout: "4s" } };
const REGION_CHECK = { path: "/ping", interval: "1s", timeout: "1s" };

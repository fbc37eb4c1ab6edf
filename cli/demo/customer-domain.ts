/** The tour's step for automatic HTTPS, in which the edges order a certificate from the demo's CA. */
import { Agent, request } from "undici";
import { DemoCa } from "./demo-ca.ts";
import { loopback } from "./host-config.ts";
import { eventually, type Platform } from "./platform.ts";

/** Publishes a hostname with `tls: "auto"`, and waits until every edge serves it over HTTPS. */
export async function addCustomerDomain(
  platform: Platform,
  workerName: string,
  validatedPop: string,
): Promise<{ facts: string[]; faults: string[] }> {
  await using ca = await DemoCa.start({
    port: platform.caPort,
    validationPort: platform.host(validatedPop).httpPort,
  });
  const dispatcher = new Agent({ connect: { ca: ca.rootPem } });
  const edges = [...platform.hosts.values()].filter(
    ({ kind, name }) => kind === "edge" && platform.hasLogged(name, "edge-ready"),
  );
  const startMs = performance.now();
  await platform.put(workerName, `/v1/hostnames/${HOSTNAME}`, { app: "hello", tls: "auto" });
  const results = await Promise.all(
    edges.map(async ({ name, httpsPort }) => {
      const isServed = (): Promise<boolean> =>
        request(`https://${loopback(httpsPort)}/`, {
          dispatcher,
          headers: { host: HOSTNAME },
        }).then(
          ({ statusCode, body }) => body.dump().then(() => statusCode === 200),
          // The handshake fails until the edge has the certificate.
          () => false,
        );
      return (await eventually(isServed, () => true))
        ? []
        : [`${name} does not serve https://${HOSTNAME}`];
    }),
  );
  const elapsedMs = performance.now() - startMs;
  await dispatcher.close();
  const faults = results.flat();
  if (faults.length > 0) return { facts: [], faults };
  const orderers = edges
    .filter(({ name }) => platform.hasLogged(name, "acme-issued"))
    .map(({ name }) => name);
  const facts = [
    `${orderers.join(" and ")} ordered the certificate, and the CA validated it at ${validatedPop}`,
    `all ${edges.length} edges served https://${HOSTNAME} ${elapsedMs.toFixed(0)} ms after it was published`,
  ];
  return { facts, faults };
}

const HOSTNAME = "shop.customer.demo";

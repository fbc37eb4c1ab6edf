/**
 * Checks regular expressions, a BackendTLSPolicy and a route's settings in an installation without
 * `addressPool`, with the real schemas and the chart's permissions. This process is the backend.
 */
import { once } from "node:events";
import { createServer } from "node:https";
import { rootCertificates } from "node:tls";
import { TestCertificates } from "#proxy/testing/test-certificates.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, createNetwork } from "./cluster.ts";
import { Edge, LAB_VALUES } from "./edge.ts";
import { gateway, GATEWAYS, ROUTES, service, SERVICES, SLICES } from "./manifests.ts";

const BACKEND_IP = "198.18.0.1";
const CONFIG_MAPS = "/api/v1/namespaces/default/configmaps";
const POLICIES = "/apis/gateway.networking.k8s.io/v1/namespaces/default/backendtlspolicies";
const apiVersion = "gateway.networking.k8s.io/v1";
const configMap = (name: string) => ({ group: "", kind: "ConfigMap", name });

process.on("exit", (code) => code === 0 || Edge.printLogs());
await createNetwork();
const certificates = await TestCertificates.create();
const { certificatePem: cert, keyPem: key } = await certificates.issue(["web.test"]);
certificates.remove();
let count = 0;
const backend = createServer({ cert, key }, (_request, response) => {
  response.setHeader("cache-control", "max-age=3600").end(String((count += 1)));
});
await once(backend.listen(3000, BACKEND_IP), "listening");

const cluster = await Cluster.start("ams", 1, { hasControllers: false });
await cluster.create("/api/v1/namespaces", { metadata: { name: "patina" } });
await cluster.helm(["install", "patina"], { ...LAB_VALUES, externalNetworks: [BACKEND_IP] });
await cluster.create(GATEWAYS, gateway());
await cluster.create(SERVICES, service("web"));
await cluster.create(SLICES, {
  metadata: { name: "web", labels: { "kubernetes.io/service-name": "web" } },
  addressType: "IPv4",
  ports: [{ port: 3000 }],
  endpoints: [{ addresses: [BACKEND_IP] }],
});
for (const [name, data] of Object.entries({
  ca: { "ca.crt": certificates.authority },
  settings: { "patina-settings.yaml": "cache: true" },
}))
  await cluster.create(CONFIG_MAPS, { metadata: { name }, data });
await cluster.create(POLICIES, {
  apiVersion,
  kind: "BackendTLSPolicy",
  metadata: { name: "web" },
  spec: {
    targetRefs: [{ group: "", kind: "Service", name: "web" }],
    validation: { hostname: "web.test", caCertificateRefs: [configMap("ca")] },
  },
});
const backendRefs = [{ name: "web", port: 80 }];
const matches = [{ path: { type: "RegularExpression", value: "/v[0-9]+/.*" } }];
const filters = [{ type: "ExtensionRef", extensionRef: configMap("settings") }];
await cluster.create(ROUTES, {
  apiVersion,
  kind: "HTTPRoute",
  metadata: { name: "web" },
  spec: {
    parentRefs: [{ name: "main" }],
    hostnames: ["shop.test"],
    rules: [{ backendRefs }, { matches, filters, backendRefs }],
  },
});

const edge = await Edge.create(cluster, 1);
await edge.start();
const statusOf = async (path: string) => (await edge.request("shop.test", path)).status;
const isCached = async (path: string): Promise<boolean> => {
  const first = await statusOf(path);
  const before = count;
  return first === 200 && (await statusOf(path)) === 200 && count === before;
};
const hasReason = async (reason: string): Promise<boolean> =>
  JSON.stringify(await cluster.api.call(`${POLICIES}/web`)).includes(`"reason":"${reason}"`);

await until("the backend responds over TLS", async () => (await statusOf("/")) === 200);
await until("the rule with the expression is cached", () => isCached("/v12/a"));
if (await isCached("/vx/a")) throw new Error("the rule without settings is cached");
await until("the policy is accepted", () => hasReason("Accepted"));
await cluster.patch(`${CONFIG_MAPS}/ca`, { data: { "ca.crt": rootCertificates[0] } });
await until("another CA rejects the backend", async () => (await statusOf("/")) > 500);
await cluster.api.call(`${CONFIG_MAPS}/ca`, { method: "DELETE" });
await until("the missing CA is reported", () => hasReason("NoValidCACertificate"));
await until("requests fail without a CA", async () => (await statusOf("/")) === 500);
process.exit(0);

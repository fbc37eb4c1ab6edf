/**
 * Runs the Gateway API conformance suite against one edge that the Helm chart has installed. The
 * suite takes the features to test from the GatewayClass's status. The first argument is the mode,
 * `address-pool` or `default`. The others are passed to the suite, and its report is printed last.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { run } from "../../network/lab/namespace.ts";
import { ROOT } from "../../support/source-tree.ts";
import { until } from "../../support/request-fixture.ts";
import { Cluster, createNetwork, GATEWAY_API } from "./cluster.ts";
import { Edge, LAB_VALUES } from "./edge.ts";
import { PodRunner } from "./pod-runner.ts";

const POOL = "198.19.0";
const [MODE, ...SUITE_FLAGS] = process.argv.slice(2);

process.on("exit", (code) => code === 0 || Edge.printLogs());
await createNetwork();
const cluster = await Cluster.start("ams", 1);
void new PodRunner(cluster);
const addressPool = Array.from({ length: 32 }, (_, at) => `${POOL}.${at + 1}`);
// By default, all Gateways share the address of a load balancer, which the lab lacks.
const addressing = MODE === "default" ? { addresses: [`${POOL}.1`] } : { addressPool };
const values = { ...LAB_VALUES, ...addressing };
await cluster.helm(["lint", "--strict"], values);
await cluster.create("/api/v1/namespaces", { metadata: { name: "patina" } });
await cluster.helm(["install", "--dry-run=server", "patina"], values);
await cluster.helm(["install", "patina"], values);
const edge = await Edge.create(cluster, 1);
await edge.namespace.ip([`route add local ${POOL}.0/24 dev lo`]);
await run(["ip", "route", "add", `${POOL}.0/24`, "via", edge.ip]);
await edge.start();
await until("the GatewayClass is accepted", async () => {
  const path = "/apis/gateway.networking.k8s.io/v1/gatewayclasses/patina";
  return JSON.stringify(await cluster.api.call(path)).includes("supportedFeatures");
});

const report = join(cluster.directory, "report.yaml");
const { version } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
  version: string;
};
const flags = [
  `-report-output=${report}`,
  "-organization=patina",
  "-project=patina",
  `-version=${version}`,
  // The report requires these two, but the project has no public address. An argument overrides them.
  "-url=https://patina.invalid",
  "-contact=SECURITY.md",
  `-mode=${MODE}`,
  "-test.v",
  "-gateway-class=patina",
  "-conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC",
  "-cleanup-base-resources=false",
  // The suite's limit of 30 seconds would be a measurement of a busy computer's speed.
  "-timeout-config-overrides=MaxTimeToConsistency:90",
];
const suite = spawn(join(GATEWAY_API, "bin/gateway-conformance"), [...flags, ...SUITE_FLAGS], {
  env: { KUBECONFIG: cluster.kubeconfig },
  stdio: "inherit",
});
const [code] = (await once(suite, "exit")) as [number | null];
if (existsSync(report))
  process.stdout.write(`# Conformance report\n${readFileSync(report, "utf8")}`);
process.exit(code ?? 1);

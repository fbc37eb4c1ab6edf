/** Tests that a real host sends neither requests nor health checks to its own listeners. */
import { appendFileSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../../support/cluster-fixture.ts";
import type { PatinaProcess } from "../../support/process-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { startStandalone } from "../../support/standalone-fixture.ts";

test("an edge excludes a machine at the ephemeral port of its own DNS server", async () => {
  await using patina = await startStandalone(
    { PATINA__DNS__ADDR: "127.0.0.1:0", PATINA__LOG__LEVEL: "info" },
    (_, response) => response.end(),
  );
  const { address } = await firstEvent(patina.edge, "dns-listening");
  const services = [{ name: "web", address }];
  const machine = { app: "shop", region: "local", state: "started", services };
  expect((await patina.callApi("PUT", "/v1/machines/shop-1", machine)).status).toBe(200);
  await until("the machine is excluded", async () => (await patina.ask("/")).status === 503);
  expect(await firstEvent(patina.edge, "machine-is-edge")).toMatchObject({
    service: `shop-1/web@${String(address)}`,
  });
});

test("an agent fails health checks of its own listeners, but checks a machine on the unused proxy port", async () => {
  const config = { dns: { addr: "127.0.0.1:0" } };
  const cluster = await Cluster.create([{ name: "worker", kind: "worker", config }]);
  onTestFinished(() => cluster.close());
  const worker = cluster.host("worker");
  const machine = await cluster.startMachine("shop");
  appendFileSync(worker.configFile, `\n[proxy]\nhttp = "${machine.address}"\n`);
  await cluster.start("worker");
  const dnsAddress = String((await worker.logged("dns-listening"))["address"]);
  const { api } = worker.ports;
  const services = [
    { name: "web", address: machine.address },
    { name: "mapped", address: `[::ffff:7f00:1]:${api}` },
    { name: "dns", address: dnsAddress },
  ];
  const checks = [
    { name: "machine", service: "web", type: "http" },
    { name: "api", service: "web", type: "http", port: api, path: "/v1/status" },
    { name: "metrics", service: "web", type: "http", port: worker.metricsPort, path: "/metrics" },
    { name: "mapped", service: "mapped", type: "tcp" },
    { name: "dns", service: "dns", type: "tcp" },
  ].map((check) => ({ ...check, interval: "200ms" }));
  await worker.put("/v1/machines/shop", { app: "shop", state: "started", services, checks });
  const results = () => {
    const lines = worker.log.filter(({ event }) => /^check-(?:passing|failing)$/.test(event));
    return Object.fromEntries(lines.map((line) => [String(line["check"]), line["msg"]]));
  };
  await until("every check has a result", () => Object.keys(results()).length === checks.length);
  await worker.logged("check-passing");
  expect(results()).toEqual({
    machine: "check machine of machine shop passes",
    api: expect.stringContaining("own API listener"),
    metrics: expect.stringContaining("own metrics listener"),
    mapped: expect.stringContaining("own API listener"),
    dns: expect.stringMatching(/own \w+ listener/),
  });
});

async function firstEvent(
  { output }: PatinaProcess,
  name: string,
): Promise<Record<string, unknown>> {
  const find = () =>
    output.stderr
      .split("\n")
      .slice(0, -1)
      .find((line) => line.includes(`"event":"${name}"`));
  await until(`${name} is logged`, () => find() !== undefined);
  return JSON.parse(find() ?? "") as Record<string, unknown>;
}

/**
 * Tests the `[routing]` guards with real processes: the allowed machine networks, and the owner
 * rule, under which routing trusts only a row's owning host.
 */
import { once } from "node:events";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

/** Both hosts allow machines only at 127.0.0.1. Only the edge enforces row ownership. */
interface Hosts {
  readonly cluster: Cluster;
  readonly worker: TestHost;
  readonly edge: TestHost;
}

/** Declares the tests, which need a running cluster. */
export function describeGuards(hostsOf: () => Hosts): void {
  test("neither requests nor health checks reach a machine outside routing.machine_networks", async () => {
    const { worker, edge } = hostsOf();
    let connections = 0;
    const server = createServer((socket) => {
      connections += 1;
      socket.destroy();
    }).listen(0, "127.0.0.2");
    onTestFinished(() => void server.close());
    await once(server, "listening");
    const address = `[::ffff:127.0.0.2]:${(server.address() as AddressInfo).port}`;
    const machine = { app: "outside", state: "started", services: [{ name: "web", address }] };
    await worker.put("/v1/hostnames/outside.test", { app: "outside" });
    await worker.put("/v1/machines/outside", machine);
    await explains(edge, "outside.test", "is outside routing.machine_networks");
    expect((await edge.request("outside.test")).status).toBe(503);
    expect(await edge.metric('patina_route_refused_rows_total{guard="network"}')).toBeGreaterThan(
      0,
    );
    const checks = [{ name: "up", service: "web", type: "tcp", interval: "200ms" }];
    await worker.put("/v1/machines/outside", { ...machine, checks });
    expect((await worker.logged("check-failing"))["msg"]).toContain("routing.machine_networks");
    await worker.api("DELETE", "/v1/machines/outside");
    expect(connections).toBe(0);
  });

  test("a write to another host's rows is rejected, or is ignored by routing", async () => {
    const { cluster, worker, edge } = hostsOf();
    const machine = await cluster.startMachine("guarded");
    await edge.publish("guarded.test", machine);
    await edge.routes("guarded.test", "guarded");
    const foreign = ["DELETE FROM nodes WHERE id = ?", [worker.options.name]];
    expect((await edge.api("POST", "/v1/transactions", [foreign])).status).toBe(409);
    await until("the worker host has the machine", async () => {
      return (await worker.api("GET", "/v1/machines/guarded")).status === 200;
    });
    const redirect = [
      "UPDATE services SET address = ? WHERE machine_id = 'guarded'",
      [worker.apiAddress],
    ];
    await worker.api("POST", "/v1/transactions", [redirect]);
    await explains(edge, "guarded.test", "the service was modified by a host other than its owner");
    expect((await edge.request("guarded.test")).status).toBe(503);
    expect(await edge.metric('patina_route_refused_rows_total{guard="owner"}')).toBeGreaterThan(0);
    for (const hasFile of IS_FULL ? [true, false] : []) {
      await edge.end();
      if (!hasFile) rmSync(tableFileOf(edge.databaseFile));
      edge.start();
      await edge.ready();
      expect((await edge.request("guarded.test")).status).toBe(503);
      await explains(
        edge,
        "guarded.test",
        "the service was modified by a host other than its owner",
      );
    }
    await edge.publish("guarded.test", machine);
    await edge.routes("guarded.test", "guarded");
  });

  test.runIf(IS_FULL)(
    "an upgrade that changes the [routing] restrictions does not reuse the saved routing table",
    () => switchOwnerRule(hostsOf()),
  );
}

async function switchOwnerRule({ cluster, worker, edge }: Hosts): Promise<void> {
  await worker.publish("switched.test", await cluster.startMachine("switched"));
  await edge.routes("switched.test", "switched");
  await worker.api("POST", "/v1/transactions", [
    "INSERT INTO hostnames (hostname, app_id) VALUES ('ownerless.test', 'switched')",
  ]);
  const config = readFileSync(edge.configFile, "utf8");
  for (const isOn of [false, true]) {
    writeFileSync(edge.configFile, config.replace("writes_only = true", `writes_only = ${isOn}`));
    expect(await callPatina(["upgrade", "--config", edge.configFile])).toMatchObject({ code: 0 });
    expect((await edge.request("switched.test")).status).toBe(200);
    if (isOn) await edge.refuses("ownerless.test", 404);
    else await edge.routes("ownerless.test", "switched");
  }
}

async function explains(edge: TestHost, hostname: string, reason: string): Promise<void> {
  await until(`explain prints "${reason}"`, async () => {
    const { stdout } = await callPatina(["explain", hostname, "--config", edge.configFile]);
    return stdout.includes(reason);
  });
}

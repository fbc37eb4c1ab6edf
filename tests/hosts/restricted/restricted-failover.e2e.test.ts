/**
 * Tests the loss of a restricted host's member with real timeouts, which only the full suite has
 * time for.
 */
import { expect, onTestFinished, test } from "vitest";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

test.runIf(IS_FULL)(
  "a host without any member stays in service while its machine runs, and is down once that has died",
  async () => {
    const cluster = await Cluster.create([
      { name: "edge", kind: "edge", config: { restricted_hosts: { accept: false } } },
      { name: "a", kind: "worker", bootstrap: ["edge"] },
      { name: "b", kind: "worker", bootstrap: ["edge"] },
      { name: "r", kind: "restricted", bootstrap: ["a", "b"] },
    ]);
    onTestFinished(() => cluster.close());
    const [edge, host] = [cluster.host("edge"), cluster.host("r")];
    const machine = await cluster.startMachine("m");
    await cluster.start("edge", "a", "b", "r");
    await edge.put("/v1/grants/hosts/r", { apps: ["one"], networks: ["127.0.0.1"] });
    await edge.put("/v1/hostnames/one.test", { app: "one" });
    await host.api("PUT", "/v1/machines/m", machine.document("one"));
    await edge.routes("one.test", "m");
    const isDown = async () => (await edge.api("GET", "/v1/fleet")).text.includes("host r is down");

    // A paused member sends no pings and closes no connection.
    const first = cluster.host(memberOf(host));
    const pid = first.edgePid();
    process.kill(pid, "SIGSTOP");
    await until("the host has switched", () => memberOf(host) !== first.options.name);
    first.signal("SIGKILL");
    process.kill(pid, "SIGKILL");

    await cluster.host(memberOf(host)).end();
    // Two failed probes would declare the host down.
    await until("the edge has probed the machine three times", async () => {
      expect(await isDown()).toBe(false);
      return (await edge.metric('patina_restricted_probes_total{result="reachable"}')) >= 3;
    });
    const status = await callPatina(["--config", host.configFile, "status"]);
    expect(status.stdout).toContain("do not reach the cluster");
    machine.kill();
    await until("the edge declares the host down", isDown);
  },
);

function memberOf(host: TestHost): string {
  return String(host.log.findLast(({ event }) => event === "uplink-connected")?.["member"]);
}

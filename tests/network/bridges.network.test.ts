/** Tests an edge without the relay, whose container bridge has the same network as a worker host's. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { callPatina } from "../support/command-fixture.ts";
import { until } from "../support/request-fixture.ts";
import { PORTS } from "./lab/host.ts";
import { Lab } from "./lab/lab.ts";
import { sendRequest } from "./lab/traffic.ts";

const ADDRESS = `172.17.0.2:${PORTS.machine.http}`;

test(
  "an edge excludes a worker's container once it has a bridge with that address",
  { tags: ["ci"] },
  async () => {
    await using lab = await Lab.start({
      hosts: ["ams-edge1", "ams-worker1"],
      config: () => ({ relay: { mode: "off" } }),
    });
    const [edge, worker] = [lab.host("ams-edge1"), lab.host("ams-worker1")];
    const patina = async (...args: string[]): Promise<string> =>
      (await callPatina([...args, "--config", join(edge.directory, "patina.toml")])).stdout;
    const machineOf = (app: string) => ({
      app,
      state: "started",
      services: [{ name: "web", address: ADDRESS }],
    });
    await worker.regional.put("/v1/machines/shop-1", machineOf("shop"));
    await edge.regional.put("/v1/machines/blog-1", machineOf("blog"));
    for (const app of ["shop", "blog"])
      await edge.regional.put(`/v1/hostnames/${app}.test`, { app });
    await until("the edge routes to the worker", async () =>
      (await patina("routes")).includes("shop-1"),
    );

    await edge.namespace.ip([
      "link add name docker0 up type bridge",
      "link add name veth0 master docker0 up type veth peer name guest",
      "link set guest up",
      "address add 172.17.0.2/16 dev docker0",
    ]);
    await until("the edge has excluded the machine", async () =>
      (await patina("explain", "shop.test")).includes("own bridge docker0 instead of ams-worker1"),
    );
    await edge.startMachine();
    expect((await sendRequest(edge, { app: "shop" })).machine).toBeNull();
    expect((await sendRequest(edge, { app: "blog" })).machine).toBe("ams-edge1");
    await until("the status names the cause", async () =>
      (await patina("status")).includes(`shop-1 (${ADDRESS} on ams-worker1, docker0 here)`),
    );
  },
);

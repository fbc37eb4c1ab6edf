/** Tests two regions during an upgrade from the previous release. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Cluster } from "../support/cluster-fixture.ts";
import { callPatina } from "../support/command-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { globalListeners } from "../support/global-fixture.ts";

test("edges of the previous release and of this version serve each other's apps, and both work with the commands", async ({
  skip,
}) => {
  const code = await earlierTree(PREVIOUS_RELEASE);
  if (!code.ok) return skip(code.error);
  const [first, second] = await globalListeners(2);
  const cluster = await Cluster.create([
    {
      name: "current",
      kind: "edge",
      config: { replica: { region: "ams" }, global: first!.section },
    },
    { name: "worker", kind: "worker", config: { replica: { region: "nrt" } } },
    {
      name: "earlier",
      kind: "edge",
      bootstrap: ["worker"],
      code: code.value,
      env: { NODE_COMPILE_CACHE: join(code.value, "compile-cache") },
      config: { replica: { region: "nrt" }, global: second!.section },
    },
  ]);
  onTestFinished(async () => {
    await cluster.close();
    rmSync(code.value, { recursive: true, force: true });
  });
  await cluster.start("current", "worker", "earlier");
  await cluster.host("current").publish("west.test", await cluster.startMachine("west"));
  await cluster.host("worker").publish("east.test", await cluster.startMachine("east"));
  for (const edge of [cluster.host("current"), cluster.host("earlier")]) {
    await edge.routes("west.test", "west");
    await edge.routes("east.test", "east");
    const patina = (...words: string[]) => callPatina([...words, "--config", edge.configFile]);
    expect((await patina("status")).stdout).toContain(edge.options.name);
    expect((await patina("explain", "east.test")).stdout).toContain("east.test: app");
    expect((await edge.api("GET", "/v1/fleet")).status).toBe(200);
  }
});

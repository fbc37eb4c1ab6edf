/** Tests cache purges in a cluster that still has an edge of version 0.1, which lacks their table. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { TestStack } from "../../proxy/testing/test-stack.ts";
import { Cluster } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { until } from "../support/request-fixture.ts";
import { IS_FULL } from "../support/rounds.ts";

// Runs only in the full suite, because it starts three hosts and compiles an earlier version.
test.runIf(IS_FULL)(
  "an edge of 0.1 caches nothing, and keeps replicating after a purge",
  async ({ skip }) => {
    const code = await earlierTree(RELEASES["0.1"]);
    if (!code.ok) return skip(code.error);
    const env = { NODE_COMPILE_CACHE: join(code.value, "compile-cache") };
    const stack = new TestStack();
    const cluster = await Cluster.create([
      { name: "worker", kind: "worker" },
      { name: "current", kind: "edge", bootstrap: ["worker"] },
      { name: "earlier", kind: "edge", bootstrap: ["worker"], code: code.value, env },
    ]);
    onTestFinished(async () => {
      await Promise.all([cluster.close(), stack.close()]);
      rmSync(code.value, { recursive: true, force: true });
    });
    await cluster.start("worker", "current", "earlier");
    const worker = cluster.host("worker");
    const [current, earlier] = [cluster.host("current"), cluster.host("earlier")];
    let content = "old";
    const port = await stack.http((_request, response) => {
      response.writeHead(200, { "cache-control": "max-age=3600" }).end(content);
    });
    const services = [{ name: "web", address: `127.0.0.1:${port}` }];
    await worker.put("/v1/apps/shop", { name: "shop", settings: { cache: true } });
    await worker.put("/v1/hostnames/shop.test", { app: "shop" });
    await worker.put("/v1/machines/shop", { app: "shop", state: "started", services });
    await earlier.routes("shop.test", "old");
    await until("the current edge has stored the response", async () => {
      const { headers } = await current.request("shop.test");
      return String(headers["cache-status"]).includes("hit");
    });

    content = "new";
    expect((await earlier.request("shop.test")).text).toBe("new");
    expect((await current.request("shop.test")).text).toBe("old");
    const { status } = await worker.api("POST", "/v1/apps/shop/purge?timeout=1s", { all: true });
    expect(status).toBe(504);
    await current.routes("shop.test", "new");

    await worker.put("/v1/hostnames/later.test", { app: "shop" });
    await earlier.routes("later.test", "new");
    expect(earlier.log.filter((line) => line["level"] === "error")).toEqual([]);
  },
);

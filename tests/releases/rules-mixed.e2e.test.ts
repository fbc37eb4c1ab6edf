/** Runs an edge of 0.2 next to a current one, with hostnames and rules that it does not know. */
import { rmSync } from "node:fs";
import { expect, onTestFinished, test } from "vitest";
import { TestStack } from "../../proxy/testing/test-stack.ts";
import { Cluster } from "../support/cluster-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";

test("an edge of 0.2 serves neither broad hostnames nor an app whose rules have new keys", async (context) => {
  const tree = await earlierTree(RELEASES["0.2"]);
  if (!tree.ok) return context.skip(tree.error);
  onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
  const cluster = await Cluster.create([
    { name: "old", kind: "edge", bootstrap: ["new"], code: tree.value },
    { name: "new", kind: "edge", bootstrap: ["old"] },
  ]);
  const stack = new TestStack();
  onTestFinished(() => stack.close());
  onTestFinished(() => cluster.close());
  const [old, current] = [cluster.host("old"), cluster.host("new")];
  await cluster.start("old", "new");
  const port = await stack.http((_request, response) => response.end("m"));
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  await current.put("/v1/machines/m", { app: "a", state: "started", services });
  for (const name of ["*", "**.x.test", "a.test"])
    await current.put(`/v1/hostnames/${name}`, { app: "a" });
  // Each of these hosts matches only its own row in 0.2, so the rows have arrived.
  for (const host of ["*", "**.x.test", "a.test"]) await old.routes(host, "m");
  for (const host of ["b.x.test", "a.b.x.test", "other.test"]) {
    await current.routes(host, "m");
    expect((await old.request(host)).status).toBe(404);
  }

  for (const rule of [
    { hostnames: "**.test", listeners: { scheme: "http" } },
    { request_headers: { cookie: null }, upstream_host: "in.test" },
    { match: { path_regex: "^/admin" }, respond: { status: 404 } },
    { match: { headers_regex: { "user-agent": "bot" } }, respond: { status: 404 } },
    { to: [{}, { respond: {}, weight: 0 }] },
  ]) {
    await current.put("/v1/apps/a", { settings: { routes: [rule] } });
    await old.refuses("a.test", 403);
    await current.routes("a.test", "m");
    await current.put("/v1/apps/a", { settings: {} });
    await old.routes("a.test", "m");
  }
}, 120_000);

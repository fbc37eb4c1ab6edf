/** Runs an edge of the previous release next to a current one that declares a site. */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { TestStack } from "../../proxy/testing/test-stack.ts";
import { Cluster } from "../support/cluster-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { send, until } from "../support/request-fixture.ts";

test("an edge of the previous release routes and protects the paths of a site from this version", async (context) => {
  const tree = await earlierTree(PREVIOUS_RELEASE);
  if (!tree.ok) return context.skip(tree.error);
  onTestFinished(() => rmSync(tree.value, { recursive: true, force: true }));
  const cluster = await Cluster.create([
    { name: "old", kind: "edge", bootstrap: ["new"], code: tree.value },
    {
      name: "new",
      kind: "edge",
      bootstrap: ["old"],
      config: { sources: { files: { path: "sites" } } },
    },
  ]);
  const stack = new TestStack();
  onTestFinished(() => stack.close());
  onTestFinished(() => cluster.close());
  const [old, current] = [cluster.host("old"), cluster.host("new")];
  const serve = async (text: string) =>
    `127.0.0.1:${await stack.http((_request, response) => response.end(text))}`;
  const auth = await stack.http(({ headers }, response) =>
    response.writeHead(headers.cookie === undefined ? 401 : 200).end(),
  );
  const site = {
    hostnames: "a.test",
    backends: await serve("web"),
    paths: { "/api": await serve("api") },
    forward_auth: `http://127.0.0.1:${auth}/check`,
    auth_paths: "/admin",
  };
  mkdirSync(join(current.folder, "sites"));
  writeFileSync(join(current.folder, "sites/a.json"), JSON.stringify({ sites: [site] }));
  await cluster.start("old", "new");
  await current.routes("a.test", "web");
  const signedIn = async (path: string) =>
    (await send(old.httpPort, path, { headers: { host: "a.test", cookie: "a" } })).text;
  await until("the old edge has all machines", async () => {
    expect((await old.request("a.test", "/admin")).status).toBeGreaterThanOrEqual(400);
    return (await signedIn("/api")) === "api" && (await signedIn("/admin")) === "web";
  });
  for (const path of ["/", "/admin", "/api", "/a", "/b", "/c"]) {
    expect((await old.request("a.test", path)).status).toBe(path === "/admin" ? 401 : 200);
    expect(await signedIn(path)).toBe(path === "/api" ? "api" : "web");
  }
}, 120_000);

/** Reads usage, recent requests and history with a cluster token, on two edges and a worker host. */
import { rmSync } from "node:fs";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { TOLERANT_CONFIG } from "../../repository/example-session.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../../support/earlier-tree.ts";
import { startPatina } from "../../support/process-fixture.ts";
import { send, until } from "../../support/request-fixture.ts";
import { TokenCluster } from "../../support/token-cluster.ts";

let cluster: TokenCluster;
/** The IDs of the requests for `shop` on `first` and `second`. They fail, because no app has a machine. */
const ids: string[] = [];

beforeAll(async () => {
  cluster = await TokenCluster.start({ edges: ["second"], workers: ["worker"] });
  for (const app of ["shop", "bank"])
    await cluster.call("worker", `PUT /v1/hostnames/${app}.test`, { body: { app } });
  await until("both edges route the apps", async () => {
    const histories = ["first", "second"].map((edge) => cluster.call(edge, "GET /v1/history"));
    return (await Promise.all(histories)).every(({ text }) => text.includes("bank.test"));
  });
  for (const edge of ["first", "second"]) ids.push(await visit(edge, "shop"));
  await visit("second", "bank");
  await until("all members reach both edges", async () => {
    const lists = ["first", "second", "worker"].map((host) => read(host, "requests"));
    return (await Promise.all(lists)).every(({ requests }) => requests?.length === 3);
  });
}, 240_000);

afterAll(() => cluster?.[Symbol.asyncDispose](), 120_000);

test("a cluster token reads the usage of all edges on any member, and a host's token only that of its edge", async () => {
  const shop = { app: "shop", requests: 2, edges: [{ node: "first" }, { node: "second" }] };
  for (const host of ["first", "worker"]) {
    expect(await read(host, "usage")).toMatchObject({
      usage: [{ app: "bank", requests: 1 }, shop],
      missing_edges: [],
    });
  }
  const { json } = await cluster.call("first", "GET /v1/usage");
  expect(Object.keys(json)).toEqual(["since", "usage", "next", "unattributed"]);
  expect(json.usage).toMatchObject([{ app: "shop", requests: 1 }]);
  expect(await patina("usage", "shop")).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^shop +2 .*\n +on first +1 .*\n +on second +1 /m),
  });
});

test("a cluster token finds a request on the edge that handled it", async () => {
  expect(await read("first", `requests/${ids[1]}`)).toMatchObject({ node: "second" });
  expect(await read("first", "requests/unknown")).toMatchObject({ code: "API_NOT_FOUND" });
  const { stdout } = await patina("requests", "--app=shop");
  expect(stdout).toMatch(new RegExp(`${ids[1]} +second .*\n.*${ids[0]} +first `));
});

test("the history of all edges lists a replicated change once, across pages", async () => {
  const objects: string[] = [];
  for (let query = "limit=1"; query !== "";) {
    const { changes, next } = await read("worker", `history?${query}`);
    objects.push(...changes.map(({ object }: { object: string }) => object));
    query = next === null ? "" : `limit=1&cursor=${next}`;
  }
  expect(objects.filter((one) => one.endsWith(".test"))).toEqual(["bank.test", "shop.test"]);
});

test("an app's cluster token sees only its app on all edges", async () => {
  const token = await cluster.createToken({ name: "shop", scope: "app", app: "shop" });
  for (const path of ["usage", "requests", "history"]) {
    const { json, text } = await cluster.call("worker", `GET /v1/${path}`, { token });
    expect(json.missing_edges).toEqual([]);
    expect(text).toContain("shop");
    expect(text).not.toMatch(/bank|unattributed|departures|earlier/);
  }
});

test("an edge is named, and patina usage fails, while it is down, runs the previous release or has left", async () => {
  const expectMissing = async (code: string) => {
    await until(`the edge is missing with ${code}`, async () => {
      const { missing_edges: missing } = await read("worker", "usage");
      return missing?.length === 1 && missing[0].code === code;
    });
    for (const path of ["requests", "history"])
      expect((await read("worker", path)).missing_edges).toMatchObject([{ node: "second", code }]);
    const usage = await patina("usage", "--json");
    expect(usage).toMatchObject({ code: 11, stderr: expect.stringContaining("without second") });
    expect(JSON.parse(usage.stdout).usage).toMatchObject([{ app: "shop", requests: 1 }]);
    for (const command of ["requests", "history"])
      expect(await patina(command)).toMatchObject({
        code: 0,
        stderr: expect.stringMatching(/warning: .*second/),
      });
  };
  await cluster.stop("second");
  await expectMissing("MEMBER_UNREACHABLE");
  expect(await read("worker", `requests/${ids[1]}`)).toMatchObject({ code: "EDGES_MISSING" });
  expect((await read("worker", `requests/${ids[0]}`)).missing_edges).toHaveLength(1);

  const previous = await earlierTree(PREVIOUS_RELEASE);
  if (previous.ok) {
    onTestFinished(() => rmSync(previous.value, { recursive: true }));
    const args = ["run", "--config", cluster.platform.path("second", "../patina.toml")];
    const old = startPatina(args, { code: previous.value, env: TOLERANT_CONFIG });
    await expectMissing("MEMBER_OUTDATED").finally(() => old.end());
  }

  await cluster.platform.succeed("first", "hosts", "remove", "second", "--objects=delete");
  await expectMissing("EDGE_LEFT");
  expect((await patina("usage", "--left-since=1h")).code).toBe(11);
  expect((await patina("usage", "--left-since=0s")).code).toBe(0);
  await cluster.stop("first", "worker");
  await cluster.start("first", "worker");
  await expectMissing("EDGE_LEFT");
}, 400_000);

async function read(host: string, path: string) {
  return (await cluster.call(host, `GET /v1/${path}`, { token: cluster.admin })).json;
}

function patina(...args: string[]) {
  return cluster.platform.run("worker", ...args, `--token=${cluster.admin}`);
}

/** Returns the request's ID. */
async function visit(edge: string, app: string): Promise<string> {
  const { port } = splitHostPort([cluster.platform.config(edge).proxy.http].flat()[0]!);
  const { headers } = await send(port, "/", { headers: { host: `${app}.test` } });
  return String(headers["x-request-id"]);
}

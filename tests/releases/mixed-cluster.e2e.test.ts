/**
 * Runs hosts of the previous release next to those of this version. The tests share one copy of that release,
 * because filling its compile cache costs more than most of them.
 */
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { Cluster, type TestHost } from "../support/cluster-fixture.ts";
import { callPatina } from "../support/command-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../support/earlier-tree.ts";
import { globalListeners } from "../support/global-fixture.ts";
import { runPatina } from "../support/process-fixture.ts";
import { RelayHosts, WAIT_MS } from "../support/relay-hosts-fixture.ts";
import { send, until } from "../support/request-fixture.ts";

let old: { code: string; env: Record<string, string> };
let skipReason: string | undefined;

beforeAll(async () => {
  const tree = await earlierTree(PREVIOUS_RELEASE);
  if (!tree.ok) return void (skipReason = tree.error);
  old = { code: tree.value, env: { NODE_COMPILE_CACHE: join(tree.value, "compile-cache") } };
  return () => rmSync(tree.value, { recursive: true, force: true });
});

beforeEach(({ skip }) => skip(skipReason !== undefined, skipReason));

describe("in two regions", () => {
  let cluster: Cluster;
  beforeAll(async () => {
    if (skipReason !== undefined) return;
    const [first, second] = await globalListeners(2);
    const [ams, nrt] = [{ region: "ams" }, { region: "nrt" }];
    const sources = { files: { path: "sites" } };
    cluster = await Cluster.create([
      { name: "current", kind: "edge", config: { replica: ams, global: first!.section } },
      // This edge is outside the global cluster, so all traffic between the regions passes both versions.
      { name: "neighbour", kind: "edge", config: { replica: nrt, sources } },
      {
        name: "earlier",
        kind: "edge",
        bootstrap: ["neighbour"],
        config: { replica: nrt, global: second!.section },
        ...old,
      },
    ]);
    mkdirSync(join(cluster.host("neighbour").folder, "sites"));
    await cluster.start("current", "neighbour", "earlier");
  });
  afterAll(() => cluster?.close());

  test("edges of the previous release and of this version serve each other's apps, and both work with the commands", async () => {
    await cluster.host("current").publish("west.test", await cluster.startMachine("west"));
    await cluster.host("neighbour").publish("east.test", await cluster.startMachine("east"));
    for (const edge of [cluster.host("current"), cluster.host("earlier")]) {
      await edge.routes("west.test", "west");
      await edge.routes("east.test", "east");
      const patina = (...words: string[]) => callPatina([...words, "--config", edge.configFile]);
      expect((await patina("status")).stdout).toContain(edge.options.name);
      expect((await patina("explain", "east.test")).stdout).toContain("east.test: app");
      expect((await edge.api("GET", "/v1/fleet")).status).toBe(200);
    }
  });

  test("a dry run writes nothing to the previous release, which applies files and ignores the records of sets", async () => {
    const [earlier, neighbour] = [cluster.host("earlier"), cluster.host("neighbour")];
    const file = join(earlier.folder, "applied.json");
    const apply = (host: TestHost, id: string, ...flags: string[]) => {
      writeFileSync(file, JSON.stringify({ sites: [{ hostnames: id, redirect: "a.test" }] }));
      return callPatina(["apply", file, ...flags, "--config", host.configFile]);
    };
    const statusOf = async (id: string) => (await earlier.api("GET", `/v1/apps/${id}`)).status;
    expect(await apply(earlier, "old.test", "--dry-run")).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("2 to create"),
      stderr: expect.stringContaining("cannot check writes"),
    });
    expect((await apply(earlier, "old.test", "--name", "ci")).stderr).toContain("upgrade it");
    expect(await statusOf("old.test")).toBe(404);
    expect((await apply(earlier, "old.test")).stdout).toContain("2 created");
    expect(await apply(neighbour, "set.test", "--name", "ci")).toMatchObject({ code: 0 });
    await until("the site serves", async () => (await earlier.request("set.test")).status === 308);
    for (const path of ["/v1/grants/approvals", "/v1/apps"])
      expect(await earlier.api("GET", path)).toMatchObject({
        status: 200,
        text: expect.not.stringContaining("@set"),
      });
    expect((await apply(neighbour, "next.test", "--name", "ci", "--prune")).stdout).toContain(
      "2 deleted",
    );
    await until("the site is deleted", async () => (await statusOf("set.test")) === 404);
  });

  test("an edge of the previous release denies a suspended app, also after its admin publishes the app again", async () => {
    const [earlier, neighbour] = [cluster.host("earlier"), cluster.host("neighbour")];
    await earlier.publish("debtor.test", await cluster.startMachine("debtor"));
    await cluster.host("current").routes("debtor.test", "debtor");
    const suspension = await neighbour.api("POST", "/v1/apps/debtor/suspend");
    expect(JSON.parse(suspension.text)).toMatchObject({ changed: true });
    expect((await earlier.request("debtor.test")).status).toBe(403);
    await earlier.put("/v1/apps/debtor", { name: "Debtor", settings: {} });
    await until("the other region reports the suspension", async () => {
      const { headers } = await cluster.host("current").request("debtor.test");
      return headers["patina-error"] === "APP_SUSPENDED";
    });
    const sql = "SELECT id FROM apps WHERE id GLOB '*/@suspended/*'";
    expect((await earlier.api("POST", "/v1/queries", sql)).text).toContain("debtor");
    await neighbour.api("POST", "/v1/apps/debtor/resume");
    for (const edge of [earlier, cluster.host("current")])
      await edge.routes("debtor.test", "debtor");
  });

  test("a rule that SQL removes on an edge of the previous release opens its app, and this version logs it", async () => {
    const [earlier, neighbour] = [cluster.host("earlier"), cluster.host("neighbour")];
    const machine = await cluster.startMachine("office");
    await neighbour.publish("office.test", machine);
    await earlier.routes("office.test", "office");
    await neighbour.put("/v1/apps/office", { settings: { ip_allow: ["192.0.2.0/24"] } });
    for (const edge of [earlier, neighbour]) await edge.refuses("office.test", 403);
    const from = neighbour.log.length;
    await earlier.api("POST", "/v1/transactions", [
      "UPDATE apps SET settings = NULL WHERE id = 'office'",
    ]);
    for (const edge of [earlier, neighbour]) await edge.routes("office.test", "office");
    const removal = await neighbour.logged("access-rule-removed", { from });
    expect(removal).toMatchObject({ app: "office", node: "earlier" });
  });

  test("an edge of the previous release routes and protects the paths of a site from this version", async () => {
    const stack = new TestStack();
    onTestFinished(() => stack.close());
    const [earlier, neighbour] = [cluster.host("earlier"), cluster.host("neighbour")];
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
    writeFileSync(join(neighbour.folder, "sites/a.json"), JSON.stringify({ sites: [site] }));
    const signedIn = async (path: string) =>
      (await send(earlier.httpPort, path, { headers: { host: "a.test", cookie: "a" } })).text;
    await until("the old edge has all machines", async () => {
      expect((await earlier.request("a.test", "/admin")).status).toBeGreaterThanOrEqual(400);
      return (await signedIn("/api")) === "api" && (await signedIn("/admin")) === "web";
    });
    await neighbour.routes("a.test", "web");
    for (const path of ["/", "/admin", "/api", "/a", "/b", "/c"]) {
      expect((await earlier.request("a.test", path)).status).toBe(path === "/admin" ? 401 : 200);
      expect(await signedIn(path)).toBe(path === "/api" ? "api" : "web");
    }
  });
});

test.each(["member", "home"])(
  "a restricted host's site is approved while only %s runs the previous release",
  async (earlier) => {
    const buildOf = (name: string) => ({ name, ...(name === earlier && old) });
    const config = { sources: { files: { path: "sites" } } };
    const cluster = await Cluster.create([
      { ...buildOf("member"), kind: "edge" },
      { ...buildOf("home"), kind: "restricted", bootstrap: ["member"], config },
    ]);
    onTestFinished(() => cluster.close());
    const [member, home] = [cluster.host("member"), cluster.host("home")];
    const site = { hostnames: "wiki.test", backends: (await cluster.startMachine("wiki")).address };
    mkdirSync(join(home.folder, "sites"));
    writeFileSync(join(home.folder, "sites/wiki.json"), JSON.stringify({ sites: [site] }));
    await cluster.start("member", "home");
    // Without a relay, the host needs a grant for its machine's address.
    const grant = { apps: ["wiki.test"], networks: ["127.0.0.1"] };
    await until(
      "the grant is stored",
      async () => (await member.api("PUT", "/v1/grants/hosts/home", grant)).status === 200,
    );
    const succeeds = (host: TestHost, line: string, text: string) => async () => {
      const { code, stdout } = await callPatina([...line.split(" "), "--config", host.configFile]);
      return code === 0 && stdout.includes(text);
    };
    await until("the host names the command", succeeds(home, "status", "grants approve home"));
    await until(
      "the member approves",
      succeeds(member, "grants approve home --app wiki.test --yes", "wiki.test"),
    );
    await member.routes("wiki.test", "wiki");
  },
);

test(
  "an edge of either version loses no request or download while a host of the other version is replaced",
  { timeout: 300_000 },
  async () => {
    const hosts = await RelayHosts.create("worker");
    onTestFinished(() => hosts.close());
    const upgrade = async (host: string, build: { code?: string }): Promise<void> => {
      const download = await hosts.open("worker", "/download");
      const outcome = await runPatina(["upgrade", "--config", hosts.configFile(host)], build);
      expect(outcome, outcome.stderr).toMatchObject({ code: 0 });
      expect(await download.finish()).toBe("start end");
    };
    const untilOldProcessesExit = (): Promise<void> =>
      until(
        "the worker's old processes have exited",
        () =>
          hosts.pidsOf("worker", "edge-main").length === 1 &&
          hosts.pidsOf("worker", "relay-main").length === 1,
        WAIT_MS,
      );
    await hosts.supervisor("first").end();
    await Promise.all([hosts.start("first", old), hosts.start("worker")]);
    await hosts.serve("worker");
    const stopTraffic = hosts.startTraffic("worker");

    const webSocket = await hosts.openWebSocket("worker");
    await upgrade("worker", old);
    expect(await webSocket.isEchoed()).toBe(true);
    webSocket.close();
    await untilOldProcessesExit();

    await upgrade("first", {});
    await upgrade("worker", {});
    await untilOldProcessesExit();
    expect(await stopTraffic()).toEqual(["ok"]);
  },
);

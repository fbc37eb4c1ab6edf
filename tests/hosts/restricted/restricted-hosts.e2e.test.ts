/** Runs a restricted host against two edges, which are also its members. The tests share one cluster. */
import { once } from "node:events";
import { cpSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { get as httpGet, type IncomingMessage } from "node:http";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { HookedMachines } from "../../support/autostart-fixture.ts";
import { Cluster, type TestHost, type TestMachine } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { until } from "../../support/request-fixture.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

const hooked = new HookedMachines();
let cluster: Cluster;
let [host, copy, a, b]: TestHost[] & Record<0 | 1 | 2 | 3, TestHost> = [] as never;
let machine: TestMachine;

beforeAll(async () => {
  const sources = { files: { path: "objects" } };
  const members = ["a", "b"];
  cluster = await Cluster.create([
    { name: "a", kind: "edge", config: { routing: { owner_writes_only: true } } },
    { name: "b", kind: "edge", bootstrap: ["a"] },
    {
      name: "r",
      kind: "restricted",
      bootstrap: members,
      config: { autostart: hooked.config, sources },
    },
    { name: "copy", kind: "restricted", bootstrap: members, config: { replica: { node: "r" } } },
  ]);
  [host, copy, a, b] = [
    cluster.host("r"),
    cluster.host("copy"),
    cluster.host("a"),
    cluster.host("b"),
  ];
  mkdirSync(join(host.folder, "objects"));
  machine = await cluster.startMachine("m");
  await cluster.start("a", "b", "r");
  await grant("one", "sleepy");
  await a.put("/v1/hostnames/one.test", { app: "one" });
  await a.put("/v1/apps/secret", { name: "secret" });
  await host.logged("uplink-connected");
});

afterAll(async () => {
  await cluster.close();
  hooked[Symbol.dispose]();
});

test("a restricted host's machine is routed by every edge, and the host holds no other rows", async () => {
  await publish("m");
  for (const edge of [a, b]) await edge.routes("one.test", "m");
  expect(await patina(a, "explain", "one.test")).toMatch(/r~m/);
  for (const kind of ["apps", "hostnames"]) expect(await list(host, kind)).toEqual([]);
  expect(await patina(host, "status")).toMatch(/^uplink +connected to [ab] at [^]*^members +0,/m);
  await until("the dashboard counts the host as up", async () => (await workers(b)).up === 1);
});

test("a restricted host's API rejects everything but machines", async () => {
  const requests = [
    ["PUT", "/v1/apps/one", {}],
    ["PATCH", "/v1/apps/one", { set: { maintenance: true } }],
    ["PUT", "/v1/hostnames/stolen.test", { app: "one" }],
    ["DELETE", "/v1/hostnames/one.test", undefined],
    ["DELETE", "/v1/certificates/one.test", undefined],
    ["POST", "/v1/apps/one/purge", { all: true }],
    ["PUT", "/v1/grants/hosts/r", { apps: ["secret"] }],
  ] as const;
  for (const [method, path, body] of requests) {
    const { status, text } = await host.api(method, path, body);
    expect([status, text], path).toEqual([403, expect.stringContaining("UPLINK_MACHINES_ONLY")]);
  }
});

test("a rejected machine appears in the response, status, log and metrics, and follows its grant", async () => {
  const reason = "the app two is not granted to the host r";
  await until("the member rejects the machine", async () => {
    const { status, text } = await host.api("PUT", "/v1/machines/n", machine.document("two"));
    return status === 403 && text.includes(reason);
  });
  expect(await host.logged("machine-rejected")).toMatchObject({ machine: "n" });
  const rejected = () => host.metric('patina_uplink_machines{state="rejected"}');
  await until("the metric counts it", async () => (await rejected()) === 1);
  expect(await patina(host, "status")).toContain(reason);
  expect(await list(a, "machines")).toEqual(["r~m"]);

  await grant("one", "two", "sleepy");
  await hasMachines("r~m", "r~n");
  await until("the rejection is cleared", async () => (await rejected()) === 0);
  await grant("one", "sleepy");
  await hasMachines("r~m");
  await a.put("/v1/hostnames/two.test", { app: "two" });
  await until("explain shows the reason on the edge", async () =>
    (await patina(a, "explain", "two.test")).includes(reason),
  );
  await until("the host learns of the revocation", async () => (await rejected()) === 1);
  await host.api("DELETE", "/v1/machines/n");
  await until("the deleted machine is forgotten", async () => (await rejected()) === 0);
  await until(
    "the members forget it too",
    async () => !(await patina(a, "status")).includes(reason),
  );
});

test("a member lists restricted hosts, and warnings name a grant or a region that has no effect", async () => {
  expect(await patina(b, "status")).toMatch(/^restricted hosts +1, 1 up\n +r +up +via [ab]$/m);
  const set = async (...flags: string[]) =>
    (await callPatina(["--config", a.configFile, "grants", "set", "--app=x", ...flags])).stderr;
  expect(await set("--host=b")).toContain("b is a member");
  expect(await set("--host=typo", "--network=0.0.0.0/0")).toMatch(
    /named typo has connected[^]*\/0 network/,
  );
  const { text } = await host.api("PUT", "/v1/machines/m", {
    ...(machine.document("one") as object),
    region: "syd",
  });
  expect(text).toContain("region: ignored");
});

test("a restricted host withholds the machine of an app whose file has an access rule, until the rule is removed", async () => {
  const file = join(host.folder, "objects", "guarded.json");
  const machines = [{ id: "g", ...(machine.document("sleepy") as object) }];
  const apps = [{ id: "sleepy", settings: { ip_allow: ["10.0.0.0/8"] } }];
  writeFileSync(file, JSON.stringify({ apps, machines }));
  await until("the status shows why", async () =>
    (await patina(host, "status")).includes("the app sleepy is closed"),
  );
  expect(await list(host, "machines")).toEqual(["m"]);
  const isShownOn = async (member: TestHost) =>
    /From the restricted host r: .*the app sleepy is closed/.test(await patina(member, "status"));
  for (const member of [a, b]) await until("the member shows why", () => isShownOn(member));
  writeFileSync(file, JSON.stringify({ machines }));
  await hasMachines("r~g", "r~m");
  for (const member of [a, b])
    await until("the member clears the problem", async () => !(await isShownOn(member)));
  writeFileSync(file, '{ "machines": [] }');
  await hasMachines("r~m");
});

test("a restricted host's file source publishes its machines, and reports hostnames and settings", async () => {
  const file = join(host.folder, "objects", "one.json");
  const objects = {
    apps: [{ id: "one", settings: { maintenance: true } }],
    hostnames: [{ id: "file.test", app: "one" }],
    machines: [{ id: "f", ...(machine.document("one") as object) }],
  };
  writeFileSync(file, JSON.stringify(objects));
  await hasMachines("r~f", "r~m");
  await until("the status lists both problems", async () =>
    (await patina(host, "status")).includes(
      "maintenance, the hostname file.test (run patina grants approve r there)",
    ),
  );
  writeFileSync(file, '{ "machines": [] }');
  await hasMachines("r~m");
});

test("an approval opens a restricted host's site with the exact values of its settings", async () => {
  const file = join(host.folder, "objects", "site.json");
  const { services } = machine.document("one") as { services: { address: string }[] };
  const { address } = services[0]!;
  const secret = 'it\'s $(echo a) `echo b` \\ "c" !d';
  const site = {
    hostnames: ["site.test", "*.site.test"],
    tls: "off",
    backends: [address, { name: "admin", address }],
    routes: [{ match: { path_prefix: "/admin" }, to: { service: "admin" } }],
    ip_allow: ["127.0.0.0/8"],
    basic_auth: ["alice:$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG"],
    forward_auth: `http://${address}/check`,
    auth_paths: "/admin",
    body_timeout_ms: "1h",
    compression: true,
    rate_limits: [{ requests: 1000, window_ms: "1s" }],
    request_headers: { "X-Secret": secret, "X-Gone": null, "X-Word": "null" },
    error_pages: { 404: "@first\nsecond \u202E" },
  };
  writeFileSync(file, JSON.stringify({ sites: [site] }));
  const isPending = async () => (await patina(host, "status")).includes("grants approve r");
  await until("the status names the command", isPending);
  await until("the member shows the problem", async () =>
    (await patina(a, "status")).includes("site.test is closed"),
  );
  expect(await patina(a, "status")).not.toContain("$2b$");

  await patina(a, "grants", "approve", "r", "--app=site.test", "--yes");
  await b.routes("site.test", "m");
  await until("nothing is pending", async () => !(await isPending()));
  expect(JSON.parse(await patina(a, "apps", "show", "site.test", "--json"))).toMatchObject({
    default_service: "web",
    settings: { request_headers: { "x-secret": secret } },
  });
  writeFileSync(file, '{ "sites": [] }');
  await hasMachines("r~m");
});

test("a failing health check on a restricted host takes the machine out of service", async () => {
  const other = await cluster.startMachine("checked");
  const checks = [
    { service: "web", name: "up", type: "tcp", interval: "100ms", grace_period: "0s" },
  ];
  await host.put("/v1/machines/checked", { ...(other.document("one") as object), checks });
  const hasStatus = (status: string) =>
    until(`the edge has the status ${status}`, async () => {
      const { text } = await b.api("GET", "/v1/machines/r~checked");
      return text.includes(`{"service":"web","name":"up","status":"${status}"}`);
    });
  await hasStatus("passing");
  other.kill();
  await hasStatus("critical");
  await host.api("DELETE", "/v1/machines/checked");
  await hasMachines("r~m");
});

test("a drain on a restricted host waits for the requests in flight on every edge", async () => {
  const request = httpGet({
    port: b.httpPort,
    host: b.ip,
    path: "/slow",
    headers: { host: "one.test" },
  });
  const [response] = (await once(request, "response")) as [IncomingMessage];
  await until("the drain reports the request", async () => {
    const { status, text } = await host.api("POST", "/v1/machines/m/drain?timeout=1s");
    expect(status).toBe(504);
    return text.includes("b has 1 in flight");
  });
  const draining = host.api("POST", "/v1/machines/m/drain?timeout=100s");
  await fetch(`http://${machine.address}/finish`);
  await once(response.resume(), "end");
  expect(JSON.parse((await draining).text).edges).toMatchObject([
    { state: "drained" },
    { state: "drained" },
  ]);
  await host.api("POST", "/v1/machines/m/uncordon");
  for (const edge of [a, b]) await edge.routes("one.test", "m");
});

test("a request on either edge starts a restricted host's machine, which is stopped when idle", async () => {
  await a.put("/v1/apps/sleepy", {
    settings: { auto_start_machines: true, auto_stop_after_ms: 1_000 },
  });
  await a.put("/v1/hostnames/sleepy.test", { app: "sleepy" });
  await host.put("/v1/machines/s", await hooked.create("s", { app: "sleepy" }));
  for (const edge of [a, b]) {
    await edge.routes("sleepy.test", "s");
    await until("the machine is stopped", async () =>
      (await b.api("GET", "/v1/machines/r~s")).text.includes('"state":"stopped"'),
    );
  }
  expect(hooked.hooksOf("s").slice(0, 4)).toEqual(["start", "stop", "start", "stop"]);
  await host.api("DELETE", "/v1/machines/s");
  await hasMachines("r~m");
});

test("a machine that an operator deletes on a member is written again", async () => {
  expect((await b.api("DELETE", "/v1/machines/r~m?take_over=true")).status).toBe(200);
  await until("the row is back", async () => (await list(b, "machines")).length === 1);
  for (const edge of [a, b]) await edge.routes("one.test", "m");
});

test("a copy of a connected host is rejected, and its list is not written", async () => {
  for (const file of ["client.pem", "client.key"])
    cpSync(join(host.folder, file), join(copy.folder, file));
  // Without a member, the copy never passes /readyz.
  copy.start();
  await copy.logged("edge-ready");
  await until("the copy shows why", async () =>
    /another agent with the name and key of r/.test(await patina(copy, "status")),
  );
  const { text } = await copy.api("PUT", "/v1/machines/of-copy", machine.document("one"));
  expect(text).toContain("not yet published: no member is connected");
  const removal = await callPatina(["--config", copy.configFile, "machines", "rm", "of-copy"]);
  expect(removal.stderr).toContain("not yet published");
  await until("the members report it", async () =>
    (await patina(a, "status")).includes("A second agent"),
  );
  expect(await patina(a, "status")).toMatch(/may\s+be\s+the\s+copy/);
  await copy.end();
  expect(await list(a, "machines")).toEqual(["r~m"]);
});

test("a restricted host does not start with the database of a member", async () => {
  const backup = join(cluster.folder, "member.db");
  await patina(a, "backup", backup);
  await patina(copy, "restore", "--yes", backup);
  copy.start();
  expect((await copy.ending()).code).not.toBe(0);
  expect(copy.tail()).toContain("is the database of a cluster member");
});

test("a stopped host is declared down, and after a restore the cluster has exactly the restored list", async () => {
  const backup = join(cluster.folder, "backup.db");
  await patina(host, "backup", backup);
  await publish("after-backup");
  await host.api("DELETE", "/v1/machines/m");
  await hasMachines("r~after-backup");
  await host.end();
  await until("the dashboard counts the host as down", async () => (await workers(b)).down === 1);
  await patina(host, "restore", "--yes", backup);
  await cluster.start("r");
  await hasMachines("r~m");
  await until("the host is up again", async () => (await workers(b)).up === 1);
  rmSync(backup);
});

test("no request fails when the host's member is killed, and later changes arrive through the other", async () => {
  const name = host.log.findLast(({ event }) => event === "uplink-connected")?.["member"];
  const [member, survivor] = name === "a" ? [a, b] : [b, a];
  await survivor.routes("one.test", "m");
  const traffic = new Traffic(survivor);
  await traffic.flows();
  const pid = member.edgePid();
  member.signal("SIGKILL");
  process.kill(pid, "SIGKILL");
  await publish("later");
  await until(
    "the survivor has the new machine",
    async () => (await list(survivor, "machines")).length === 2,
  );
  await traffic.flows();
  expect(await traffic.stop()).toEqual([]);
  expect(await workers(survivor)).toEqual({ up: 1, down: 0 });
});

test("patina run rejects the config of a restricted host", async () => {
  const { code, stderr } = await callPatina(["--config", copy.configFile, "run"]);
  expect([code !== 0, stderr]).toEqual([true, expect.stringContaining("patina agent")]);
});

async function grant(...apps: string[]): Promise<void> {
  const document = { apps, networks: ["127.0.0.1"] };
  await until(
    "the grant is written",
    async () => (await a.api("PUT", "/v1/grants/hosts/r", document)).status === 200,
  );
}

/** Retries, because the grant may not have reached the host's member yet. */
async function publish(id: string): Promise<void> {
  await until(`${id} is accepted`, async () => {
    return (await host.api("PUT", `/v1/machines/${id}`, machine.document("one"))).status === 200;
  });
}

async function list(on: TestHost, kind: string): Promise<string[]> {
  const page = JSON.parse((await on.api("GET", `/v1/${kind}`)).text) as Record<
    string,
    { id: string }[]
  >;
  return page[kind]!.map(({ id }) => id);
}

async function hasMachines(...ids: string[]): Promise<void> {
  for (const edge of [a, b])
    await until(
      `${edge.options.name} has ${ids.join()}`,
      async () => (await list(edge, "machines")).join() === ids.join(),
    );
}

async function workers(edge: TestHost): Promise<{ up: number; down: number }> {
  return JSON.parse((await edge.api("GET", "/v1/fleet")).text).workers;
}

async function patina(on: TestHost, ...args: string[]): Promise<string> {
  const outcome = await callPatina(["--config", on.configFile, ...args]);
  expect(outcome, args.join(" ")).toMatchObject({ code: 0 });
  return outcome.stdout;
}

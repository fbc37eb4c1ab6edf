/** Tests `patina deploy` on a worker host and an edge, which both run backends. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { freePorts } from "#cli/demo/ports.ts";
import { Cluster, type TestHost } from "../../support/cluster-fixture.ts";
import { callPatina, type CommandOutcome } from "../../support/command-fixture.ts";
import { earlierTree, PREVIOUS_RELEASE } from "../../support/earlier-tree.ts";
import { IS_FULL } from "../../support/rounds.ts";
import { needs } from "../../support/peer-tests.ts";
import { until } from "../../support/request-fixture.ts";
import { Traffic, tryRequest } from "../../support/traffic-fixture.ts";

const directory = mkdtempSync(join(tmpdir(), "patina-deploy-"));
const AUTHORIZATION = { authorization: "Bearer root", "content-type": "application/json" };
let cluster: Cluster;
let worker: TestHost;
let edge: TestHost;

beforeAll(async () => {
  const configOf = (name: string) => {
    const path = join(directory, name);
    mkdirSync(path);
    writeFileSync(join(path, "none.json"), '{"sites": []}');
    return { sources: { files: { path } }, api: { authz: { "bearer-token": "root" } } };
  };
  cluster = await Cluster.create([
    { name: "worker", kind: "worker", config: configOf("worker") },
    { name: "edge", kind: "edge", bootstrap: ["worker"], config: configOf("edge") },
  ]);
  worker = cluster.host("worker");
  edge = cluster.host("edge");
  await cluster.start("worker", "edge");
  await until(
    "the worker host has the edge's row",
    async () => (await api("GET", "nodes/edge")).ok,
  );
});

afterAll(async () => {
  await cluster.close();
  rmSync(directory, { recursive: true });
});

test("a deploy copies the old machine's limits and check, and repeating it changes nothing", async () => {
  const { port } = await publish("copy", { soft_limit: 7 }, [
    { service: "web", name: "up", type: "http", path: "/up" },
  ]);
  const next = await startApp("new");
  const first = await patina(worker, `deploy copy --to ${next.port}`);
  expect(first).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(`127.0.0.1:${port}: drained on 1 edge`),
  });
  const machines = await machinesOf("copy");
  expect(machines).toMatchObject([{ services: [{ soft_limit: 7 }], checks: [{ path: "/up" }] }]);
  expect((await edge.request("copy.test")).text).toBe("new");
  expect((await patina(worker, `deploy copy --to 127.0.0.1:${next.port}`)).code).toBe(0);
  const wrong = await patina(worker, `deploy copy --to ${next.port} --check /broken --timeout 1s`);
  expect(wrong.code).toBe(12);
  expect(await machinesOf("copy")).toEqual(machines);
});

test("a deploy whose check keeps failing prints the reason, and removes only its own machine", async () => {
  await publish("sick");
  const before = await machinesOf("sick");
  const next = await startApp("new");
  await untilFails(
    () => patina(worker, `deploy sick --to ${next.port} --check /broken --timeout 1s`),
    /\/broken.*500/,
  );
  expect(await machinesOf("sick")).toEqual(before);
});

test("a second deploy is rejected, and the host rolls back the first when its client disconnects", async () => {
  await publish("busy");
  const next = await startApp("new");
  const first = await api("POST", "apps/busy/deploy", { to: String(next.port), check: "/broken" });
  const second = await patina(worker, `deploy busy --to ${next.port}`);
  expect(second).toMatchObject({ code: 12, stderr: expect.stringContaining("DEPLOY_BUSY") });
  await first.body!.cancel();
  await expect.poll(() => idsOf("busy"), POLL).toEqual(["busy-1"]);
  expect((await patina(worker, `deploy busy --to ${next.port}`)).code).toBe(0);
});

test("after a drain timeout, both machines stay, and a deploy to the old address rolls back", async () => {
  const old = await publish("held");
  const held = edge.request("held.test", "/hold");
  await old.holds();
  const next = await startApp("new");
  await untilFails(
    () => patina(worker, `deploy held --to ${next.port} --timeout 1s`),
    /edge has 1 in flight/,
  );
  expect(await idsOf("held")).toHaveLength(2);
  expect((await edge.request("held.test")).text).toBe("new");
  expect((await patina(worker, `deploy held --to ${old.port}`)).code).toBe(0);
  expect(await idsOf("held")).toEqual(["held-1"]);
  expect((await edge.request("held.test")).text).toBe("old");
  old.release();
  expect((await held).status).toBe(200);
});

test("a deploy to an address first applies a site that has just been written, with its access rule", async () => {
  const { port } = await startApp("private");
  writeSite(worker, { hostnames: "fresh.test", app: "fresh", ip_allow: ["192.0.2.1"] });
  const response = await api("POST", "apps/fresh/deploy", { to: `127.0.0.1:${port}` });
  expect(await response.text()).toContain('"result"');
  expect((await edge.request("fresh.test")).status).toBe(403);
});

test("an app token deploys a site without backends, but no other app and no other network", async () => {
  writeSite(worker, { hostnames: "token.test", app: "token" });
  await edge.refuses("token.test", 503);
  const grant = {
    name: "ci",
    scope: "app",
    app: "token",
    networks: ["127.0.0.1"],
    loopback_ports: ["1024-65535"],
    machine_prefix: "ci-",
  };
  const { token } = (await (await api("POST", "tokens", grant)).json()) as { token: string };
  const deploy = (line: string) => patina(worker, `deploy ${line} --token ${token}`);
  for (const text of ["first", "second"]) {
    expect(await deploy(`token --to ${(await startApp(text)).port}`)).toMatchObject({ code: 0 });
    expect((await edge.request("token.test")).text).toBe(text);
  }
  const { port } = await startApp("third");
  for (const line of [`other --to ${port}`, `token --to 127.0.0.2:${port}`])
    expect((await deploy(line)).stderr).toContain("TOKEN_SCOPE");
  expect(await idsOf("token")).toEqual([expect.stringMatching(/^ci-/)]);
});

test("an app token's deploy is rejected before it probes an inherited check on a port that is not granted", async () => {
  const [{ port }, closed] = [await startApp("open"), await startApp("closed")];
  const services = [{ name: "web", address: `127.0.0.2:${port}` }];
  const checks = [{ service: "web", name: "up", type: "http", port: closed.port }];
  await api("PUT", "machines/probe-1", { app: "probe", state: "stopped", services, checks });
  const grant = { app: "probe", networks: ["127.0.0.1"], loopback_ports: [String(port)] };
  const created = await api("POST", "tokens", { name: "probe", scope: "app", ...grant });
  const { token } = (await created.json()) as { token: string };
  const { stdout, stderr } = await patina(worker, `deploy probe --to ${port} --token ${token}`);
  expect(stderr).toContain(`does not grant the port ${closed.port}`);
  expect(stdout + stderr).not.toContain("published as");
});

test("a deploy is rejected for a misspelled app or service, and for a machine whose other service would be lost", async () => {
  const { port } = await publish("shopping");
  for (const name of ["shoping", "shopping.test"])
    expect((await patina(worker, `deploy ${name} --to ${port}`)).stderr).toContain(
      "did you mean shopping?",
    );
  for (const [words, error] of [
    ["unrelated", "there is no app unrelated."],
    ["unrelated --service web", "there is no app unrelated."],
    ["shopping --service wbe", "shopping has no service wbe"],
  ])
    expect((await patina(worker, `deploy ${words} --to ${port}`)).stderr).toContain(error);
  const services = ["web", "admin"].map((name) => ({ name, address: `127.0.0.1:${port}` }));
  await api("PUT", "machines/shopping-1", { app: "shopping", state: "started", services });
  const line = `deploy shopping --to ${(await startApp("new")).port}`;
  expect((await patina(worker, line)).stderr).toContain("select one with --service");
  expect((await patina(worker, `${line} --service web`)).stderr).toContain("has other services");
  expect(await idsOf("shopping")).toEqual(["shopping-1"]);
});

test("for a site's backends, a deploy names the file, waits for a removed backend's request, and fails on an invalid edit", async () => {
  const old = await startApp("old");
  const next = await startApp("new");
  const site = { hostnames: "file.test", app: "file" };
  writeSite(worker, { ...site, backends: [old.port] });
  await edge.routes("file.test", "old");
  const held = edge.request("file.test", "/hold");
  await old.holds();
  expect((await patina(worker, `deploy file --to ${next.port}`)).stderr).toContain(
    "the file file.json declares",
  );
  writeSite(worker, { ...site, backends: [old.port, next.port] });
  expect(await patina(worker, "deploy file")).toMatchObject({ code: 0 });
  writeSite(worker, { ...site, backends: [next.port] });
  await untilFails(() => patina(worker, "deploy file --timeout 1s"), /is not drained/);
  old.release();
  expect((await held).status).toBe(200);
  expect(await patina(worker, "deploy file")).toMatchObject({ code: 0 });
  writeSite(worker, { ...site, backend: [old.port] });
  expect(await patina(worker, "deploy file")).toMatchObject({
    code: 12,
    stderr: expect.stringContaining("file.json"),
  });
  writeSite(worker, { ...site, backends: [next.port] });
});

test("a deploy that waits for an earlier edit also reports that a later edit is invalid", async () => {
  const old = await startApp("old");
  const site = { hostnames: "typo.test", app: "typo" };
  const run = () => patina(worker, "deploy typo --timeout 1s");
  writeSite(worker, { ...site, backends: old.port });
  await edge.routes("typo.test", "old");
  const [closed] = await freePorts(1);
  writeSite(worker, { ...site, backends: closed });
  await untilFails(run, /ECONNREFUSED/);
  writeSite(worker, { ...site, backends: old.port, chek: "/" });
  await untilFails(run, /the latest change may not have been applied.*chek/s);
  writeSite(worker, { ...site, backends: old.port });
});

test("a deploy without --to fails while the old version's machine from the API still serves", async () => {
  await publish("mixed");
  writeSite(worker, {
    hostnames: "mixed.test",
    app: "mixed",
    backends: (await startApp("new")).port,
  });
  await untilFails(() => patina(worker, "deploy mixed"), /mixed-1 still serves/);
});

test("a deploy without --to reports that the edit of an outdated copy was rejected", async () => {
  const site = { hostnames: "stale.test", app: "stale", backends: (await startApp("old")).port };
  // Concurrent first copies would race for the app's ownership.
  for (const host of [worker, edge]) {
    writeSite(host, site);
    expect((await patina(host, "deploy stale")).code).toBe(0);
  }
  writeSite(edge, { ...site, ip_allow: "192.0.2.0/24" });
  await until("the worker host has the rule", async () =>
    (await (await api("GET", "apps/stale")).text()).includes("ip_allow"),
  );
  writeSite(worker, { ...site, compression: true });
  expect(await patina(worker, "deploy stale")).toMatchObject({
    code: 12,
    stderr: expect.stringContaining("lacks the ip_allow"),
  });
});

test("apply keeps a replaced backend and its access rule until the new backend is healthy", async () => {
  const path = join(directory, "applied.json");
  const apply = (fields: object) => {
    const sites = [{ hostnames: "applied.test", app: "applied", ...fields }];
    writeFileSync(path, JSON.stringify({ sites }));
    return patina(worker, `apply ${path}`);
  };
  const [old, next] = [await startApp("old"), await startApp("new")];
  await apply({ backends: old.port, ip_deny: "192.0.2.0/24" });
  await edge.routes("applied.test", "old");
  const applying = apply({ backends: next.port, check: { path: "/hold", timeout: "1m" } });
  await next.holds();
  expect((await edge.request("applied.test")).text).toBe("old");
  const readApp = async () => (await api("GET", "apps/applied")).text();
  expect(await readApp()).toContain("ip_deny");
  using _releases = setInterval(next.release, 20);
  expect(await applying).toMatchObject({ code: 0 });
  expect(await idsOf("applied")).toHaveLength(1);
  expect(await readApp()).not.toContain("ip_deny");
  await edge.routes("applied.test", "new");
});

test("machines drain warns only about the last healthy machine of an app", async () => {
  const { port } = await publish("last");
  const services = [{ name: "web", address: `127.0.0.1:${port}` }];
  await api("PUT", "machines/last-2", { app: "last", state: "started", services });
  expect(await patina(worker, "machines drain last-1")).toMatchObject({ code: 0, stderr: "" });
  const { stderr } = await patina(worker, "machines drain last-2");
  expect(stderr).toContain("last-2 is the last healthy machine of last");
});

test.each(["--to", "an edit"])(
  "deploys of Gunicorn with %s on two hosts fail no request, even if a version never becomes healthy",
  needs("gunicorn"),
  async (way) => {
    const app = way === "--to" ? "command" : "edit";
    const site = { hostnames: `${app}.test`, app };
    const deploy = (host: TestHost, port: number, flags = ""): Promise<CommandOutcome> => {
      if (way === "--to") return patina(host, `deploy ${app} --to ${port} --check /up ${flags}`);
      writeSite(host, { ...site, backends: port, check: "/up" });
      return patina(host, `deploy ${app} ${flags}`);
    };
    const hosts = [worker, edge];
    if (way === "--to") for (const host of hosts) writeSite(host, site);
    if (way === "--to") await edge.refuses(site.hostnames, 503);
    const release = (version: string) =>
      Promise.all(
        hosts.map(async (host) => {
          const server = await startGunicorn(version);
          expect(await deploy(host, server.port)).toMatchObject({ code: 0 });
          return server;
        }),
      );
    const old = await release("v1");
    await edge.routes(site.hostnames, "v1");
    // An edge cannot retry a POST that a killed server has received.
    const request = {
      host: edge.ip,
      port: edge.httpPort,
      method: "POST",
      headers: { host: site.hostnames },
    };
    const send = (path: string) =>
      new Traffic((agent) => tryRequest({ ...request, agent, path }, Buffer.from("x")));
    using fast = send("/");
    using slow = send("/slow");
    const broken = await startGunicorn("broken");
    await untilFails(() => deploy(worker, broken.port, "--timeout 3s"), /the check of \/up.*500/);
    await Promise.all(
      hosts.map(async (host, at) => {
        const { port } = await startGunicorn("v2");
        expect(await deploy(host, port)).toMatchObject({ code: 0 });
        old[at]!.kill();
      }),
    );
    await slow.waitForResults(4);
    expect([await fast.stop(), await slow.stop()]).toEqual([[], []]);
    expect((await edge.request(site.hostnames)).text).toBe("v2");
    await expect.poll(() => idsOf(app), POLL).toHaveLength(2);
  },
);

test(
  "an edit without a check sends no request to a Gunicorn whose app fails to load",
  needs("gunicorn"),
  async () => {
    const site = { hostnames: "unchecked.test", app: "unchecked" };
    writeSite(worker, { ...site, backends: (await startApp("old")).port });
    await edge.routes(site.hostnames, "old");
    const request = {
      host: edge.ip,
      port: edge.httpPort,
      method: "POST",
      headers: { host: site.hostnames },
    };
    using traffic = new Traffic((agent) => tryRequest({ ...request, agent }, Buffer.from("x")));
    writeSite(worker, { ...site, backends: (await startGunicorn("unloadable")).port });
    await untilFails(() => patina(worker, "deploy unchecked --timeout 4s"), /ECONNREFUSED/);
    expect(await traffic.stop()).toEqual([]);
  },
);

test.runIf(IS_FULL)(
  "a worker host and a restricted host deploy through an edge of the previous release, and resume after a crash",
  async (t) => {
    const code = await earlierTree(PREVIOUS_RELEASE);
    if (!code.ok) return t.skip(code.error);
    const mixed = await Cluster.create([
      { name: "old", kind: "edge", code: code.value },
      { name: "w", kind: "worker", bootstrap: ["old"] },
      { name: "r", kind: "restricted", bootstrap: ["old"] },
    ]);
    onTestFinished(async () => {
      await mixed.close();
      rmSync(code.value, { recursive: true });
    });
    const old = mixed.host("old");
    await mixed.start("old");
    const grant = { apps: ["r"], networks: ["127.0.0.1"] };
    await until(
      "the grant is stored",
      async () => (await old.api("PUT", "/v1/grants/hosts/r", grant)).status === 200,
    );
    await mixed.start("w", "r");
    for (const name of ["w", "r"]) {
      const host = mixed.host(name);
      await old.put(`/v1/hostnames/${name}.test`, { app: name });
      await host.put("/v1/machines/first", (await mixed.startMachine("first")).document(name));
      await old.routes(`${name}.test`, "first");
      const line = `deploy ${name} --to 127.0.0.1:${(await startApp("new")).port}`;
      const interrupted = patina(host, `${line} --check /broken`);
      await until("the deploy has started", async () =>
        (await host.api("GET", "/v1/machines")).text.includes("patina-deploy"),
      );
      process.kill(host.edgePid(), "SIGKILL");
      expect((await interrupted).stderr).toContain("closed the connection");
      await host.ready();
      expect(await patina(host, line)).toMatchObject({ code: 0, stderr: "" });
      expect((await old.request(`${name}.test`)).text).toBe("new");
    }
    const path = join(directory, "mixed.json");
    for (const text of ["first", "second"]) {
      const backends = `127.0.0.1:${(await startApp(text)).port}`;
      writeFileSync(path, JSON.stringify({ sites: [{ hostnames: "mixed.test", backends }] }));
      expect(await patina(old, `apply ${path}`)).toMatchObject({ code: 0 });
      await old.routes("mixed.test", text);
    }
  },
);

function patina(host: TestHost, line: string): Promise<CommandOutcome> {
  return callPatina([...line.trim().split(" "), "--config", host.configFile]);
}

/** Repeats a failing deploy until it prints `reason`, because a short timeout can expire in an earlier step. */
async function untilFails(deploy: () => Promise<CommandOutcome>, reason: RegExp): Promise<void> {
  const codes = new Set<number>();
  await until(`the deploy fails with ${reason}`, async () => {
    const { code, stderr } = await deploy();
    codes.add(code);
    return code === 0 || reason.test(stderr);
  });
  expect([...codes]).toEqual([12]);
}

function api(method: string, path: string, body?: object): Promise<Response> {
  const options = {
    method,
    headers: AUTHORIZATION,
    ...(body && { body: JSON.stringify(body) }),
  };
  return fetch(`http://${worker.apiAddress}/v1/${path}`, options);
}

async function machinesOf(app: string): Promise<{ id: string }[]> {
  const response = await api("GET", `machines?app=${app}`);
  return ((await response.json()) as { machines: { id: string }[] }).machines;
}

async function idsOf(app: string): Promise<string[]> {
  return (await machinesOf(app)).map(({ id }) => id);
}

function writeSite(
  host: TestHost,
  site: { readonly app: string; readonly [field: string]: unknown },
): void {
  writeFileSync(
    join(directory, host.options.name, `${site.app}.json`),
    JSON.stringify({ sites: [site] }),
  );
}

/** Publishes the machine `APP-1`, which responds with "old", and waits until the edge routes to it. */
async function publish(app: string, limits = {}, checks: object[] = []) {
  const server = await startApp("old");
  const services = [{ name: "web", address: `127.0.0.1:${server.port}`, ...limits }];
  await api("PUT", `hostnames/${app}.test`, { app });
  await api("PUT", `machines/${app}-1`, { app, state: "started", services, checks });
  await edge.routes(`${app}.test`, "old");
  return server;
}

/** Starts a server that fails `/broken`, and responds to `/hold` only after `release`. */
async function startApp(text: string) {
  const held: ServerResponse[] = [];
  const server = createServer(({ url }, response) => {
    if (url === "/hold") held.push(response);
    else response.writeHead(url === "/broken" ? 500 : 200).end(text);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const close = (): void => server.close().closeAllConnections();
  onTestFinished(close);
  return {
    port: (server.address() as AddressInfo).port,
    close,
    holds: () => until("the app holds a request", () => held.length > 0),
    release: () => held.pop()?.end(text),
  };
}

/** Starts Gunicorn without waiting for it. `kill` gives it no time to finish its requests. */
async function startGunicorn(version: string): Promise<{ port: number; kill: () => void }> {
  const [port = 0] = await freePorts(1);
  writeFileSync(join(directory, `app_${port}.py`), WSGI_APP);
  const args = ["--bind", `127.0.0.1:${port}`, "--workers", "6", `app_${port}:app`];
  const env = { ...process.env, VERSION: version };
  const child = spawn("gunicorn", args, { cwd: directory, env, stdio: "ignore", detached: true });
  let isKilled = false;
  const kill = (): void => {
    if (!isKilled && child.exitCode === null) process.kill(-child.pid!, "SIGKILL");
    isKilled = true;
  };
  onTestFinished(kill);
  return { port, kill };
}

const POLL = { timeout: 60_000, interval: 100 };
/** Gunicorn listens before it imports the app, so connections wait during the slow start. */
const WSGI_APP = `
import os, time
time.sleep(1.5)
VERSION = os.environ["VERSION"]
assert VERSION != "unloadable"

def app(environ, start_response):
    environ["wsgi.input"].read()
    if environ["PATH_INFO"] == "/slow":
        time.sleep(2)
    status = "500 Internal Server Error" if VERSION == "broken" else "200 OK"
    start_response(status, [("Content-Length", str(len(VERSION)))])
    return [VERSION.encode()]
`;

/** Serves a site from an outbound-only host, and checks the views of its sessions. */
import { once } from "node:events";
import { appendFileSync, mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { RelayHosts } from "../../support/relay-hosts-fixture.ts";
import { send } from "../../support/request-fixture.ts";

const POLL = { timeout: 40_000, interval: 250 };
let hosts: RelayHosts;

beforeAll(async () => {
  hosts = await RelayHosts.create("outbound");
  mkdirSync(hosts.platform.path("outbound", "../sites"));
  appendFileSync(hosts.configFile("outbound"), '\n[sources.files]\npath = "sites"\n');
  await hosts.start("outbound");
}, 120_000);

afterAll(() => hosts.close());

test("a site on an outbound-only host opens after one command, and serves while a new path awaits approval", async () => {
  const [main, api, auth] = [await serve("ok"), await serve("api"), await serve("")];
  const site = {
    hostnames: "outbound.test",
    backends: main,
    ip_allow: "127.0.0.1",
    forward_auth: `http://localhost:${auth}/check`,
  };
  writeSite(site);
  await expect.poll(() => status("outbound"), POLL).toContain("run patina grants approve outbound");
  const approve = ["grants", "approve", "outbound", "--app", "outbound.test", "--yes"];
  expect(await hosts.platform.succeed("first", ...approve)).toContain(
    "Approved outbound.test:auth, outbound.test",
  );
  await expect.poll(() => hosts.request("outbound"), POLL).toBe("ok");
  await expect.poll(() => status("outbound"), POLL).not.toContain("files source");
  const stopTraffic = hosts.startTraffic("outbound");
  writeSite({ ...site, paths: { "/api": api } });
  await expect.poll(() => status("outbound"), POLL).toContain("needs a change on a member: routes");
  await hosts.platform.succeed("first", ...approve);
  await expect.poll(() => status("outbound"), POLL).not.toContain("files source");
  const { port } = splitHostPort(hosts.platform.config("first").proxy.http);
  const request = () => send(port, "/api", { headers: { host: "outbound.test" } });
  await expect.poll(request, POLL).toMatchObject({ text: "api" });
  expect(await stopTraffic()).toEqual(["ok"]);
  expect(await hosts.platform.succeed("first", ...approve)).toContain("Nothing to approve");
});

test("an approval lists what a site no longer has, --prune deletes it, and a revocation removes the rest", async () => {
  const run = (...words: string[]) =>
    hosts.platform.run("first", "grants", ...words, "outbound", "--app=wiki", "--yes");
  const listHostnames = () => hosts.platform.succeed("first", "hostnames", "list");
  const site = { app: "wiki", hostnames: ["wiki.test", "old.test"], backends: await serve("wiki") };
  writeSite({ ...site, ip_allow: "127.0.0.1" });
  await expect.poll(() => run("approve"), POLL).toMatchObject({ stdout: "Approved wiki\n" });
  writeSite({ ...site, ip_allow: "127.0.0.1", hostnames: "wiki.test" });
  const listed = { code: 0, stderr: expect.stringContaining("delete    the hostname old.test") };
  await expect.poll(() => run("approve"), POLL).toMatchObject(listed);
  expect(await listHostnames()).toContain("old.test");
  expect(await run("approve", "--prune")).toMatchObject(listed);
  expect(await listHostnames()).not.toContain("old.test");
  expect((await run("revoke")).stderr.match(/(?<=delete +)the \w+/g)).toEqual([
    "the hostname",
    "the grant",
    "the app",
    "the record",
  ]);
  for (const kind of ["hostnames", "apps", "grants"])
    expect(await hosts.platform.succeed("first", kind, "list")).not.toContain("wiki");
});

test("join-token create --app warns about the name of a restricted host, and rejects that of a member", async () => {
  const create = (name: string) =>
    hosts.platform.run(
      "first",
      "join-token",
      "create",
      "--outbound-only",
      "--name",
      name,
      "--app",
      "wiki",
    );
  expect((await create("new")).stderr).not.toContain("warning");
  expect((await create("outbound")).stderr).toContain("outbound has already joined");
  expect((await create("first")).stderr).toContain("belongs to a member");
  expect(await hosts.platform.succeed("first", "grants", "list")).not.toContain("first");
});

test("both hosts' status and the dashboard show an outbound-only host's session until it stops", async () => {
  await expect
    .poll(() => status("outbound"), POLL)
    .toMatch(/^sessions 1 open; known edges: first$/m);
  await expect
    .poll(() => status("first"), POLL)
    .toMatch(/outbound +up +via first; 1 of 1 sessions: first [\d.]+ ms/);
  const fleet = async (): Promise<unknown> =>
    JSON.parse((await hosts.platform.callApi("first", "GET", "/v1/fleet")).text);
  await expect.poll(fleet, POLL).toMatchObject({
    outbound_hosts: [{ host: "outbound", sessions: [{ edge: "first", state: "connected" }] }],
  });
  hosts.supervisor("outbound").child.kill("SIGTERM");
  await expect.poll(() => status("first"), POLL).toContain("0 of 1 sessions: first missing");
});

async function status(host: string): Promise<string> {
  return (await hosts.platform.run(host, "status")).stdout;
}

function writeSite(site: object): void {
  const path = hosts.platform.path("outbound", "../sites/site.json");
  writeFileSync(path, JSON.stringify({ sites: [site] }));
}

/** Starts a server that responds with `text`, and returns its port. */
async function serve(text: string): Promise<number> {
  const server = createServer((_request, response) => response.end(text)).listen(0, "127.0.0.1");
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

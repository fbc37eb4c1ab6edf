/** Serves a site from an outbound-only host, and checks the views of its sessions. */
import { once } from "node:events";
import { appendFileSync, mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { RelayHosts } from "../support/relay-hosts-fixture.ts";
import { send } from "../support/request-fixture.ts";

const POLL = { timeout: 40_000, interval: 250 };
let hosts: RelayHosts;

beforeAll(async () => {
  hosts = await RelayHosts.create("outbound");
  mkdirSync(hosts.platform.path("outbound", "../sites"));
  appendFileSync(hosts.configFile("outbound"), '\n[sources.files]\npath = "sites"\n');
  await hosts.start("outbound");
}, 120_000);

afterAll(() => hosts.close());

test("a protected site on an outbound-only host opens after the command in its status", async () => {
  const app = createServer((_request, response) => response.end("ok")).listen(0, "127.0.0.1");
  onTestFinished(() => app.close().closeAllConnections());
  await once(app, "listening");
  const { port } = app.address() as AddressInfo;
  const site = { hostnames: "outbound.test", backends: port, ip_allow: "127.0.0.1" };
  writeFileSync(
    hosts.platform.path("outbound", "../sites/site.json"),
    JSON.stringify({ sites: [site] }),
  );
  const commands = [
    `apps set --create outbound.test 'ip_allow=["127.0.0.1"]' limit_profile=relaxed`,
    "hostnames add outbound.test --app outbound.test",
    "grants add --host outbound --app outbound.test",
  ];
  await expect
    .poll(() => status("outbound"), POLL)
    .toContain(`fix: patina ${commands.join(" && patina ")}\n`);
  for (const command of commands)
    await hosts.platform.succeed("first", ...command.replaceAll("'", "").split(" "));
  await expect.poll(() => hosts.request("outbound"), POLL).toBe("ok");
  await expect.poll(() => status("outbound"), POLL).not.toContain("files source");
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
  const { port } = splitHostPort(String(hosts.platform.config("first").api.addr));
  const fleet = async (): Promise<unknown> => JSON.parse((await send(port, "/v1/fleet")).text);
  await expect.poll(fleet, POLL).toMatchObject({
    outbound_hosts: [{ host: "outbound", sessions: [{ edge: "first", state: "connected" }] }],
  });
  hosts.supervisor("outbound").child.kill("SIGTERM");
  await expect.poll(() => status("first"), POLL).toContain("0 of 1 sessions: first missing");
});

async function status(host: string): Promise<string> {
  return (await hosts.platform.run(host, "status")).stdout;
}

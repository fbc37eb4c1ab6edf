/** Tests the control plane of an outbound-only host, with real processes. */
import { once } from "node:events";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { splitHostPort } from "#base/net/host-port.ts";
import { RelayHosts, WAIT_MS } from "../../support/relay-hosts-fixture.ts";

const POLL = { timeout: WAIT_MS, interval: 200 };
let hosts: RelayHosts;

beforeAll(async () => {
  hosts = await RelayHosts.create("outbound");
  appendFileSync(
    hosts.configFile("outbound"),
    '[autostart]\nstart_command = ["true"]\nstop_command = ["true"]\n',
  );
  await hosts.start("outbound");
}, 3 * WAIT_MS);
afterAll(() => hosts.close(), WAIT_MS);

test("draining a machine of an outbound-only host waits for its request", async () => {
  await hosts.serve("outbound");
  const download = await hosts.open("outbound", "/download");
  const drain = (timeout: string) =>
    hosts.platform.run("outbound", "machines", "drain", "outbound", `--timeout=${timeout}`);
  expect((await drain("1s")).code).not.toBe(0);
  expect(await download.finish()).toBe("start end");
  expect(await drain("30s")).toMatchObject({ code: 0 });
});

test("a deploy on an outbound-only host waits for the edge and for the old machine's request", async () => {
  await hosts.platform.run("outbound", "machines", "rm", "outbound");
  await hosts.serve("outbound");
  const download = await hosts.open("outbound", "/download");
  const app = createServer((_request, response) => response.end("new"));
  await once(app.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => app.close().closeAllConnections());
  const to = `--to=${(app.address() as AddressInfo).port}`;
  const deploying = hosts.platform.run("outbound", "deploy", "outbound", to, "--json");
  const stopTraffic = hosts.startTraffic("outbound");
  const list = () => hosts.platform.succeed("first", "machines", "list", "--json");
  await expect.poll(list, POLL).toContain("cordoned_at");
  expect(await download.finish()).toBe("start end");
  const { stdout, stderr } = await deploying;
  expect(stderr).toContain("in service on 1 edge");
  expect(["ok", "new"]).toEqual(expect.arrayContaining(await stopTraffic()));
  const { machines, removed } = JSON.parse(stdout) as Record<string, string[]>;
  expect(removed).toEqual(["outbound"]);
  expect(await hosts.request("outbound")).toBe("new");
  await hosts.platform.succeed("outbound", "machines", "rm", ...machines!);
  const denied = await hosts.platform.run("outbound", "deploy", "other", to);
  expect(denied).toMatchObject({ code: 12, stderr: expect.stringContaining("was removed") });
});

test("a request starts a stopped machine of an outbound-only host, whose health then reaches the edge", async () => {
  let status = 200;
  const app = createServer((_request, response) => response.writeHead(status).end("awake"));
  await once(app.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => app.close().closeAllConnections());
  await put("first", "apps/outbound", { settings: { auto_start_machines: true } });
  await put("first", "hostnames/outbound.test", { app: "outbound" });
  const published = await put("outbound", "machines/sleeper", {
    ...machineAt(`127.0.0.1:${(app.address() as AddressInfo).port}`),
    checks: [{ name: "up", service: "web", type: "http", interval: "200ms" }],
  });
  expect(published.status, published.text).toBe(200);
  await expect.poll(() => hosts.request("outbound"), POLL).toBe("awake");
  status = 500;
  const sql = "SELECT status FROM checks WHERE machine_id = 'outbound~sleeper' AND name = 'up'";
  await expect
    .poll(() => hosts.platform.succeed("first", "query", sql), POLL)
    .toContain("critical");
});

test("patina join saves a signer's DNS name on a joined host", async () => {
  const { platform } = hosts;
  const token = await platform.token("--outbound-only", "--name=moved");
  await platform.succeed("moved", "join", token);
  const [address = ""] = platform.config("moved").renewal?.signers ?? [];
  const name = `localhost:${splitHostPort(address).port}`;
  const file = hosts.configFile("moved");
  writeFileSync(file, readFileSync(file, "utf8").replace(address, "127.0.0.1:1"));
  const { code, stderr } = await platform.run("moved", "join", token, `--signer=${name}`);
  expect([code, stderr]).toEqual([0, expect.stringContaining("patina reload")]);
  expect(platform.config("moved").renewal?.signers).toEqual([name, "127.0.0.1:1"]);
});

test("all of 40 hosts that share an address can join at the same time", async () => {
  const token = await hosts.platform.token("--outbound-only", "--pool=office", "--reusable");
  const joins = Array.from({ length: 40 }, (_, at) =>
    hosts.platform.run(`office-${at}`, "join", token),
  );
  expect((await Promise.all(joins)).filter(({ code }) => code !== 0)).toEqual([]);
});

function machineAt(address: string): object {
  return { app: "outbound", state: "stopped", services: [{ name: "web", address }] };
}

function put(host: string, path: string, document: object) {
  return hosts.platform.callApi(host, "PUT", `/v1/${path}`, document);
}

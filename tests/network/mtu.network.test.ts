/**
 * Tests that requests and replication work on paths with an MTU of 1280 bytes, as in IPv6 and many
 * tunnels.
 */
import { expect, test } from "vitest";
import { ExampleSession } from "../repository/example-session.ts";
import { POLL } from "../support/remedy-fixture.ts";
import { Lab } from "./lab/lab.ts";
import { countFailures } from "./lab/traffic.ts";
import { Internet } from "./providers/internet.ts";

const SMALL_PACKETS = { gossip: { max_mtu: 1200 } };

test.each([
  { path: "reports it by ICMP, with the default config", isBlackHole: false, keys: {} },
  {
    path: "drops large packets silently, with max_mtu 1200",
    isBlackHole: true,
    keys: SMALL_PACKETS,
  },
])("large requests and writes pass a small MTU if the router $path", async (scenario) => {
  await using lab = await Lab.start({
    hosts: ["ams-edge1", "syd-edge1", "syd-worker1"],
    prepare: ({ network }) => network.limitMtu(1280, scenario),
    config: ({ isEdge }) => ({ ...scenario.keys, ...(isEdge && { global: scenario.keys }) }),
  });
  await lab.deploy({ on: lab.workers });
  const writers = lab.startWriters();
  const traffic = lab.startTraffic(lab.host("ams-edge1"), { method: "POST", bodyBytes: 50_000 });
  const manyRows = Array.from({ length: 200 }, (_, index) => [
    "INSERT INTO apps (id, name) VALUES (?, ?)",
    [`bulk-${index}`, "written in one transaction"],
  ]);
  for (const replica of [lab.host("syd-worker1").regional, lab.host("ams-edge1").global!]) {
    expect(await replica.request("POST", "/v1/transactions", manyRows)).toMatchObject({
      status: 200,
    });
  }
  await traffic.waitForResults(100);
  expect(countFailures(await traffic.stop())).toEqual({});
  expect(await lab.findLostWrites(writers)).toEqual([]);
});

test("a host whose inbound connections and large packets are dropped recovers with the commands in its status", async () => {
  const [edge, home] = ["192.0.2.1", "192.0.2.2"];
  await using internet = await Internet.create();
  const open = [{ protocol: "tcp", ports: "8787, 8790", sources: home }];
  const launchers = new Map([
    [edge, (await internet.addHost(edge, open)).launcher],
    [home, (await internet.addHost(home, [])).launcher],
  ]);
  await using session = new ExampleSession(launchers);
  const status = (host: string) => () => session.runOn(host, "patina status || true");
  await session.runOn(edge, `patina init --external-addr ${edge}`);
  await session.runOn(edge, "patina run >log 2>&1 & echo $! >pid");
  await expect.poll(status(edge), POLL).toMatch(/^needs +nothing/m);
  const joinCommand = async (flags: string): Promise<string> =>
    /patina join .*/.exec(await session.runOn(edge, `patina join-token create ${flags}`))![0];
  const start = "patina agent >log 2>&1 & echo $! >pid";
  const stop = "kill $(cat pid); while grep -qs . /proc/$(cat pid)/cmdline; do sleep 0.1; done";
  await session.runOn(home, await joinCommand("--role restricted --name home --app a"));
  await session.runOn(home, start);
  await expect.poll(status(home), POLL).toContain("connected to");
  const services = [{ name: "web", address: "127.0.0.1:3000" }];
  const machines = [{ id: "m", app: "a", state: "started", services }];
  await session.runOn(home, `echo '${JSON.stringify({ machines })}' | patina publish -`);
  await expect.poll(status(home), POLL).toMatch(/No edge can connect.*create --outbound-only/);
  const convert = await joinCommand("--outbound-only --name home");
  expect(await session.runOn(home, `${convert} || true`)).toContain("to convert the host");
  await session.runOn(home, stop);
  await session.runOn(edge, "patina hosts remove home");
  await session.runOn(home, `mkdir old; mv patina.toml patina-data old; ${convert}; ${start}`);
  await expect.poll(status(home), POLL).toContain("sessions 1 open");
  expect(await status(home)()).not.toContain("No edge can connect");

  // Both hosts forget the path's MTU and cannot learn it again. The edge's restart forces a new session.
  const chain = "add chain ip hole input { type filter hook input priority 0; }";
  const rules = `add table ip hole; ${chain}; add rule ip hole input ip protocol icmp drop`;
  for (const host of [edge, home]) await session.runOn(host, `nft '${rules}'`);
  for (const host of [edge, home]) await session.runOn(host, "ip route flush cache");
  await session.runOn(edge, `${stop}; patina run >log 2>&1 &`);
  await expect.poll(status(home), POLL).toContain("`ip link set DEVICE mtu 1280`");
  await session.runOn(home, "ip link set eth0 mtu 1280");
  await expect.poll(status(home), POLL).toContain("sessions 1 open");
  await expect.poll(status(home), POLL).not.toContain("mtu");
});

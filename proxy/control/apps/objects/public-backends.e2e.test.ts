/** Tests names that move to loopback. The publisher only stores the addresses, and connects to none of them. */
import { expect, test } from "vitest";
import { PublishingFixture } from "./publishing-fixture.ts";

const PUBLIC = "192.0.2.5";
const MACHINE = {
  app: "shop",
  state: "started",
  services: [{ name: "web", address: "web.test:80" }],
};

test.each([
  ["127.0.0.1", "dns-loopback-rejected"],
  ["127.9.9.9", "dns-loopback-rejected"],
  ["::1", "dns-loopback-rejected"],
  ["::ffff:127.0.0.1", "dns-loopback-rejected"],
  ["::ffff:7f00:1", "dns-loopback-rejected"],
  ["0.0.0.0", "dns-unresolved"],
  ["::", "dns-unresolved"],
  ["::ffff:0.0.0.0", "dns-unresolved"],
  ["169.254.1.1", "dns-unresolved"],
])("a public name that moves to %s keeps its address, and logs %s once", async (ip, event) => {
  await using host = await startAt(PUBLIC);
  expect([await moveTo(host, ip), await moveTo(host, ip)]).toEqual([
    `${PUBLIC}:80`,
    `${PUBLIC}:80`,
  ]);
  expect(host.logged.map((line) => line.event)).toEqual([event]);
});

test("a public name does not reach loopback by a private address, a restart, a new publication or a new machine", async () => {
  await using host = await startAt(PUBLIC);
  expect(await moveTo(host, "10.0.0.1")).toBe("10.0.0.1:80");
  expect((await host.api.json("PUT", "/v1/machines/m", MACHINE)).status).toBe(200);
  await host.restart();
  expect(await moveTo(host, "127.0.0.1")).toBe("10.0.0.1:80");
  expect((await host.api.json("PUT", "/v1/machines/m", MACHINE)).status).toBe(200);
  expect(await moveTo(host, "127.0.0.1")).toBe("10.0.0.1:80");
  const { status, body } = await host.api.json("PUT", "/v1/machines/next", MACHINE);
  expect([status, JSON.stringify(body)]).toEqual([422, expect.stringContaining("loopback")]);
});

test("a rejected name stays rejected after its last machine is deleted and the host restarts", async () => {
  await using host = await startAt(PUBLIC);
  await moveTo(host, "127.0.0.1");
  expect((await host.api.json("DELETE", "/v1/machines/m")).status).toBe(200);
  await host.restart();
  const { status, body } = await host.api.json("PUT", "/v1/machines/renamed", MACHINE);
  expect([status, JSON.stringify(body)]).toEqual([422, expect.stringContaining("loopback")]);
});

test("a move to loopback is a condition until the name is public again", async () => {
  await using host = await startAt(PUBLIC);
  await moveTo(host, "127.0.0.1");
  expect(host.conditions.messages()).toEqual([expect.stringMatching(/loopback: web\.test$/)]);
  expect(await moveTo(host, "192.0.2.6")).toBe("192.0.2.6:80");
  expect(host.conditions.codes()).toEqual([]);
});

test("a public name follows the other addresses in an answer that has a loopback address", async () => {
  await using host = await startAt(PUBLIC);
  expect(await moveTo(host, "127.0.0.1", "192.0.2.6")).toBe("192.0.2.6:80");
});

test("a move to loopback is logged even if the name's lookups were already failing", async () => {
  await using host = await startAt(PUBLIC);
  await moveTo(host);
  await moveTo(host, "127.0.0.1");
  expect(host.logged.map(({ event }) => event)).toEqual([
    "dns-unresolved",
    "dns-loopback-rejected",
  ]);
});

test("a name that has never been public may move to loopback", async () => {
  await using host = await startAt("10.0.0.1");
  expect(await moveTo(host, "127.0.0.1")).toBe("127.0.0.1:80");
});

async function startAt(ip: string): Promise<PublishingFixture> {
  const host = await PublishingFixture.start();
  host.dns.set("web.test", [ip]);
  await host.api.json("PUT", "/v1/machines/m", MACHINE);
  return host;
}

/** Changes the name's answer, and returns the address that the machine has afterwards. */
async function moveTo(host: PublishingFixture, ...ips: string[]): Promise<string | undefined> {
  host.dns.set("web.test", ips);
  await host.publisher.addresses.followNames();
  return (await host.machine("m"))?.services[0]?.address;
}

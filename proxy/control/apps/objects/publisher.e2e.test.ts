import { once } from "node:events";
import { type AddressInfo, createServer } from "node:net";
import { expect, test } from "vitest";
import { createLookup } from "./name-resolver.ts";
import { PublishingFixture } from "./publishing-fixture.ts";

const PATH = "/v1/machines/m";
const machineAt = (address: string): object => ({
  app: "shop",
  state: "started",
  services: [{ name: "web", address }],
});
const addressIn = async (host: PublishingFixture): Promise<string | undefined> =>
  (await host.machine("m"))?.services[0]?.address;

test("a DNS name is replicated as an IP address, and the publishing host returns both", async () => {
  await using host = await PublishingFixture.start();
  host.dns.set("web.test", ["2001:db8::1", "192.0.2.9"]);
  expect((await host.api.json("PUT", PATH, machineAt("https://Web.test"))).status).toBe(200);
  expect(await addressIn(host)).toBe("192.0.2.9:443");
  expect((await host.api.json("GET", PATH)).body).toMatchObject({
    services: [{ address: "web.test:443", resolved_address: "192.0.2.9:443", protocol: "https" }],
  });
});

test("a reordered, extended, empty, failed or forbidden DNS answer writes nothing", async () => {
  await using host = await PublishingFixture.start();
  host.dns.set("web.test", ["192.0.2.5", "192.0.2.6"]);
  await host.api.json("PUT", PATH, machineAt("web.test:80"));
  const { writes } = host;
  const forbidden = ["0.0.0.0", "169.254.1.1", "::ffff:169.254.1.1", "fe80::1", "203.0.113.1"];
  for (const answer of [
    ["192.0.2.6", "192.0.2.5"],
    ["192.0.2.1", "192.0.2.5"],
    [],
    null,
    forbidden,
  ]) {
    if (answer === null) host.dns.delete("web.test");
    else host.dns.set("web.test", answer);
    await host.publisher.addresses.followNames();
    expect((await host.api.json("PUT", PATH, machineAt("web.test:80"))).status).toBe(200);
  }
  expect(host.writes).toBe(writes);
  expect(host.logged.map(({ event }) => event)).toEqual(["dns-unresolved"]);
});

test("a changed DNS answer updates only the address, also after a restart", async () => {
  await using host = await PublishingFixture.start();
  host.dns.set("web.test", ["192.0.2.5"]);
  await host.api.json("PUT", PATH, machineAt("web.test:80"));
  await host.api.json("POST", "/v1/transactions", ["UPDATE machines SET state = 'stopped'"]);
  await host.restart();
  host.dns.set("web.test", ["192.0.2.7"]);
  await host.publisher.addresses.followNames();
  expect(await host.machine("m")).toMatchObject({
    state: "stopped",
    services: [{ address: "192.0.2.7:80" }],
  });
});

test("a name is not followed once the machine is replaced or deleted, even during a lookup", async () => {
  await using host = await PublishingFixture.start();
  host.dns.set("web.test", ["192.0.2.5"]);
  await host.api.json("PUT", PATH, machineAt("web.test:80"));
  await host.api.json("PUT", "/v1/machines/other", machineAt("web.test:80"));
  const slow = Promise.withResolvers<string[]>();
  host.dns.set("web.test", slow.promise);
  const following = host.publisher.addresses.followNames();
  await host.api.json("PUT", PATH, machineAt("192.0.2.100:80"));
  await host.api.json("DELETE", "/v1/machines/other");
  slow.resolve(["192.0.2.7"]);
  await following;
  expect(await addressIn(host)).toBe("192.0.2.100:80");
  expect(await host.base.store.readOrigins()).toEqual([]);
});

test("a new name without a usable address is rejected with 422 and the reason", async () => {
  await using host = await PublishingFixture.start();
  host.dns.set("link.test", ["169.254.1.1"]);
  for (const [name, reason] of [
    ["gone.test", "does not resolve"],
    ["link.test", "link-local"],
  ]) {
    const { status, body } = await host.api.json("PUT", PATH, machineAt(`${name}:80`));
    expect([status, JSON.stringify(body)]).toEqual([422, expect.stringContaining(reason!)]);
  }
  expect(host.writes).toBe(0);
});

test("the API warns about an unknown field, and rejects it with strict=true", async () => {
  await using host = await PublishingFixture.start();
  const body = { ...machineAt("192.0.2.1:80"), id: "m", check: [] };
  expect(await host.api.json("PUT", `${PATH}?strict=true`, body)).toMatchObject({
    status: 422,
    body: { places: ['check: unknown field; did you mean "checks"?'] },
  });
  expect((await host.api.call({ method: "PUT", path: `${PATH}?strict=yes` })).status).toBe(400);
  expect(host.writes).toBe(0);
  expect((await host.api.json("PUT", PATH, body)).body?.["warnings"]).toContain(
    'check: unknown field, ignored; did you mean "checks"?',
  );
});

test("a name with several loopback addresses follows the one on which the app listens", async () => {
  await using host = await PublishingFixture.start();
  expect(await createLookup([])("localhost")).toEqual(["127.0.0.1", "::1"]);
  // The second address is IPv4 too, because some computers have no IPv6.
  host.dns.set("localhost", ["127.0.0.1", "127.0.0.2"]);
  const app = createServer((socket) => socket.destroy());
  await once(app.listen(0, "127.0.0.1"), "listening");
  const { port } = app.address() as AddressInfo;
  await host.api.json("PUT", PATH, machineAt(`localhost:${port}`));
  expect(await addressIn(host)).toBe(`127.0.0.1:${port}`);
  await once(app.close(), "close");
  await once(app.listen(port, "127.0.0.2"), "listening");
  await host.publisher.addresses.followNames();
  expect(await addressIn(host)).toBe(`127.0.0.2:${port}`);
  await once(app.close(), "close");
  const { writes } = host;
  await host.publisher.addresses.followNames();
  expect(host.writes).toBe(writes);
});

test("a source that takes a hostname from another app logs one warning", async () => {
  await using host = await PublishingFixture.start();
  await host.api.json("PUT", "/v1/hostnames/taken.test", { app: "saas" });
  const claim = { source: "files", unit: "shop.yaml", digest: "" };
  for (const id of ["free.test", "taken.test", "taken.test"])
    await host.publisher.putClaimed("hostnames", { id, appId: "shop" }, claim);
  expect(host.logged).toMatchObject([
    {
      event: "hostname-reassigned",
      msg: "shop.yaml has moved taken.test from the app saas to the app shop",
    },
  ]);
});

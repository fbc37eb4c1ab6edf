/** Tests when a real edge advertises HTTP/3. These tests use only TCP, so they need no HTTP/3 client. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { Http3Edge } from "./edge-fixture.ts";

const OWN = 'h3=":443"; ma=3600';

describe("an edge that serves HTTP/3", () => {
  let edge: Http3Edge;
  const altSvcOf = async (host: string, path?: string) =>
    (await edge.headOf(host, path))["alt-svc"];
  beforeAll(async () => {
    edge = await Http3Edge.start({ proxy: { trusted_proxies: ["127.0.0.2"] } });
  });
  afterAll(() => edge[Symbol.asyncDispose]());

  test("advertises the port in Host, and otherwise the public port", async () => {
    expect(await altSvcOf("app.test")).toBe(OWN);
    expect(await altSvcOf("app.test:8443")).toBe('h3=":8443"; ma=3600');
    expect(await altSvcOf("app.test")).toBe(OWN);
  });

  test("does not advertise over plain HTTP, or to a trusted proxy", async () => {
    const plain = await edge.host.request("app.test");
    expect([plain.status, plain.headers["alt-svc"]]).toEqual([200, undefined]);
    const proxied = await edge.headOf("app.test", "/", "127.0.0.2");
    expect([proxied.status, proxied["alt-svc"]]).toEqual(["200", undefined]);
  });

  test("reports that in patina status", async () => {
    expect(await edge.statusLine()).toMatch(/^http3 +serving on \d+ thread/);
  });

  test("advertises in its own responses", async () => {
    await edge.publish("closed.test", { ip_allow: [] });
    expect(await edge.headOf("closed.test")).toMatchObject({ status: "403", "alt-svc": OWN });
  });

  test.each([
    ['h3=":8443"; ma=2592000, h3-29=":8443"', OWN],
    ['h2="other.test:443"; ma=60, h3=":9"', `h2="other.test:443"; ma=60, ${OWN}`],
    ["clear", "clear"],
  ])("turns a machine's Alt-Svc %s into %s", async (sent, expected) => {
    expect(await altSvcOf("app.test", `/alt-svc?${encodeURIComponent(sent)}`)).toBe(expected);
  });

  test("advertises once in a response from the cache", async () => {
    await edge.publish("cached.test", { cache: true });
    expect(await altSvcOf("cached.test", "/cached")).toBe(OWN);
    expect(await edge.headOf("cached.test", "/cached")).toMatchObject({
      age: expect.any(String),
      "alt-svc": OWN,
    });
  });

  test("leaves the responses of an app that opts out unchanged", async () => {
    await edge.publish("out.test", { http3: false });
    expect(await altSvcOf("out.test")).toBeUndefined();
    expect(await altSvcOf("out.test", "/alt-svc?h3=%22:9%22")).toBe('h3=":9"');
  });

  test("withdraws the advertisement only for the hostnames that request a client certificate", async () => {
    const ca = readFileSync(`${edge.host.folder}/ca.pem`, "utf8");
    const settings = { client_certificates: [{ ca, hostnames: ["mtls.test"], optional: true }] };
    await edge.publish("mtls.test", settings);
    await edge.publish("mtls.open.test", settings);
    expect(await altSvcOf("mtls.test")).toBe("clear");
    expect(await altSvcOf("mtls.open.test")).toBe(OWN);
  });

  test.each([true, false])(
    "follows the hostname's app with http3 = %s when a rule routes to an app with the opposite setting",
    async (isWanted) => {
      await edge.publish("back.test", { http3: !isWanted, route_from: ["front"] });
      await edge.publish("front.test", { http3: isWanted, routes: [{ to: { app: "back" } }] });
      const head = await edge.headOf("front.test");
      expect([head.status, head["alt-svc"]]).toEqual(["200", isWanted ? OWN : undefined]);
    },
  );
});

test("without the addon, the edge logs the reason, serves TCP and does not advertise HTTP/3", async () => {
  await using edge = await Http3Edge.start({ env: { PATINA_HTTP3_ADDON: "off" } });
  expect((await edge.host.logged("http3-unavailable"))["msg"]).toContain("addon");
  expect(await edge.statusLine()).toMatch(/^HTTP3 +unavailable: the HTTP\/3 addon is disabled/);
  const head = await edge.headOf("app.test");
  expect([head.status, head["alt-svc"]]).toEqual(["200", undefined]);
});

test("while another program has the UDP port, the edge does not advertise HTTP/3, and a later upgrade starts it", async () => {
  await using edge = await Http3Edge.create({ proxy: { drain_timeout_ms: 1000 } });
  const other = createSocket("udp4").unref();
  other.bindSync({ address: "127.0.0.1", port: edge.port });
  edge.host.start();
  await edge.publishMachine();
  expect((await edge.host.logged("http3-unavailable"))["msg"]).toContain("the port is in use");
  expect((await edge.headOf("app.test"))["alt-svc"]).toBeUndefined();
  await once(other.close(), "close");
  await edge.upgrade();
  await edge.host.logged("stopped");
  expect((await edge.headOf("app.test"))["alt-svc"]).toBe(OWN);
});

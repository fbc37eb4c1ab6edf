/** Tests IP rules through a real data plane. Every client connects from 127.0.0.1. */
import { afterEach, expect, test } from "vitest";
import { rowOf, settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { APP_SETTINGS } from "../settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const OFFICE = { ip_allow: ["192.0.2.0/24", "2001:db8::/32"], ip_deny: ["192.0.2.66"] };

test.each([
  [{ ip_allow: ["127.0.0.0/8"] }, "m"],
  [{ ip_allow: ["192.0.2.0/24"] }, "IP_DENIED"],
  [{ ip_allow: [] }, "IP_DENIED"],
  [{ ip_deny: ["192.0.2.0/24"] }, "m"],
  [{ ip_deny: ["127.0.0.1"] }, "IP_DENIED"],
  [{ ip_allow: ["127.0.0.0/8"], ip_deny: ["127.0.0.1"] }, "IP_DENIED"],
])("with %j, a request over HTTP/1.1 or HTTP/2 gets %s", async (settings, answerer) => {
  const edge = await edgeWith(settings);
  expect(answererOf(await edge.ask())).toBe(answerer);
  const { headers } = await ask(await http2Client(stack, edge), { ":authority": "a.test" });
  expect(headers["x-machine"] ?? headers["patina-error"]).toBe(answerer);
  expect(headers[":status"]).toBe(answerer === "m" ? 200 : 403);
});

test("an untrusted client cannot choose its address with a header", async () => {
  const edge = await edgeWith(OFFICE);
  const headers = {
    "x-forwarded-for": "192.0.2.1",
    "x-real-ip": "192.0.2.1",
    forwarded: "for=192.0.2.1",
  };
  expect(answererOf(await edge.ask("/", { headers }))).toBe("IP_DENIED");
});

test.each([
  ["192.0.2.1", "m"],
  ["192.0.2.1:5678", "m"],
  ["[2001:db8::1]:5678", "m"],
  ["::ffff:192.0.2.1", "m"],
  ["198.51.100.1, 192.0.2.1, 10.1.2.3", "m"],
  ["192.0.2.1, 198.51.100.1", "IP_DENIED"],
  ["192.0.2.1, unknown", "IP_DENIED"],
  ["192.0.2.66", "IP_DENIED"],
])("behind trusted proxies, X-Forwarded-For: %s gets %s", async (hops, answerer) => {
  const edge = await edgeWith(OFFICE, { trusted_proxies: ["127.0.0.1", "10.0.0.0/8"] });
  expect(answererOf(await edge.ask("/", { headers: { "x-forwarded-for": hops } }))).toBe(answerer);
});

test.each([
  ["TCP4 192.0.2.1 192.0.2.2", "m"],
  ["TCP6 2001:db8::1 2001:db8::2", "m"],
  ["TCP4 198.51.100.1 192.0.2.2", "IP_DENIED"],
])("the PROXY header %s gets %s", async (addresses, answerer) => {
  const edge = await edgeWith(OFFICE, { proxy_protocol_from: ["127.0.0.1"] });
  const client = await stack.client(edge);
  client.write(`PROXY ${addresses} 5678 80\r\nGET / HTTP/1.1\r\nHost: a.test\r\n\r\n`);
  expect(answererOf(await client.response())).toBe(answerer);
});

test("the far edge of another region checks the client's address, and not the near edge's", async () => {
  const proxy = { proxy_protocol_from: ["127.0.0.1"] };
  const { near, far } = await startRegions(stack, { near: proxy });
  await far.machine("m", (_request, response) => response.end());
  far.apply([settingsRow(OFFICE)]);
  const answerers: string[] = [];
  for (const address of ["192.0.2.1", "198.51.100.1"]) {
    const client = await stack.client(near);
    client.write(`PROXY TCP4 ${address} 192.0.2.2 5678 80\r\n`);
    client.write("GET / HTTP/1.1\r\nHost: a.test\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n");
    answerers.push(answererOf(await client.response()));
  }
  expect(answerers).toEqual(["m", "IP_DENIED"]);
});

test("a replay is subject to the rules of the app that it leads to", async () => {
  const edge = await TestEdge.start(stack);
  await edge.machine("m", (_request, response) => {
    response.writeHead(409, { "fly-replay": "app=b" }).end();
  });
  await edge.machine("b1", (_request, response) => response.end(), { app: "b" });
  edge.apply([settingsRow({ replay_from: ["a"], ...OFFICE }, "b")]);
  expect(answererOf(await edge.ask())).toBe("IP_DENIED");
});

test.each([
  ["an invalid network", '{"ip_deny":["192.0.2.0/99"]}'],
  ["a value of the wrong type", '{"IP-Allow":true}'],
  ["truncated JSON", '{"ip_allow":["127.0.0.1"'],
  ["a rule of a later version", '{"required_regions":["needs:later"],"later":1}'],
  ["a rule that an older version has dropped", '{"required_regions":["needs:ip_allow"]}'],
])("stored settings with %s deny every request", async (_name, settings) => {
  const edge = await edgeWith({});
  edge.apply([rowOf("apps", ["a"], { id: "a", settings })]);
  const response = await edge.ask();
  expect([response.status, answererOf(response)]).toEqual([403, "ACCESS_RULE_INVALID"]);
});

test("a protected app keeps its required regions", async () => {
  const allowed = { ip_allow: ["127.0.0.1"] };
  const here = await edgeWith({ ...allowed, required_regions: ["ams"] });
  const elsewhere = await edgeWith({ ...allowed, required_regions: ["syd"] });
  expect([await here.answerers(1), await elsewhere.answerers(1)].flat()).toEqual([
    "m",
    "ROUTE_NO_MACHINE",
  ]);
});

/** Starts an edge with one machine, `m`, whose app has settings in the form that the API stores. */
async function edgeWith(
  settings: Record<string, unknown>,
  proxy: Parameters<typeof TestEdge.start>[1] = {},
): Promise<TestEdge> {
  const edge = await TestEdge.start(stack, proxy);
  await edge.machine("m", (_request, response) => response.end());
  edge.apply([rowOf("apps", ["a"], { id: "a", settings: APP_SETTINGS.toColumn(settings) })]);
  return edge;
}

/** Tests maintenance mode and pauses through real data planes. */
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { ask, http2Client } from "../../testing/test-http2.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { APP_SETTINGS } from "../settings.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test.each([
  [{ maintenance: true }, "APP_MAINTENANCE"],
  [{ maintenance: true, maintenance_allow: ["192.0.2.0/24"] }, "APP_MAINTENANCE"],
  [{ maintenance: true, maintenance_allow: ["invalid"] }, "APP_MAINTENANCE"],
  [{ maintenance: true, pause: true, maintenance_allow: ["127.0.0.0/8"] }, "m"],
  [{ maintenance: "off" }, "m"],
  [{ maintenance: "perhaps" }, "ACCESS_RULE_INVALID"],
  [{ pause: true, pause_timeout_ms: 100 }, "APP_PAUSED"],
])("with %j, a request gets %s in the same and in another region", async (settings, answerer) => {
  const { near, far } = await startRegions(stack);
  await far.machine("m", (_request, response) => response.end());
  far.apply([settingsRow(settings)]);
  expect([answererOf(await far.ask()), answererOf(await near.ask())]).toEqual([answerer, answerer]);
});

test.each([{}, { buffer_bytes_max: "1MB" }])(
  "held requests keep their bodies, and follow the settings after the pause (%j)",
  async (settings) => {
    const edge = await TestEdge.start(stack);
    await edge.machine("old", (request, response) => request.pipe(response));
    await edge.machine("new", (request, response) => request.pipe(response), { app: "b" });
    edge.apply([settingsRow({ ...settings, pause: true, pause_timeout_ms: "5m" })]);
    edge.apply([settingsRow({ ...settings, route_from: ["a"] }, "b")]);
    const body = "0123456789".repeat(3_000);
    const client = await http2Client(stack, edge);
    const http1 = edge.ask("/", { body });
    const http2 = ask(client, { ":authority": "a.test", ":method": "POST" }, body);
    // The edge has received both requests by the time that it has served later ones.
    await ask(client, { ":authority": "b.test" });
    await edge.ask("/", { host: "b.test" });
    edge.apply([settingsRow({ split: { to: { app: "b" } } })]);
    expect([answererOf(await http1), (await http1).body]).toEqual(["new", body]);
    expect([(await http2).headers["x-machine"], String((await http2).body)]).toEqual(["new", body]);
  },
);

test("a held request whose client has left is never sent", async () => {
  const edge = await TestEdge.start(stack);
  const targets: unknown[] = [];
  await edge.machine("m", ({ url }, response) => response.end(String(targets.push(url))));
  edge.apply([settingsRow({ pause: true })]);
  const client = await http2Client(stack, edge);
  const left = client.request({ ":authority": "a.test", ":path": "/left" });
  const stayed = ask(client, { ":authority": "a.test", ":path": "/stayed" });
  await ask(client, { ":authority": "unknown" });
  left.close(8);
  await ask(client, { ":authority": "unknown" });
  edge.apply([settingsRow({})]);
  await stayed;
  expect(targets).toEqual(["/stayed"]);
});

test("older edges are kept from serving an app only while maintenance or a pause is on", () => {
  expect(APP_SETTINGS.toColumn({ pause: true })).toContain("needs:pause");
  expect(APP_SETTINGS.toColumn({ pause: false, maintenance: false })).not.toContain("needs:");
});

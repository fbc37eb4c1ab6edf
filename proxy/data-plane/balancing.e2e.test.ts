/** Tests that real responses reach load balancing as the right evidence. */
import type { ServerResponse } from "node:http";
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../testing/test-edge.ts";
import { TestStack } from "../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test.each([
  [{}, "far"],
  [{ region_overflow: false }, "near"],
  [{ sticky_cookie: "s" }, "near"],
])(
  "with %j, the request after a 503 from a full machine goes to %s",
  async (settings, answerer) => {
    const edge = await TestEdge.start(stack);
    const held = Promise.withResolvers<ServerResponse>();
    let isFull = false;
    await edge.machine("near", ({ url }, response) => {
      if (url === "/held") held.resolve(response);
      else response.writeHead(isFull ? 503 : 200).end();
    });
    await edge.machine("far", (_, response) => void response.end(), { region: "syd" });
    edge.apply([settingsRow(settings)]);
    await edge.ask();
    const first = edge.ask("/held");
    const response = await held.promise;
    isFull = true;
    expect(await edge.answerers(2)).toEqual(["near", answerer]);
    isFull = false;
    response.end();
    await first;
    expect(answererOf(await edge.ask())).toBe("near");
  },
);

test("a failing session behind a trusted proxy leaves its machine without moving another client", async () => {
  const edge = await TestEdge.start(stack, { trusted_proxies: ["127.0.0.1/32"] });
  await edge.machine("near", (_, response) => void response.writeHead(500).end());
  await edge.machine("far", (_, response) => void response.end(), { region: "syd" });
  edge.apply([settingsRow({ sticky_cookie: "s" })]);
  const [cookie = ""] = String((await edge.ask()).headers.get("set-cookie")).split(";");
  const from = (address: string) => ({ headers: { cookie, "x-forwarded-for": address } });
  expect((await edge.answerers(6, from("192.0.2.1"))).indexOf("far")).toBe(5);
  expect(await edge.answerers(2, from("192.0.2.2"))).toEqual(["near", "far"]);
});

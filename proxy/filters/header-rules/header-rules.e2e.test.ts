/** Tests which of the edge's own responses get an app's `response_headers`. */
import { afterEach, expect, test } from "vitest";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const CACHED = { "cache-control": "max-age=60" };

test.each(TRANSPORTS)(
  "over %s, the responses of routing rules get the headers that they do not set themselves",
  async (transport) => {
    const route = await startRoute(stack, transport);
    await route.machine("m", (_request, response) => response.end());
    const routes = [
      { match: { path: "/old" }, redirect: { path: "/new" } },
      { match: { path: "/fixed" }, respond: { body: "fixed" } },
      { match: { path: "/own" }, respond: { headers: { "Cache-Control": "no-store" } } },
    ];
    const response_headers = { ...CACHED, location: null, "content-encoding": "gzip" };
    route.configure({ routes, response_headers });
    for (const target of ["/", "/old", "/fixed"])
      expect((await route.ask(target)).headers.get("cache-control")).toBe("max-age=60");
    expect((await route.ask("/own")).headers.get("cache-control")).toBe("no-store");
    expect((await route.ask("/old")).headers.get("location")).toBe("/new");
    expect((await route.ask("/fixed")).headers.has("content-encoding")).toBe(false);
  },
);

test("a denial by the auth app does not get the protected app's headers", async () => {
  const route = await startRoute(stack, "HTTP/1.1");
  await route.machine("m", (_request, response) => response.end());
  await route.machine("auth1", (_request, response) => response.writeHead(302).end(), {
    app: "auth",
  });
  route.configure({ route_from: ["a"] }, "auth");
  route.configure({ forward_auth: { app: "auth", path: "/" }, response_headers: CACHED });
  const { status, headers } = await route.ask();
  expect([status, headers.has("cache-control")]).toEqual([302, false]);
});

/** Tests that an app's `Vary` and `private` keep users apart in the cache of an app that it routes to. */
import { afterEach, describe, expect, test, vi } from "vitest";
import { TestStack } from "../../testing/test-stack.ts";
import { FRESH, outcomeOf, PUBLIC, sending, startCachedApp } from "./cache-fixture.ts";

const stack = new TestStack();
afterEach(async () => {
  vi.restoreAllMocks();
  await stack.close();
});

const TO_B = { to: { app: "b" } };
const SENDERS = [{ routes: [TO_B] }, { split: TO_B }];
const VARY = { response_headers: { Vary: "Cookie" } };
const NO_STORE = { response_headers: { "Cache-Control": "no-store" } };
const [ADA, BOB] = [{ cookie: "ada" }, { cookie: "bob" }];

describe.each(["HTTP/1.1", "two regions"] as const)("over %s", (transport) => {
  test("the Vary of an app whose rule or split leads to another app separates that app's entries", async () => {
    const app = await startApps({ transport });
    for (const sender of SENDERS) {
      app.route.configure({ ...sender, ...VARY });
      expect(await app.bodies(ADA, BOB)).toBe("ada bob");
      const hit = await app.get(ADA);
      expect([hit.body, outcomeOf(hit), hit.headers.get("vary")]).toEqual(["ada", "hit", "cookie"]);
    }
  });

  test("the no-store of an app whose rule or split leads to another app makes the response private", async () => {
    const app = await startApps({ transport });
    for (const sender of SENDERS) {
      app.route.configure({ ...sender, ...NO_STORE });
      expect(await app.bodies(ADA, BOB)).toBe("ada bob");
      const { headers } = await app.get(ADA);
      expect(headers.get("cache-control")).toBe("public, max-age=600, private");
      expect(headers.has("cdn-cache-control")).toBe(false);
    }
  });
});

test("a rule's Cache-Control replaces its own app's no-store, but not that of an app on the way", async () => {
  const app = await startApps({});
  const toward = (id: string) => ({ routes: [{ to: { app: id }, response_headers: FRESH }] });
  app.route.configure({ ...toward("b"), ...NO_STORE });
  expect(await app.bodies(ADA, BOB)).toBe("ada ada");
  app.route.configure({ route_from: ["a"], split: TO_B, ...NO_STORE }, "c");
  app.route.configure(toward("c"));
  expect(await app.bodies(ADA, BOB)).toBe("ada bob");
});

test("a new Vary of an app on the way applies although an entry without it is fresh", async () => {
  const app = await startApps({});
  const between = { route_from: ["a"], split: TO_B };
  app.route.configure(between, "c");
  app.route.configure({ routes: [{ to: { app: "c" } }] });
  expect(await app.bodies(ADA, BOB)).toBe("ada ada");
  app.route.configure({ ...between, ...VARY }, "c");
  expect(await app.bodies(BOB, ADA)).toBe("bob ada");
});

test("an app that overrides the platform's default no-store is also cached behind a rule", async () => {
  const app = await startApps({ proxy: { app_defaults: NO_STORE } });
  app.route.configure({ cache: true, route_from: ["a"], response_headers: PUBLIC }, "b");
  app.route.configure({ routes: [TO_B] });
  expect(await app.bodies(ADA, BOB)).toBe("ada ada");
});

test("the platform's default CDN-Cache-Control does not override an app's no-store", async () => {
  const app_defaults = { response_headers: { "CDN-Cache-Control": "max-age=300" } };
  const app = await startApps({ proxy: { app_defaults } });
  app.route.configure({ routes: [TO_B], ...NO_STORE });
  expect(await app.bodies(ADA, BOB)).toBe("ada bob");
  app.route.configure({ routes: [TO_B] });
  app.route.configure({ cache: true, route_from: ["a"], ...NO_STORE }, "b");
  expect(await app.bodies(ADA, BOB)).toBe("ada bob");
  expect((await app.get(ADA)).headers.has("cdn-cache-control")).toBe(false);
  app.route.configure({ cache: true, route_from: ["a"], ...VARY }, "b");
  expect((await app.get(ADA)).headers.get("cdn-cache-control")).toBe("max-age=300");
});

/** Adds the cached app b, which responds with the request's cookie and lets any cache store that. */
async function startApps(options: Parameters<typeof startCachedApp>[2]) {
  const app = await startCachedApp(stack, sending(PUBLIC), options);
  const headers = { ...PUBLIC, "cdn-cache-control": "max-age=600" };
  await app.route.machine(
    "b1",
    (request, response) => response.writeHead(200, headers).end(request.headers.cookie),
    { app: "b" },
  );
  app.route.configure({ cache: true, route_from: ["a", "c"] }, "b");
  return app;
}

/** Tests how forward auth reports a check that the auth app's own filters have rejected. */
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { answererOf } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { startRoute, type Transport, TRANSPORTS } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const CONSENT = { route_from: ["a"] };

test.each(TRANSPORTS)("over %s, the auth app's rate limit gives 429 with its wait", async (via) => {
  const route = await setUp(via);
  route.configure({ ...CONSENT, rate_limits: [{ requests: 1, window_ms: "1h" }] }, "auth");
  expect(answererOf(await route.ask())).toBe("m");
  const response = await route.ask();
  expect([response.status, answererOf(response)]).toEqual([429, "AUTH_RATE_LIMITED"]);
  expect(Number(response.headers.get("retry-after"))).toBeGreaterThan(3_000);
});

test.each([
  [{ ip_allow: [] }, 403, "AUTH_DENIED"],
  [{ basic_auth: [] }, 401, "AUTH_REQUIRED"],
  [{ maintenance: true }, 503, "AUTH_UNAVAILABLE"],
  [{ ip_allow: "invalid" }, 503, "AUTH_UNAVAILABLE"],
])("an auth app with %j gives %i %s, on either of two edges", async (settings, status, code) => {
  const route = await setUp("two regions");
  for (const edge of route.edges.toReversed()) {
    edge.apply([settingsRow({ ...CONSENT, ...settings }, "auth")]);
    const response = await route.ask();
    expect([response.status, answererOf(response)]).toEqual([status, code]);
    expect(response.headers.has("www-authenticate")).toBe(status === 401);
  }
});

test("a gRPC call without credentials fails with UNAUTHENTICATED", async () => {
  const route = await setUp("HTTP/2");
  route.configure({ basic_auth: [] });
  const call = { headers: { "content-type": "application/grpc" }, body: "" };
  expect((await route.ask("/", call)).headers.get("grpc-status")).toBe("16");
});

async function setUp(transport: Transport) {
  const route = await startRoute(stack, transport);
  await route.machine("m", (_request, response) => response.end());
  await route.machine("auth1", (_request, response) => response.end(), { app: "auth" });
  route.configure({ forward_auth: { app: "auth", path: "/" } });
  route.configure(CONSENT, "auth");
  return route;
}

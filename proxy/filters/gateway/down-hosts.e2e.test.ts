/**
 * Tests forwarded requests for a machine whose host is down. That machine still responds, so that a request
 * which reaches it is noticed without measuring time.
 */
import type { RequestListener } from "node:http";
import { buffer } from "node:stream/consumers";
import { afterEach, expect, test } from "vitest";
import { rowOf } from "#routing/rows-fixture.ts";
import { answererOf, type TestEdge } from "../../testing/test-edge.ts";
import { TestStack } from "../../testing/test-stack.ts";
import { FAILOVER, startRoute } from "../../testing/test-transports.ts";

const stack = new TestStack();
afterEach(() => stack.close());

const LARGE_BYTES = 6_000_000;

test.each([0, 10, LARGE_BYTES])(
  "a request with %i body bytes skips a host that is down while another region can serve it",
  async (bytes) => {
    const { route } = await start();
    const response = await route.ask("/", { method: "POST", body: "x".repeat(bytes) });
    expect([answererOf(response), response.body]).toEqual(["far", String(bytes)]);
  },
);

test.each([0, LARGE_BYTES])(
  "a request with %i body bytes returns to a host that is down if no other region can serve it",
  async (bytes) => {
    const { route, far } = await start();
    far.apply([rowOf("machines", ["far"], null)]);
    const response = await route.ask("/", { method: "POST", body: "x".repeat(bytes) });
    expect([answererOf(response), response.body]).toEqual(["near", String(bytes)]);
  },
);

test("a request is served although the hosts of all regions are down and it has one attempt", async () => {
  const { route, far } = await start({ attempts_max: 1 });
  far.table.setHostDown("actor", true);
  expect(answererOf(await route.ask())).toBe("near");
});

test("a request that must use a region reaches its host that is down", async () => {
  const { first } = await start({ trusted_proxies: ["127.0.0.1"] });
  const headers = { "fly-force-region": "sin", "x-forwarded-declinable": "1" };
  expect(await first.answerers(1, { headers })).toEqual(["near"]);
});

test("a region receives requests again when its host is up", async () => {
  const { first, near } = await start();
  expect(await first.answerers(1)).toEqual(["far"]);
  near.table.setHostDown("actor", false);
  expect(await first.answerers(1)).toEqual(["near"]);
});

/** Starts a first edge that prefers the region `near`, whose only host is down, to the region `far`. */
async function start(proxy: Parameters<typeof TestEdge.start>[1] = {}) {
  const route = await startRoute(stack, FAILOVER, proxy);
  const [first, near, far] = route.edges as [TestEdge, TestEdge, TestEdge];
  for (const edge of [near, far])
    edge.apply([rowOf("nodes", ["w"], { id: "w", actor_id: "actor", kind: "worker" })]);
  await route.machine("far", countBytes, { node: "w" });
  await near.machine("near", countBytes, { node: "w", region: "sin" });
  near.table.setHostDown("actor", true);
  return { route, first, near, far };
}

const countBytes: RequestListener = (request, response) =>
  void buffer(request).then(
    ({ length }) => response.end(String(length)),
    () => response.destroy(),
  );

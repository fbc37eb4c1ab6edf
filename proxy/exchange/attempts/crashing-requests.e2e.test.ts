/** Tests that the retries of a request which crashes its machines reach at most two of them. */
import { afterEach, expect, test } from "vitest";
import { settingsRow } from "#routing/rows-fixture.ts";
import { answererOf, TestEdge } from "../../testing/test-edge.ts";
import { startRegions } from "../../testing/test-regions.ts";
import { TestStack } from "../../testing/test-stack.ts";

const stack = new TestStack();
afterEach(() => stack.close());

test.for(["", "a", "b", "ab", "bcd", "abcd"])(
  'a crashing request reaches two machines if those in "%s" have pooled connections',
  async (pooled) => {
    const edge = await TestEdge.start(stack, { trusted_proxies: ["127.0.0.1"] });
    const crashed = await startMachines(edge, ["a", "b", "c", "d"]);
    for (const id of pooled) await edge.ask("/", { headers: { "patina-force-machine": id } });
    expect(answererOf(await edge.ask("/crash"))).toBe("UPSTREAM_RESET");
    expect(crashed.size).toBe(2);
  },
);

test("a request that has crashed a local machine reaches only one machine in another region", async () => {
  const { near, far } = await startRegions(stack);
  const crashed = [await startMachines(near, ["a"], "syd"), await startMachines(far, ["b", "c"])];
  expect(answererOf(await near.ask("/crash"))).toBe("UPSTREAM_RESET");
  expect(crashed.map(({ size }) => size)).toEqual([1, 1]);
});

test("a request that has crashed two machines in another region is not retried by the first edge", async () => {
  const { near, far } = await startRegions(stack);
  const crashed = [await startMachines(near, ["a"], "syd"), await startMachines(far, ["b", "c"])];
  near.apply([settingsRow({ preferred_regions: ["ams"] })]);
  const response = await near.ask("/crash");
  expect([response.status, response.headers.has("x-forwarded-retried")]).toEqual([502, false]);
  expect(crashed.map(({ size }) => size)).toEqual([0, 2]);
});

/** Starts machines that close the connection of a request for `/crash`. Returns those that have done so. */
async function startMachines(edge: TestEdge, ids: readonly string[], region = "ams") {
  const crashed = new Set<string>();
  for (const id of ids) {
    await edge.machine(
      id,
      ({ url, socket }, response) => {
        if (url !== "/crash") return void response.end();
        crashed.add(id);
        socket.destroy();
      },
      { region },
    );
  }
  return crashed;
}

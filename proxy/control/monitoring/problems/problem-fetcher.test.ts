import { randomUUID } from "node:crypto";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { DirectNetwork } from "../../direct-network-fixture.ts";
import type { Problem } from "../../problem.ts";
import { ProblemFetcher } from "./problem-fetcher.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

/** Returns problems that do not compress well. */
function problemsOf(count: number): Problem[] {
  return Array.from({ length: count }, () => ({
    kind: "source",
    severity: "critical",
    subject: "far",
    message: randomUUID(),
  }));
}

/** Fetches on a worker host. Only the edge `edge` responds, and it loses its message number `lost`. */
async function fetchFrom(edges: string[], problems: readonly Problem[], lost = 0) {
  const network = new DirectNetwork();
  let sent = 0;
  network.isLost = ({ sender }) => sender === "edge" && (sent += 1) === lost;
  const start = (node: string, list: (() => Promise<readonly Problem[]>) | null) =>
    new ProblemFetcher({ node, direct: network.join(node), list });
  start("edge", () => Promise.resolve(problems));
  network.join("stalled");
  const fetched = start("worker", null).fetch(edges);
  await vi.runAllTimersAsync();
  return await fetched;
}

test.each([0, 200])(
  "a worker host receives %i problems although a part is lost and an edge is unresponsive",
  async (count) => {
    const problems = problemsOf(count);
    expect(await fetchFrom(["stalled", "edge"], problems, 1)).toEqual(problems);
  },
);

test("a list that is too long for a response ends with the number of omitted problems", async () => {
  const received = await fetchFrom(["edge"], problemsOf(2_000));
  expect(received?.at(-1)?.message).toMatch(/^\d+ more problems .* patina status on edge\.$/);
});

test("a fetch resolves with null if no edge responds", async () => {
  expect(await fetchFrom(["stalled"], [])).toBeNull();
});

import { randomUUID } from "node:crypto";
import { expect, test } from "vitest";
import { DIRECT_PAYLOAD_BYTES_MAX } from "../../../../replica/types.ts";
import type { Problem } from "../../problem.ts";
import { ProblemFetcher } from "./problem-fetcher.ts";

/** Returns problems that do not compress well. */
function problemsOf(count: number): Problem[] {
  return Array.from({ length: count }, () => ({
    kind: "source",
    severity: "critical",
    subject: "far",
    message: randomUUID(),
  }));
}

/** Returns a worker host that can reach only the edge `edge`, which loses its message number `lost`. */
function connect(problems: readonly Problem[], lost = 0): ProblemFetcher {
  let sent = 0;
  const edge = new ProblemFetcher({
    node: "edge",
    list: () => Promise.resolve(problems),
    send(_target, payload) {
      sent += 1;
      if (sent !== lost && payload.length <= DIRECT_PAYLOAD_BYTES_MAX)
        worker.receive("edge", payload);
    },
  });
  const worker: ProblemFetcher = new ProblemFetcher({
    node: "worker",
    list: null,
    retryMs: 1,
    send: (target, payload) => void (target === "edge" && edge.receive("worker", payload)),
  });
  return worker;
}

test.each([0, 200])(
  "a worker host receives %i problems although a part is lost and an edge is unresponsive",
  async (count) => {
    const problems = problemsOf(count);
    expect(await connect(problems, 1).fetch(["stalled", "edge"])).toEqual(problems);
  },
);

test("a list that is too long for a response ends with the number of omitted problems", async () => {
  const received = await connect(problemsOf(2_000)).fetch(["edge"]);
  expect(received?.at(-1)?.message).toMatch(/^\d+ more problems .* patina status on edge\.$/);
});

test("a fetch resolves with null if no edge responds", async () => {
  expect(await connect([]).fetch(["stalled"])).toBeNull();
});

import { expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { DirectNetwork } from "../../direct-network-fixture.ts";
import { EdgeSurvey } from "./edge-survey.ts";
import { PurgeWaiter } from "./purge-waiter.ts";

const ID = { app: "a".repeat(128), writer: "20000-0123456789abcdef", seq: 1 };
const log = createLogger({ level: "error", write: () => undefined, nowMs: () => 0 });

test("a worker host collects the confirmations of 200 edges despite lost datagrams", async () => {
  const names = Array.from({ length: 200 }, (_, n) => `edge-${n}`.padEnd(128, "x"));
  const network = new Network(names, { lossPeriod: 97 });
  for (const name of names) network.startEdge(name, () => true);
  const { isConfirmed, edges } = await network.worker().wait(ID, new AbortController().signal);
  expect(isConfirmed).toBe(true);
  expect(edges).toEqual(names.toSorted().map((node) => ({ node, state: "confirmed" })));
});

test("an edge that is down is reported, and does not delay the confirmation", async () => {
  const network = new Network(["a", "b"]);
  network.startEdge("a", () => true);
  expect(await network.worker().wait(ID, new AbortController().signal)).toEqual({
    isConfirmed: true,
    edges: [
      { node: "a", state: "confirmed" },
      { node: "b", state: "down" },
    ],
  });
});

test("edges that lack the purge or do not understand the poll stay pending", async () => {
  const network = new Network(["a", "lagging", "old"]);
  const ending = new AbortController();
  let polls = 0;
  network.startEdge("a", () => true);
  network.startEdge("lagging", () => {
    if (++polls === 4) ending.abort();
    return false;
  });
  network.direct.join("old");
  expect(await network.worker().wait(ID, ending.signal)).toEqual({
    isConfirmed: false,
    edges: [
      { node: "a", state: "confirmed" },
      { node: "lagging", state: "pending" },
      { node: "old", state: "pending" },
    ],
  });
});

test("a worker host that reaches no edge does not report success", async () => {
  expect(await new Network(["a"]).worker().wait(ID, AbortSignal.abort())).toEqual({
    isConfirmed: false,
    edges: [{ node: "a", state: "down" }],
  });
});

/** Starts hosts whose actor IDs are their names. */
class Network {
  readonly direct = new DirectNetwork();
  readonly #listEdges;

  constructor(edges: readonly string[], { lossPeriod = Infinity } = {}) {
    this.#listEdges = () => Promise.resolve(edges.map((id) => ({ id, actorId: id })));
    this.direct.isLost = () => this.direct.sent.length % lossPeriod === 0;
  }

  startEdge(id: string, hasApplied: () => boolean): PurgeWaiter {
    const parts = { direct: this.direct.join(id), listEdges: this.#listEdges };
    const survey = new EdgeSurvey({ ...parts, self: { id, actorId: id }, hasApplied });
    return new PurgeWaiter({ ...parts, pollEdges: (purge) => survey.poll(purge), log });
  }

  worker(): PurgeWaiter {
    const direct = this.direct.join("worker");
    return new PurgeWaiter({ direct, listEdges: this.#listEdges, pollEdges: null, log });
  }
}

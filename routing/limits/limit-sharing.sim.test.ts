import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { LEASE_MS } from "./limit-cells.ts";
import { SimEdges, type SimEdge } from "./limit-fixture.ts";

const SEEDS = roundsOf("PATINA_LIMIT_SEEDS", { usual: 20, full: 500 });

test.each(Array.from({ length: SEEDS }, (_, index) => index + 1))(
  "a concurrency limit shared by several edges is never exceeded, and every edge is served, under changing load, loss and reordering (seed %i)",
  (seed) => {
    const sim = new SimEdges({ edges: 2 + (seed % 5), limit: 1, seed });
    const { prng, edges } = sim;
    sim.limit = prng.pick([1, 1, 2, 3, 5, 25])!;
    sim.delayMs = prng.pick([1, 40, 150])!;
    for (const edge of edges) edge.clients = 1;
    sim.run(2_000);
    sim.loss = prng.pick([0, 0.02, 0.15])!;
    for (let phase = 0; phase < 24; phase += 1) {
      for (const edge of edges) {
        // Every sixth phase has load, so that no edge is idle long enough to release its share.
        edge.clients = prng.pick([phase % 6 === 0 ? 1 : 0, 1, 3, 30])!;
        edge.requestMs = prng.pick([10, 50, 400])!;
      }
      expect(sim.run(200 + 10 * prng.below(80)).peak).toBeLessThanOrEqual(sim.limit);
    }
    sim.loss = 0;
    for (const edge of edges) Object.assign(edge, { clients: 30, requestMs: 30 });
    expect(sim.run(2_000 * edges.length).peak).toBe(sim.limit);
    expect(edges.filter(({ served }) => served < 3)).toEqual([]);
    for (const edge of edges.slice(1)) edge.clients = 0;
    sim.run(3_000);
    expect(sim.run(500).mean).toBe(sim.limit);
  },
);

test.each([2, 5])(
  "%i busy edges take equal turns at a machine that allows one concurrent request",
  (edges) => {
    const { sim } = settled(1, Array<number>(edges).fill(4));
    const { peak, mean } = sim.run(30_000);
    const served = sim.edges.map((edge) => edge.served);
    expect(peak).toBe(1);
    expect(mean).toBeGreaterThan(0.7);
    expect(Math.min(...served) / Math.max(...served)).toBeGreaterThan(0.8);
    for (const { starvedMs } of sim.edges) expect(starvedMs).toBeLessThan(600 * edges);
  },
);

test("50 edges that compete for a limit share it, and each sends at most 1,000 messages per second", () => {
  const { sim } = settled(100, Array<number>(50).fill(0));
  for (const edge of sim.edges) edge.clients = 1;
  sim.run(500);
  sim.sent = 0;
  for (let phase = 0; phase < 40; phase += 1) {
    for (const edge of sim.prng.sample(sim.edges, 10)) edge.clients = 1 + sim.prng.below(6);
    expect(sim.run(50).peak).toBeLessThanOrEqual(100);
  }
  expect(sim.sent / 50 / 2).toBeLessThanOrEqual(1_050);
  expect(sim.run(500).mean).toBeGreaterThan(70);
  expect(sim.edges.filter(({ served }) => served === 0)).toEqual([]);
});

test("the only busy edge can use a machine's entire concurrency limit from its first request", () => {
  const { sim, first } = settled(25, [0, 0, 0]);
  first.clients = 40;
  expect(sim.run(5_000).mean).toBe(25);
});

test("an edge with low demand gets all it needs of a shared concurrency limit, and busy edges divide the rest equally", () => {
  const { sim } = settled(22, [2, 50, 90]);
  expect(sim.edges.map(({ requests }) => requests.length)).toEqual([2, 10, 10]);
});

test("an edge's first request starts immediately if the machine has capacity, and otherwise waits its turn", () => {
  for (const limit of [1, 2]) {
    const { sim, second } = settled(limit, [1, 0]);
    second.clients = 1;
    sim.run(10);
    expect(second.requests).toHaveLength(limit - 1);
    expect(sim.run(2_000).peak).toBe(limit);
    expect(second.served).toBeGreaterThan(0);
  }
});

test("an edge that can send its excess requests to another machine gets only capacity that other edges do not use", () => {
  const { sim, first, second } = settled(1, [1, 0]);
  Object.assign(second, { clients: 1, canSpill: true });
  sim.run(3_000);
  expect([first.starvedMs, second.served]).toEqual([0, 0]);
  first.clients = 0;
  sim.run(1_000);
  expect(second.served).toBeGreaterThan(0);
});

test.each([2, 9])(
  "edges take turns on the capacity that long-running requests leave free in a limit of %i",
  (limit) => {
    const { sim, first } = settled(limit, [0, 0, 0]);
    Object.assign(first, { clients: limit - 1, requestMs: Infinity });
    sim.run(1_000);
    for (const edge of sim.edges.slice(1)) edge.clients = 5;
    sim.run(1_000);
    expect(sim.run(20_000).peak).toBe(limit);
    for (const { starvedMs } of sim.edges) expect(starvedMs).toBeLessThan(2_000);
  },
);

test("each side of a network partition uses the entire concurrency limit after one lease period, and sharing resumes when the partition heals", () => {
  const { sim, first } = settled(6, [9, 9, 9]);
  sim.isCut = (from, to) => from === first || to === first;
  expect(sim.run(LEASE_MS - 2_000).peak).toBe(6);
  sim.run(2_500);
  expect(sim.run(10_000)).toEqual({ peak: 12, mean: 12 });
  sim.isCut = () => false;
  sim.run(2_500);
  expect(sim.run(3_000)).toEqual({ peak: 6, mean: 6 });
});

test("an edge whose outgoing limit-sharing messages are lost still gets to serve requests", () => {
  const { sim, first } = settled(1, [2, 2]);
  sim.isCut = (from) => from === first;
  sim.run(LEASE_MS + 1_500);
  expect(sim.run(10_000).mean).toBe(2);
});

test("an edge with a stalled replica thread serves requests after one lease period, and resumes limit sharing when the thread restarts", () => {
  const { sim, second } = settled(1, [2, 0]);
  Object.assign(second, { core: null, clients: 1 });
  expect(sim.run(LEASE_MS - 1_000).peak).toBe(1);
  expect(sim.run(1_500).peak).toBe(2);
  sim.startReplica(second);
  sim.run(500);
  expect(sim.run(3_000).peak).toBe(1);
});

test("an edge that shuts down releases its share of a concurrency limit immediately", () => {
  const { sim, first, second } = settled(8, [9, 9]);
  first.clients = 0;
  first.core!.handle({ kind: "leave" }, sim.nowMs);
  sim.run(10);
  first.core = null;
  sim.run(200);
  expect(second.requests).toHaveLength(8);
});

test("the edges' shares adapt when a machine's hard concurrency limit changes", () => {
  const { sim } = settled(4, [20, 20]);
  for (const limit of [16, 2]) {
    sim.limit = limit;
    sim.run(1_000);
    expect(sim.run(1_000)).toEqual({ peak: limit, mean: limit });
  }
});

test.each([
  [
    "moves to another slot keeps sharing its own",
    { cell: 2, generation: 0, key: "machine/web" },
    4,
  ],
  [
    "reuses another service's slot does not share that service's",
    { cell: 1, generation: 4, key: "other/web" },
    8,
  ],
])("a service that %s limit", (_, service, total) => {
  const { sim, first } = settled(4, [9, 9]);
  first.clients = 0;
  sim.run(100);
  Object.assign(first, { service, clients: 9 });
  first.cells.cells[service.cell * 2 + 1] = service.generation;
  sim.run(1_000);
  expect(sim.run(1_000)).toEqual({ peak: total, mean: total });
  expect(first.cells.limits.slotsInUse()).toHaveLength(1);
});

test("limit sharing sends one message per second each way under low load, and none without load or a limit", () => {
  expect(settled(0, [9, 9]).sim.sent).toBe(0);
  const { sim, first, second } = settled(100, [3, 5]);
  // Run until the backoff between discovery messages to the worker host, which is not an edge, has
  // reached one minute.
  sim.run(62_000);
  sim.sent = 0;
  sim.run(10_000);
  expect(sim.sent).toBe(20);
  first.clients = second.clients = 0;
  sim.run(20_000);
  expect(first.core!.deadlineMs()).toBe(Infinity);
  expect(first.cells.limits.slotsInUse()).toEqual([]);
});

function settled(limit: number, clients: readonly number[]) {
  const sim = new SimEdges({ edges: clients.length, limit });
  for (const [index, edge] of sim.edges.entries()) edge.clients = clients[index]!;
  sim.run(3_000);
  const [first, second] = sim.edges as [SimEdge, SimEdge];
  return { sim, first, second };
}

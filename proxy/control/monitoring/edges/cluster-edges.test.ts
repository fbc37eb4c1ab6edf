import * as fc from "fast-check";
import { expect, test } from "vitest";
import type { RecentRequests, RecordedRequest } from "../../../data-plane/request-types.ts";
import { HistoryLog } from "../../../table-builder/history/history-log.ts";
import type { History } from "../../../table-builder/views/view-schemas.ts";
import { TOTALS, type Totals } from "../../../usage/usage-counters.ts";
import type { UsagePage } from "../../../usage/usage-types.ts";
import { pageOf } from "../../list-pages.ts";
import { combineLists, combineMatches, NEWEST_FIRST } from "../requests/cluster-requests.ts";
import { combineUsage } from "../usage/cluster-usage.ts";
import { combineHistory } from "./cluster-history.ts";
import { type FakeCluster, readAll } from "./edges-fixture.ts";

const limits = fc.integer({ min: 1, max: 6 });

test("the pages of usage list each app once, with the sum of all edges and each edge's totals", async () => {
  const counts = fc.dictionary(fc.stringMatching(/^[a-f]{1,2}$/), fc.integer({ min: 1, max: 99 }));
  await fc.assert(
    fc.asyncProperty(
      fc.array(counts, { minLength: 1, maxLength: 4 }),
      limits,
      async (all, limit) => {
        const edges = Object.fromEntries(all.map((one, at) => [`e${at}`, usageEdge(one)]));
        const listed: UsagePage["usage"][number][] = [];
        for (let after: string | null = ""; after !== null;) {
          const page: UsagePage = await readAll({ edges }, { after }, (g) =>
            combineUsage(g, limit),
          );
          expect(page.usage.length).toBeLessThanOrEqual(limit);
          listed.push(...page.usage);
          after = page.next;
        }
        const apps = [...new Set(all.flatMap((one) => Object.keys(one)))].toSorted();
        expect(listed).toMatchObject(
          apps.map((app) => ({
            app,
            requests: all.reduce((sum, one) => sum + (one[app] ?? 0), 0),
            edges: all.flatMap((one, at) =>
              app in one ? { node: `e${at}`, requests: one[app] } : [],
            ),
          })),
        );
      },
    ),
  );
});

test("in a large cluster, each edge returns fewer apps than the limit, and the page ends where all are complete", async () => {
  const manyApps = (prefix: string) =>
    usageEdge(Object.fromEntries(Array.from({ length: 300 }, (_, at) => [prefix + (100 + at), 1])));
  const idle = Array.from({ length: 98 }, (_, at) => [`idle-${at}`, usageEdge({})] as const);
  const edges = { ...Object.fromEntries(idle), a: manyApps("a"), b: manyApps("b") };
  const page = await readAll({ edges }, {}, (gather) => combineUsage(gather, 10_000));
  expect([page.usage.length, page.next]).toEqual([200, "a299"]);
});

test("usage names an unreachable edge, and an edge whose departure only another edge has seen", async () => {
  const departures = [{ node: "old", actorId: "x", knownAt: 1, leftAt: 9 }];
  const cluster = { edges: { up: usageEdge({ shop: 2 }), down: unreachable }, departures };
  expect(await readAll(cluster, {}, (gather) => combineUsage(gather, 10))).toMatchObject({
    usage: [{ app: "shop", requests: 2 }],
    edges: [{ node: "up" }],
    missing_edges: [
      { node: "down", code: "MEMBER_UNREACHABLE" },
      { node: "old", code: "EDGE_LEFT", left_at: 9 },
    ],
  });
});

test.each([
  ["has started again at 0", "before", 50, ["edge"]],
  ["continues the totals under a new replica ID", "before", 5, []],
  ["has returned", "actor-of-edge", 50, []],
])(
  "usage reports the departure of an edge that %s only if totals are lost",
  async (_, actorId, since, names) => {
    const departures = [{ node: "edge", actorId, knownAt: 10, leftAt: 60 }];
    const cluster = { edges: { edge: usageEdge({}, since) }, departures };
    const page = await readAll(cluster, {}, (gather) => combineUsage(gather, 10));
    expect(page.missing_edges?.map(({ node }) => node)).toEqual(names);
  },
);

test("a read fails and names the edges if none of them responds", async () => {
  const cluster: FakeCluster<UsagePage> = { edges: { a: unreachable, b: unreachable } };
  await expect(readAll(cluster, {}, (gather) => combineUsage(gather, 10))).rejects.toThrow(
    "no edge has responded: a (MEMBER_UNREACHABLE), b (MEMBER_UNREACHABLE)",
  );
});

test("the pages of recent requests list each request once, even if edges share a time and an ID", async () => {
  const keys = fc.uniqueArray(fc.stringMatching(/^[1-4] [ab]$/));
  await fc.assert(
    fc.asyncProperty(fc.array(keys, { minLength: 1, maxLength: 4 }), limits, async (all, limit) => {
      const stored = all.map((one, at) => one.map((key) => requestOf(`${key} e${at}`)));
      const edgeOf = (requests: RecordedRequest[]) => (query: URLSearchParams) => {
        const { items, ...rest } = pageOf(requests, query, NEWEST_FIRST);
        return { node: "", slowMs: 1, requests: items, total: requests.length, ...rest };
      };
      const edges = Object.fromEntries(stored.map((one, at) => [`e${at}`, edgeOf(one)]));
      const listed: RecordedRequest[] = [];
      for (let after: string | null = ""; after !== null;) {
        const page: RecentRequests = await readAll({ edges }, { after }, (gather) =>
          combineLists(gather, "member", limit),
        );
        listed.push(...page.requests);
        after = page.next ?? null;
      }
      const textOf = ({ time, id, node }: RecordedRequest) => `${time} ${id} ${node}`;
      expect(listed.map(textOf)).toEqual(stored.flat().map(textOf).toSorted().toReversed());
    }),
  );
});

test("a request ID that no edge has is a 404 only if every current edge was searched", async () => {
  const lookUp = (edges: FakeCluster<RecordedRequest | null>["edges"]) =>
    readAll({ edges }, {}, combineMatches);
  await expect(lookUp({ a: () => null })).rejects.toMatchObject({ status: 404 });
  await expect(lookUp({ a: () => null, b: unreachable })).rejects.toMatchObject({
    code: "EDGES_MISSING",
    message: expect.stringContaining("b (MEMBER_UNREACHABLE)"),
  });
  expect(await lookUp({ a: () => requestOf("1 x"), b: unreachable })).toMatchObject({
    node: "a",
    missing_edges: [{ node: "b" }],
  });
});

test("the pages of history list each change once, at the time when the first edge applied it", async () => {
  // Each change has a time on each of three edges, or null if that edge has not recorded it.
  const time = fc.option(fc.integer({ min: 1, max: 12 }));
  const changes = fc.array(fc.tuple(time, time, time), { maxLength: 25, size: "max" });
  const period = fc.record({ sinceMs: fc.nat(6), beforeMs: fc.integer({ min: 6, max: 13 }) });
  await fc.assert(
    fc.asyncProperty(changes, limits, period, async (all, limit, range) => {
      const edges = Object.fromEntries(
        [0, 1, 2].map((at) => [
          `e${at}`,
          historyEdge(
            all.map((times) => times[at]!),
            range,
          ),
        ]),
      );
      const listed: History["changes"][number][] = [];
      for (let cursor: string | null = ""; cursor !== null;) {
        const page: History = await readAll({ edges }, { cursor }, (g) => combineHistory(g, limit));
        expect(page.changes.length).toBeLessThanOrEqual(limit);
        listed.push(...page.changes);
        cursor = page.next as string | null;
      }
      const expected = all
        .map((times, at) => ({ object: `m${at}`, time: Math.min(...times.map((t) => t ?? 99)) }))
        .filter((one) => one.time >= range.sinceMs && one.time < range.beforeMs)
        .toSorted((one, other) => one.time - other.time);
      expect(listed).toMatchObject(expected.toReversed());
    }),
  );
});

test("a page of history is full although an edge has just caught up with thousands of old changes", async () => {
  const times = Array.from({ length: 4_000 }, (_, at) => at + 1);
  const edges = { early: historyEdge(times), late: historyEdge(times.map(() => 9_000)) };
  const { changes } = await readAll({ edges }, {}, (gather) => combineHistory(gather, 2));
  expect(changes).toMatchObject([
    { time: 4_000, node: "early" },
    { time: 3_999, node: "early" },
  ]);
});

function unreachable(): never {
  throw new Error("down");
}

function usageEdge(requestsByApp: Record<string, number>, since = 1) {
  const zero = Object.fromEntries(TOTALS.map(({ name }) => [name, 0])) as Totals;
  const all = Object.entries(requestsByApp).map(([app, requests]) => ({ app, ...zero, requests }));
  return (query: URLSearchParams): UsagePage => {
    const { items, next = null } = pageOf(all, query, { keyOf: ({ app }) => app });
    return { since, usage: items, next };
  };
}

function requestOf(text: string): RecordedRequest {
  const [time, id, node] = text.split(" ");
  return { time, id, node } as RecordedRequest;
}

/** The edge has applied the change of machine N, which is transaction N + 1, at `times[N]`. */
function historyEdge(
  times: readonly (number | null)[],
  range = { sinceMs: 0, beforeMs: Infinity },
) {
  const log = new HistoryLog();
  const common = { app: "a", kind: "machine", action: "added", fields: [], writer: "w" } as const;
  for (const [at, time] of times.entries())
    if (time !== null) log.add({ ...common, time, object: `m${at}`, write: `w:${at + 1}` });
  return (query: URLSearchParams) => {
    const page = { cursor: query.get("cursor") ?? "", limit: Number(query.get("limit")) };
    return log.query({ app: null, includesBulk: true, ...range, ...page });
  };
}

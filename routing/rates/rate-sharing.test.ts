import { expect, test } from "vitest";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import { admitted, chargeOf } from "./rate-fixture.ts";
import { encodeRateMessage } from "./rate-message.ts";
import { type RateOutput, RateSharing, ROUND_MS } from "./rate-sharing.ts";
import { RateTable } from "./rate-table.ts";

const KEY = chargeOf("a", "k", 100, true);

test("five edges under overload admit one limit's rate plus at most one burst each", () => {
  const total = runTraffic(new Cluster(5), { everyMs: 5, forMs: 60_000 });
  expect(total).toBeGreaterThanOrEqual(6_000);
  expect(total).toBeLessThanOrEqual(6_000 + 5 * 125);
});

test("five edges reject nothing while their combined rate is 80% of the limit", () => {
  expect(runTraffic(new Cluster(5), { everyMs: 62.5, forMs: 60_000 })).toBe(4_800);
});

test("usage of a rate limit that is not shared between edges causes no message", () => {
  const cluster = new Cluster(2);
  admitted(cluster.table(0), chargeOf("a", "k", 100), 100, 0);
  expect(cluster.round(ROUND_MS)).toEqual([]);
});

test("usage reports for a flood of rate limit keys stay within the byte limit per round, and still include busy keys and other apps", () => {
  const cluster = new Cluster(20);
  admitted(cluster.table(0), chargeOf("a", "hello", 100, true), 1, 0);
  cluster.round(0);
  const quiet = chargeOf("b", "k", 100, true);
  for (let key = 0; key < 3_000; key += 1)
    admitted(cluster.table(0), chargeOf("a", `k${key}`, 100, true), 5, 0);
  admitted(cluster.table(0), KEY, 100, 0);
  admitted(cluster.table(0), quiet, 1, 0);
  const sizes = cluster.round(0).map(({ payload }) => payload.length);
  expect(Math.max(...sizes)).toBeLessThanOrEqual(DIRECT_PAYLOAD_BYTES_MAX);
  expect(sizes.reduce((sum, size) => sum + size - 1, 0)).toBeLessThanOrEqual(65_536);
  expect([KEY, quiet].map((one) => admitted(cluster.table(19), one, 200, 0))).toEqual([0, 99]);
  cluster.round(2_000);
  expect([cluster.round(2_250), cluster.table(0).signal[0]]).toEqual([[], 0]);
});

test("discovery messages to cluster members that are not edges are sent with backoff", () => {
  const cluster = new Cluster(1, ["worker"]);
  let greetings = 0;
  for (let nowMs = 0; nowMs < 60_000; nowMs += ROUND_MS) {
    cluster.table(0).take(KEY, nowMs);
    greetings += cluster.round(nowMs).length;
  }
  expect(greetings).toBe(6);
});

test.each([
  new Uint8Array(0),
  new Uint8Array(20),
  encodeRateMessage(false, [{ ...KEY, usedMs: Number.NaN }]),
  encodeRateMessage(false, [{ ...KEY, usedMs: -1 }]),
  encodeRateMessage(false, [{ ...KEY, capacityMs: Infinity, usedMs: 1 }]),
])("malformed message %# is dropped", (payload) => {
  const table = new RateTable(RateTable.allocate([1, 2], 1));
  expect(new RateSharing(table).receive("edge", payload, 0)).toBeNull();
});

/** Simulated edges with different hash salts, whose messages arrive immediately. */
class Cluster {
  readonly edges;
  readonly #others: readonly string[];

  constructor(count: number, others: readonly string[] = []) {
    this.#others = others;
    this.edges = Array.from({ length: count }, (_, at) => {
      const table = new RateTable(RateTable.allocate([at * 0x1234_5679, at], 2_048));
      return { id: String(at), table, sharing: new RateSharing(table) };
    });
  }

  table(at: number): RateTable {
    return this.edges[at]!.table;
  }

  /**
   * Runs one round of usage reports on every edge, and returns the messages that they sent, without
   * responses.
   */
  round(nowMs: number): RateOutput[] {
    return this.edges.flatMap(({ id, sharing }) => {
      const members = [...this.edges.map((edge) => edge.id), ...this.#others];
      const outputs = sharing.round(
        members.filter((member) => member !== id),
        nowMs,
      );
      for (const { target, payload } of outputs) {
        const responses = this.edges[Number(target)]?.sharing.receive(id, payload, nowMs);
        for (const response of responses ?? []) sharing.receive(target, response.payload, nowMs);
      }
      return outputs;
    });
  }
}

/** Sends a request to every edge at each interval, and returns the number admitted. */
function runTraffic(cluster: Cluster, { everyMs, forMs }: { everyMs: number; forMs: number }) {
  let total = 0;
  for (let nowMs = 0; nowMs < forMs; nowMs += everyMs) {
    for (const { table } of cluster.edges) total += admitted(table, KEY, 1, nowMs);
    if (nowMs % ROUND_MS === 0) cluster.round(nowMs);
  }
  return total;
}

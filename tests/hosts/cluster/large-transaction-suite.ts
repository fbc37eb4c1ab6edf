/**
 * Tests that a 10 MB transaction (50 MB in the full suite), sent to one replica's HTTP API, reaches
 * two others intact over QUIC with mutual TLS. Broadcast drops whatever exceeds its queues, and
 * sync delivers the rest.
 */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { roundsOf } from "../../support/rounds.ts";

const ROWS = roundsOf("PATINA_LARGE_ROWS", { usual: 400, full: 2_000 });
const ROW_BYTES = 25_000;
/**
 * Memory limit: 0.5 GB for Node, plus each thread's copies of the body, rows, changes and frames.
 */
const PEAK_BYTES_MAX = 0.5e9 + 20 * ROWS * ROW_BYTES;

/** Declares the test, which needs a cluster of the workers `one`, `two` and `three`. */
export function describeLargeTransaction(clusterOf: () => Cluster): void {
  test(`a transaction of ${(ROWS * ROW_BYTES) / 1e6} MB reaches the other replicas intact, with bounded memory use`, async () => {
    const cluster = clusterOf();
    const source = cluster.host("one");
    const targets = [cluster.host("two"), cluster.host("three")];
    const hosts = [source, ...targets];
    const from = hosts.map((host) => host.log.length);
    const insert = "INSERT INTO apps (id, name, node_id) VALUES (?, ?, 'one')";
    const statements = Array.from({ length: ROWS }, (_, index) => [
      insert,
      [`large-${index}`, `${index}-`.repeat(ROW_BYTES).slice(0, ROW_BYTES)],
    ]);
    const answer = await source.api("POST", "/v1/transactions", statements);
    expect(answer.status).toBe(200);
    const { actor } = await source.status();
    const { version } = JSON.parse(answer.text) as { version: number };

    const rows = await digestOf(source);
    expect(rows.count).toBe(ROWS);
    for (const target of targets) {
      await until("the replica has the transaction and no missing versions", async () => {
        const { heads, needs } = await target.status();
        return heads[actor] === version && needs === 0;
      });
      expect(await digestOf(target)).toEqual(rows);
    }
    for (const [at, host] of hosts.entries()) {
      const args = ["sync", "check-bookie-consistency", "--config", host.configFile];
      expect(await callPatina(args)).toMatchObject({ code: 0 });
      expect(peakBytes(host)).toBeLessThan(PEAK_BYTES_MAX);
      expect(host.log.slice(from[at]).filter(({ level }) => level === "error")).toEqual([]);
    }
  });
}

/** Returns the number of test rows and a hash of their contents. */
async function digestOf(host: TestHost): Promise<{ count: number; hash: string }> {
  const sql = "SELECT id, name, node_id FROM apps WHERE id LIKE 'large-%' ORDER BY id";
  const { text } = await host.api("POST", "/v1/queries", sql);
  const rows = text.split("\n").filter((line) => line.startsWith('{"row"'));
  return { count: rows.length, hash: createHash("sha256").update(rows.join("\n")).digest("hex") };
}

/** Returns the peak resident memory of a replica's process. */
function peakBytes(host: TestHost): number {
  const status = readFileSync(`/proc/${host.edgePid()}/status`, "utf8");
  return Number(/VmHWM:\s+(\d+) kB/.exec(status)?.[1]) * 1024;
}

/**
 * Kills real processes under a steady load of transactions and requests.
 *
 * The test writes rows to the replicas in turn and records those that are acknowledged. At the end,
 * every replica must have all of them, have no missing versions and pass the consistency check. The
 * rounds kill an edge and a worker together, then only the edge, then only a worker, and repeat.
 * Each round starts once writes and requests succeed again.
 *
 * Setting `PATINA_KILL_ROUNDS` (to 50, for example) changes the number of rounds, prints statistics
 * and also asserts the longest request latency, so use it only on an idle computer.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request as httpRequest, type IncomingMessage } from "node:http";
import { isDeepStrictEqual } from "node:util";
import { Pool } from "undici";
import { expect, onTestFinished, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { tableFileOf } from "#proxy/table-builder/saved-table/table-file.ts";
import { until } from "../../support/request-fixture.ts";
import type { Cluster, TestHost } from "../../support/cluster-fixture.ts";
import { callPatina } from "../../support/command-fixture.ts";
import { IS_FULL, roundsOf } from "../../support/rounds.ts";
import { Traffic } from "../../support/traffic-fixture.ts";

const ROUNDS = roundsOf("PATINA_KILL_ROUNDS", { usual: 2, full: 10 });
const WRITES_PER_SECOND = IS_FULL ? 200 : 50;
/** Number of writes that a restarted replica must acknowledge before the next kill. */
const ACKNOWLEDGED_BETWEEN = 10;
/** Error codes of a request that was aborted because the process was killed. */
const ABORT_CODES: ReadonlySet<string> = new Set(["ECONNRESET", "EPIPE"]);
const LONGEST_WAIT_MS = 3_000;

/** The cluster whose processes are killed. */
interface Targets {
  readonly cluster: Cluster;
  /** The edge that routes to the machines that `workers` publish. */
  readonly edge: TestHost;
  readonly workers: readonly TestHost[];
  /** All hosts, including those that are never killed. */
  readonly hosts: readonly TestHost[];
}

/** Declares the test, which needs a running cluster. */
export function describeKills(targetsOf: () => Targets): void {
  test(
    `killing processes loses no acknowledged write, refuses no connection and does not stop replication (${ROUNDS} rounds)`,
    async () => {
      const { cluster, edge, workers, hosts } = targetsOf();
      const worker = workers[0]!;
      const machine = await cluster.startMachine("one");
      await worker.publish("one.test", machine);
      await edge.routes("one.test", "one");
      // A restarted edge routes by the saved table until its replica is running.
      await until("the saved routing table has the hostname", () => {
        return readFileSync(tableFileOf(edge.databaseFile), "utf8").includes("one.test");
      });
      const from = edge.log.length;

      const traffic = new Traffic(edge);
      onTestFinished(async () => void (await traffic.stop()));
      const writer = new Writer(hosts);
      const fromMs = performance.now();
      let isOver = false;
      const killing = killInTurn({ edge, workers, writer, traffic }).finally(() => (isOver = true));
      await Promise.all([killing, writer.run(() => isOver)]);
      const tookMs = performance.now() - fromMs;
      const failures = await traffic.stop();

      // Requests in flight during a kill may be reset, but no connection may be refused.
      expect(failures.filter((failure) => !ABORT_CODES.has(failure))).toEqual([]);
      await expectAll(hosts, writer.acknowledged);
      expect((await worker.api("GET", "/v1/machines/one")).status).toBe(200);
      await worker.publish("after.test", machine);
      await Promise.all(
        hosts
          .filter((host) => !workers.includes(host))
          .map((host) => host.routes("after.test", "one")),
      );
      await edge.put("/v1/apps/from-edge", { name: "published at the edge" });
      await until("the worker has what the edge published", async () => {
        return (await worker.api("GET", "/v1/apps/from-edge")).status === 200;
      });
      const errors = edge.log.slice(from).filter(({ level }) => level === "error");
      expect(errors.filter(({ event }) => event !== BOUNCE)).toEqual([]);
      if (process.env["PATINA_KILL_ROUNDS"] === undefined) return;
      const figures = {
        rounds: ROUNDS,
        secondsPerRound: Number((tookMs / 1_000 / ROUNDS).toFixed(2)),
        answered: traffic.answered,
        cut: failures.length,
        longestWaitMs: Math.round(traffic.longestMs),
        acknowledged: writer.acknowledged.length,
      };
      process.stdout.write(`${JSON.stringify(figures)}\n`);
      expect(traffic.longestMs).toBeLessThan(LONGEST_WAIT_MS);
    },
    (ROUNDS * 20 + 160) * 1_000,
  );
}

/** Runs the rounds of kills under load. The choice of worker is seeded. */
async function killInTurn(given: {
  readonly edge: TestHost;
  readonly workers: readonly TestHost[];
  readonly writer: Writer;
  readonly traffic: Traffic;
}): Promise<void> {
  const { edge, workers, writer, traffic } = given;
  const prng = createPrng(9);
  await writer.isAcknowledgedBy([edge, ...workers]);
  for (let round = 0; round < ROUNDS; round += 1) {
    const worker = prng.pick(workers)!;
    const victims = [[edge, worker], [edge], [worker]][round % 3]!;
    const answer = await startOpenResponse(edge);
    const killed = victims.map((victim) => ({ pid: victim.edgePid(), from: victim.log.length }));
    for (const { pid } of killed) process.kill(pid, "SIGKILL");
    for (const [at, victim] of victims.entries()) {
      await victim.logged("replica-started", { from: killed[at]!.from });
      expect(victim.edgePid()).not.toBe(killed[at]!.pid);
    }
    if (victims.includes(edge)) expect(ABORT_CODES).toContain(await answer.end);
    await writer.isAcknowledgedBy(victims);
    await traffic.flows();
  }
}

/**
 * Starts a request whose response stays open. `end` resolves with its error code, or "whole" if it
 * completes.
 */
async function startOpenResponse(edge: TestHost): Promise<{ readonly end: Promise<string> }> {
  const { ip: host, httpPort: port } = edge;
  const headers = { host: "one.test" };
  const asked = httpRequest({ host, port, path: "/slow", headers, agent: false }).end();
  const [answer] = (await once(asked, "response")) as [IncomingMessage];
  const { promise: end, resolve } = Promise.withResolvers<string>();
  answer.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code ?? ""));
  answer.on("end", () => resolve("whole"));
  answer.resume();
  return { end };
}

/**
 * Asserts that all hosts have identical rows, including every acknowledged one, and pass the
 * consistency check.
 */
async function expectAll(
  hosts: readonly TestHost[],
  acknowledged: readonly string[],
): Promise<void> {
  await Promise.all(hosts.map((host) => host.ready()));
  await until("all heads are equal and no versions are missing", async () => {
    const statuses = await Promise.all(hosts.map((host) => host.status()));
    return statuses.every(({ heads, needs }) => {
      return needs === 0 && isDeepStrictEqual(heads, statuses[0]?.heads);
    });
  });
  const rows = await Promise.all(hosts.map(idsIn));
  for (const [at, ids] of rows.entries()) {
    expect(ids, `${hosts[at]?.options.name} has the same rows as the first host`).toEqual(rows[0]);
    expect(acknowledged.filter((id) => !ids.has(id))).toEqual([]);
  }
  for (const { configFile } of hosts) {
    const args = ["sync", "check-bookie-consistency", "--config", configFile];
    expect(await callPatina(args)).toMatchObject({ code: 0 });
  }
}

/** Sends transactions at a steady rate, without waiting for earlier responses. */
class Writer {
  readonly acknowledged: string[] = [];
  readonly #targets: readonly TestHost[];
  readonly #pools: readonly Pool[];
  readonly #countByTarget = new Map<TestHost, number>();
  #sent = 0;
  #inFlight = 0;

  constructor(targets: readonly TestHost[]) {
    this.#targets = targets;
    this.#pools = targets.map((host) => new Pool(`http://${host.apiAddress}`, { connections: 8 }));
  }

  /** Sends transactions until `isEnough` returns true. */
  async run(isEnough: () => boolean): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const timer = setInterval(() => {
      if (isEnough()) resolve();
      // At this limit the replicas are overloaded, and further requests would only queue.
      if (this.#inFlight < IN_FLIGHT_MAX) this.#send().catch(reject);
    }, 1_000 / WRITES_PER_SECOND);
    try {
      await promise;
    } finally {
      clearInterval(timer);
      await Promise.all(this.#pools.map((pool) => pool.destroy()));
    }
  }

  /** Waits until each target has acknowledged `ACKNOWLEDGED_BETWEEN` more writes. */
  async isAcknowledgedBy(targets: readonly TestHost[]): Promise<void> {
    const countOf = (target: TestHost): number => this.#countByTarget.get(target) ?? 0;
    const goals = targets.map((target) => countOf(target) + ACKNOWLEDGED_BETWEEN);
    await until("writes are acknowledged", () => {
      return targets.every((target, at) => countOf(target) >= goals[at]!);
    });
  }

  async #send(): Promise<void> {
    this.#sent += 1;
    this.#inFlight += 1;
    const id = `row-${this.#sent}`;
    const at = this.#sent % this.#pools.length;
    const target = this.#targets[at]!;
    try {
      const answer = await this.#pools[at]!.request({
        method: "POST",
        path: "/v1/transactions",
        headers: { ...target.authorization, "content-type": "application/json" },
        body: JSON.stringify([["INSERT INTO apps (id, name, node_id) VALUES (?, '', '')", [id]]]),
      });
      await answer.body.dump();
      if (answer.statusCode !== 200) return;
      this.acknowledged.push(id);
      this.#countByTarget.set(target, (this.#countByTarget.get(target) ?? 0) + 1);
    } catch (error) {
      // The process was killed. The row is treated as unacknowledged, even if it was committed.
      if (!(error instanceof Error && "code" in error)) throw error;
    } finally {
      this.#inFlight -= 1;
    }
  }
}

async function idsIn(host: TestHost): Promise<Set<string>> {
  const sql = "SELECT id FROM apps WHERE id LIKE 'row-%' ORDER BY id";
  const { text } = await host.api("POST", "/v1/queries", sql);
  const lines = text.trim().split("\n");
  const events = lines.map((line) => JSON.parse(line) as { row?: [number, [string]] });
  return new Set(events.flatMap(({ row }) => (row === undefined ? [] : [row[1][0]])));
}

/** Maximum number of concurrent writes: 1.5 seconds' worth at the full rate. */
const IN_FLIGHT_MAX = 300;
/**
 * The supervisor's restart alert, which is logged as an error because an operator must investigate
 * it.
 */
const BOUNCE = "edge-bounced";

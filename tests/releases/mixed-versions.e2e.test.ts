/**
 * Tests upgrading a mixed-version fleet while a change arrives that stalls any thread that applies
 * it.
 *
 * In the earlier version, such a change restarts the edge process. To limit the damage, two canary
 * edges apply a change of a new shape first and warn the others, which delay it. The canaries are
 * chosen by a hash of actor IDs that differ in each run, and the current-version edge may be one of
 * them. So one or two earlier edges stall. The rest delay the change until they are upgraded or a
 * newer change arrives.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { until } from "../support/request-fixture.ts";
import { Cluster, type HostOptions, type TestHost } from "../support/cluster-fixture.ts";
import { callPatina } from "../support/command-fixture.ts";
import { earlierTree, RELEASES } from "../support/earlier-tree.ts";
import { IS_FULL } from "../support/rounds.ts";
import { ROOT } from "../support/source-tree.ts";
import { Traffic } from "../support/traffic-fixture.ts";

/** The last version whose data-plane threads apply changes themselves. */
const EARLIER = RELEASES["0.1-first"];
const EARLIER_EDGES = ["first", "second", "third"] as const;

// Runs only in the full suite, because it uses 30 seconds of CPU time.
describe.runIf(IS_FULL)(`edges of ${EARLIER} mixed with the current version`, () => {
  let code: Awaited<ReturnType<typeof earlierTree>>;
  let cluster: Cluster | null = null;
  let worker: TestHost;
  let today: TestHost;
  let earlier: readonly TestHost[];
  const traffic = new Map<TestHost, Traffic>();
  /**
   * The earlier-version edges that the change stalled. `spared` lists those that are delaying it.
   */
  let stalled: readonly TestHost[] = [];
  let spared: readonly TestHost[] = [];

  beforeAll(async () => {
    code = await earlierTree(EARLIER);
    if (!code.ok) return;
    cluster = await Cluster.create(hostsOf(code.value));
    worker = cluster.host("worker");
    today = cluster.host("today");
    earlier = EARLIER_EDGES.map((name) => cluster!.host(name));
    await cluster.start("worker");
    // Publish before the edges start, so that these kinds of rows are already known to them and are
    // not delayed as a new shape.
    await worker.publish("one.test", await cluster.startMachine("one"));
    await cluster.start("today", ...EARLIER_EDGES);
    await meet([worker, today, ...earlier]);
    await worker.put("/v1/hostnames/later.test", { app: "one" });
    for (const edge of [today, ...earlier]) {
      await edge.routes("later.test", "one");
      traffic.set(edge, new Traffic(edge, { pauseMs: PAUSE_MS }));
    }
  });

  beforeEach(({ skip }) => {
    if (!code.ok) skip(code.error);
  });

  afterAll(async () => {
    await Promise.all([...traffic.values()].map((one) => one.stop()));
    await cluster?.close();
    if (code.ok) rmSync(code.value, { recursive: true, force: true });
  });

  test("the current version quarantines a stalling change, and stalled earlier edges warn the others", async () => {
    const { actor: origin } = await worker.status();
    await publishRegion(worker, POISON);
    expect(await today.logged("change-held")).toMatchObject({ actorId: origin, key: "one" });
    await until("every earlier edge has stalled or is delaying the change", async () => {
      const waits = await Promise.all(earlier.map(hasWaiting));
      stalled = earlier.filter(hasHeld);
      spared = earlier.filter((edge, at) => waits[at] === true && !hasHeld(edge));
      return stalled.length + spared.length === earlier.length;
    });
    expect(stalled.length).toBeGreaterThan(0);
    expect(spared.length).toBeGreaterThan(0);
    for (const victim of stalled) {
      const { actor } = await victim.status();
      for (const edge of spared) {
        await until("the edge has received the stall notice", () =>
          edge.log.some((line) => line.event === "notice-taken" && line["actorId"] === actor),
        );
      }
      await traffic.get(victim)?.flows();
    }
    for (const edge of [today, ...earlier]) await edge.serves("one.test", "test");
  });

  test("an earlier edge that is delaying the change is upgraded without losing a request", async () => {
    const edge = spared[0]!;
    const { actor } = await edge.status();
    const upgraded = await callPatina(["upgrade", "--config", edge.configFile]);
    expect(upgraded).toMatchObject({ code: 0 });
    expect(await edge.logged("change-held")).toMatchObject({ key: "one" });
    await traffic.get(edge)?.flows();
    await edge.serves("one.test", "test");
    expect((await edge.status()).actor).toBe(actor);
  });

  test("an earlier edge that quarantined the change restarts on the current version and does not stall again", async () => {
    const edge = stalled[0]!;
    const { actor } = await edge.status();
    edge.signal("SIGTERM");
    expect(await edge.ending()).toMatchObject({ code: 0 });
    const from = edge.log.length;
    edge.start({ code: ROOT });
    await edge.ready();
    await edge.logged("table-current", { from });
    await traffic.get(edge)?.flows();
    await edge.serves("one.test", "test");
    expect((await edge.status()).actor).toBe(actor);
    const { stdout } = await callPatina(["quarantine", "list", "--config", edge.configFile]);
    expect(stdout).toMatch(/^c1 +held +machines one .* 1 stall /);
    const events = edge.log.slice(from).map(({ event }) => event);
    expect(events).not.toContain("table-lost");
  });

  test("a newer version of the row, written on a current edge, is served by all edges", async () => {
    await publishRegion(today, "mended");
    for (const edge of [today, ...earlier]) {
      await edge.serves("one.test", "mended");
      await traffic.get(edge)?.flows();
      await until("nothing is quarantined or delayed", async () => {
        return (await edge.metric("patina_quarantine_holds")) === 0 && !(await hasWaiting(edge));
      });
    }
  });

  test("only the earlier edges that stalled were restarted or lost a request", async () => {
    for (const edge of [today, ...spared]) {
      expect(await traffic.get(edge)?.stop()).toEqual([]);
      expect(edge.log.filter(({ event }) => event === "edge-bounced")).toEqual([]);
    }
    // Each version must be able to read the files that the other stored.
    const damaged = [today, ...earlier].flatMap(({ log }) =>
      log.filter(({ event }) => event.endsWith("-damaged")),
    );
    expect(damaged).toEqual([]);
  });
});

const POISON = "Zürich";
/** Without a pause, the clients of four edges would starve the edges of CPU. */
const PAUSE_MS = 25;

function hostsOf(code: string): HostOptions[] {
  // Use a temporary compile cache, because entries for a deleted directory would stay in the user's
  // cache forever. An upgraded edge also reuses what the current edge has compiled there.
  const env = { NODE_COMPILE_CACHE: join(code, "compile-cache") };
  const edge = {
    kind: "edge",
    env,
    bootstrap: ["worker"],
    config: {
      fault: {
        enabled: true,
        stall_row: { table: "machines", column: "region", value: POISON, at: "deadlock" },
      },
      watchdog: {
        allow_fault_injection: true,
        apply_ms: 1_000,
        jitter_ms: 0,
        // Long enough that no edge applies the change merely because its wait for the canary edges,
        // which apply it first, has expired.
        canary_ms: 86_400_000,
      },
    },
  } as const;
  return [
    { name: "worker", kind: "worker", env, code },
    { name: "today", ...edge },
    ...EARLIER_EDGES.map((name) => ({ name, ...edge, code })),
  ];
}

/** Waits until every host sees all others as alive and has received changes from each. */
async function meet(hosts: readonly TestHost[]): Promise<void> {
  const actors = await Promise.all(hosts.map(async (host) => (await host.status()).actor));
  for (const host of hosts) {
    await until(`${host.options.name} knows all others`, async () => {
      const { members, heads } = await host.status();
      const alive = members.filter(({ state }) => state === "alive");
      return alive.length === hosts.length - 1 && actors.every((actor) => (heads[actor] ?? 0) > 0);
    });
  }
}

async function publishRegion(host: TestHost, region: string): Promise<void> {
  const statement = `UPDATE machines SET region = '${region}' WHERE id = 'one'`;
  expect(await host.api("POST", "/v1/transactions", [statement])).toMatchObject({ status: 200 });
}

function hasHeld({ log }: TestHost): boolean {
  return log.some(({ event }) => event === "change-held");
}

async function hasWaiting(edge: TestHost): Promise<boolean> {
  return (await edge.metric("patina_canary_waiting_changes")) > 0;
}

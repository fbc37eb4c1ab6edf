import { expect, test } from "vitest";
import { Lifecycle, type LifecycleStep, type LifecycleSteps } from "./lifecycle.ts";

interface Events {
  /** The result of loading the first routing table. By default no saved table exists. */
  readonly table?: { readonly isOfUse: boolean };
  readonly isNew?: boolean;
  readonly isReturning?: boolean;
  /** The step during which the process is asked to stop. */
  readonly stopDuring?: LifecycleStep;
}

/** Runs a lifecycle command as `App` would, and returns the steps that it produced. */
function run(lifecycle: Lifecycle, steps: LifecycleSteps, events: Events = {}): LifecycleStep[] {
  const executed: LifecycleStep[] = [];
  for (const step of steps) {
    executed.push(step);
    if (step === "loadFirstTable" || step === "loadTableFile") {
      lifecycle.firstTableLoaded(events.table ?? null, events);
    }
    if (step === events.stopDuring) lifecycle.stop().next();
  }
  return executed;
}

/** Asserts that each of the expected steps ran exactly once, in the given order. */
function expectOrder(steps: readonly LifecycleStep[], expected: readonly LifecycleStep[]): void {
  expect(steps.filter((step) => expected.includes(step))).toEqual(expected);
}

function startedEdge(): Lifecycle {
  const edge = new Lifecycle("edge");
  run(edge, edge.start());
  return edge;
}

const USABLE = { isOfUse: true };

test("an edge that publishes containers listens only after its routing table has caught up", () => {
  const edge = new Lifecycle("edge", { hasContainers: true });
  const steps = run(edge, edge.start(), { table: USABLE });
  const listening = ["listen", "listenForHttp3", "startDataPlaneThreads"] as const;
  expectOrder(steps, ["openReplica", "awaitReplica", "awaitTable", ...listening]);
  expect(steps).not.toContain("reportFirstTable");
});

test("a new edge listens and saves its routing table only once it has the cluster's data, even if it has some machines", () => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), { table: USABLE, isNew: true });
  expectOrder(steps, [
    "reportWaiting",
    "prepareDataPlaneThreads",
    "openReplica",
    "openGlobalReplica",
    "awaitClusterData",
    "enableRouting",
    "listen",
    "awaitDataPlaneThreads",
    "startSavingTable",
    "reportServing",
  ]);
  expect(steps).not.toContain("reportFirstTable");
});

test("a new edge that is stopped while it waits for the cluster's data does not listen", () => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), { isNew: true, stopDuring: "awaitClusterData" });
  expect(steps).not.toContain("listen");
});

test("a returning edge listens and saves after its wait, even if its database has not opened", () => {
  const edge = new Lifecycle("edge");
  expectOrder(run(edge, edge.start(), { table: USABLE, isReturning: true }), [
    "prepareDataPlaneThreads",
    "openReplicasAndAwaitSync",
    "listen",
    "startSavingTable",
    "reportFirstTable",
    "awaitReplicasOpen",
    "reportServing",
  ]);
  const stopped = new Lifecycle("edge");
  const events = { isReturning: true, stopDuring: "openReplicasAndAwaitSync" } as const;
  expect(run(stopped, stopped.start(), events)).not.toContain("listen");
});

test("a covering standby follows the saved routing table, and so does an edge that has closed its replicas for an upgrade", () => {
  const [standby, edge] = [new Lifecycle("edge"), startedEdge()];
  run(standby, standby.load());
  expect(run(standby, standby.cover(), { table: USABLE })).toContain("followSavedTable");
  expectOrder(run(edge, edge.handOver()), ["closeReplicasForHandOver", "followSavedTable"]);
});

test("a standby covers the sockets of all threads only if it has a routing table, and leaves the UDP sockets alone", () => {
  const edge = new Lifecycle("edge");
  run(edge, edge.load());
  expect(run(edge, edge.coverAll())).toEqual([]);
  run(edge, edge.cover(), { table: USABLE });
  expect(run(edge, edge.coverAll())).toEqual(["startDataPlaneThreads"]);
});

test("a restarted edge serves from its saved routing table before it opens the database", () => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), { table: USABLE });
  expect([steps[0], steps.at(-1), edge.phase]).toEqual(["startWatchdog", "enterSteady", "active"]);
  expectOrder(steps, [
    "createDataPlane",
    "updateQuarantine",
    "loadFirstTable",
    "holdUnroutedRequests",
    "listen",
    "reportFirstTable",
    "startDataPlaneThreads",
    "openReplica",
    "reportServing",
  ]);
});

test("a restarted edge loads the code of all data planes concurrently, and serves on them only with its routing table", () => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), { table: USABLE });
  expectOrder(steps, [
    "startWatchdog",
    "preloadDataPlaneThreads",
    "createDataPlane",
    "loadFirstTable",
    "startDataPlaneThreads",
  ]);
});

test("a restarted edge starts to load its replica's code before it accepts requests", () => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), { table: USABLE });
  expectOrder(steps, ["preloadReplica", "loadFirstTable", "listen", "openReplica"]);
});

test.each([
  ["no table", {}],
  ["an empty table", { table: { isOfUse: false } }],
])("an edge with %s listens but does not report that it is ready", (_name, events) => {
  const edge = new Lifecycle("edge");
  const steps = run(edge, edge.start(), events);
  expect(steps).toContain("listen");
  expect(steps).not.toContain("reportFirstTable");
});

test.each([
  { commands: ["start"] },
  { commands: ["load", "start"] },
  { commands: ["prepare", "takeOver"] },
] as const)(
  "an agent (a replica without a proxy) runs $commands without a data plane or routing table",
  ({ commands }) => {
    const agent = new Lifecycle("agent");
    const steps = commands.flatMap((command) => run(agent, agent[command]()));
    expectOrder(steps, ["openReplica", "reportServing"]);
    expect(steps.filter((step) => /DataPlane|Table|Edge|listen/.test(step))).toEqual([]);
  },
);

test("a standby process that becomes active keeps its watchdog and binds the health port", () => {
  const edge = new Lifecycle("edge");
  const steps = [...run(edge, edge.load()), ...run(edge, edge.start())];
  expect(steps).not.toContain("startWatchdog");
  expect(steps).not.toContain("preloadReplica");
  expect(steps).not.toContain("preloadDataPlaneThreads");
  expectOrder(steps, ["startStandbyWatchdog", "bindHealthPort", "createDataPlane", "listen"]);
});

test("a standby serving in place of a stalled edge needs no database, and reuses its routing table and listener when it becomes active", () => {
  const edge = new Lifecycle("edge");
  run(edge, edge.load());
  const cover = run(edge, edge.cover(), { table: USABLE });
  expect(cover).toEqual([
    "createDataPlane",
    "loadTableFile",
    "markStale",
    "listen",
    "followSavedTable",
    "enterSteady",
  ]);
  const steps = [...cover, ...run(edge, edge.start())];
  expect(steps).not.toContain("loadFirstTable");
  expectOrder(steps, ["createDataPlane", "listen", "reportFirstTable", "openReplica"]);
});

test("a substitute for a dead process serves on all sockets without the database, and starts nothing twice when it becomes active", () => {
  const edge = new Lifecycle("edge");
  run(edge, edge.load());
  expect(run(edge, edge.substitute())).toEqual([]);
  run(edge, edge.cover(), { table: USABLE });
  const substitute = run(edge, edge.substitute());
  expect(substitute).toEqual(["listenForHttp3", "startDataPlaneThreads"]);
  const steps = [...substitute, ...run(edge, edge.substitute()), ...run(edge, edge.start())];
  expectOrder(steps, ["listenForHttp3", "startDataPlaneThreads", "reclaimHttp3", "openReplica"]);
});

test("a standby reads the UDP sockets only once it is active, and a resumed process steers to them again", () => {
  const edge = new Lifecycle("edge");
  run(edge, edge.load());
  expect(run(edge, edge.cover(), { table: USABLE })).not.toContain("listenForHttp3");
  expectOrder(run(edge, edge.start()), ["listenForHttp3", "startDataPlaneThreads"]);
  run(edge, edge.handOver());
  expect(run(edge, edge.resume())).toContain("reclaimHttp3");
});

test("a standby process without a saved routing table listens only after it has become active", () => {
  const edge = new Lifecycle("edge");
  run(edge, edge.load());
  const steps = [...run(edge, edge.cover()), ...run(edge, edge.start())];
  expectOrder(steps, ["createDataPlane", "loadTableFile", "loadFirstTable", "listen"]);
});

test("during an upgrade, the new process acquires no shared resource before it takes over, and listens once its routing table is current", () => {
  const edge = new Lifecycle("edge");
  const prepare = run(edge, edge.prepare(), { table: USABLE });
  expect(prepare).toEqual([
    "startStandbyWatchdog",
    "createDataPlane",
    "loadFirstTable",
    "expectHealthPort",
  ]);
  expectOrder(run(edge, edge.takeOver()), [
    "takeOverHealthPort",
    "reopenQuarantine",
    "openReplica",
    "awaitTable",
    "listen",
    "awaitDataPlaneThreads",
    "reportDatabaseTable",
    "acceptHealthProbes",
  ]);
});

test("handing over to a new process releases the shared resources without draining, and resume acquires them again", () => {
  const edge = startedEdge();
  const handOver = run(edge, edge.handOver());
  expect(handOver).not.toContain("drain");
  expect(edge.phase).toBe("handedOver");
  expectOrder(handOver, [
    "keepIdleConnections",
    "detachReplica",
    "stopSavingTable",
    "closeQuarantine",
    "closeReplicasForHandOver",
    "saveUsage",
    "handOverHealthPort",
  ]);
  expectOrder(run(edge, edge.resume()), [
    "stopKeepingIdleConnections",
    "bindHealthPort",
    "reopenQuarantine",
    "openReplica",
    "openGlobalReplica",
    "startSavingTable",
  ]);
  expect(edge.phase).toBe("active");
});

test.each([
  ["start", "loadFirstTable"],
  ["start", "announceHealthPort"],
  ["start", "openReplica"],
  ["cover", "loadTableFile"],
  ["takeOver", "awaitTable"],
] as const)("%s runs no further step after a stop during %s", (command, stopDuring) => {
  const edge = new Lifecycle("edge");
  expect(run(edge, edge[command](), { table: USABLE, stopDuring }).at(-1)).toBe(stopDuring);
});

test("a stop drains HTTP before it leaves the clusters, and runs only once", () => {
  const edge = startedEdge();
  expectOrder(run(edge, edge.stop()), [
    "releaseReplica",
    "drain",
    "saveUsage",
    "leaveClusters",
    "stopWatchdog",
  ]);
  expect(run(edge, edge.stop())).toEqual(["awaitKill"]);
});

test("a stop during a handover to a new process first waits for the handover", () => {
  const edge = startedEdge();
  edge.handOver().next();
  expect(run(edge, edge.stop())[0]).toBe("awaitHandOver");
});

test("a stop waits for a kill that has begun, and a stopping process is not killed", () => {
  const [killed, stopping] = [startedEdge(), startedEdge()];
  expect([killed.beginKill(), killed.beginKill()]).toEqual([true, false]);
  expect(run(killed, killed.stop())).toEqual(["awaitKill"]);
  stopping.stop().next();
  expect(stopping.beginKill()).toBe(false);
});

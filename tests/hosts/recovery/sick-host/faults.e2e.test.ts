/**
 * Applies each fault of an edge's environment, and then seeded pairs of them, to one edge under traffic.
 * Throughout, `sick-host.c` records any blocking call of the supervisor, the watchdog and the data planes.
 */
import { once } from "node:events";
import { existsSync, renameSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { callPatina } from "../../../support/command-fixture.ts";
import { get, until } from "../../../support/request-fixture.ts";
import { roundsOf } from "../../../support/rounds.ts";
import { type MockService, type SickEdge, startSickEdge } from "./sick-edge.ts";
import type { DiskCondition } from "./sick-host.ts";

interface Fault {
  readonly name: string;
  /** Two faults of one part cannot be active together. */
  readonly part: string;
  /** Minimum duration. The default is one second. */
  readonly lastsMs?: number;
  /** Starts the fault, and returns the check that the operator can see it. */
  begin(): Promise<() => Promise<unknown>>;
  /** Ends the fault, and waits for the recovery. */
  end(): Promise<unknown>;
}

let edge: SickEdge;
let streams: IncomingMessage[];
let changes = 0;

const FAULTS: readonly Fault[] = [
  logFault("blocked", "patina_process_log_blocked_seconds"),
  logFault("closed", "patina_process_log_lines_dropped_total"),
  diskFault("slow", null),
  diskFault("stalled", "stalled"),
  diskFault("unreachable", "stalled"),
  diskFault("full", "full"),
  diskFault("read-only", "read-only"),
  silence("webhook", "webhook", async () => {
    const before = edge.logged("webhook-failed").length;
    edge.host.setDisk("full");
    await until("the alert is abandoned", () => edge.logged("webhook-failed").length > before);
    edge.host.setDisk("healthy");
    await diskRecovered();
  }),
  silence("trace collector", "v1", async () => {
    await (
      await increaseOf('patina_trace_spans_dropped_total{reason="export-failed"}')
    )();
  }),
  silence("S3 server", "bucket", async () => {
    const count = () =>
      edge.logged("checkpoint-failed").filter(({ code }) => code === "CHECKPOINT_STORE").length;
    const before = count();
    await until("a checkpoint times out", () => count() > before);
  }),
  {
    name: "a silent resolver",
    part: "resolver",
    async begin() {
      edge.host.setResolverSilent(true);
      return async () => expect((await putNamedMachine()).text).toContain("does not resolve");
    },
    async end() {
      edge.host.setResolverSilent(false);
      await until("names resolve", async () => (await putNamedMachine()).status === 200);
    },
  },
  {
    name: "a clock that is set back",
    part: "clock",
    async begin() {
      const noticed = await increaseOf("patina_watchdog_oversleeps_total");
      edge.host.setClockOffset(-3_600);
      return async () => {
        await noticed();
        const file = join(edge.disk, "access.log");
        renameSync(file, `${file}.1`);
        await until("the access log is reopened", () => existsSync(file));
      };
    },
    end: async () => edge.host.setClockOffset(0),
  },
  {
    name: "a reload",
    part: "config",
    async begin() {
      const before = await edge.visit();
      await reload();
      return () => until("the certificate is renewed", async () => (await edge.visit()) !== before);
    },
    end: async () => undefined,
  },
];

beforeAll(async () => {
  edge = await startSickEdge();
  streams = [
    await edge.open("/stream"),
    await edge.open("/stream", { isTls: true, encoding: "gzip" }),
  ];
  // The tests check that the streams are still open.
  for (const stream of streams) stream.resume().on("error", () => undefined);
  await until("the standby has started", () => edge.logged("standby").length > 0);
  edge.host.audit(edge.supervisor.child.pid ?? 0, Number(edge.logged("edge-ready")[0]?.["pid"]));
});

afterEach(() => {
  expect(edge.host.findings).toEqual([]);
});

afterAll(() => edge.close());

test.each(FAULTS.map((fault) => [fault.name, fault] as const))(
  "an edge with %s keeps serving, shows the cause and recovers",
  async (_name, fault) => {
    await underTraffic([fault]);
  },
);

const PAIRS = drawPairs(roundsOf("PATINA_FAULT_PAIRS", { usual: 3, full: 40 }));

test.each(PAIRS.map((pair) => [pair.map(({ name }) => name).join(" and "), pair] as const))(
  "an edge with %s keeps serving and recovers",
  async (_names, pair) => {
    await underTraffic(pair);
  },
);

test("an upgrade fails no request, and the supervisor never waits for a file", async () => {
  // Opening and closing the database are parts of an edge's startup and shutdown.
  edge.host.audit(edge.supervisor.child.pid ?? 0, 0);
  edge.supervisor.child.kill("SIGUSR2");
  await until("the upgrade has finished", async () => {
    expect((await edge.open("/large")).resume().statusCode).toBe(200);
    return (
      existsSync(join(edge.disk, "state/upgrade.json")) && edge.logged("upgrade-done").length > 0
    );
  });
});

test.each(["stalled", "full"] as const)(
  "an edge that restarts while its disk is %s serves on every thread",
  async (condition) => {
    edge.host.audit(0, 0);
    const starts = edge.logged("edge-ready");
    edge.host.setDisk(condition);
    try {
      process.kill(Number(starts.at(-1)?.["pid"]), "SIGKILL");
      await until("a new process is ready", () => edge.logged("edge-ready").length > starts.length);
      // The kernel picks one of the two threads for each connection.
      for (let count = 0; count < 16; count++) (await edge.open("/cached")).resume();
    } finally {
      edge.host.setDisk("healthy");
    }
    await until(
      "changes are stored again",
      async () => (await edge.put("apps/other", { name: `change-${changes++}` })).status === 200,
    );
  },
);

test("the supervisor exits with code 0 on SIGTERM although nothing reads its log", async () => {
  edge.host.audit(0, 0);
  edge.log.block();
  edge.supervisor.child.kill("SIGTERM");
  expect(await edge.supervisor.ending).toMatchObject({ code: 0, signal: null });
});

async function underTraffic(faults: readonly Fault[]): Promise<void> {
  const state = { isDone: false };
  const traffic = until("the faults have ended", async () => {
    // `until` would retry a failed connection.
    await Promise.all([edge.visit(), expectHealthy()]).catch((cause: unknown) => {
      throw new Error("a request failed", { cause });
    });
    return state.isDone;
  });
  await Promise.all([traffic, apply(faults).finally(() => (state.isDone = true))]);
  expect(streams.map(({ destroyed }) => destroyed)).toEqual([false, false]);
  await Promise.all(streams.map((stream) => once(stream, "data")));
  expect(await edge.metric("patina_loop_stalls_total")).toBe(0);
  expect(edge.logged("edge-bounced")).toEqual([]);
}

async function apply(faults: readonly Fault[]): Promise<void> {
  const checks: (() => Promise<unknown>)[] = [];
  for (const fault of faults) checks.push(await fault.begin());
  const endMs = performance.now() + Math.max(...faults.map(({ lastsMs = 1_000 }) => lastsMs));
  const change = edge.put("apps/other", { name: `change-${changes++}` });
  try {
    // In a pair, one fault can hide the signs of the other, but never those of the disk.
    for (const [at, check] of checks.entries()) {
      if (faults.length === 1 || faults[at]?.part === "disk") await check();
    }
    await until("the fault has lasted long enough", () => performance.now() >= endMs);
  } finally {
    await Promise.all(faults.map((fault) => fault.end()));
  }
  await change;
  await until(
    "changes are stored again",
    async () => (await edge.put("apps/other", { name: `change-${changes++}` })).status === 200,
  );
}

/** A single edge is within the floor of ready edges, so it never withdraws. */
async function expectHealthy(): Promise<void> {
  for (const path of ["/healthz", "/readyz"])
    expect(await get(edge.ports.health, path)).toMatchObject({ status: 200 });
}

function logFault(condition: "blocked" | "closed", series: string): Fault {
  return {
    name: `a ${condition} log reader`,
    part: "log",
    async begin() {
      const isVisible = await increaseOf(series);
      if (condition === "blocked") edge.log.block();
      else edge.log.close();
      // Each data plane logs the new certificate.
      await reload();
      return isVisible;
    },
    async end() {
      const event = condition === "blocked" ? "certificates-reloaded" : "log-lines-dropped";
      const hasDropped = (await edge.metric(series)) > reportedDrops();
      const before = edge.logged(event).length;
      edge.log.resume();
      await reload();
      if (condition === "blocked" || hasDropped)
        await until(event, () => edge.logged(event).length > before);
    },
  };
}

/** Returns the number of dropped lines that the first edge process has reported in its log. */
function reportedDrops(): number {
  const own = edge
    .logged("log-lines-dropped")
    .filter(({ pid }) => pid === edge.logged("edge-ready")[0]?.["pid"]);
  return own.reduce((sum, { lines }) => sum + Number(lines), 0);
}

function diskFault(condition: DiskCondition, kind: string | null): Fault {
  return {
    name: `a disk that is ${condition}`,
    part: "disk",
    // A stall must outlast the store thread's budget, which is 7 seconds during a transaction.
    lastsMs: kind === "stalled" ? 9_000 : 2_000,
    async begin() {
      const alertsBefore = edge.alerts.length;
      edge.host.setDisk(condition);
      return async () => {
        if (kind === null) return;
        await until(
          "the metric shows the fault",
          async () => (await edge.metric(`patina_disk_fault{kind="${kind}"}`)) === 1,
        );
        const text = new RegExp(`the disk that holds ${edge.disk}\\S* is ${kind}`);
        expect((await get(edge.ports.health, "/readyz")).text).toMatch(text);
        // The admin socket is a file on the same disk.
        if (condition !== "unreachable")
          expect((await callPatina(["status", "--config", edge.config])).stdout).toMatch(text);
        if (edge.silent.has("webhook") || edge.host.isResolverSilent) return;
        await until("the alert arrives", () =>
          edge.alerts.slice(alertsBefore).some((alert) => text.test(alert)),
        );
      };
    },
    async end() {
      edge.host.setDisk("healthy");
      await diskRecovered();
    },
  };
}

function diskRecovered(): Promise<void> {
  return until(
    "the disk has recovered",
    async () => (await edge.metric("patina_disk_fault")) === 0,
  );
}

function silence(name: string, service: MockService, check: () => Promise<void>): Fault {
  return {
    name: `a silent ${name}`,
    part: name,
    async begin() {
      edge.silent.add(service);
      return check;
    },
    end: async () => edge.silent.delete(service),
  };
}

/** Returns a function that waits until a metric exceeds its present value. */
async function increaseOf(series: string): Promise<() => Promise<void>> {
  const before = await edge.metric(series);
  return () => until(`${series} increases`, async () => (await edge.metric(series)) > before);
}

async function reload(): Promise<void> {
  await edge.renew();
  edge.supervisor.child.kill("SIGHUP");
}

function putNamedMachine() {
  const services = [{ name: "web", address: `name-${changes++}.sick.test:${edge.ports.app}` }];
  return edge.put("machines/named", { app: "other", region: "local", state: "started", services });
}

/** Each pair has a fault of the disk or the log, because those affect every thread. */
function drawPairs(count: number): [Fault, Fault][] {
  const prng = createPrng(1);
  const draw = (faults: readonly Fault[]): Fault => prng.pick(faults) as Fault;
  return Array.from({ length: count }, () => {
    const first = draw(FAULTS.filter(({ part }) => part === "disk" || part === "log"));
    return [first, draw(FAULTS.filter(({ part }) => part !== first.part))];
  });
}

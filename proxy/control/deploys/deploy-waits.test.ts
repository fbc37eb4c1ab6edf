/** Runs deploys on a real store while no timer fires, so a deploy that waits for one never finishes. */
import { syncBuiltinESMExports } from "node:module";
import timers from "node:timers/promises";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import { EdgeReports } from "../apps/objects/drain/edge-reports.ts";
import { MachineDrains, type MachineDrainsOptions } from "../apps/objects/drain/machine-drains.ts";
import { PublishingFixture } from "../apps/objects/publishing-fixture.ts";
import { type Deploy, runDeploy } from "./deploy.ts";
import type { AppHandover } from "./handover-route.ts";
import { Handover } from "./handover.ts";
import { STARTING_CHECK } from "./machine-health.ts";
import { awaitSourceChange } from "./source-deploy.ts";

const [OLD, NEW] = [machineAt("old", "192.0.2.1:80"), machineAt("new", "192.0.2.2:80")];
const NEVER_MS = 2 ** 31 - 1;
let host: PublishingFixture;
let deploy: Deploy;
/** The probes and the edge's queries, in order. */
let steps: string[];

beforeEach(async () => {
  host = await PublishingFixture.start();
  steps = [];
  deploy = createDeploy();
  await deploy.backend.put("machines", OLD);
  const start = setTimeout;
  vi.stubGlobal("setTimeout", (callback: () => void) => start(callback, NEVER_MS).unref());
  vi.spyOn(timers, "setTimeout").mockReturnValue(new Promise(() => undefined));
  syncBuiltinESMExports();
});

afterEach(async () => {
  vi.unstubAllGlobals();
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  await host[Symbol.asyncDispose]();
});

test("a deploy to an address probes, confirms, drains and saves without waiting for a timer", async () => {
  const next = [{ machine: NEW, isNew: true, isAdmitted: false }];
  await runDeploy(deploy, { next, old: [OLD], services: ["web"] });
  expect(await host.ids()).toEqual(["new"]);
  expect(steps.filter((step) => step !== "probe")).toEqual([
    "omissions",
    "obstacle",
    "save",
    "count",
    "save",
  ]);
  expect([steps[0], steps.at(-1)]).toEqual(["probe", "probe"]);
});

test("a source's handover continues when the source has written its machine, without waiting for a timer", async () => {
  const publish = async (machine: MachineDocument): Promise<void> => {
    await deploy.backend.put("machines", machine);
    handover.handleWrites();
  };
  let admitted: Promise<void> | undefined;
  const handover: Handover = new Handover({
    ...deploy,
    next: [{ machine: NEW, isNew: true, isAdmitted: false }],
    old: [OLD],
    rules: { ...deploy, patienceMs: Infinity, isUnattended: true, mayRollBack: true },
    onAction: ({ kind }) => {
      if (kind === "admit") admitted = host.ids().then(() => publish(NEW));
    },
  });
  await publish({ ...NEW, checks: [STARTING_CHECK] });
  expect(await handover.finished).toEqual({});
  await admitted;
  expect(await host.ids()).toEqual(["new"]);
});

test("a deploy follows a source's passes without waiting for a timer", async () => {
  const states = ["unpublished", "waiting", "declared"] as const;
  let reads = 0;
  const readHandover = async (): Promise<AppHandover> => {
    const state = states[reads++]!;
    const machines = [{ id: "old", source: "files", unit: "shop.yaml", state }] as const;
    const superseded = Promise.resolve();
    return { pending: state !== "declared", machines, problems: [], warnings: [], superseded };
  };
  vi.spyOn(host.publisher.origins, "get").mockReturnValue({ claim: {} } as never);
  const sources = { readHandover, retryHandover: async () => undefined };
  const result = await awaitSourceChange({ ...deploy, handover: { sources } });
  expect([result.machines, reads]).toEqual([["old"], states.length]);
});

function createDeploy(): Deploy {
  const { publisher } = host;
  const { store } = host.base;
  const record = async <Result>(step: string, result: Result): Promise<Result> => {
    steps.push(step);
    return result;
  };
  const reports = new EdgeReports({
    store,
    versions: publisher.backend.versions,
    countInFlight: () => record("count", { inFlight: 0, streams: 0 }),
    queryEdge: ({ kind }) => record(kind, (kind === "save" || {}) as never),
  });
  const drains = new MachineDrains({
    store,
    direct: { members: () => [], send: () => false, listen: () => () => undefined },
    listUnlistedEdges: () => [["here", store.actorId]],
    report: (poll) => reports.report(poll),
    log: createLogger({ level: "error", write: () => undefined, nowMs: () => 0 }),
  } satisfies MachineDrainsOptions);
  vi.spyOn(publisher.backend, "awaitEdges").mockImplementation((...wait) => drains.wait(...wait));
  const { signal } = new AbortController();
  return {
    publisher,
    backend: publisher.backend,
    probes: { checkPort: () => record("probe", null), tryCheck: () => record("probe", null) },
    handover: {} as Deploy["handover"],
    app: "shop",
    region: "ams",
    isRestricted: false,
    grant: null,
    startMs: 600_000,
    drainMs: 600_000,
    stopping: signal,
    interruption: signal,
    send: () => undefined,
  };
}

function machineAt(id: string, address: string): MachineDocument {
  const services = [{ name: "web", address, protocol: "http", softLimit: 20, hardLimit: 25 }];
  return { id, appId: "shop", region: "ams", state: "started", services, checks: [] };
}

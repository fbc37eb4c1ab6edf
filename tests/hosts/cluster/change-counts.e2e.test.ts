/**
 * Guards the cost of a change by counting work, which does not depend on the host's load as time does.
 * A real store thread, state machine and driver run under a fake clock. If a count rises for a good
 * reason, raise its limit and compare the CPU time with `npm run bench -- change-cost`.
 */
import { MessagePort } from "node:worker_threads";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createLogger } from "#base/logger.ts";
import { createPrng } from "#base/prng.ts";
import { ApiFixture } from "#replica/api/api-fixture.ts";
import { BRAKE_DEFAULTS } from "#replica/core/brake/brake.ts";
import { BROADCAST_DEFAULTS } from "#replica/core/broadcast/types.ts";
import { Hlc, unixMsToNtp64 } from "#replica/core/hlc.ts";
import { ReplicaCore } from "#replica/core/replica-core.ts";
import { lanPreset } from "#replica/core/swim/config.ts";
import { SYNC_CLIENT_LAN, SYNC_SERVER_DEFAULTS } from "#replica/core/sync/config.ts";
import { packKey } from "#replica/core/wire/packed-key.ts";
import { encodeBroadcast } from "#replica/core/wire/uni-payload.ts";
import { Zstd } from "#replica/driver/compression/zstd.ts";
import { ReplicaDriver } from "#replica/driver/replica-driver.ts";
import { actor } from "#replica/store/store-fixture.ts";
import type { StoreCounters } from "#replica/store/thread/counting-store-fixture.ts";
import type { MachineDocument } from "#replica/store/write/objects.ts";
import type { ColumnChange } from "#replica/types.ts";
import { untilTrue } from "../../support/request-fixture.ts";

/** The limits for 100 changes, each of which gives one machine a new address. */
const LIMITS = {
  // The fsync before each response takes two of the messages and one statement. Reading the app's versions takes another.
  isolatedPut: { messages: 520, commits: 100, statements: 1720 },
  steadyPut: { messages: 65, commits: 20, statements: 1580 },
  isolatedGossip: { messages: 320, commits: 100, statements: 1220 },
  steadyGossip: { messages: 65, commits: 20, statements: 570 },
};
const CHANGES = 100;
/** Enough changes to create the machines, and for a steady stream to be recognized. */
const WARM_UP = 50;
const MACHINES = 20;

const log = createLogger({ level: "error", nowMs: () => 0, write: (line) => expect.fail(line) });
const counters: StoreCounters = { messages: counter(), commits: counter(), statements: counter() };
let api: ApiFixture;
/** The address of each machine, according to the change stream. */
let streamed: Map<unknown, unknown>;
let streaming: Promise<void>;

beforeEach(async () => {
  const entry = new URL("../../../replica/store/thread/counting-store-fixture.ts", import.meta.url);
  api = await ApiFixture.start({ storeThread: { entry, workerData: { counters } } });
  streamed = new Map();
  const caughtUp = Promise.withResolvers<void>();
  streaming = (async () => {
    for await (const event of api.store.changes({ from: null, tables: ["services"] })) {
      if (event.kind === "caughtUp") caughtUp.resolve();
      if (event.kind !== "rows") continue;
      for (const { key, row } of event.rows) streamed.set(key[0], row?.["address"]);
    }
  })();
  await caughtUp.promise;
});

afterEach(async () => {
  vi.useRealTimers();
  vi.restoreAllMocks();
  await Promise.all([
    expect(streaming).rejects.toMatchObject({ code: "STORE_CLOSED" }),
    api.stop(),
  ]);
});

test("an isolated PUT stays within its limits of messages, commits and SQL statements", async () => {
  const counts = await count(async (at) => {
    const { id, appId: app, region, state, services } = machineOf(at);
    const body = {
      app,
      region,
      state,
      services: [{ name: "web", address: services[0]!.address, protocol: "http" }],
    };
    const response = await api.json("PUT", `/v1/machines/${id}`, body);
    expect(response.status).toBe(200);
    await untilStreamed(at);
  });
  expectWithin(counts, LIMITS.isolatedPut);
});

test("100 PUTs per second stay within their limits of messages, commits and SQL statements", async () => {
  const put = await startSteadyPuts(0);
  expectWithin(await count(put), LIMITS.steadyPut);
});

test("during a steady stream, an urgent PUT is committed without waiting, and so are earlier PUTs", async () => {
  await startSteadyPuts(WARM_UP);
  const sql = "INSERT INTO services (machine_id, name, node_id) VALUES (?, 'extra', 'here')";
  await api.store.transact([{ sql, params: [machineOf(3).id] }], 1n);
  const urgentChanges: Partial<MachineDocument>[] = [
    { state: "stopped" },
    { services: [] },
    { checks: [{ service: "web", name: "up", status: "critical" }] },
    // This document removes the service that SQL has added.
    {},
  ];
  for (const [at, change] of urgentChanges.entries()) {
    const waiting = api.backend.put("machines", machineOf(10 + at));
    expect(vi.getTimerCount()).toBe(1);
    // The fake clock does not advance, so a write that waited would never finish.
    const urgent = await api.backend.put("machines", { ...machineOf(at), ...change });
    expect(urgent.version).toBe(Number((await waiting).version) + 1);
  }
});

test("a PUT that undoes another host's change to its machine is committed without waiting", async () => {
  await startSteadyPuts(WARM_UP);
  const row = { table: "services", pk: packKey([machineOf(0).id, "extra"]), cl: 1, colVersion: 1 };
  const changes = [{ ...row, cid: "node_id", val: "here", seq: 0 }];
  const version = { actorId: actor(2), version: 1, ts: 1n, lastSeq: 0 };
  await api.store.apply([{ kind: "full", ...version, changes, seqs: { start: 0, end: 0 } }]);
  const writing = api.backend.put("machines", machineOf(0));
  expect(vi.getTimerCount()).toBe(0);
  expect((await writing).version).toBeGreaterThan(0);
});

test("a PUT that undoes an unfinished SQL write to its machine is committed without waiting", async () => {
  await startSteadyPuts(WARM_UP);
  const sql = "INSERT INTO services (machine_id, name, node_id) VALUES (?, 'extra', 'here')";
  const inserting = api.store.transact([{ sql, params: [machineOf(0).id] }], 1n);
  const writing = api.backend.put("machines", machineOf(0));
  expect(vi.getTimerCount()).toBe(0);
  expect((await writing).version).toBe(Number((await inserting).commit?.version) + 1);
});

test.each([
  ["an isolated change", 200, LIMITS.isolatedGossip],
  ["100 changes per second", 10, LIMITS.steadyGossip],
])("receiving %s by gossip stays within the limits", async (_, gapMs, limits) => {
  useFakeClock();
  // The first change of a window completes a batch. With this offset, so does the last counted change.
  vi.advanceTimersByTime(gapMs);
  const { core, driver } = startDriver();
  const settle = (): Promise<void> =>
    untilTrue(() => core.inboxStats.inFlight === 0, { pauseMs: 1 });
  const counts = await count(async (at) => {
    driver.transportEvents.uniFrames([frameOf(at)], "127.0.0.1:4002");
    await settle();
    vi.advanceTimersByTime(gapMs);
    await settle();
  });
  driver.stop({ leave: false });
  expectWithin(counts, limits);
});

type Counts = Record<keyof StoreCounters, number>;

/** Makes the changes, and returns the work of those after the warm-up. */
async function count(change: (at: number) => Promise<void>): Promise<Counts> {
  for (let at = 0; at < WARM_UP; at++) await change(at);
  await untilStreamed(WARM_UP - 1);
  for (const one of Object.values(counters)) Atomics.store(one, 0, 0);
  const sent = vi.spyOn(MessagePort.prototype, "postMessage");
  for (let at = WARM_UP; at < WARM_UP + CHANGES; at++) await change(at);
  await untilStreamed(WARM_UP + CHANGES - 1);
  // Vitest's own messages are not arrays of calls or amounts of flow control credit.
  const toStore = sent.mock.calls.filter(
    ([message]) => Array.isArray(message) || typeof message === "number",
  );
  return {
    messages: Atomics.load(counters.messages, 0) + toStore.length,
    commits: Atomics.load(counters.commits, 0),
    statements: Atomics.load(counters.statements, 0),
  };
}

function expectWithin(counts: Counts, limits: Counts): void {
  for (const name of ["messages", "commits", "statements"] as const) {
    expect.soft(counts[name], name).toBeLessThanOrEqual(limits[name]);
    expect
      .soft(counts[name], `${name}, whose limit should be lowered`)
      .toBeGreaterThan(limits[name] * 0.8);
  }
}

/** Sends `count` PUTs 10 ms apart, and returns the function that sends one. */
async function startSteadyPuts(count: number): Promise<(at: number) => Promise<void>> {
  useFakeClock();
  api.store.batchMachineWrites(BROADCAST_DEFAULTS.urgentColumns, log);
  const pending: Promise<unknown>[] = [];
  const put = async (at: number): Promise<void> => {
    pending.push(api.backend.put("machines", machineOf(at)));
    vi.advanceTimersByTime(10);
    // A timer is the end of a batch window, which later PUTs must reach.
    if (vi.getTimerCount() > 0) return;
    await Promise.all(pending.splice(0));
    // The shapes of the machines are read during the warm-up, and reads are served in order.
    if (at < WARM_UP - 1) await api.store.loadMembers();
  };
  for (let at = 0; at < count; at++) await put(at);
  return put;
}

function useFakeClock(): void {
  vi.useFakeTimers({
    now: 1_750_000_000_000,
    toFake: ["setTimeout", "clearTimeout", "Date", "performance"],
  });
}

function machineOf(at: number): MachineDocument {
  const service = { name: "web", address: `10.0.0.1:${1_000 + at}`, protocol: "http" };
  const services = [{ ...service, softLimit: 0, hardLimit: 0 }];
  return {
    id: `m-${at % MACHINES}`,
    appId: "shop",
    region: "ams",
    state: "started",
    services,
    checks: [],
  };
}

/** Returns the broadcast that another host sends after it has written `machineOf(at)`. */
function frameOf(at: number): Uint8Array {
  const { id, services } = machineOf(at);
  const row = { table: "services", pk: packKey([id, "web"]), cl: 1 };
  const colVersion = 1 + Math.floor(at / MACHINES);
  const changes: ColumnChange[] = [
    { ...row, cid: "address", val: services[0]!.address, colVersion, seq: 0 },
    { ...row, cid: "updated_at", val: BigInt(at), colVersion, seq: 1 },
  ];
  const version = { actorId: actor(2), version: at + 1, ts: unixMsToNtp64(Date.now()) };
  return encodeBroadcast(
    { kind: "full", ...version, changes, seqs: { start: 0, end: 1 }, lastSeq: 1 },
    0,
  );
}

function startDriver(): { core: ReplicaCore; driver: ReplicaDriver } {
  const { store } = api;
  const { actorId } = store;
  const core = new ReplicaCore({
    self: { id: actorId, addr: "127.0.0.1:4001", ts: 16n, clusterId: 0, memberId: null },
    swim: lanPreset,
    broadcast: { ...BROADCAST_DEFAULTS, actorId, clusterId: 0 },
    brake: BRAKE_DEFAULTS,
    syncClient: SYNC_CLIENT_LAN,
    syncServer: SYNC_SERVER_DEFAULTS,
    bookkeeping: store.bookkeeping,
    batchesChanges: true,
    prng: createPrng(1),
    hlc: new Hlc(),
    wallNtp64: () => unixMsToNtp64(Date.now()),
  });
  const zstd = new Zstd({ isEnabled: false, level: 3, folder: null, file: null });
  const ignore = (): void => undefined;
  const driver = new ReplicaDriver({
    core,
    store,
    log,
    applyLimitMs: 60_000,
    zstd,
    onSwimEvent: ignore,
    onRtt: ignore,
    onComplete: ignore,
    onSettled: ignore,
    onCommitLag: ignore,
    onIsolation: ignore,
    onStoreFailure: ignore,
    urgentColumns: BROADCAST_DEFAULTS.urgentColumns,
  });
  return { core, driver };
}

function untilStreamed(at: number): Promise<void> {
  const { id, services } = machineOf(at);
  return untilTrue(() => streamed.get(id) === services[0]!.address, { pauseMs: 1 });
}

function counter(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
}

import { mkdtempDisposableSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { assert, expect, test } from "vitest";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { createPrng } from "#base/prng.ts";
import { storeError } from "#replica/store/errors.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ChangeStreamEvent, RowChange, Watermark } from "#replica/types.ts";
import { NO_QUARANTINE } from "#routing/quarantine/quarantine.ts";
import { allocateSharedTable } from "#routing/table/shared-table.ts";
import { untilTrue } from "#tests/support/request-fixture.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import { allocateLoops } from "#watchdog/core/shared-layout.ts";
import { configFile } from "../config/config.ts";
import { PROXY_METRICS } from "../data-plane/metrics.ts";
import { RouteBuilder } from "./route-builder.ts";
import { rebuildMarkerOf } from "./stream/rebuild-hold.ts";

test("a machine that fails and recovers while the edge switches databases receives requests again", async () => {
  const { builder, machines } = createBuilder();
  const before = new FakeStore();
  const following = builder.follow(before.client);
  before.push(...FIRST_ROWS);
  await settled();
  expect(machines()).toEqual(["m1"]);
  await builder.whileFrozen(async () => {
    before.push(rows(2, check("critical")));
    await settled();
    expect(machines()).toEqual([]);
    await builder.pause();
  });
  await following;
  const after = new FakeStore();
  const followingAfter = builder.follow(after.client);
  await settled();
  after.push(rows(3, check("passing")));
  await settled();
  expect(machines()).toEqual(["m1"]);
  await builder.stop();
  await followingAfter;
});

test("a forced switch to a rebuilt database removes old rows in steps, and then applies later changes", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "patina-builder-"));
  const marker = rebuildMarkerOf(join(directory.path, "replica.db"));
  const { builder } = createBuilder({ directory: directory.path });
  const store = new FakeStore();
  const following = builder.follow(store.client);
  const hostnames = Array.from({ length: 10_000 }, (_, at) =>
    change("hostnames", [`${at}.test`], { app_id: "a" }),
  );
  store.push(...FIRST_ROWS, rows(2, ...hostnames));
  await settled();
  writeFileSync(marker, "");
  store.push({ kind: "reset", reason: "test" }, { kind: "caughtUp", watermark: watermark(3) });
  await settled();
  rmSync(marker);
  await untilTrue(() => builder.table.hostnameCount < hostnames.length, { pauseMs: 0 });
  expect(builder.table.hostnameCount).toBeGreaterThan(0);
  store.push(rows(4, ...hostnames.slice(0, 5)));
  await settled(30);
  expect([builder.table.hostnameCount, builder.feed.watermark()]).toEqual([5, watermark(4)]);
  await builder.stop();
  await following;
});

test("omissions (changes missing from the routing table) returns null until the table has caught up, including after a quarantine ends", async () => {
  const { builder } = createBuilder();
  const store = new FakeStore();
  const stats = async () => ({ dbVersion: 1 });
  const following = builder.follow(Object.assign(store.client, { databaseId: "d", stats }));
  const { signal } = new AbortController();
  expect(await builder.omissions(AbortSignal.timeout(1))).toBeNull();
  const asked = builder.omissions(signal);
  store.push(...FIRST_ROWS);
  expect(await asked).toEqual({ versions: [], origins: [], isFull: false });
  builder.setQuarantine(NO_QUARANTINE, true);
  expect(await builder.omissions(signal)).toBeNull();
  await settled();
  store.push(...FIRST_ROWS);
  await settled();
  expect(await builder.omissions(signal)).not.toBeNull();
  await builder.stop();
  await following;
});

test("events that one database sent while routing table updates were paused are applied before the next database's events", async () => {
  const { builder, machines } = createBuilder();
  const before = new FakeStore();
  const following = builder.follow(before.client);
  before.push(...FIRST_ROWS);
  await settled();
  const after = new FakeStore();
  const next = await builder.whileFrozen(async () => {
    for (let version = 2; version < 20; version += 1) before.push(rows(version, check("critical")));
    before.close();
    await settled();
    const ended = builder.follow(after.client);
    after.push(rows(20, check("passing")));
    await settled();
    return { ended };
  });
  await following.catch(() => undefined);
  await settled();
  expect(machines()).toEqual(["m1"]);
  expect(after.from).toMatchObject({ dbVersion: 19 });
  await builder.stop();
  await next.ended;
});

test("routing table updates are paused only between batches, even when a batch is applied row by row", async () => {
  const { builder, machines } = createBuilder({ cautiousUntil: 100 });
  const store = new FakeStore();
  const following = builder.follow(store.client);
  store.push(...FIRST_ROWS.slice(0, 1));
  await settled();
  store.push(...FIRST_ROWS.slice(1));
  await new Promise((resolve) => setImmediate(resolve));
  expect(machines()).toEqual([]);
  await builder.whileFrozen(async () => {
    expect(machines()).toEqual(["m1"]);
    store.push(rows(2, check("critical")));
    await settled();
    expect(machines()).toEqual([]);
  });
  await builder.stop();
  await following;
});

test("after random pauses, reloads of all rows and database switches, the routing table matches each cluster's latest database", async () => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const prng = createPrng(seed);
    const names = ["region", "global"].slice(0, 1 + (seed % 2));
    const cautiousUntil = prng.pick([null, 20]) ?? null;
    const { builder, machines } = createBuilder({ cautiousUntil, sources: names });
    const followings: Promise<void>[] = [];
    const sources = names.map((source) => {
      const ids = MACHINES.map((id) => `${source}-${id}`);
      return { source, ids, checks: new Checks(ids), store: new FakeStore() };
    });
    const follow = (one: (typeof sources)[number]): void => {
      one.store = new FakeStore(one.checks);
      followings.push(builder.follow(one.store.client, one));
    };
    for (const one of sources) follow(one);
    let holding = Promise.resolve();
    const steps = {
      change: () => {
        const { ids, store, checks } = prng.pick(sources) ?? assert.fail();
        store.push(checks.set(prng.pick(ids) ?? "", prng.pick(["passing", "critical"]) ?? ""));
      },
      hold: () => {
        holding = holding.then(() => builder.whileFrozen(() => settled(prng.below(4))));
      },
      refeed: () => builder.setQuarantine(NO_QUARANTINE, true),
      otherStores: () => {
        if (prng.below(2) === 0) for (const one of sources) void builder.pause(one);
        else for (const { store } of sources) store.close();
        for (const one of sources) follow(one);
      },
      otherStore: () => {
        const one = prng.pick(sources) ?? assert.fail();
        one.store.close();
        follow(one);
      },
    };
    for (let step = 0; step < 40; step += 1) {
      const name = prng.pick([
        "change",
        "change",
        "change",
        "change",
        "hold",
        "refeed",
        "otherStores",
        "otherStore",
      ] as const);
      steps[name ?? "change"]();
      await settled(prng.below(3));
    }
    await holding;
    await settled(100);
    const passing = sources.flatMap(({ checks }) => checks.passing);
    expect(machines().toSorted(), `seed ${seed}`).toEqual(passing.toSorted());
    await builder.stop();
    await Promise.allSettled(followings);
  }
});

const SEEDS = 50;
const MACHINES = ["m1", "m2", "m3"];
const RESET: ChangeStreamEvent = { kind: "reset", reason: "a new reader" };
const HOSTNAME = change("hostnames", ["a.test"], { hostname: "a.test", app_id: "a" });
const FIRST_ROWS = [
  RESET,
  rows(1, HOSTNAME, ...machine("m1"), check("passing")),
  { kind: "caughtUp", watermark: watermark(1) } as const,
];

/** A store whose change stream emits the events that the test pushes. */
class FakeStore {
  /** The position from which the last stream was requested. */
  from: Watermark | null = null;
  readonly #checks: Checks | null;
  /** Events pushed before a stream was opened. */
  readonly #unsent: ChangeStreamEvent[] = [];
  #stream: FakeStream | null = null;
  #isClosed = false;

  /** If `checks` is given, each stream starts with the check changes that its reader has missed. */
  constructor(checks: Checks | null = null) {
    this.#checks = checks;
  }

  get client(): StoreClient {
    const changes: StoreClient["changes"] = ({ from }) => {
      this.from = from;
      this.#stream = new FakeStream();
      this.#stream.push(...(this.#checks?.since(from) ?? []), ...this.#unsent.splice(0));
      if (this.#isClosed) this.#stream.close();
      return this.#stream;
    };
    return { changes } as StoreClient;
  }

  push(...events: readonly ChangeStreamEvent[]): void {
    if (this.#stream !== null) this.#stream.push(...events);
    else if (this.#checks === null) this.#unsent.push(...events);
  }

  close(): void {
    this.#isClosed = true;
    this.#stream?.close();
  }
}

class FakeStream implements AsyncIterableIterator<ChangeStreamEvent> {
  readonly #events: ChangeStreamEvent[] = [];
  #end: "open" | "left" | "closed" = "open";
  #wake = (): void => undefined;

  [Symbol.asyncIterator](): this {
    return this;
  }

  push(...events: readonly ChangeStreamEvent[]): void {
    if (this.#end === "open") this.#events.push(...events);
    this.#wake();
  }

  close(): void {
    if (this.#end === "open") this.#end = "closed";
    this.#wake();
  }

  async next(): Promise<IteratorResult<ChangeStreamEvent>> {
    for (;;) {
      if (this.#end === "left") return { done: true, value: undefined };
      const value = this.#events.shift();
      if (value !== undefined) return { done: false, value };
      if (this.#end === "closed") throw storeError("STORE_CLOSED", "the store has closed");
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }

  return(): Promise<IteratorResult<ChangeStreamEvent>> {
    this.#end = "left";
    this.#wake();
    return Promise.resolve({ done: true, value: undefined });
  }
}

/** Health checks of three machines. Their state is shared by successive stores. */
class Checks {
  #version = 1;
  readonly #byMachine: Map<string, { readonly status: string; readonly version: number }>;

  constructor(ids: readonly string[]) {
    this.#byMachine = new Map(ids.map((id) => [id, { status: "passing", version: 1 }]));
  }

  get passing(): readonly string[] {
    return [...this.#byMachine].flatMap(([id, { status }]) => (status === "passing" ? id : []));
  }

  /** Sets the status of a check and returns the corresponding change event. */
  set(id: string, status: string): ChangeStreamEvent {
    this.#version += 1;
    this.#byMachine.set(id, { status, version: this.#version });
    return rows(this.#version, check(status, id));
  }

  since(from: Watermark | null): readonly ChangeStreamEvent[] {
    const changed = [...this.#byMachine].filter(([, one]) => one.version > (from?.dbVersion ?? 0));
    const checks = changed.map(([id, { status }]) => check(status, id));
    const others = from === null ? [HOSTNAME, ...changed.flatMap(([id]) => machine(id))] : [];
    return [
      ...(from === null ? [RESET] : []),
      rows(this.#version, ...others, ...checks),
      { kind: "caughtUp", watermark: watermark(this.#version) },
    ];
  }
}

function createBuilder({
  cautiousUntil = null as number | null,
  sources = ["replica"] as readonly string[],
  directory = "/nonexistent",
} = {}) {
  const pem = "unused.pem";
  const clientTls = { cert_file: pem, key_file: pem };
  const builder = new RouteBuilder({
    config: configFile.parse({
      db: { path: "/nonexistent/patina.db" },
      gossip: {
        addr: "127.0.0.1:0",
        tls: { cert_file: pem, key_file: pem, ca_file: pem, client: clientTls },
      },
      proxy: { http: "127.0.0.1:0" },
      replica: { node: "n", region: "r" },
    }),
    metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
    beat: LoopBeat.attach(
      { buffer: allocateLoops(1), loop: 0 },
      { threadId: 0, nativeThreadId: 0 },
    ),
    log: createLogger({ level: "error", nowMs: () => 0, write: () => undefined }),
    table: allocateSharedTable({
      bytesMax: 2 ** 22,
      servicesMax: 100,
      hostsMax: 100,
      readers: 1,
      salt: [1, 2],
    }),
    quarantine: { ...NO_QUARANTINE, cautiousUntil },
    events: { superseded: () => undefined, cautionEnded: () => undefined },
    sources: sources.map((name) => ({ name, databasePath: `${directory}/${name}.db` })),
  });
  /** Returns the IDs of the machines that can receive requests. */
  const machines = (): string[] =>
    builder.table.reader
      .candidates("a.test", 0)
      .flatMap(({ candidate, avoidedFor }) => (avoidedFor === "" ? candidate.machineId : []));
  return { builder, machines };
}

function machine(id: string): readonly RowChange[] {
  const row = { id, app_id: "a", node_id: "n", region: "r", state: "started" };
  const limits = { soft_limit: 0, hard_limit: 0 };
  const service = { machine_id: id, name: "web", protocol: "http", address: "127.0.0.1:80" };
  return [
    change("machines", [id], row),
    change("services", [id, "web"], { ...service, ...limits }),
  ];
}

function check(status: string, id = "m1"): RowChange {
  const row = { machine_id: id, service: "web", name: "tcp", status };
  return change("checks", [id, "web", "tcp"], row);
}

function change(table: string, key: readonly string[], row: RowChange["row"]): RowChange {
  return { table, key, row, actorId: "w", version: 1 };
}

function rows(dbVersion: number, ...changes: readonly RowChange[]): ChangeStreamEvent {
  return { kind: "rows", rows: changes, watermark: watermark(dbVersion) };
}

function watermark(dbVersion: number): Watermark {
  return { databaseId: "d", dbVersion };
}

/** Waits for enough event-loop iterations to let pending work finish. */
async function settled(turns = 10): Promise<void> {
  for (let turn = 0; turn < turns; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

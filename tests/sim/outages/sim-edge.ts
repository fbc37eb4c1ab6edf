/**
 * The routing side of a simulated edge: the production route builder, routing table, router, stall
 * detector, restart policy and quarantine.
 *
 * Only the threads are modelled. The table thread is an object that is discarded and created again,
 * and it hangs by throwing an injected exception, after which it stops signalling liveness. The
 * watchdog reads its shared memory as usual, but passes the stall report on without a file.
 */
import { EventEmitter, on } from "node:events";
import { assert, errorText } from "#base/errors.ts";
import { createLogger } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import { configFile, type PatinaConfig } from "#proxy/config/config.ts";
import { PROXY_METRICS } from "#proxy/data-plane/metrics.ts";
import { TABLE_RESTART_POLICY } from "#proxy/process/table/table-replacement.ts";
import { RouteBuilder } from "#proxy/table-builder/route-builder.ts";
import { decodeBreadcrumb } from "#proxy/threads/breadcrumbs.ts";
import { RestartState } from "#proxy/threads/core/restart-state.ts";
import { TableRouter } from "#proxy/upstream/table-router.ts";
import type { Store } from "#replica/store/store.ts";
import type { StoreClient } from "#replica/store/thread/store-client.ts";
import type { ChangeStreamEvent } from "#replica/types.ts";
import { NO_STEERING } from "#routing/pick/steering.ts";
import { readSuspect } from "#routing/quarantine/quarantine-state.ts";
import { NO_QUARANTINE, Quarantine } from "#routing/quarantine/quarantine.ts";
import {
  allocateSharedTable,
  attachReader,
  forgetReader,
  NextTable,
  planOfNextBuilder,
  planOfReader,
} from "#routing/table/shared-table.ts";
import { LoopBeat } from "#watchdog/core/loop-beat.ts";
import {
  allocateLoops,
  currentBreadcrumb,
  loopRegion,
  readLoop,
} from "#watchdog/core/shared-layout.ts";
import { STALL_BUDGETS, StallDetector } from "#watchdog/core/stall-detector.ts";
import type { SqliteHost } from "./sqlite-host.ts";

export interface SimEdgeOptions {
  /** The table thread hangs on machines in this region. */
  readonly stallingRegion?: string;
  /** If false, a stall is not blamed on a change. */
  readonly hasQuarantine?: boolean;
  /** If false, the routing table is not notified of hosts that go down. */
  readonly hasFailureDetection?: boolean;
}

export class SimEdge {
  readonly host: SqliteHost;
  readonly config: PatinaConfig;
  readonly quarantine: Quarantine;
  /** Number of times that the table thread has hung. `restarts` counts its replacements. */
  stalls = 0;
  restarts = 0;
  readonly #options: SimEdgeOptions;
  readonly #loops = allocateLoops(1);
  readonly #region = loopRegion(this.#loops, 0);
  readonly #detector: StallDetector;
  readonly #restart = new RestartState(TABLE_RESTART_POLICY);
  readonly #router: TableRouter;
  #plan = allocateSharedTable(TABLE_SIZE);
  #thread: TableThread;

  constructor(host: SqliteHost, options: SimEdgeOptions) {
    const { queue, prng } = host.options.driver;
    const config = configOf(host, options);
    this.host = host;
    this.#options = options;
    this.config = config;
    this.quarantine = new Quarantine(NO_QUARANTINE, { holdMs: config.watchdog.quarantine_ms });
    this.#detector = new StallDetector({
      loops: [{ action: "report", budgets: STALL_BUDGETS }],
      nextJitterMs: () => prng.next() * config.watchdog.jitter_ms,
    });
    this.#restart.supervise();
    this.#thread = this.#startThread();
    this.#router = new TableRouter({
      table: attachReader(planOfReader(this.#plan, 1)),
      nowMs: () => queue.nowMs,
      onHostMoved: (nodeId) => this.#thread.builder.handleUpdate({ kind: "hostMoved", nodeId }),
    });
    host.observer.onSwimEvent = (event) => {
      if (event.kind !== "memberUp" && event.kind !== "memberDown") return;
      if (options.hasFailureDetection === false) return;
      const isDown = event.kind === "memberDown";
      this.#thread.builder.handleUpdate({ kind: "host", actorId: event.actor.id, isDown });
    };
  }

  /** Returns the machine to which a request for the app would be sent, or null if there is none. */
  route(appId: string): string | null {
    const host = `${appId}.test`;
    const request = { host, route: host, method: "GET", target: "/", steering: NO_STEERING };
    const pick = this.#router.pick({ ...request, isLocal: false, attempt: 0, excluded: [] });
    return pick.kind === "upstream" ? pick.upstream.machineId : null;
  }

  /** Does the periodic work of the store thread, the table thread and the watchdog. */
  step(nowMs: number): void {
    const { publisher } = this.host.store;
    while (publisher.hasWork()) publisher.step();
    const { beat, error } = this.#thread;
    if (error === null) beat.beat();
    else if (!errorText(error).includes("injected fault")) throw error;
    if (nowMs < this.#detector.deadlineMs()) return;
    const reading = { ...readLoop(this.#region), signs: null, thread: null };
    this.#detector.handle({ kind: "poll", wallMs: nowMs, loops: [reading] }, nowMs);
    for (const output of this.#detector.drain()) {
      if (output.kind === "report") this.#replaceThread(nowMs);
      if (output.kind !== "accuse") continue;
      this.#blame(nowMs);
      const { beats } = reading;
      this.#detector.handle({ kind: "captured", loop: 0, isLivelock: false, beats }, nowMs);
    }
  }

  async stop(): Promise<void> {
    await this.#thread.builder.stop();
  }

  #blame(nowMs: number): void {
    const breadcrumb = currentBreadcrumb(this.#region);
    if (breadcrumb === null || this.#options.hasQuarantine === false) return;
    const suspect = readSuspect(decodeBreadcrumb(breadcrumb));
    this.quarantine.blame({ stallId: `${this.stalls}`, stalledMs: nowMs, suspect });
  }

  #replaceThread(nowMs: number): void {
    const decision = this.#restart.fail("table", nowMs);
    assert(decision.kind === "restart", "the table thread is always restarted");
    void this.#thread.builder.stop();
    this.host.options.driver.queue.after(decision.waitMs + THREAD_START_MS, () => {
      forgetReader(this.#plan);
      this.#plan = planOfNextBuilder(this.#plan);
      assert(new NextTable(this.#plan).clear(), "no pick is in progress");
      this.#thread = this.#startThread();
      this.#restart.restarted();
      this.restarts += 1;
    });
  }

  #startThread(): TableThread {
    const { quarantine } = this;
    const beat = LoopBeat.attach({ buffer: this.#loops, loop: 0 }, NO_THREAD);
    const builder = new RouteBuilder({
      config: this.config,
      metrics: MetricSlots.allocate(PROXY_METRICS, 1).writer(0),
      beat,
      log: createLogger({ level: "error", nowMs: () => 0, write: () => {} }),
      table: this.#plan,
      quarantine: quarantine.state,
      events: {
        superseded: (ids) => {
          for (const id of ids) quarantine.superseded(id);
        },
        cautionEnded: () => quarantine.cautionEnded(),
      },
    });
    const thread: TableThread = { builder, beat, error: null };
    builder.follow(clientOf(this.host.store)).catch((error: unknown) => {
      thread.error = error;
      this.stalls += 1;
    });
    return thread;
  }
}

interface TableThread {
  readonly builder: RouteBuilder;
  readonly beat: LoopBeat;
  /** The exception that ended the change stream, or null while the thread is running. */
  error: unknown;
}

function configOf({ name, region, options }: SqliteHost, edge: SimEdgeOptions): PatinaConfig {
  const { latitude, longitude } = region;
  const value = edge.stallingRegion;
  const fault = {
    enabled: true,
    stall_row: { table: "machines", column: "region", value, at: "throw" },
  };
  return configFile.parse({
    db: { path: options.store.path },
    gossip: { addr: "127.0.0.1:0", plaintext: true },
    proxy: { http: "127.0.0.1:0" },
    replica: { node: name, region: region.name, latitude, longitude },
    ...(value !== undefined && { fault, watchdog: { allow_fault_injection: true } }),
  });
}

/** Returns the part of a store client that a route builder needs to follow the change stream. */
function clientOf(store: Store): StoreClient {
  const changes: StoreClient["changes"] = ({ from, tables = null }) => {
    const emitter = new EventEmitter();
    const events = on(emitter, "event") as AsyncIterableIterator<[ChangeStreamEvent]>;
    const start = { from, tables, credit: Number.MAX_SAFE_INTEGER };
    const reader = store.publisher.streams.add(start, (event) => emitter.emit("event", event));
    const stream: AsyncIterableIterator<ChangeStreamEvent> = {
      [Symbol.asyncIterator]: () => stream,
      next: async () => {
        const next = await events.next();
        return next.done === true ? next : { done: false, value: next.value[0] };
      },
      return: async () => {
        reader.end();
        await events.return?.();
        return { done: true, value: undefined };
      },
    };
    return stream;
  };
  return { changes } as StoreClient;
}

const NO_THREAD = { threadId: 0, nativeThreadId: 0 };
/** Assumed time that a thread takes to start. */
const THREAD_START_MS = 200;
const TABLE_SIZE = {
  bytesMax: 2 ** 23,
  servicesMax: 4_096,
  hostsMax: 1_024,
  readers: 2,
  salt: [1, 2],
} as const;

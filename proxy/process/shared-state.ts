/**
 * Allocates the memory that the threads of a process share, and creates each thread's view of it.
 */
import { randomBytes, randomInt } from "node:crypto";
import { join } from "node:path";
import { PatinaError } from "#base/errors.ts";
import type { LogLevelCell } from "#base/logger.ts";
import { MetricSlots } from "#base/shared-memory/metric-slots.ts";
import type { Salt } from "#base/bytes/salted-hash.ts";
import { SharedCounts } from "#base/shared-memory/shared-counts.ts";
import { REPLICA_METRICS } from "#replica/metrics.ts";
import { RateTable } from "#routing/rates/rate-table.ts";
import { ConnectionSlots } from "../upstream/core/connection-slots.ts";
import {
  allocateSharedTable,
  forgetReader,
  planOfNextBuilder,
  planOfReader,
  type SharedTablePlan,
} from "#routing/table/shared-table.ts";
import { allocateUsage, type UsagePlan } from "../usage/usage-layout.ts";
import { hasRoutingTable } from "../config/host-role.ts";
import { SERVICE_METRICS } from "../control/services.ts";
import { DatabaseChange } from "./replicas/database-change.ts";
import type { EffectiveConfig } from "./effective-config.ts";
import { allocateGlobalMetrics } from "./replicas/global-metrics.ts";
import { ApiSockets, type InheritedFds } from "./inherited-fds.ts";
import { ProcessLimits } from "../exchange/core/process-limits.ts";
import { PROXY_METRICS } from "../data-plane/metrics.ts";
import type { ReplicaThreadsOptions } from "./replicas/replica-threads.ts";
import { RequestOutputs } from "./request-outputs.ts";
import type { FailureCause } from "../threads/supervised-thread.ts";
import type { DataPlaneThreadData, ThreadData } from "./threads/messages.ts";
import { FIRST_DATA_PLANE, loopNames } from "./watched-loops.ts";

/** The shared state that an HTTP proxy thread receives. */
type SharedParts = Pick<
  DataPlaneThreadData,
  "table" | "load" | "limits" | "rates" | "ticketKeys" | "outputs"
>;

interface SharedStateOptions {
  readonly effective: EffectiveConfig;
  readonly fds: InheritedFds;
  readonly logLevel: LogLevelCell;
}

/** Owns the shared memory. Each process has one instance, on the main thread. */
export class SharedState {
  readonly metrics: MetricSlots;
  /** Null unless this is an edge with `[global]`. */
  readonly globalMetrics: MetricSlots | null;
  readonly apiSockets: ApiSockets;
  /** Undefined in an agent, and if `usage.enabled` is false. */
  readonly usage: UsagePlan | undefined;
  readonly outputs: RequestOutputs;
  readonly #database: DatabaseChange;
  readonly #effective: EffectiveConfig;
  readonly #logLevel: LogLevelCell;
  readonly #threadNames: readonly string[];
  readonly #salt: Salt = [randomInt(2 ** 32), randomInt(2 ** 32)];
  readonly #table: SharedTablePlan;
  #builder: SharedTablePlan;
  readonly #load = ConnectionSlots.allocate({ salt: this.#salt });
  readonly #limits = ProcessLimits.allocate(this.#salt);
  readonly #rates = RateTable.allocate(this.#salt);
  readonly #slots = new ConnectionSlots(this.#load);
  readonly #counts = new SharedCounts(this.#limits);
  /** All threads use the same keys, because a client may resume its TLS session on any of them. */
  readonly #ticketKeys: Uint8Array = randomBytes(TICKET_KEYS_BYTES);

  constructor({ effective, fds, logLevel }: SharedStateOptions) {
    this.apiSockets = new ApiSockets(fds, [effective.config.api.addr].flat().length);
    this.#database = new DatabaseChange(effective);
    this.#effective = effective;
    this.#logLevel = logLevel;
    this.#threadNames = loopNames(effective);
    const planes = effective.mode === "edge" ? ["main", ...this.dataPlaneNames] : [];
    this.outputs = new RequestOutputs(effective.config, planes);
    const readers = this.#threadNames.length;
    this.#table = allocateTable(effective, { readers, salt: this.#salt });
    this.#builder = this.#table;
    const declarations = [...PROXY_METRICS, ...REPLICA_METRICS, ...SERVICE_METRICS];
    const relayBanks = effective.config.relay.mode === "off" ? 0 : 1;
    this.metrics = MetricSlots.allocate(declarations, this.#threadNames.length + relayBanks);
    const hasGlobal = effective.mode === "edge" && effective.config.global !== undefined;
    this.globalMetrics = hasGlobal ? allocateGlobalMetrics() : null;
    const { enabled, bytes_max: bytesMax } = effective.config.usage;
    if (effective.mode === "edge" && enabled) {
      const directory = join(effective.stateFolder, "usage");
      this.usage = allocateUsage(["main", ...this.dataPlaneNames], bytesMax, directory);
    }
  }

  /** The memory of the `LogLevelCell` that all threads share. */
  get logLevel(): SharedArrayBuffer {
    return this.#logLevel.buffer;
  }

  /** The bank of `metrics` for the relay processes. It follows those of the threads. */
  get relayBank(): number {
    return this.#threadNames.length;
  }

  /** Names of the HTTP proxy threads other than the main thread. */
  get dataPlaneNames(): readonly string[] {
    const { threads } = this.#effective.config.proxy;
    return this.#threadNames.slice(FIRST_DATA_PLANE, FIRST_DATA_PLANE + threads - 1);
  }

  /** The shared state for the main thread's HTTP proxy. */
  get ofMain(): SharedParts & { readonly stateFolder: string } {
    return {
      stateFolder: this.#effective.stateFolder,
      table: this.#table,
      load: this.#load,
      limits: this.#limits,
      rates: this.#rates,
      ticketKeys: this.#ticketKeys,
      outputs: this.outputs.of("main"),
    };
  }

  /**
   * Returns the shared state for another HTTP proxy thread. Its counts are tracked separately, so
   * that `forget` can remove them.
   */
  ofThread(name: string): SharedParts {
    const table = planOfReader(this.#table, this.#threadNames.indexOf(name));
    const thread = this.dataPlaneNames.indexOf(name) + 1;
    const limits = { ...this.#limits, ...this.#counts.planOfThread(), thread };
    const outputs = this.outputs.of(name);
    return { ...this.ofMain, outputs, table, load: this.#slots.planOfThread(), limits };
  }

  /**
   * Returns the routing table memory for the thread that builds the table. A replacement thread
   * builds in a second memory, so that the existing table stays usable.
   */
  ofBuilder({ isNext }: { readonly isNext: boolean }): SharedTablePlan {
    const reader = this.#threadNames.indexOf("table");
    if (isNext) forgetReader(this.#builder);
    const plan = isNext ? planOfNextBuilder(this.#builder) : planOfReader(this.#table, reader);
    return (this.#builder = plan);
  }

  /** Returns the DNS thread's view of the routing table. */
  ofDns(): SharedTablePlan {
    return planOfReader(this.#table, this.#threadNames.indexOf("dns"));
  }

  /** Removes the request and connection counts of a thread that has exited. */
  forget({ table, load, limits }: Pick<SharedParts, "table" | "load" | "limits">): void {
    forgetReader(table);
    this.#slots.forget(load);
    if (limits.share !== null) this.#counts.forget(limits.share);
  }

  /** Returns the resources for a `ReplicaThreads`. Call it each time one is opened. */
  forReplica(): Pick<ReplicaThreadsOptions, "apiFds" | "database" | "cells" | "rates"> {
    const cells = this.#effective.mode === "edge" ? this.#table.cells : null;
    const rates = cells === null ? null : this.#rates;
    return { apiFds: this.apiSockets.take(), database: this.#database, cells, rates };
  }

  /** Returns the `workerData` that is common to all threads. */
  threadData(loop: string, beat: ThreadData["beat"]): ThreadData {
    return {
      loop,
      effective: this.#effective,
      metrics: this.metrics.plan,
      bank: this.#threadNames.indexOf(loop),
      beat,
      logLevel: this.#logLevel.buffer,
      ...(loop === "replica" ? { requestRings: this.outputs.requestRings } : {}),
      usage: this.usage,
    };
  }

  /** Counts an HTTP proxy thread that was replaced. */
  planeReplaced(cause: FailureCause): void {
    this.metrics.writer(0).counter("patina_data_plane_replacements_total", { cause }).add();
  }

  /** Counts a replacement of the thread that builds the routing table. */
  tableReplaced(cause: FailureCause): void {
    this.metrics.writer(0).counter("patina_table_replacements_total", { cause }).add();
  }

  /** Counts a replacement of the DNS thread. */
  dnsReplaced(cause: FailureCause): void {
    this.metrics.writer(0).counter("patina_dns_replacements_total", { cause }).add();
  }

  /** Counts a replacement of the replica and store threads. */
  replicaReplaced(cause: FailureCause): void {
    this.metrics.writer(0).counter("patina_replica_replacements_total", { cause }).add();
  }
}

/**
 * Reserves the routing table's memory. Unused pages cost nothing, unless the OS disallows
 * overcommit.
 */
function allocateTable(
  { mode, config }: EffectiveConfig,
  of: { readonly readers: number; readonly salt: Salt },
): SharedTablePlan {
  const { table_bytes_max: bytesMax } = config.proxy;
  if (!hasRoutingTable(config, mode)) return allocateSharedTable({ ...NO_TABLE, ...of });
  try {
    return allocateSharedTable({ ...of, bytesMax, servicesMax: 2 ** 22, hostsMax: 2 ** 16 });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    const text =
      `cannot reserve twice ${bytesMax} bytes of memory for the routing table: lower` +
      " proxy.table_bytes_max";
    throw new PatinaError("CONFIG_INVALID", text, { cause: error });
  }
}

/** A minimal routing table for `patina agent` processes without a DNS server. */
const NO_TABLE = { bytesMax: 4_096, servicesMax: 1, hostsMax: 1 };

/** Size of OpenSSL's ticket keys: a name, an HMAC key and an AES key. */
const TICKET_KEYS_BYTES = 48;

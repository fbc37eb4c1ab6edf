/**
 * A simulated replica: a disk (rows, version bookkeeping and members) that survives crashes, and a
 * `SimDriver` for each run. As in production, members are saved periodically and restored at
 * startup.
 */
import { assert } from "#base/errors.ts";
import type { ReplicaCore } from "../core/replica-core.ts";
import type { MemberUpdate } from "../core/swim/packet.ts";
import type { ActorId, Address } from "../types.ts";
import { ModelStore, type ModelWrite } from "./model-store.ts";
import { SimDriver } from "./sim-driver.ts";
import { SimReader } from "./sim-reader.ts";
import type { SimReplicaOptions } from "./sim-replica-options.ts";

/** One replica, running or crashed. */
export class SimReplica {
  #store: ModelStore;
  readonly #options: SimReplicaOptions;
  #address: Address;
  /** The current run, or null while crashed. */
  #driver: SimDriver | null = null;
  #hasStarted = false;
  /** The most recently saved members. */
  #savedMembers: readonly MemberUpdate[] = [];
  /** Cluster ID for the next start. */
  #clusterId = 0;
  /** Reads this replica's change stream, as if from another host. */
  readonly reader: SimReader;

  constructor(options: SimReplicaOptions) {
    const { queue, trace } = options;
    this.#options = options;
    this.#address = options.address;
    this.reader = new SimReader({
      queue,
      prng: options.readerPrng,
      mark: (mark) => trace.sometimes(mark),
    });
    this.#store = new ModelStore(options.actorId, options.traits.chunkBytes);
  }

  /** The replica's disk. */
  get store(): ModelStore {
    return this.#store;
  }

  get actorId(): ActorId {
    return this.#store.actorId;
  }

  /** The current or most recent address. */
  get address(): Address {
    return this.#address;
  }

  /** True if the replica has ever been started. */
  get hasStarted(): boolean {
    return this.#hasStarted;
  }

  /** True if the replica knows peers that it can query after a power failure. */
  get expectsOthers(): boolean {
    return this.#options.bootstrap.length > 0 || this.#savedMembers.length > 0;
  }

  /** The running core, or null while crashed. */
  get core(): ReplicaCore | null {
    return this.#driver?.core ?? null;
  }

  /** End time of the current run's most recent pause. */
  get pausedUntilMs(): number {
    return this.#driver?.pausedUntilMs ?? 0;
  }

  /** True if the store has no pending operations or results. */
  get isStoreIdle(): boolean {
    return this.#driver?.isStoreIdle ?? true;
  }

  /** Starts the replica from its disk, optionally at a new address. */
  start(address: Address = this.#address): void {
    const { trace, observer, bootstrap } = this.#options;
    this.#address = address;
    this.#hasStarted = true;
    // Startup writes a marker to the database and fsyncs it.
    this.#store.sync();
    const driver: SimDriver = new SimDriver({
      ...this.#options,
      address,
      store: this.#store,
      clusterId: this.#clusterId,
      observer: {
        ...observer,
        onCommit: (commit) => {
          this.reader.committed();
          observer.onCommit(commit);
        },
        onApplied: (outcomes) => {
          this.reader.committed();
          observer.onApplied(outcomes);
        },
      },
      renewIdentity: () => this.#renew(driver.core),
    });
    this.#driver = driver;
    this.reader.storeStarted(this.store);
    const members = this.#savedMembers;
    if (members.length > 0) trace.sometimes("members restored");
    driver.put({ kind: "start", bootstrap, members });
    this.#saveMembersLater(driver);
  }

  /** Stops immediately, discarding all memory and scheduled work. */
  crash(): void {
    this.#end(false);
  }

  /** Stops immediately, and discards the last `lost` unsynced transactions. */
  losePower(lost: number): void {
    this.#end(false);
    this.#store = this.#store.afterPowerLoss(lost);
  }

  /** Restarts the replica in the next generation. See `ModelStore.collected`. */
  migrateGeneration(horizon: ReadonlyMap<string, number>): void {
    this.#end(true);
    this.#store = this.#store.collected(horizon);
    this.#clusterId += 1;
    this.start();
  }

  /** Shuts down gracefully: saves the members, leaves the cluster and closes all connections. */
  leave(): void {
    const driver = this.#driver;
    if (driver === null) return;
    this.#savedMembers = driver.core.swim.records;
    driver.pausedUntilMs = 0;
    driver.put({ kind: "leave" });
    this.#end(true);
  }

  /** Suspends the replica for `forMs`. Inputs that arrive meanwhile are handled afterwards. */
  pause(forMs: number): void {
    if (this.#driver !== null) this.#driver.pausedUntilMs = this.#options.queue.nowMs + forMs;
  }

  /**
   * Submits a local transaction, which is lost if the replica crashes before committing it. A
   * function argument computes the writes from the rows at commit time.
   */
  write(writes: readonly ModelWrite[] | ((store: ModelStore) => readonly ModelWrite[])): void {
    this.#driver?.write((ts) =>
      this.store.transact(typeof writes === "function" ? writes(this.store) : writes, ts),
    );
  }

  #end(isGraceful: boolean): void {
    if (this.#driver === null) return;
    this.#driver.stop(isGraceful);
    this.#driver = null;
    this.reader.storeEnded();
  }

  #saveMembersLater(driver: SimDriver): void {
    this.#options.queue.after(MEMBERS_PERIOD_MS, () => {
      if (driver.isStopped) return;
      this.#savedMembers = driver.core.swim.records;
      this.#saveMembersLater(driver);
    });
  }

  /** Restarts the replica with a new actor ID and the same rows. */
  #renew(core: ReplicaCore): void {
    const { queue, trace, observer } = this.#options;
    const former = this.actorId;
    const { store, commit } = this.#store.renewed(greaterId(former), core.stamp(queue.nowMs));
    this.crash();
    this.#store = store;
    trace.sometimes("identity renewed");
    observer.onRenewed(former, commit);
    queue.after(RENEWED_AFTER_MS, () => this.start());
  }
}

/**
 * Returns a greater actor ID for a replica that renews its identity. It works only once per
 * replica.
 */
function greaterId(former: ActorId): ActorId {
  assert(former.startsWith("0"), "simulated actor IDs start with 0");
  return `e${former.slice(1)}`;
}

/** Downtime of a replica that restarts with a new actor ID. */
const RENEWED_AFTER_MS = 500;
/** How often members are saved, as in production. */
const MEMBERS_PERIOD_MS = 10_000;

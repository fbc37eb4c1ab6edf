/**
 * A cluster in virtual time for the tests of tombstone collection. It runs the production state
 * machines on either kind of store, and records every time that a deleted row returns to a host.
 */
import assert from "node:assert/strict";
import { createPrng } from "#base/prng.ts";
import { BRAKE_DEFAULTS } from "#replica/core/brake/brake.ts";
import { MISSING_SUFFIX } from "#replica/core/collection/audit.ts";
import type {
  CollectionEvent,
  CollectionStatus,
} from "#replica/core/collection/collection-types.ts";
import type { SwimPacket } from "#replica/core/swim/packet.ts";
import type { SessionMessage } from "#replica/core/sync/messages.ts";
import type { ActorId, Address } from "#replica/types.ts";
import { EventQueue } from "#replica/sim/event-queue.ts";
import { calmNetwork } from "#replica/sim/setup.ts";
import { FrameDecoder } from "#replica/sim/sim-codec.ts";
import { SimDriver } from "#replica/sim/sim-driver.ts";
import { SimNetwork, TRANSPORT_TIMEOUTS } from "#replica/sim/sim-network.ts";
import { Trace } from "#replica/sim/trace.ts";
import type { Columns, Disk, Disks, RowWrite } from "./disks-fixture.ts";

export const RETENTION_MS = 8_000;
/** Time after which a tombstone has been purged on every connected host. */
export const COLLECTED_MS = 3 * RETENTION_MS;

export interface HostOptions {
  /** True for a host without tombstone collection, like Corrosion or Patina 0.1. */
  isLegacy?: boolean;
  /** True for a host that collects by itself and has no bootstrap addresses. */
  isStandalone?: boolean;
  /** Whether the host also has a bootstrap name that does not resolve. */
  hasUnresolved?: boolean;
  /** Whether the host starts incomplete, as after a wipe or a restore. */
  isIncomplete?: boolean;
  /** Whether the operator leaves the rows that an audit reports. */
  ignoresAudits?: boolean;
  skewMs?: number;
  retentionMs?: number;
}

export class CollectingCluster {
  readonly queue = new EventQueue();
  readonly network: SimNetwork<SwimPacket, SessionMessage>;
  readonly hosts: Host[] = [];
  /** Single-use keys that have been deleted on some host. */
  readonly deleted = new Set<string>();
  /** Descriptions of deleted rows that have returned. */
  readonly returned: string[] = [];
  readonly shared = { trace: new Trace(), frames: new FrameDecoder() };
  readonly seed: number;
  retiredMax = 1_000;
  readonly #disks: Disks;
  #actors = 0;

  constructor(disks: Disks, seed = 1) {
    this.#disks = disks;
    this.seed = seed;
    const prng = createPrng([seed, 1]);
    const faults = calmNetwork({ min: 2, max: 20 });
    this.network = new SimNetwork({
      queue: this.queue,
      prng,
      faults,
      timeouts: TRANSPORT_TIMEOUTS.lan,
    });
  }

  /** Starts a host with an empty database. */
  add(options: HostOptions = {}): Host {
    const address = `10.0.0.${this.hosts.length + 1}:8787`;
    const host = new Host(this, { address, disk: this.#disks.create(this.newActorId()) }, options);
    this.hosts.push(host);
    host.start();
    return host;
  }

  newActorId(): ActorId {
    this.#actors += 1;
    return `${this.#actors.toString(16).padStart(8, "0")}-0000-4000-8000-000000000000`;
  }

  run(forMs: number): void {
    this.queue.runUntil(this.queue.nowMs + forMs);
  }

  /** Runs until the condition holds, and fails if it does not within three virtual minutes. */
  until(what: string, condition: () => boolean): void {
    for (let waitedMs = 0; !condition(); waitedMs += 100) {
      if (waitedMs >= 180_000) {
        assert.fail(`seed ${this.seed}: timed out waiting until ${what}\n${this.#describe()}`);
      }
      this.run(100);
    }
  }

  #describe(): string {
    const lines = this.hosts.map(({ address, driver, disk }) => {
      const { epoch, digest } = driver?.core.collection?.view ?? {};
      const state = `epoch ${epoch} digest ${digest} lacking ${driver?.core.bookkeeping.isLacking()}`;
      const isShared = (id: string, text: string): boolean =>
        this.hosts.every((host) => host.disk.rows().get(id) === text);
      const own = [...disk.rows()].filter(([id, text]) => !isShared(id, text));
      return `${address}: ${state} differing rows ${JSON.stringify(own.slice(0, 5))}`;
    });
    return lines.join("\n");
  }

  /** Separates these hosts from all others. Without arguments, heals the partition. */
  isolate(...hosts: Host[]): void {
    this.network.partition(
      hosts.length === 0 ? null : new Map(hosts.map(({ address }) => [address, 1])),
    );
  }

  /** Waits until the hosts have had the same rows for a while, and returns the rows. */
  converge(hosts = this.hosts.filter(({ driver }) => driver !== null)): Record<string, string> {
    const textOf = ({ disk }: Host): string =>
      JSON.stringify(Array.from(disk.rows(), String).toSorted());
    let agreed = "";
    let sinceMs = 0;
    this.until("all hosts have the same rows", () => {
      const texts = new Set(hosts.map(textOf));
      const [text = ""] = texts;
      if (texts.size > 1 || text !== agreed) {
        agreed = text;
        sinceMs = this.queue.nowMs;
      }
      return this.queue.nowMs - sinceMs >= RETENTION_MS;
    });
    assert.deepEqual(this.returned, [], `seed ${this.seed}`);
    return Object.fromEntries(hosts[0]?.disk.rows() ?? []);
  }
}

export class Host {
  readonly address: Address;
  readonly options: HostOptions;
  readonly events: CollectionEvent[] = [];
  disk: Disk;
  driver: SimDriver | null = null;
  readonly #cluster: CollectingCluster;
  /** The keys that were live when the host was last checked, and the deleted ones that it has lost. */
  #live: ReadonlyMap<string, string> = new Map();
  readonly #lost = new Set<string>();

  constructor(
    cluster: CollectingCluster,
    place: { address: Address; disk: Disk },
    options: HostOptions,
  ) {
    this.#cluster = cluster;
    this.address = place.address;
    this.disk = place.disk;
    this.options = { ...options };
  }

  get status(): CollectionStatus {
    assert.ok(this.driver?.core.collection, "the host must be running with collection");
    return this.driver.core.collection.status;
  }

  get hasRepaired(): boolean {
    return this.events.some((event) => event.kind === "repairEnded" && event.isComplete);
  }

  start(): void {
    const { queue, network, shared, hosts, seed, retiredMax } = this.#cluster;
    const { isLegacy = false, skewMs = 0, retentionMs = RETENTION_MS } = this.options;
    const { address } = this;
    const { isStandalone = false, hasUnresolved = false, isIncomplete = false } = this.options;
    const driver = new SimDriver({
      address,
      queue,
      network,
      ...shared,
      store: this.disk.open(),
      stored: { incomplete: isIncomplete ? { cause: "restored" } : null, reused: null },
      clusterId: 0,
      prng: createPrng([seed, hosts.indexOf(this), Math.floor(queue.nowMs)]),
      traits: TRAITS,
      skewMs,
      ...(isLegacy ? {} : { collection: { retentionMs, retiredMax, isStandalone } }),
      observer: {
        onApplied: () => this.#check(),
        onCommit: () => this.#check(),
        onCollectionEvent: (event) => {
          this.events.push(event);
          this.#check();
          if (event.kind === "auditEnded" && !this.options.ignoresAudits)
            this.#deleteReported(event.unresolvedRows);
        },
      },
      renewIdentity: () => {
        this.stop();
        this.disk = this.disk.renewed();
        queue.after(100, () => this.start());
      },
    });
    this.driver = driver;
    const bootstrap = hosts.filter((host) => host !== this).map((host) => host.address);
    driver.put({
      kind: "start",
      bootstrap: isStandalone ? [] : bootstrap,
      hasUnresolved,
      members: [],
    });
  }

  stop(): void {
    this.driver?.stop(false);
    this.driver = null;
  }

  /** Replaces the database of the stopped host. Its own old rows are expected to reappear on it. */
  replace(disk: Disk): void {
    this.disk = disk;
    this.#live = disk.rows();
    this.#lost.clear();
  }

  /** Submits a transaction. `onCommit` is called if it changes anything. */
  submit(writes: readonly RowWrite[], onCommit: () => void = () => {}): void {
    this.driver?.write((ts) => {
      const before = this.disk.rows();
      const commit = this.disk.transact(writes, ts);
      for (const { kind, id } of writes) {
        if (kind !== "delete" || !before.has(id) || id.startsWith("reused")) continue;
        this.#cluster.deleted.add(id);
      }
      if (commit !== null) onCommit();
      return commit;
    });
  }

  /** Commits a transaction, and fails if it changes nothing. */
  write(...writes: RowWrite[]): void {
    let isCommitted = false;
    this.submit(writes, () => (isCommitted = true));
    this.#cluster.run(20);
    assert.ok(isCommitted, `${JSON.stringify(writes)} must change a row`);
  }

  /** Deletes the rows that an audit has reported, as the manual tells an operator to. */
  #deleteReported(rows: readonly string[]): void {
    for (const row of rows) {
      const id = JSON.parse(row.slice("t ".length).replace(MISSING_SUFFIX, "")) as string;
      const isDeleted = id.startsWith("reused") || this.#cluster.deleted.has(id);
      assert.ok(isDeleted, `seed ${this.#cluster.seed}: a host lacks the live row ${id}`);
      if (!row.endsWith(MISSING_SUFFIX)) this.submit([remove(id)]);
    }
  }

  #check(): void {
    const { deleted, returned } = this.#cluster;
    const live = this.disk.rows();
    if (live === this.#live) return;
    for (const id of this.#live.keys()) if (!live.has(id) && deleted.has(id)) this.#lost.add(id);
    for (const id of this.#lost)
      if (live.has(id) && this.#lost.delete(id)) returned.push(`${id} returned to ${this.address}`);
    this.#live = live;
  }
}

export function insert(id: string, columns: Columns = { a: "1", b: "1" }): RowWrite {
  return { kind: "upsert", id, columns };
}

export function update(id: string, columns: Columns): RowWrite {
  return { kind: "update", id, columns };
}

export function remove(id: string): RowWrite {
  return { kind: "delete", id };
}

const TRAITS = {
  storeMs: 2,
  changesetMs: 0.1,
  isEncoding: true,
  pieceVersions: 10,
  pendingChangesMax: 50_000,
  chunkBytes: 120,
  broadcast: {},
  brake: BRAKE_DEFAULTS,
};

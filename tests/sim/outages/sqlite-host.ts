/** A simulated host whose database is the production store, with cr-sqlite and Patina's schema. */
import { assert } from "#base/errors.ts";
import type { OutcomeRecord } from "#replica/store/merge/apply.ts";
import { apply, rowsOf } from "#replica/store/store-fixture.ts";
import { Store, type StoreOptions } from "#replica/store/store.ts";
import {
  type DriverStore,
  EPOCH_UNIX_MS,
  SimDriver,
  type SimDriverOptions,
} from "#replica/sim/sim-driver.ts";
import type { Address, ApplyOutcome, Changeset, LocalCommit } from "#replica/types.ts";
import type { Region } from "../wide-area.ts";

interface SqliteHostOptions {
  readonly region: Region;
  readonly isEdge: boolean;
  readonly store: StoreOptions;
  readonly bootstrap: readonly Address[];
  readonly driver: Omit<SimDriverOptions, "store" | "observer" | "renewIdentity">;
}

export class SqliteHost {
  readonly options: SqliteHostOptions;
  /** Callbacks for the events of every run. */
  readonly observer: { -readonly [Key in keyof Observer]: Observer[Key] } = {};
  #run: { readonly store: Store; readonly driver: SimDriver } | null = null;

  constructor(options: SqliteHostOptions) {
    this.options = options;
  }

  get name(): string {
    return this.options.store.nodeId;
  }

  get region(): Region {
    return this.options.region;
  }

  get store(): Store {
    assert(this.#run !== null, "the host is running");
    return this.#run.store;
  }

  get driver(): SimDriver {
    assert(this.#run !== null, "the host is running");
    return this.#run.driver;
  }

  /** Opens the database and starts the replica. `onOpen` is called in between. */
  start(onOpen: (store: Store) => void = () => {}): void {
    const { queue } = this.options.driver;
    const clocks = {
      nowMs: () => queue.nowMs,
      wallMs: () => EPOCH_UNIX_MS + Math.floor(queue.nowMs),
    };
    const store = new Store(this.options.store, clocks);
    onOpen(store);
    const driver = new SimDriver({
      ...this.options.driver,
      store: driverStoreOf(store),
      observer: this.observer,
      renewIdentity: () => {
        throw new Error(`no peer responded while ${this.name} was recovering its commits`);
      },
    });
    this.#run = { store, driver };
    driver.put({ kind: "start", bootstrap: this.options.bootstrap, members: [] });
  }

  /** Stops the replica without notifying its peers, and closes the database. */
  stop(): void {
    this.#run?.driver.stop(false);
    this.#run?.store.close();
    this.#run = null;
  }

  write(transact: (store: Store, ts: bigint) => LocalCommit | null): void {
    this.driver.write((ts) => transact(this.store, ts));
  }

  /** Publishes a started machine with one service. */
  publishMachine(id: string, appId: string, region = this.region.name): void {
    const service = { name: "web", address: "198.51.100.1:80", protocol: "http" };
    const services = [{ ...service, softLimit: 0, hardLimit: 0 }];
    const machine = { id, appId, region, state: "started", services, checks: [] };
    this.write((store, ts) => store.putObject("machines", machine, ts));
  }

  /** Publishes the hostname `APP.test`, and a machine whose ID is the app's. */
  publishApp(appId: string): void {
    this.write((store, ts) => store.putObject("hostnames", { id: `${appId}.test`, appId }, ts));
    this.publishMachine(appId, appId);
  }

  /** Returns a string that is the same on hosts with the same hostnames, machines and services. */
  digest(): string {
    const tables = ["hostnames", "machines", "services"];
    const rows = tables.map((table) => rowsOf(this.store, `SELECT * FROM ${table} ORDER BY 1, 2`));
    return JSON.stringify(rows, (_, value: unknown) =>
      typeof value === "bigint" ? `${value}` : value,
    );
  }
}

type Observer = SimDriverOptions["observer"];

function driverStoreOf(store: Store): DriverStore {
  return {
    actorId: store.actorId,
    get isRecovering() {
      return store.needsVersionRecovery;
    },
    loadBookkeeping: () => store.ledger.bookkeeping.snapshot(),
    apply: (changesets) =>
      apply(store, changesets).map((one, at) => outcomeOf(one, changesets[at]!)),
    readVersions: (request) => store.server.read(request),
    // No scenario cuts the power, so the WAL needs no fsync.
    sync: () => {},
    settleOwnVersions: (head) => store.finishVersionRecovery(head),
  };
}

function outcomeOf(record: OutcomeRecord, changeset: Changeset): ApplyOutcome {
  return { ...record, changeset } as ApplyOutcome;
}

/** The two stores that the collection tests run on: the simulator's model, and real cr-sqlite. */
import { backupDatabase, restoreDatabase } from "#replica/database/backup.ts";
import { packKey, unpackKey } from "#replica/core/wire/packed-key.ts";
import type { Store } from "#replica/store/store.ts";
import { rowsOf, StoreFolder } from "#replica/store/store-fixture.ts";
import type { OutcomeRecord } from "#replica/store/merge/apply.ts";
import type { ActorId, ApplyOutcome, LocalCommit, Statement } from "#replica/types.ts";
import { ModelStore } from "#replica/sim/model-store.ts";
import type { DriverStore } from "#replica/sim/sim-driver.ts";

export type Columns = Readonly<Partial<Record<"a" | "b", string>>>;

export type RowWrite =
  | { readonly kind: "upsert" | "update"; readonly id: string; readonly columns: Columns }
  | { readonly kind: "delete"; readonly id: string };

/** A database, which stays the same object across restarts. */
export interface Disk {
  /** Reopens the database, as a starting replica does. */
  open(): DriverStore;
  transact(writes: readonly RowWrite[], ts: bigint): LocalCommit | null;
  /** Returns each live row as `a,b`, by key. */
  rows(): ReadonlyMap<string, string>;
  tombstones(): number;
  /** Takes a backup. The returned function restores it under an actor ID. */
  backUp(): (actorId: ActorId) => Promise<Disk>;
  /** Switches to a new actor ID and republishes the own rows, as a failed recovery does. */
  renewed(): Disk;
}

export interface Disks {
  readonly name: string;
  create(actorId: ActorId): Disk;
  remove(): void;
}

export function modelDisks(): Disks {
  const create = (actorId: ActorId): Disk => modelDisk(new ModelStore(actorId, 120));
  return { name: "model", create, remove: () => {} };
}

function modelDisk(store: ModelStore): Disk {
  let cached = { revision: -1, rows: new Map<string, string>() };
  return {
    open: () => store,
    transact: (writes, ts) => {
      const modelWrites = writes.map((write) => {
        const columns = write.kind === "delete" ? null : write.columns;
        return { table: "t", pk: packKey([write.id]), columns, isUpdate: write.kind === "update" };
      });
      return store.transact(modelWrites, ts);
    },
    rows: () => {
      const { revision } = store.rows;
      if (cached.revision === revision) return cached.rows;
      const rows = store.rows.live().map(({ pk, columns }) => {
        const key = unpackKey(pk);
        const text = `${String(columns.get("a") ?? "")},${String(columns.get("b") ?? "")}`;
        return [key.ok ? String(key.value[0]) : "", text] as const;
      });
      cached = { revision, rows: new Map(rows) };
      return cached.rows;
    },
    tombstones: () =>
      store.rows.scan(0, Infinity).rows.filter(({ cl }) => cl > 0 && cl % 2 === 0).length,
    backUp: () => {
      const copy = store.afterPowerLoss(0);
      return async (actorId) =>
        modelDisk(actorId === copy.actorId ? copy : copy.restoredAs(actorId));
    },
    renewed: () => modelDisk(store.renewed(`e${store.actorId.slice(1)}`, 0n).store),
  };
}

export function sqliteDisks(): Disks {
  const folder = new StoreFolder();
  let files = 0;
  const nextName = (): string => `db${(files += 1)}`;
  const diskOf = (name: string, actorId?: ActorId): Disk => {
    const options = { synchronous: "full", ...(actorId === undefined ? {} : { actorId }) } as const;
    let store = folder.open(name, options);
    let isFresh = true;
    const reopen = (): void => {
      store.close();
      store = folder.open(name, { synchronous: "full" });
    };
    const disk: Disk = {
      open: () => {
        if (!isFresh) reopen();
        isFresh = false;
        return driverStoreOf(store);
      },
      transact: (writes, ts) => store.transact(writes.map(statementOf), ts).commit,
      rows: () => {
        const sql = "SELECT id, coalesce(a, '') || ',' || b FROM t";
        return new Map(rowsOf(store, sql) as [string, string][]);
      },
      tombstones: () => store.countTombstones(),
      backUp: () => {
        const [source, path] = [folder.options(name).path, folder.options(nextName()).path];
        backupDatabase({ source, target: path });
        return async (id) => {
          const restored = nextName();
          const target = folder.options(restored).path;
          const identity = { actorId: id };
          await restoreDatabase({
            source: { kind: "file", path },
            target,
            identity: { kind: "given", ...identity },
          });
          return diskOf(restored);
        };
      },
      renewed: () => {
        store.requestNewIdentity();
        reopen();
        isFresh = true;
        return disk;
      },
    };
    return disk;
  };
  return {
    name: "cr-sqlite",
    create: (id) => diskOf(nextName(), id),
    remove: () => folder.remove(),
  };
}

/** Inserts of one column take the fast path for new rows, and the others use cr-sqlite's triggers. */
function statementOf(write: RowWrite): Statement {
  if (write.kind === "delete") return { sql: "DELETE FROM t WHERE id = ?", params: [write.id] };
  const names = Object.keys(write.columns);
  const params = [...Object.values(write.columns), write.id];
  if (write.kind === "update") {
    return {
      sql: `UPDATE t SET ${names.map((name) => `${name} = ?`).join()} WHERE id = ?`,
      params,
    };
  }
  const sql =
    `INSERT ${names.length > 1 ? "OR ABORT" : ""} INTO t (${names.join()}, id) VALUES (${params.map(() => "?").join()})` +
    ` ON CONFLICT DO UPDATE SET ${names.map((name) => `${name} = excluded.${name}`).join()}`;
  return { sql, params };
}

function driverStoreOf(store: Store): DriverStore {
  return {
    actorId: store.actorId,
    get isRecovering() {
      return store.needsVersionRecovery;
    },
    loadBookkeeping: () => store.ledger.bookkeeping.snapshot(),
    apply: (changesets, isSynced) => {
      const job = { changesets, outcomes: [] as OutcomeRecord[], isSynced: isSynced === true };
      while (job.outcomes.length < changesets.length) store.applySlice(job, 10);
      return changesets.map(
        (changeset, at) => ({ ...job.outcomes[at], changeset }) as ApplyOutcome,
      );
    },
    readVersions: (request) => store.server.read(request),
    sync: () => {},
    settleOwnVersions: (head) => store.finishVersionRecovery(head),
    openCollector: () => store.collector.view,
    collect: (request) => store.collector.run(request),
  };
}

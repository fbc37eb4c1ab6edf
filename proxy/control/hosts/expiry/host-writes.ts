/** Performs the writes of the expiry service. Each logs its failure, and the caller retries it later. */
import { errorText, PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { Repeats } from "#base/repeats.ts";
import { grantRowId } from "#model/rows/grants.ts";
import type { Replica } from "#replica/replica.ts";
import type { SavedRow } from "#replica/store/collection/removed-row.ts";
import { isStoreClosed } from "#replica/store/errors.ts";
import type { HostChange } from "#replica/store/write/host-records.ts";
import type { ActorId, LocalCommit } from "#replica/types.ts";
import { writeGrantRow } from "../grants/grant-rows.ts";
import type { WatchedHost } from "./core/absences.ts";

export class HostWrites {
  readonly #replica: Pick<Replica, "store" | "stamp" | "committed">;
  readonly #log: Logger;
  readonly #failures = new Repeats();

  constructor(replica: Pick<Replica, "store" | "stamp" | "committed">, log: Logger) {
    this.#replica = replica;
    this.#log = log;
  }

  async expire({ name, actorId }: WatchedHost, reason: string): Promise<void> {
    const result = await this.#change({ kind: "expire", name, actorId });
    if (result === null || result.commit === null) return;
    const text = `the host ${name} ${reason}, so its records and ${result.machines} machines were deleted`;
    this.#log.info?.("host-expired", text, { node: name, machines: result.machines });
  }

  /** Resolves with false after a failure. `readMoved` returns the content of the host's `moved` row. */
  async renew(name: string, readMoved?: () => Promise<string | null>): Promise<boolean> {
    // The renewal must include that row, which the addresses service may not have written yet.
    const isPrepared = await this.#attempt(async () => {
      const column = await readMoved?.();
      if (column) await writeGrantRow(this.#replica, { kind: "moved", name }, column);
      return true;
    });
    if (isPrepared === null) return false;
    const result = await this.#change({ kind: "renew", name });
    if (result !== null) this.#logReturn(name, result.machines);
    return result !== null;
  }

  async retire(name: string, actors: readonly ActorId[]): Promise<void> {
    if (actors.length > 0) await this.#change({ kind: "retire", name, actors });
  }

  async register(name: string, column: string): Promise<void> {
    const write = { host: name, lease: column, node: null };
    await this.#commit((ts) => this.#replica.store.putLease(write, ts));
  }

  /**
   * Publishes this host's machines again if a repair has removed them along with its row in `nodes`. That
   * happens when the tombstones of its expiry were collected before it returned.
   */
  async restoreAfterRepair(name: string): Promise<void> {
    const { store } = this.#replica;
    const own: SavedRow[] = [];
    await this.#attempt(async () => {
      for (let page = await store.listRemovedRows(0); page.length > 0;) {
        own.push(...page.filter((row) => isOwnRow(row, name)));
        page = await store.listRemovedRows(page.at(-1)?.id ?? Infinity);
      }
    });
    const node = own.find(({ table }) => table === "nodes");
    if (node === undefined) return;
    const rows = own.filter(
      (row) => row !== node && row.removedAtMs > node.removedAtMs - REPAIR_MS,
    );
    const ids = rows.map(({ id }) => id);
    const result = await this.#commit((ts) => store.republishRows(ids, ts));
    if (result?.commit)
      this.#logReturn(name, rows.filter(({ table }) => table === "machines").length);
  }

  /** Returns those of `names` that own a machine. */
  async withMachines(names: readonly string[]): Promise<Set<string>> {
    const select = () => this.#replica.store.select(WITH_MACHINES, [JSON.stringify(names)]);
    return new Set((await this.#attempt(select))?.map(([name]) => String(name)));
  }

  #logReturn(name: string, machines: number): void {
    const text = `the host ${name} has expired but is up, so its ${machines} machines were published again`;
    this.#log.info?.("host-returned", text, { node: name, machines });
  }

  #change(change: HostChange): Promise<{ commit: LocalCommit | null; machines: number } | null> {
    return this.#commit((ts) => this.#replica.store.changeHost(change, ts));
  }

  #commit<Result extends { commit: LocalCommit | null }>(
    write: (ts: bigint) => Promise<Result>,
  ): Promise<Result | null> {
    return this.#attempt(async () => {
      const result = await write(this.#replica.stamp());
      if (result.commit !== null) this.#replica.committed(result.commit);
      return result;
    });
  }

  async #attempt<Result>(work: () => Promise<Result>): Promise<Result | null> {
    try {
      return await work();
    } catch (error) {
      if (!(error instanceof PatinaError)) throw error;
      // The store rejects writes for a few seconds while it recovers its own versions.
      if (isStoreClosed(error) || error.code === "STORE_BUSY") return null;
      const times = this.#failures.count(performance.now());
      const text = `cannot update the records of hosts; retrying: ${errorText(error)}`;
      if (times > 0) this.#log.warn?.("host-expiry-failed", text, { times });
      return null;
    }
  }
}

function isOwnRow({ table, key, values }: SavedRow, name: string): boolean {
  if (table === "nodes") return key[0] === name;
  if (table === "apps") return key[0] === grantRowId({ kind: "moved", name });
  return ["machines", "services", "checks"].includes(table) && values["node_id"] === name;
}

/** Rows that were removed this long before the host's row belong to an earlier repair. */
const REPAIR_MS = 3_600_000;
/** Selects the names in a JSON array that own a machine. */
export const WITH_MACHINES = `SELECT value FROM json_each(?)
  WHERE EXISTS (SELECT 1 FROM patina_machines WHERE node_id = value)`;

/**
 * Keeps the cluster's rows of one restricted host equal to the list that the host has sent to this
 * member. It enforces the host's quotas and write rate limit, and has one write in progress at a time.
 *
 * A write by the host's previous member can arrive at any time and win the merge, so every machine whose
 * rows change is compared with the list again. That comparison waits until the host has responded to a
 * later ping. The previous member receives no such response, and therefore never undoes a newer write.
 */
import type { HostedMachine, HostedOutcome, HostedWrite } from "#model/rows/hosted-machine.ts";

export interface HostQuotas {
  readonly machinesMax: number;
  readonly rowsPerSecond: number;
}

/** One of the host's messages about a machine. `id` is the machine's ID in the cluster. */
export interface MachineUpdate {
  readonly id: string;
  readonly seq: number;
  /** Null if the machine was deleted or is rejected. */
  readonly machine: HostedMachine | null;
  /** The reason for rejecting the machine, or null. */
  readonly problem: string | null;
}

/** The result of an update. `delayed` is followed by another result. */
export interface UpdateResult extends Pick<MachineUpdate, "id" | "seq" | "problem"> {
  readonly status: "published" | "delayed" | "rejected";
  /** The app of a rejected machine, if it is known. */
  readonly appId?: string | undefined;
  /** Whether the machine could be accepted after the host has deleted another. */
  readonly isOverQuota?: boolean;
}

export type MirrorWrite = Omit<HostedWrite, "host">;

export class MachineMirror {
  readonly #quotas: HostQuotas;
  readonly #budget: WriteBudget;
  readonly #wanted = new Map<string, HostedMachine>();
  /** The number of services and checks in `#wanted`. */
  #parts = 0;
  /** The sequence number of each update that has no final result yet. */
  readonly #seqById = new Map<string, number>();
  #dirty = new Set<string>();
  readonly #delayed = new Set<string>();
  /** Machines whose rows have changed, before and after the ping that will confirm the connection. */
  #touched = new Set<string>();
  readonly #pinged = new Set<string>();
  #isListed = false;
  #results: UpdateResult[] = [];

  /** `budget` outlives the connection, so that reconnecting does not refill it. */
  constructor(quotas: HostQuotas, budget: WriteBudget) {
    this.#quotas = quotas;
    this.#budget = budget;
  }

  /** The machines that have been accepted. */
  get machines(): ReadonlyMap<string, HostedMachine> {
    return this.#wanted;
  }

  /** Whether so many writes are pending that the driver must stop reading from the host. */
  get isBackpressured(): boolean {
    return this.#dirty.size > 3 * this.#quotas.machinesMax;
  }

  update({ id, seq, machine, problem: invalid }: MachineUpdate): void {
    const before = this.#wanted.get(id);
    this.#parts -= partsOf(before);
    this.#wanted.delete(id);
    const problem = invalid ?? (machine && this.#quotaProblem(machine));
    const isAccepted = machine !== null && problem === null;
    if (isAccepted) this.#wanted.set(id, machine);
    this.#parts += partsOf(this.#wanted.get(id));
    const needsWrite = this.#isListed && (isAccepted || before !== undefined);
    if (needsWrite) this.#markDirty(id);
    if (isAccepted || (needsWrite && problem === null)) return void this.#seqById.set(id, seq);
    this.#seqById.delete(id);
    if (problem === null) this.#results.push({ id, seq, problem, status: "published" });
    else
      this.#results.push({
        id,
        seq,
        problem,
        status: "rejected",
        appId: (machine ?? before)?.appId,
        isOverQuota: invalid === null,
      });
  }

  /** Rejects a machine that had been accepted, because its grant has changed. */
  revoke(id: string, problem: string): void {
    this.update({ id, seq: this.#seqById.get(id) ?? 0, machine: null, problem });
  }

  /**
   * Compares the host's complete list with `storedIds`, which are its machines in the cluster. Nothing is
   * written before the first call. Later calls find rows that a repair has removed without a change.
   */
  listed(storedIds: readonly string[]): void {
    const wanted = [...this.#wanted.keys()];
    const obsolete = storedIds.filter((id) => !this.#wanted.has(id));
    if (this.#isListed) {
      const stored = new Set(storedIds);
      for (const id of [...obsolete, ...wanted.filter((one) => !stored.has(one))]) this.touched(id);
      return;
    }
    // New machines come first, so that an app keeps serving while one replaces another. Above the quota
    // they come last, or a host could accumulate rows by disconnecting before the deletes.
    const isFull = storedIds.length > this.#quotas.machinesMax;
    this.#dirty = new Set(isFull ? [...obsolete, ...wanted] : [...wanted, ...obsolete]);
    this.#isListed = true;
  }

  /** Records that a machine's rows have changed in this member's database. */
  touched(id: string): void {
    this.#touched.add(id);
  }

  pingSent(): void {
    for (const id of this.#touched) this.#pinged.add(id);
    this.#touched = new Set();
  }

  pongReceived(): void {
    for (const id of this.#pinged)
      if (this.#isListed && !this.#delayed.has(id)) this.#dirty.add(id);
    this.#pinged.clear();
  }

  /** Returns the next write, or null. The driver must call `written` before it requests another. */
  nextWrite(): MirrorWrite | null {
    const hasBudget = this.#budget.mayUpdate;
    const [fresh] = this.#dirty;
    const [waiting] = hasBudget ? this.#delayed : [];
    const id = fresh ?? waiting;
    if (id === undefined) return null;
    // Delayed writes get the budget first.
    const mayUpdate = hasBudget && (fresh === undefined || waiting === undefined);
    this.#dirty.delete(id);
    this.#delayed.delete(id);
    const mayInsert = mayUpdate || this.#budget.mayImport;
    return { id, machine: this.#wanted.get(id) ?? null, mayInsert, mayUpdate };
  }

  written({ id }: MirrorWrite, outcome: HostedOutcome, rows: number): void {
    this.#budget.charge(rows, outcome);
    // A later update has arrived, and gets its own write.
    if (this.#dirty.has(id)) return;
    if (outcome === "delayed") this.#delayed.add(id);
    const seq = this.#seqById.get(id);
    if (seq === undefined) return;
    if (outcome !== "delayed") this.#seqById.delete(id);
    const status = outcome === "delayed" ? "delayed" : "published";
    this.#results.push({ id, seq, problem: null, status });
  }

  drainResults(): UpdateResult[] {
    const results = this.#results;
    this.#results = [];
    return results;
  }

  #markDirty(id: string): void {
    this.#delayed.delete(id);
    this.#dirty.add(id);
  }

  #quotaProblem(machine: HostedMachine): string | null {
    const { machinesMax } = this.#quotas;
    const key = "(restricted_hosts.machines_max on the member)";
    if (this.#wanted.size >= machinesMax)
      return `the host has reached its quota of ${machinesMax} machines ${key}`;
    const partsMax = PARTS_PER_MACHINE * machinesMax;
    return this.#parts + partsOf(machine) > partsMax
      ? `the host would exceed its quota of ${partsMax} services and checks on all machines together ${key}`
      : null;
  }
}

/**
 * A host's write rate limit, in changed rows. New machines first use a separate allowance, which is
 * large enough for a full list.
 */
export class WriteBudget {
  readonly #rowsPerSecond: number;
  readonly #importMax: number;
  #rows: number;
  #importRows: number;

  /**
   * From a host's third recent lease on, each member starts with half the allowances of the previous
   * one. A host therefore gains at most three allowances by rotating through the members.
   */
  constructor({ machinesMax, rowsPerSecond }: HostQuotas, recentLeases = 0) {
    const share = Math.min(1, 2 ** (1 - recentLeases));
    this.#rowsPerSecond = rowsPerSecond;
    this.#rows = Math.floor(share * BURST_SECONDS * rowsPerSecond);
    this.#importMax = IMPORT_ROWS_PER_MACHINE * machinesMax;
    this.#importRows = Math.floor(share * this.#importMax);
  }

  get mayUpdate(): boolean {
    return this.#rows > 0;
  }

  get mayImport(): boolean {
    return this.#importRows > 0;
  }

  charge(rows: number, outcome: HostedOutcome): void {
    if (outcome === "inserted" && this.mayImport) this.#importRows -= rows;
    // Deleting many machines must not block the host for minutes. Their rows were charged when written.
    else if (outcome === "deleted") this.#rows -= Math.min(rows, Math.max(this.#rows, 0));
    else this.#rows -= rows;
  }

  /** Adds one second's rows. Those that exceed the burst refill the allowance for new machines. */
  tick(): void {
    const total = this.#rows + this.#rowsPerSecond;
    this.#rows = Math.min(total, BURST_SECONDS * this.#rowsPerSecond);
    this.#importRows = Math.min(this.#importRows + total - this.#rows, this.#importMax);
  }
}

function partsOf(machine: HostedMachine | undefined): number {
  return machine === undefined ? 0 : machine.services.length + machine.checks.length;
}

const PARTS_PER_MACHINE = 10;
/** A machine, a service, a check and a version. */
const IMPORT_ROWS_PER_MACHINE = 4;
/** By default, the burst is below that of the member's own write rate limit, which its hosts share. */
const BURST_SECONDS = 15;

/**
 * Per-service state that all threads share: the number of in-flight requests, and the backoff after
 * a failed connect. Each service keeps one slot (`cell`) for as long as its row exists.
 *
 * A slot has a version (`generation`), which is odd while its service receives traffic. The version
 * changes when the service stops receiving traffic and before the slot is reused. A request carries
 * the version from its candidate. A thread that starts a request increments the count and then
 * checks the version, while the allocator changes the version and then checks the count. At least
 * one of them sees the other's write, so a slot is never reused while it has an in-flight request.
 *
 * Each thread also records its own share of the counts, so that they can be subtracted if the
 * thread exits.
 *
 * Services get slot 0 when no other slot is free. It counts nothing, so their limits are not
 * enforced. Its first word holds the highest allocated slot number.
 */
import { backoffMs } from "#base/backoff.ts";
import { loadAcquire } from "#base/shared-memory/ordering.ts";
import { AutostartCells } from "../../autostart/autostart-cells.ts";
import { LimitCells, type LimitCellsPlan, type LimitedService } from "../../limits/limit-cells.ts";

/**
 * The shared buffers that a thread needs to access each service's in-flight request count and
 * connect backoff.
 */
export interface ServiceCellsPlan {
  /** Two words per slot: `[in-flight requests of all threads | slot version]`. */
  readonly cells: SharedArrayBuffer;
  /** This thread's in-flight requests per slot. */
  readonly share: SharedArrayBuffer;
  /**
   * Three words per slot, for all threads and for this one: the `[streams | tunnels | endless]` that are in
   * flight. The last word counts the WebSockets and event streams among the other two.
   */
  readonly open: SharedArrayBuffer;
  readonly openShare: SharedArrayBuffer;
  /**
   * End time of each slot's connect backoff. Element 0 holds the latest of them. The supported
   * processors write these 64-bit values without tearing.
   */
  readonly avoidedUntil: SharedArrayBuffer;
  /** Number of consecutive connect failures per slot, up to the number that reaches the longest backoff. */
  readonly failures: SharedArrayBuffer;
  /** Hash of the ID of the machine that has released each slot, or 0 once the slot is reused. */
  readonly releasedBy: SharedArrayBuffer;
  readonly limits: LimitCellsPlan;
  readonly autostart: SharedArrayBuffer;
}

/**
 * One thread's view of the shared-memory slots that hold each service's in-flight request count and
 * connect backoff.
 */
export class ServiceCells {
  readonly plan: ServiceCellsPlan;
  /**
   * In-flight counts and slot versions, which load balancing reads directly. See
   * `ServiceCellsPlan.cells`.
   */
  readonly cells: Int32Array;
  /** This edge's share of each service's hard limit. */
  readonly limits: LimitCells;
  readonly autostart: AutostartCells;
  readonly #share: Int32Array;
  readonly #open: Int32Array;
  readonly #openShare: Int32Array;
  readonly #avoidedUntil: Float64Array;
  readonly #failures: Int32Array;

  constructor(plan: ServiceCellsPlan) {
    this.plan = plan;
    this.cells = new Int32Array(plan.cells);
    this.limits = new LimitCells(plan.limits);
    this.autostart = new AutostartCells(plan.autostart);
    this.#share = new Int32Array(plan.share);
    this.#open = new Int32Array(plan.open);
    this.#openShare = new Int32Array(plan.openShare);
    this.#avoidedUntil = new Float64Array(plan.avoidedUntil);
    this.#failures = new Int32Array(plan.failures);
  }

  /**
   * Allocates slots for `capacity` services and returns the first thread's plan. Unused slots
   * consume no physical memory.
   */
  static allocate(capacity: number): ServiceCellsPlan {
    const buffer = (bytes: number): SharedArrayBuffer => new SharedArrayBuffer(capacity * bytes);
    return {
      cells: buffer(8),
      share: buffer(4),
      open: buffer(12),
      openShare: buffer(12),
      avoidedUntil: buffer(8),
      failures: buffer(4),
      releasedBy: buffer(4),
      limits: LimitCells.allocate(capacity),
      autostart: AutostartCells.allocate(capacity),
    };
  }

  /** Returns a copy of the versions of all allocated slots. */
  generations(): Int32Array {
    const generations = new Int32Array((this.cells[0] as number) + 1);
    for (let cell = 0; cell < generations.length; cell += 1) {
      generations[cell] = this.cells[cell * 2 + 1] as number;
    }
    return generations;
  }

  /**
   * Restores slot versions that another process saved with `generations`. In-flight counts start at
   * zero.
   */
  adopt(generations: Int32Array): void {
    for (let cell = 0; cell < generations.length; cell += 1) {
      this.cells[cell * 2 + 1] = generations[cell] as number;
    }
    this.cells[0] = generations.length - 1;
  }

  /**
   * Creates the set of shared buffers for another thread, with a separate buffer for that thread's
   * counts.
   */
  planOfThread(): ServiceCellsPlan {
    const share = new SharedArrayBuffer(this.plan.share.byteLength);
    return { ...this.plan, share, openShare: new SharedArrayBuffer(this.plan.open.byteLength) };
  }

  /** Returns the number of a service's in-flight requests whose response has not begun. */
  awaiting(cell: number): number {
    const inFlight = this.inFlight(cell);
    if (inFlight === 0) return 0;
    return Math.max(0, inFlight - this.streams(cell) - (this.#open[cell * 3 + 1] as number));
  }

  /** Returns the number of response bodies that a service is sending. */
  streams(cell: number): number {
    return this.#open[cell * 3] as number;
  }

  /** Returns the number of a service's open WebSockets and event streams. */
  endless(cell: number): number {
    return Atomics.load(this.#open, cell * 3 + 2);
  }

  /** Counts the start or the end of a stream or tunnel, between the request's `start` and `finish`. */
  countOpen(cell: number, { open, isEndless }: OpenResponse, change: 1 | -1): void {
    this.#addOpen(cell * 3 + Number(open === "tunnel"), change);
    if (isEndless) this.#addOpen(cell * 3 + 2, change);
  }

  #addOpen(at: number, change: number): void {
    (this.#openShare[at] as number) += change;
    Atomics.add(this.#open, at, change);
  }

  /** Returns the number of in-flight requests to a service across all threads. */
  inFlight(cell: number): number {
    return cell === 0 ? 0 : (this.cells[cell * 2] as number);
  }

  /**
   * Returns whether the slot still has this version, which means that the service has not been
   * disabled or replaced.
   */
  isCurrent(cell: number, generation: number): boolean {
    return cell === 0 || this.generationOf(cell) === generation;
  }

  /** Returns the current version of a slot. */
  generationOf(cell: number): number {
    return Atomics.load(this.cells, cell * 2 + 1);
  }

  /**
   * Records that a service will not be started until `untilMs`. Does nothing if the slot has changed since
   * the start was requested at `generation`, because it may now belong to another app's service.
   */
  refuseStart(cell: number, generation: number, untilMs: number): void {
    if (this.isCurrent(cell, generation)) this.autostart.refuse(cell, untilMs);
  }

  /**
   * Returns whether this edge has used up its share of a service's hard limit (0 means unlimited).
   * Every pick must call this, because `start` rejects a full service and a true result is what
   * makes the edge claim a larger share.
   */
  isFull(cell: number, hardLimit: number): boolean {
    return hardLimit > 0 && this.limits.isFull(cell, this.inFlight(cell), hardLimit);
  }

  /**
   * Counts a new in-flight request. Returns false and counts nothing if the service is at its hard
   * limit `max` or has stopped receiving traffic.
   */
  start(service: LimitedService, max: number): boolean {
    const { cell, generation } = service;
    if (cell === 0) return true;
    const { cells } = this;
    const at = cell * 2;
    let before = cells[at] as number;
    for (;;) {
      if (max > 0 && before >= max) return false;
      const found = Atomics.compareExchange(cells, at, before, before + 1);
      if (found === before) break;
      before = found;
    }
    const isCurrent = loadAcquire(cells, at + 1) === generation;
    if (isCurrent && (max <= 0 || this.limits.admits(service, before + 1, max))) {
      this.#share[cell] = (this.#share[cell] as number) + 1;
      return true;
    }
    Atomics.sub(cells, at, 1);
    return false;
  }

  /** Ends an in-flight request. Call it once for each successful `start`. */
  finish({ cell }: CountedService): void {
    if (cell === 0) return;
    this.autostart.used(cell);
    this.#share[cell] = (this.#share[cell] as number) - 1;
    Atomics.sub(this.cells, cell * 2, 1);
  }

  /**
   * Subtracts the in-flight requests of a thread that has exited, scanning all allocated slots. If
   * the thread exited between updating the shared count and its own share, that count stays off by
   * one.
   */
  forget({ share, openShare }: Pick<ServiceCellsPlan, "share" | "openShare">): void {
    const ownOpen = new Int32Array(openShare);
    const own = new Int32Array(share);
    const last = this.cells[0] as number;
    for (let cell = 1; cell <= last; cell += 1) {
      const count = own[cell] as number;
      if (count === 0) continue;
      this.autostart.used(cell);
      for (const at of [cell * 3, cell * 3 + 1, cell * 3 + 2])
        Atomics.sub(this.#open, at, Atomics.exchange(ownOpen, at, 0));
      Atomics.sub(this.cells, cell * 2, count);
      own[cell] = 0;
    }
  }

  /**
   * Records a failed connect. Picks avoid the service for 1 s, doubling with each further failure
   * up to 30 s.
   */
  failed(cell: number, nowMs: number): void {
    if (cell === 0) return;
    const failures = Atomics.load(this.#failures, cell);
    // Of two concurrent failures, one may not be counted, which only shortens one backoff.
    Atomics.compareExchange(this.#failures, cell, failures, Math.min(failures + 1, DOUBLINGS_MAX));
    const untilMs = nowMs + backoffMs(failures, AVOID_BACKOFF);
    this.#avoidedUntil[cell] = untilMs;
    this.#avoidedUntil[0] = Math.max(this.#avoidedUntil[0] as number, untilMs);
  }

  /**
   * Keeps an avoided service out of load balancing for at least another second, without counting a
   * failure.
   */
  keepAvoided(cell: number, nowMs: number): void {
    if (!this.isAvoided(cell, nowMs)) return;
    const untilMs = nowMs + AVOID_BACKOFF.firstMs;
    for (const at of [cell, 0]) {
      this.#avoidedUntil[at] = Math.max(this.#avoidedUntil[at] as number, untilMs);
    }
  }

  /** Clears a service's backoff after a successful connect or a change to its rows. */
  clearBackoff(cell: number): void {
    this.autostart.clearRefusal(cell);
    if (this.#failures[cell] === 0) return;
    this.#avoidedUntil[cell] = 0;
    Atomics.store(this.#failures, cell, 0);
  }

  /** Returns whether the last connect to the service failed, even if its backoff has expired. */
  isUnreachable(cell: number): boolean {
    return cell !== 0 && Atomics.load(this.#failures, cell) > 0;
  }

  /** Returns whether any service may be in connect backoff. */
  isAnyAvoided(nowMs: number): boolean {
    return nowMs < (this.#avoidedUntil[0] as number);
  }

  /** Returns whether the service is in backoff after a failed connect. */
  isAvoided(cell: number, nowMs: number): boolean {
    return cell !== 0 && nowMs < (this.#avoidedUntil[cell] as number);
  }
}

/** See `AttemptFacts`. */
interface OpenResponse {
  readonly open: "" | "stream" | "tunnel";
  readonly isEndless: boolean;
}

/** Identifies the slot, and the slot version, in which a request is counted. */
export interface CountedService {
  readonly cell: number;
  readonly generation: number;
}

const AVOID_BACKOFF = { firstMs: 1_000, maxMs: 30_000 };
/** Maximum exponent of the backoff. At this value the delay has already reached its limit. */
const DOUBLINGS_MAX = 5;

/**
 * The request queue: requests wait in it while every machine of their app is at its hard limit, or one is
 * starting. They try again when a request of this thread is over, once per turn of the loop, and at every
 * tick, because other threads free machines too and the table may bring new ones.
 */
import type { KeyedCounts } from "#base/keyed-counts.ts";
import type { SharedLimit } from "#base/shared-counts.ts";
import type { PeerBlock } from "./core/forwarding-lines.ts";
import { KeyedQueue } from "./core/keyed-queue.ts";

export interface QueuedRequest {
  /** Tries to go on; true = it did, or has failed, and has left the queue. */
  tryAgain(): boolean;
}

/** Of all threads together. */
export interface QueueLimits {
  readonly queueLimit: SharedLimit;
  readonly wakeLimit: SharedLimit;
  readonly queuedByApp: KeyedCounts;
}

export interface QueuePlace {
  /** Requests with one key wait for the same machines, and are served in order. */
  readonly key: string;
  readonly appId: string;
  readonly peer: PeerBlock;
  /** One of `QueueLimits`. */
  readonly limit: SharedLimit;
  /** Of that, what the app may have. */
  readonly share: number;
}

/** The request queue of one engine. */
export class RequestQueue {
  readonly #queue: KeyedQueue<QueuedRequest>;
  readonly #onChange: (count: number) => void;
  readonly #limits: QueueLimits;
  readonly #placeByRequest = new Map<QueuedRequest, QueuePlace>();
  #isServing = false;

  /** `onChange` hears how many wait. */
  constructor(limits: QueueLimits, onChange: (count: number) => void) {
    this.#queue = new KeyedQueue(limits.queueLimit);
    this.#limits = limits;
    this.#onChange = onChange;
  }

  /** Whether others wait for the same machines. */
  has(key: string): boolean {
    return this.#queue.has(key);
  }

  /** Waits; false = the queue is full, or the app's share of it. */
  enter(request: QueuedRequest, place: QueuePlace): boolean {
    const { queuedByApp } = this.#limits;
    if (!queuedByApp.take(place.appId, Math.ceil(place.limit.max * place.share))) return false;
    if (!this.#queue.add(place.key, request, place.limit)) {
      queuedByApp.give(place.appId);
      return false;
    }
    this.#placeByRequest.set(request, place);
    this.#onChange(this.#queue.count);
    return true;
  }

  /** Waits no longer. Idempotent. */
  leave(request: QueuedRequest): void {
    const place = this.#placeByRequest.get(request);
    if (place === undefined) return;
    this.#placeByRequest.delete(request);
    this.#limits.queuedByApp.give(place.appId);
    this.#queue.remove(place.key, request);
    this.#onChange(this.#queue.count);
  }

  /** A machine has one request fewer. Costs a comparison when nobody waits. */
  freed(): void {
    if (this.#queue.count === 0 || this.#isServing) return;
    this.#isServing = true;
    setImmediate(() => this.serve());
  }

  /** A connection has got a machine: its other streams need no place, whoever waits before them. */
  bound(peer: PeerBlock): void {
    if (this.#queue.count === 0) return;
    setImmediate(() => {
      for (const [request, place] of this.#placeByRequest) {
        if (place.peer === peer) request.tryAgain();
      }
    });
  }

  /** Lets those who wait try again. */
  serve(): void {
    this.#isServing = false;
    if (this.#queue.count > 0) this.#queue.serve((request) => request.tryAgain());
  }
}

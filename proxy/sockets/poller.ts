/**
 * Dispatches the epoll events of a thread's native sockets to their handlers, in one batch per
 * event-loop iteration.
 */
import { type Binding, type PollerCalls, BRIDGE_STATE } from "./binding.ts";
import { SendQueue } from "./send-queue.ts";
import { isSocketMemoryFull } from "./socket-memory.ts";
import type { HandleOwner } from "./types.ts";

export interface Polled {
  /** Called with the epoll flags, or with 0 if the call was requested with `callLater`. */
  ready(flags: number): void;
  /** Called with the number of bytes that the addon has read from the socket and bridged. */
  bridged?(bytes: number): void;
}

export class Poller {
  readonly calls: PollerCalls;
  readonly sends: SendQueue;
  /** Number of batches of events so far. */
  batchNumber = 0;
  /** Receives the number of bytes that `calls.splice` moved. */
  readonly passed = new Int32Array(new ArrayBuffer(4));
  /** The arguments and results of the bridge calls. */
  readonly bridgeState = new Float64Array(new ArrayBuffer(BRIDGE_STATE.fields * 8));
  readonly #events = new Int32Array(EVENTS_MAX * 2);
  readonly #isCautious = new Int32Array(new ArrayBuffer(4));
  readonly #polledByFd: (Polled | null)[] = [];
  /**
   * The handlers of the current batch. They are looked up before any is called, because a
   * descriptor can be closed and reused within a batch.
   */
  readonly #turn: (Polled | null)[] = Array.from({ length: EVENTS_MAX }, () => null);
  #later: Polled[] = [];
  #isInTurn = false;
  readonly #closed: HandleOwner[] = [];
  readonly #afterTurn: (() => void)[] = [];

  constructor(binding: Binding) {
    this.calls = binding.openPoller(
      this.#events,
      (count) => this.#deliver(count),
      this.#isCautious,
    );
    this.sends = new SendQueue(this.calls);
  }

  /** Sets the handler for a descriptor. Pass null when the descriptor is closed. */
  set(fd: number, polled: Polled | null): void {
    while (this.#polledByFd.length <= fd) this.#polledByFd.push(null);
    this.#polledByFd[fd] = polled;
  }

  /**
   * Calls a handler again after the other sockets have been served. epoll does not report bytes
   * that were left unread.
   */
  callLater(polled: Polled): void {
    if (this.#later.push(polled) === 1) setImmediate(this.#deliverLater);
  }

  /**
   * Calls `then` after the current batch of events. Within a batch, this avoids the extra entry
   * into JavaScript that `setImmediate` costs.
   */
  afterTurn(then: () => void): void {
    if (this.#isInTurn) this.#afterTurn.push(then);
    else setImmediate(then);
  }

  /**
   * Calls `owner.handleClosed` after the caller has returned. Within a batch, this avoids Node's
   * tick queue.
   */
  notifyClosed(owner: HandleOwner): void {
    if (this.#isInTurn) this.#closed.push(owner);
    else process.nextTick(() => owner.handleClosed());
  }

  /** See `Sockets.collectBridged`. */
  collectBridged(): void {
    const { calls, bridgeState } = this;
    for (let fd = calls.nextBridged(bridgeState); fd >= 0; fd = calls.nextBridged(bridgeState)) {
      this.#polledByFd[fd]?.bridged?.(bridgeState[BRIDGE_STATE.bytes] as number);
    }
  }

  #deliver(count: number): void {
    const events = this.#events;
    const turn = this.#turn;
    for (let at = 0; at < count; at += 1) {
      turn[at] = this.#polledByFd[events[at * 2] as number] ?? null;
    }
    const { sends } = this;
    this.batchNumber += 1;
    this.#isInTurn = true;
    sends.open(count);
    for (let at = 0; at < count; at += 1) {
      turn[at]?.ready(events[at * 2 + 1] as number);
      turn[at] = null;
      if ((at + 1) % EVENTS_PER_FLUSH === 0) sends.flush();
    }
    sends.close();
    while (this.#closed.length + this.#afterTurn.length > 0) {
      if (this.#closed.length > 0) this.#closed.shift()?.handleClosed();
      else this.#afterTurn.pop()?.();
    }
    this.#isInTurn = false;
    this.#isCautious[0] = Number(isSocketMemoryFull());
  }

  readonly #deliverLater = (): void => {
    const later = this.#later;
    this.#later = [];
    for (const polled of later) polled.ready(0);
  };
}

/**
 * Maximum number of events per batch. Timers cannot fire during a batch, and this many requests
 * take a few milliseconds.
 */
const EVENTS_MAX = 256;
/** Limits the time for which a write waits in the send queue. */
const EVENTS_PER_FLUSH = 16;

/** Hands the events of a thread's native sockets to whom they are for, a turn of the event loop at a time. */
import type { Binding, PollerCalls } from "./binding.ts";
import type { HandleOwner } from "./types.ts";

export interface Polled {
  /** `flags` are epoll's; 0 = it has asked for this call. */
  ready(flags: number): void;
}

export class Poller {
  readonly calls: PollerCalls;
  /** For `calls.splice`. */
  readonly passed = new Int32Array(new ArrayBuffer(4));
  readonly #events = new Int32Array(EVENTS_MAX * 2);
  readonly #polledByFd: (Polled | null)[] = [];
  /** Found before any is called: a descriptor may be closed, and become another socket's, within a turn. */
  readonly #turn: (Polled | null)[] = Array.from({ length: EVENTS_MAX }, () => null);
  #later: Polled[] = [];
  #isInTurn = false;
  readonly #closed: HandleOwner[] = [];
  readonly #afterTurn: (() => void)[] = [];

  constructor(binding: Binding) {
    this.calls = binding.openPoller(this.#events, (count) => this.#deliver(count));
  }

  /** `null` = it is closed. */
  set(fd: number, polled: Polled | null): void {
    while (this.#polledByFd.length <= fd) this.#polledByFd.push(null);
    this.#polledByFd[fd] = polled;
  }

  /** Calls it after the others: the system will not report what it has left unread. */
  callLater(polled: Polled): void {
    if (this.#later.push(polled) === 1) setImmediate(this.#deliverLater);
  }

  /** Within a turn this spares an immediate, which is Node's second way into JavaScript. */
  afterTurn(then: () => void): void {
    if (this.#isInTurn) this.#afterTurn.push(then);
    else setImmediate(then);
  }

  /** When the caller has returned. Within a turn this spares Node's queue of ticks. */
  tellClosed(owner: HandleOwner): void {
    if (this.#isInTurn) this.#closed.push(owner);
    else process.nextTick(() => owner.handleClosed());
  }

  #deliver(count: number): void {
    const events = this.#events;
    const turn = this.#turn;
    for (let at = 0; at < count; at += 1) {
      turn[at] = this.#polledByFd[events[at * 2] as number] ?? null;
    }
    this.#isInTurn = true;
    for (let at = 0; at < count; at += 1) {
      turn[at]?.ready(events[at * 2 + 1] as number);
      turn[at] = null;
    }
    while (this.#closed.length > 0) this.#closed.shift()?.handleClosed();
    this.#isInTurn = false;
    while (this.#afterTurn.length > 0) this.#afterTurn.pop()?.();
  }

  readonly #deliverLater = (): void => {
    const later = this.#later;
    this.#later = [];
    for (const polled of later) polled.ready(0);
  };
}

/** Timers wait for a turn to end: so many requests take some milliseconds. */
const EVENTS_MAX = 256;

/**
 * Collects the short writes of one batch of epoll events, and sends them one after another.
 *
 * The number of system calls does not change. Running them together keeps the kernel's TCP code in the
 * processor's caches, and wakes a local peer once instead of once per write.
 */
import type { PollerCalls } from "./binding.ts";
import { copyBytes, withView } from "./core/word-views.ts";
import { poison } from "./poison.ts";

export interface QueuedSender {
  /**
   * Called if the kernel has not accepted all of a queued write. `result` is the number of accepted bytes,
   * or a negative errno. `bytes` is valid only during the call, which must not use the queue.
   */
  sendFellShort(bytes: Buffer, result: number): void;
}

/** There is one instance per poller. */
export class SendQueue {
  /** Number of writes that `add` still rejects, or -1 while the queue is closed. */
  #directWrites = -1;
  readonly #calls: Pick<PollerCalls, "sendAll">;
  readonly #bytes = withView(Buffer.allocUnsafeSlow(WRITES_MAX * WRITE_BYTES_MAX));
  /** The descriptor, length and result of each write. */
  readonly #entries = new Int32Array(WRITES_MAX * FIELDS);
  readonly #senders: (QueuedSender | null)[] = Array.from({ length: WRITES_MAX }, () => null);
  #count = 0;
  #end = 0;

  constructor(calls: Pick<PollerCalls, "sendAll">) {
    this.#calls = calls;
  }

  /**
   * Lets `add` accept writes until `close` is called. A single event usually causes only one write, which
   * is therefore not queued.
   */
  open(eventCount: number): void {
    this.#directWrites = eventCount > 1 ? 0 : 1;
  }

  close(): void {
    this.#directWrites = -1;
    this.flush();
  }

  /** Copies the first `length` bytes into the queue. Returns false if the caller must send them itself. */
  add(sender: QueuedSender, fd: number, bytes: Uint8Array, length: number): boolean {
    if (this.#directWrites !== 0) {
      if (this.#directWrites > 0) this.#directWrites -= 1;
      return false;
    }
    if (length > WRITE_BYTES_MAX) return false;
    if (this.#count === WRITES_MAX) this.flush();
    const count = this.#count;
    copyBytes(bytes, 0, length, this.#bytes, this.#end);
    this.#entries[count * FIELDS] = fd;
    this.#entries[count * FIELDS + LENGTH] = length;
    this.#senders[count] = sender;
    this.#count = count + 1;
    this.#end += length;
    return true;
  }

  /** Returns whether a write of this sender is waiting. */
  has(sender: QueuedSender): boolean {
    for (let at = 0; at < this.#count; at += 1) if (this.#senders[at] === sender) return true;
    return false;
  }

  /** Sends the queued writes in order. */
  flush(): void {
    const count = this.#count;
    if (count === 0) return;
    const entries = this.#entries;
    this.#calls.sendAll(entries, count, this.#bytes);
    for (let at = 0, start = 0; at < count; at += 1) {
      const length = entries[at * FIELDS + LENGTH] as number;
      const result = entries[at * FIELDS + RESULT] as number;
      if (result !== length)
        this.#senders[at]?.sendFellShort(this.#bytes.subarray(start, start + length), result);
      this.#senders[at] = null;
      start += length;
    }
    poison(this.#bytes, 0, this.#end);
    this.#count = this.#end = 0;
  }
}

/** Layout of an entry, whose first field is the descriptor. `native/poller.c` uses the same one. */
const LENGTH = 1;
const RESULT = 2;
const FIELDS = 3;
/** Linux grants every TCP socket this much send buffer, even under memory pressure (`tcp_wmem`). */
const WRITE_BYTES_MAX = 4_096;
/** Larger groups save no more CPU time. */
const WRITES_MAX = 16;

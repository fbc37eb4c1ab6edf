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
  /** Whether `add` accepts writes. The poller must call `flush` after it has set this. */
  isOpen = false;
  readonly #calls: Pick<PollerCalls, "sendAll">;
  readonly #bytes = withView(Buffer.allocUnsafeSlow(BYTES_MAX));
  /** The descriptor, length and result of each write. */
  readonly #entries = new Int32Array(WRITES_MAX * FIELDS);
  readonly #senders: (QueuedSender | null)[] = Array.from({ length: WRITES_MAX }, () => null);
  #count = 0;
  #end = 0;

  constructor(calls: Pick<PollerCalls, "sendAll">) {
    this.#calls = calls;
  }

  /** Copies the first `length` bytes into the queue. Returns false if the caller must send them itself. */
  add(sender: QueuedSender, fd: number, bytes: Uint8Array, length: number): boolean {
    const count = this.#count;
    const end = this.#end + length;
    if (!this.isOpen || length > WRITE_BYTES_MAX || count === WRITES_MAX || end > BYTES_MAX)
      return false;
    copyBytes(bytes, 0, length, this.#bytes, this.#end);
    this.#entries[count * FIELDS] = fd;
    this.#entries[count * FIELDS + LENGTH] = length;
    this.#senders[count] = sender;
    this.#count = count + 1;
    this.#end = end;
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
const [LENGTH, RESULT, FIELDS] = [1, 2, 3];
/** Linux grants every TCP socket this much send buffer, even under memory pressure (`tcp_wmem`). */
const WRITE_BYTES_MAX = 4_096;
const WRITES_MAX = 32;
const BYTES_MAX = 65_536;

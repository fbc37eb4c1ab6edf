/**
 * Sends calls to the store worker over one port, and matches the replies. The port keeps the thread
 * alive only during a call.
 *
 * Writes share a message, and thereby a commit, with the other writes of the same event-loop iteration.
 * During a steady stream, a write that is not urgent also waits for the end of the batch window.
 */
import type { MessagePort } from "node:worker_threads";
import { BatchWindow, msUntilWindowEnds } from "#base/batch-window.ts";
import { CallChannel } from "#base/call-channel.ts";
import { assert } from "#base/errors.ts";
import { recordToError, storeError } from "../errors.ts";
import type { StoreReply } from "./store-messages.ts";
import type { StoreCall, StoreCalls, StoreRequest } from "./store-operations.ts";

type Transfer = MessagePort | ArrayBuffer;
/** `alone` calls are sent immediately in a separate message. The other two are for writes. */
type Timing = "alone" | "urgent" | "mayWait";

export class CallPort {
  /** Number of calls so far. */
  count = 0;
  readonly #port: MessagePort;
  readonly #channel = new CallChannel<StoreRequest & { timing: Timing }, unknown, Transfer>({
    send: (id, { name, args, timing }, transfer) => {
      const call = { id, name, args } as StoreCall;
      if (timing === "alone") this.#sendAlone(call, transfer);
      else this.#enqueue(call, timing);
      if (this.#channel.pendingCount === 1) this.#port.ref();
    },
  });
  readonly #window = new BatchWindow({ sizeMax: WAITING_WRITES_MAX, blocksSenders: true });
  /** Writes that have not been sent yet. */
  #outbox: StoreCall[] = [];
  #timer: NodeJS.Timeout | undefined;
  #timerMs = 0;
  #immediate: NodeJS.Immediate | undefined;
  /** Number of replies that have arrived and are waiting to be delivered. */
  #undelivered = 0;
  #isClosed = false;

  constructor(port: MessagePort) {
    this.#port = port;
    port.on("message", (replies: readonly StoreReply[]) => this.#onReplies(replies));
    // Replies that have already arrived are delivered first, because their writes are committed.
    port.on("close", () => setImmediate(() => this.close()));
    port.unref();
  }

  /** Whether writes are so frequent that those with `mayWait` do wait. */
  get isBatching(): boolean {
    return this.#window.isBatching;
  }

  get hasUndeliveredReplies(): boolean {
    return this.#undelivered > 0;
  }

  call<Name extends keyof StoreCalls>(
    name: Name,
    args: StoreCalls[Name]["args"],
    transfer?: Transfer[],
  ): Promise<StoreCalls[Name]["reply"]> {
    this.count += 1;
    const request = { name, args, timing: "alone" } as StoreRequest & { timing: Timing };
    return this.#channel.call(request, transfer) as Promise<StoreCalls[Name]["reply"]>;
  }

  /** Like `call`, for a small write. The caller must not modify `args` afterwards. */
  write<Name extends keyof StoreCalls>(
    name: Name,
    args: StoreCalls[Name]["args"],
    timing: Exclude<Timing, "alone"> = "urgent",
  ): Promise<StoreCalls[Name]["reply"]> {
    this.count += 1;
    const request = { name, args, timing } as StoreRequest & { timing: Timing };
    return this.#channel.call(request) as Promise<StoreCalls[Name]["reply"]>;
  }

  /** Sends the writes that are waiting. */
  flush(): void {
    clearTimeout(this.#timer);
    clearImmediate(this.#immediate);
    this.#timer = this.#immediate = undefined;
    const calls = this.#outbox;
    if (calls.length === 0) return;
    this.#outbox = [];
    this.#window.released();
    this.#post(calls);
  }

  /** Rejects all pending calls with `STORE_CLOSED`. Writes that are still waiting are never sent. */
  close(): void {
    this.#isClosed = true;
    this.#outbox = [];
    this.flush();
    // Node can still deliver replies that were queued, although their calls are rejected below.
    this.#port.removeAllListeners("message");
    this.#port.close();
    this.#channel.close(() => storeError("STORE_CLOSED", "the store is closed"));
  }

  #sendAlone(call: StoreCall, transfer: readonly Transfer[]): void {
    // Only writes that are waiting for the batch window may be overtaken.
    if (this.#immediate !== undefined) this.flush();
    this.#port.postMessage([call], [...transfer]);
  }

  #enqueue(call: StoreCall, timing: Timing): void {
    const nowMs = performance.now();
    const nowUnixMs = Date.now();
    this.#outbox.push(call);
    this.#window.add(nowMs, timing === "mayWait" ? msUntilWindowEnds(nowUnixMs, nowUnixMs) : null);
    if (this.#window.dueMs > nowMs) this.#flushAt(this.#window.dueMs, nowMs);
    else if (this.#channel.pendingCount === this.#outbox.length) this.flush();
    else this.#immediate ??= setImmediate(() => this.flush());
  }

  #flushAt(dueMs: number, nowMs: number): void {
    // Timers are only exact to a millisecond.
    if (this.#timer !== undefined && Math.abs(dueMs - this.#timerMs) < 1) return;
    clearTimeout(this.#timer);
    this.#timerMs = dueMs;
    this.#timer = setTimeout(() => this.flush(), Math.round(dueMs - nowMs));
  }

  #post(calls: readonly StoreCall[]): void {
    try {
      this.#port.postMessage(calls);
    } catch (error) {
      // A call whose arguments cannot be cloned must not fail the others.
      if (calls.length > 1) for (const call of calls) this.#post([call]);
      else for (const { id } of calls) this.#channel.reject(id, error);
    }
  }

  /**
   * Delivers each reply in a separate callback. Its caller has then passed the commit to the replica
   * before the next caller resumes, however many promises lie in between, so commits stay in order.
   */
  #onReplies(replies: readonly StoreReply[]): void {
    for (const [at, reply] of replies.entries()) {
      if (at === 0 && this.#undelivered === 0) {
        this.#deliver(reply);
        continue;
      }
      this.#undelivered += 1;
      setImmediate(() => {
        this.#undelivered -= 1;
        if (!this.#isClosed) this.#deliver(reply);
      });
    }
  }

  #deliver(reply: StoreReply): void {
    const wasPending =
      reply.kind === "done"
        ? this.#channel.resolve(reply.id, reply.value)
        : this.#channel.reject(reply.id, recordToError(reply.error));
    assert(wasPending, "a reply must match a pending call");
    if (this.#channel.pendingCount === 0) this.#port.unref();
  }
}

/**
 * Number of writes at which a batch stops waiting. A larger batch saves little, and clients with a
 * limited number of connections would run out of them.
 */
const WAITING_WRITES_MAX = 16;

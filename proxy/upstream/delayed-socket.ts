/**
 * Wraps a socket to add latency in both directions. It is used only by fault injection, for the
 * demo.
 *
 * Connecting takes one extra round trip. Each direction has one timer queue, so data, end and close
 * events keep their order.
 */
import type { Socket } from "node:net";
import { Duplex } from "node:stream";

/**
 * Adds `oneWayMs` of delay in each direction to a connecting socket. The result also emits
 * `connect`.
 */
export function delayedSocket(socket: Socket, oneWayMs: number): Duplex {
  const outward = new DelayLine(oneWayMs);
  const inward = new DelayLine(oneWayMs);
  const delayed = new Duplex({
    allowHalfOpen: true,
    read: () => socket.resume(),
    write: (bytes: Buffer, _encoding, done) => {
      // Copy the bytes, because the caller may reuse its buffer once `done` is called.
      const kept = Buffer.from(bytes);
      outward.push(() => socket.write(kept));
      done();
    },
    final: (done) => {
      outward.push(() => socket.end());
      done();
    },
    destroy: (error, done) => {
      outward.clear();
      inward.clear();
      socket.destroy();
      done(error);
    },
  });
  let isConnected = false;
  const emitConnect = (): void => {
    if (isConnected) return;
    isConnected = true;
    delayed.emit("connect");
  };
  socket.on("connect", () => inward.push(() => inward.push(emitConnect)));
  socket.on("data", (bytes: Buffer) => {
    inward.push(() => {
      // TLS writes without waiting for `connect`, so the response can overtake that event.
      emitConnect();
      if (!delayed.destroyed && !delayed.push(bytes)) socket.pause();
    });
  });
  socket.on("end", () => inward.push(() => delayed.push(null)));
  socket.on("error", (error) => inward.push(() => delayed.destroy(error)));
  socket.on("close", () => inward.push(() => delayed.destroy()));
  return delayed;
}

/** Runs callbacks in order, each `delayMs` after it was pushed. */
class DelayLine {
  readonly #delayMs: number;
  readonly #waiting = new Set<NodeJS.Timeout>();

  constructor(delayMs: number) {
    this.#delayMs = delayMs;
  }

  /** Schedules a callback. Timers with the same duration fire in the order they were set. */
  push(run: () => void): void {
    const timer = setTimeout(() => {
      this.#waiting.delete(timer);
      run();
    }, this.#delayMs);
    this.#waiting.add(timer);
  }

  clear(): void {
    for (const timer of this.#waiting) clearTimeout(timer);
    this.#waiting.clear();
  }
}

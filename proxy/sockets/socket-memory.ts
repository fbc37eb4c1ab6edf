/**
 * Bounds the memory that a thread's sockets hold for slow peers.
 *
 * Large reads save CPU time, but a peer that stops reading leaves the last one in memory. Sockets therefore
 * count their large buffers here. At the limit, all sockets read little at a time, and stop their source as
 * soon as a write has to wait. No connection is closed, and each one then holds at most one small read.
 */

/** Size of a read at the limit. */
export const SMALL_READ_BYTES = 16_384;

/** The state of this thread. */
export const socketMemory = { usedBytes: 0, bytesMax: Infinity };

export function isSocketMemoryFull(): boolean {
  return socketMemory.usedBytes >= socketMemory.bytesMax;
}

/** Returns the number of bytes to read into a buffer. */
export function readBytesOf({ length }: Uint8Array): number {
  return isSocketMemoryFull() ? Math.min(length, SMALL_READ_BYTES) : length;
}

/** Allocates memory for bytes that may wait for a peer. A slice of Node's pool would keep 64 KiB allocated. */
export function allocateWaiting(length: number): Buffer {
  return isSocketMemoryFull() ? Buffer.allocUnsafeSlow(length) : Buffer.allocUnsafe(length);
}

/** Copies a range into memory from `allocateWaiting`. */
export function waitingCopyOf(bytes: Uint8Array, start = 0, end = bytes.length): Buffer {
  const copy = allocateWaiting(end - start);
  copy.set(bytes.subarray(start, end));
  return copy;
}

/** Returns the limit for all threads of an edge together. */
export function socketBytesOf(connectionsMax: number, windowBytesMax: number): number {
  return Math.max(connectionsMax * BYTES_PER_CONNECTION, windowBytesMax);
}

/** Lets the limit grow on large hosts, which have a higher connection limit. */
const BYTES_PER_CONNECTION = 4_096;

/**
 * Writes log lines to a descriptor that other writers share. The process log may go to the same pipe,
 * and two edge processes run during an upgrade. The kernel does not interleave a write of up to
 * `PIPE_BUF` bytes with others, so each write holds only as many complete lines as fit in that size.
 */
import { writeSync } from "node:fs";

/** Blocks until the reader has accepted the lines. Returns the number of lines lost to errors. */
export function writeLines(fd: number, lines: Uint8Array): number {
  for (let at = 0; at < lines.length;) {
    try {
      at += writeSync(fd, lines.subarray(at, chunkEnd(lines, at)));
    } catch (error) {
      const isFull = (error as NodeJS.ErrnoException).code === "EAGAIN";
      if (!isFull) return lines.subarray(at).filter((byte) => byte === LF).length;
      // Any process that shares the descriptor can make it non-blocking.
      Atomics.wait(NEVER_NOTIFIED, 0, 0, RETRY_MS);
    }
  }
  return 0;
}

/** Returns the end of the last line that fits in one atomic write, or of the first line if none does. */
function chunkEnd(lines: Uint8Array, start: number): number {
  const last = lines.lastIndexOf(LF, start + PIPE_BUF - 1);
  return last >= start ? last + 1 : lines.indexOf(LF, start) + 1 || lines.length;
}

const LF = 0x0a;
const PIPE_BUF = 4_096;
const RETRY_MS = 2;
const NEVER_NOTIFIED = new Int32Array(new SharedArrayBuffer(4));

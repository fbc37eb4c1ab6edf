import { expect, test } from "vitest";
import { ReadBuffers, ReadTarget, STREAM_BYTES } from "./read-buffers.ts";
import { socketMemory } from "./socket-memory.ts";

test("a connection that closes during a read returns its private buffer to the pool, and is counted once", () => {
  const before = socketMemory.usedBytes;
  const buffers = new ReadBuffers();
  const target = new ReadTarget(buffers);
  const own = target.next(true);
  expect(socketMemory.usedBytes).toBe(before + STREAM_BYTES);
  target.close();
  expect(socketMemory.usedBytes).toBe(before);
  expect(target.next(true) === buffers.shared).toBe(true);
  expect(buffers.take() === own).toBe(true);
  expect(socketMemory.usedBytes).toBe(before);
});

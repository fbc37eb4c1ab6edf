import { expect, test } from "vitest";
import { LogQueue } from "./log-queue.ts";

function readAll(queue: LogQueue, lost = 0): string {
  let text = "";
  const write = (lines: Uint8Array): number => {
    text += Buffer.from(lines).toString();
    return lost;
  };
  while (queue.writeNext(write));
  return text;
}

test("LogQueue keeps lines in order when its memory and its 32-bit positions wrap around", () => {
  const memory = LogQueue.allocate(32);
  new Int32Array(memory, 0, 2).fill(2 ** 31 - 20);
  const [reader, other] = [new LogQueue(memory), new LogQueue(memory)];
  for (let round = 0; round < 9; round++) {
    reader.push(`é ${round}\n`);
    other.push("with\0 NUL\n");
    expect(readAll(reader)).toBe(`é ${round}\nwith NUL\n`);
  }
  expect([reader.queuedBytes, reader.dropped]).toEqual([0, 0]);
});

test("LogQueue counts the lines that do not fit and those that a write loses", () => {
  const queue = new LogQueue(LogQueue.allocate(16));
  for (const line of ["1234567\n", "too long\n", "7654321\n"]) queue.push(line);
  expect(queue.dropped).toBe(1);
  expect(readAll(queue, 2)).toBe("1234567\n7654321\n");
  expect(queue.dropped).toBe(3);
});

test("LogQueue skips the space that a terminated thread had reserved", () => {
  const memory = LogQueue.allocate(32);
  const queue = new LogQueue(memory);
  new Int32Array(memory)[0] = 10;
  queue.push("later\n");
  expect(readAll(queue)).toBe("");
  while (queue.dropped === 0) queue.waitForLines();
  expect(readAll(queue)).toBe("later\n");
});

import { expect, onTestFinished, test } from "vitest";
import { socketMemory, waitingCopyOf } from "./socket-memory.ts";

test("at the limit on socket memory, a copy keeps only its own bytes allocated", () => {
  const { bytesMax } = socketMemory;
  onTestFinished(() => void (socketMemory.bytesMax = bytesMax));
  socketMemory.bytesMax = 0;
  const copy = waitingCopyOf(Buffer.from("abcdef"), 1, 4);
  expect([copy.toString(), copy.buffer.byteLength]).toEqual(["bcd", 3]);
});

import { Socket } from "node:net";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { delayedSocket } from "./delayed-socket.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test.each([
  { responseMs: 60, expected: ["connect at 100", "data at 110"] },
  // A busy thread notices the connect late, when the first write is already on its way.
  { responseMs: 10, expected: ["connect at 60", "data at 60"] },
])("a response $responseMs ms after the connect follows the connect event", async (row) => {
  const socket = new Socket();
  const delayed = delayedSocket(socket, 50);
  const startMs = Date.now();
  const events: string[] = [];
  for (const name of ["connect", "data"])
    delayed.on(name, () => events.push(`${name} at ${Date.now() - startMs}`));
  socket.emit("connect");
  await vi.advanceTimersByTimeAsync(row.responseMs);
  socket.emit("data", Buffer.from("response"));
  await vi.advanceTimersByTimeAsync(200);
  delayed.destroy();
  expect(events).toEqual(row.expected);
});

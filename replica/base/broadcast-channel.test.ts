import { once } from "node:events";
import { setImmediate as nextIteration } from "node:timers/promises";
import { expect, test } from "vitest";
import { openBroadcastChannel } from "./broadcast-channel.ts";

test("openBroadcastChannel delivers data without a MessageEvent, and nothing after it is closed", async () => {
  const sender = openBroadcastChannel("plain-events");
  const receiver = openBroadcastChannel("plain-events");
  const events: Event[] = [];
  receiver.addEventListener("message", (event) => {
    if (events.push(event) === 2) receiver.close();
  });
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- This is not a window.
  for (const data of [1, 2, 3]) sender.postMessage(data);
  sender.close();
  await once(receiver, "message");
  await nextIteration();
  expect(events).toMatchObject([{ data: 1 }, { data: 2 }]);
  expect(events[0]).not.toBeInstanceOf(MessageEvent);
});

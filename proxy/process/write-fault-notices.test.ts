import { afterEach, beforeEach, expect, test, vi } from "vitest";
import type { DirectMessages } from "#replica/types.ts";
import { WriteFaultNotices } from "./write-fault-notices.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

test("an edge that notifies its peers that it cannot write is reported as down until its last notice has expired", () => {
  const { sender, receiver, states } = connectedPair();
  sender.setFaulty(true);
  vi.advanceTimersByTime(60_000);
  receiver.hostChanged("sender", false);
  expect(states).toEqual([true, true]);
  sender.setFaulty(false);
  vi.advanceTimersByTime(9_000);
  expect(states).toEqual([true, true, false]);
});

test("an edge that dies while it cannot write stays down when its notice expires", () => {
  const { sender, receiver, states } = connectedPair();
  sender.setFaulty(true);
  sender.setFaulty(false);
  receiver.hostChanged("sender", true);
  vi.advanceTimersByTime(60_000);
  expect(states).toEqual([true, true]);
});

function connectedPair() {
  const states: boolean[] = [];
  const sender = new WriteFaultNotices(() => undefined);
  const receiver = new WriteFaultNotices((_actorId, isDown) => states.push(isDown));
  const handlers = new Map<string, Parameters<DirectMessages["listen"]>[1]>();
  const direct: DirectMessages = {
    members: () => ["receiver"],
    send: (_target, topic, payload) => {
      handlers.get(topic)?.("sender", payload);
      return true;
    },
    listen: (topic, handler) => {
      handlers.set(topic, handler);
      return () => undefined;
    },
  };
  sender.connect(direct);
  receiver.connect(direct);
  return { sender, receiver, states };
}

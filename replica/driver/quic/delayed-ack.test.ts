import { expect, test } from "vitest";
import { DelayedAck } from "./delayed-ack.ts";

test("small packets share one ACK, which is due 58 ms after the first", () => {
  const ack = new DelayedAck();
  expect([ack.isPending, ack.mayWait(0)]).toEqual([false, false]);
  ack.received(200, 100);
  ack.received(200, 130);
  expect([ack.isPending, ack.dueMs]).toEqual([true, 158]);
  expect([ack.mayWait(157), ack.mayWait(158)]).toEqual([true, false]);
});

test("two full-size packets make the ACK due immediately", () => {
  const ack = new DelayedAck();
  ack.received(1200, 100);
  expect(ack.mayWait(100)).toBe(true);
  ack.received(1200, 103);
  expect([ack.dueMs, ack.mayWait(103)]).toEqual([103, false]);
});

test("sending clears the pending ACK, and the next packet starts a new delay", () => {
  const ack = new DelayedAck();
  ack.received(1200, 0);
  ack.received(1200, 1);
  ack.settled();
  expect([ack.isPending, ack.dueMs, ack.mayWait(1)]).toEqual([false, Infinity, false]);
  ack.received(40, 50);
  expect([ack.dueMs, ack.mayWait(50)]).toEqual([108, true]);
});

test("hasten makes a pending ACK due, and has no effect if none is pending", () => {
  const ack = new DelayedAck();
  ack.makeDue(5);
  expect(ack.dueMs).toBe(Infinity);
  ack.received(40, 10);
  ack.makeDue(12);
  expect([ack.dueMs, ack.mayWait(12)]).toEqual([12, false]);
  ack.makeDue(14);
  expect(ack.dueMs).toBe(12);
});

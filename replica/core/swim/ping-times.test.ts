import { expect, test } from "vitest";
import { PingTimes } from "./ping-times.ts";

const PEER = "10.0.0.1:8787";
const PING = { kind: "ping", probe: 7 } as const;
const ACK = { kind: "ack", probe: 7 } as const;

test("PingTimes reports an RTT only if it is clearly below the known one", () => {
  const times = new PingTimes();
  times.sent(PEER, PING, 1_000);
  expect(times.received(PEER, ACK, { nowMs: 1_086.5, knownRttMs: 170 })).toBe(86);
  expect(times.received(PEER, ACK, { nowMs: 1_086.5, knownRttMs: 90 })).toBeNull();
});

test("PingTimes measures from the first of several pings with the same number", () => {
  const times = new PingTimes();
  times.sent(PEER, PING, 1_000);
  times.sent(PEER, { kind: "ping", probe: 8 }, 1_040);
  times.sent(PEER, PING, 1_085);
  expect(times.received(PEER, ACK, { nowMs: 1_086, knownRttMs: 170 })).toBe(86);
});

test("PingTimes ignores other peers' acks, other numbers and other messages", () => {
  const times = new PingTimes();
  const at = { nowMs: 1_001, knownRttMs: 170 };
  times.sent(PEER, PING, 1_000);
  times.sent(PEER, { kind: "ack", probe: 8 }, 1_000);
  expect(times.received("10.0.0.2:8787", ACK, at)).toBeNull();
  expect(times.received(PEER, { kind: "ack", probe: 8 }, at)).toBeNull();
  expect(times.received(PEER, PING, at)).toBeNull();
});

test("PingTimes measures again when a probe number is reused much later", () => {
  const times = new PingTimes();
  times.sent(PEER, PING, 0);
  times.sent(PEER, PING, 256_000);
  expect(times.received(PEER, ACK, { nowMs: 256_086, knownRttMs: 170 })).toBe(86);
});

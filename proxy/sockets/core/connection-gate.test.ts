import { expect, test } from "vitest";
import { ConnectionGate } from "./connection-gate.ts";

/** Returns how many of `count` connections the gate allows. */
function allowed(count: number, enter: (index: number) => boolean): number {
  return Array.from({ length: count }, (_, index) => enter(index)).filter(Boolean).length;
}

test("an address at its limit of open connections does not block other addresses", () => {
  const gate = new ConnectionGate();
  expect(allowed(1_000, () => gate.enter("192.0.2.1", 0))).toBe(16);
  expect(gate.enter("192.0.2.2", 0)).toBe(true);
  gate.leave("192.0.2.1");
  expect(gate.enter("192.0.2.1", 0)).toBe(true);
});

test("an address that reconnects quickly is limited until the next second", () => {
  const gate = new ConnectionGate();
  const reconnect = (nowMs: number): boolean => {
    const isAllowed = gate.enter("192.0.2.1", nowMs);
    if (isAllowed) gate.leave("192.0.2.1");
    return isAllowed;
  };
  expect(allowed(1_000, reconnect)).toBe(50);
  expect(reconnect(1_000)).toBe(true);
});

test("many addresses together are limited in rate and in open connections", () => {
  const gate = new ConnectionGate();
  expect(allowed(1_000, (index) => gate.enter(`2001:db8::${index}`, 0))).toBe(200);
  expect(allowed(1_000, (index) => gate.enter(`2001:db8::${index}`, 1_000))).toBe(56);
});

test.each([
  [1, 11],
  [200, 100],
])(
  "ConnectionGate gives %i authenticated hosts at one address %i connections per second",
  (hosts, expected) => {
    const limit = { total: 100, perIp: 10 };
    const gate = new ConnectionGate({ open: limit, perSecond: limit });
    for (const nowMs of [0, 1_000]) {
      let count = 0;
      for (; count < 1_000 && gate.enter("192.0.2.1", nowMs); count += 1) {
        gate.credit("192.0.2.1", `host-${count % hosts}`);
        gate.leave("192.0.2.1");
      }
      expect(count).toBe(expected);
    }
  },
);

import * as fc from "fast-check";
import { expect, test } from "vitest";
import { Hlc, ntp64SubsecondNanos, ntp64ToUnixMs, unixMsToNtp64 } from "./hlc.ts";

const NOW = 0x684e_e180_0000_0000n;

test("Unix time 1750000000.5 converts to NTP64 0x684ee18080000000 and back", () => {
  expect(unixMsToNtp64(1_750_000_000_500)).toBe(0x684e_e180_8000_0000n);
  expect(ntp64ToUnixMs(0x684e_e180_8000_0000n)).toBe(1_750_000_000_500);
});

test("milliseconds round-trip through NTP64 to within a microsecond", async () => {
  await fc.assert(
    fc.property(fc.nat(4_000_000_000_000), (unixMs) => {
      expect(Math.abs(ntp64ToUnixMs(unixMsToNtp64(unixMs)) - unixMs)).toBeLessThan(0.001);
    }),
  );
});

test("stamp() returns the wall clock time with the counter bits cleared", () => {
  expect(new Hlc().stamp(NOW + 13n)).toBe(NOW);
});

test("stamp() increments the counter while the wall clock does not advance", () => {
  const clock = new Hlc();
  expect([clock.stamp(NOW), clock.stamp(NOW), clock.stamp(NOW + 1n)]).toEqual([
    NOW,
    NOW + 1n,
    NOW + 2n,
  ]);
  expect(clock.stamp(NOW + 16n)).toBe(NOW + 16n);
});

test("timestamps strictly increase even if the wall clock goes backwards", async () => {
  const readings = fc.array(fc.bigInt({ min: 0n, max: 2_000n }), { maxLength: 100 });
  await fc.assert(
    fc.property(readings, (offsets) => {
      const clock = new Hlc();
      let before = 0n;
      for (const offset of offsets) {
        const stamp = clock.stamp(NOW + offset);
        expect(stamp > before).toBe(true);
        before = stamp;
      }
    }),
  );
});

test("a clock restored from its last timestamp issues a greater one", () => {
  expect(new Hlc(NOW + 500n).stamp(NOW)).toBe(NOW + 501n);
});

test("after merging a timestamp ahead of the wall clock, the next timestamp exceeds it", () => {
  const clock = new Hlc();
  const remote = NOW + 1_000_000n;
  expect(clock.merge(remote, NOW)).toEqual({ ok: true, value: remote + 1n });
  expect(clock.stamp(NOW) > remote).toBe(true);
});

test("merging a timestamp behind the wall clock advances the clock to the wall time", () => {
  const clock = new Hlc();
  expect(clock.merge(NOW - 1_000n, NOW + 3n)).toEqual({ ok: true, value: NOW });
});

test("merging a timestamp behind the local clock increments the clock by one", () => {
  const clock = new Hlc(NOW + 100n);
  expect(clock.merge(NOW + 50n, NOW)).toEqual({ ok: true, value: NOW + 101n });
});

test("merge() rejects a timestamp more than 300 ms ahead and leaves the clock unchanged", () => {
  const clock = new Hlc(NOW);
  const limit = (300n << 32n) / 1_000n;
  const refused = clock.merge(NOW + limit + 1n, NOW);
  expect(refused.ok).toBe(false);
  if (!refused.ok) expect(Math.round(refused.error.aheadMs)).toBe(300);
  expect(clock.last).toBe(NOW);
  expect(clock.merge(NOW + limit, NOW).ok).toBe(true);
});

test("ntp64SubsecondNanos rounds down to whole nanoseconds", () => {
  expect(ntp64SubsecondNanos(NOW)).toBe(ntp64SubsecondNanos(NOW + 1n));
  expect(ntp64SubsecondNanos(0xffff_ffffn)).toBe(999_999_999n);
});

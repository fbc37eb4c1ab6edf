import { expect, test } from "vitest";
import { ConnectionRate } from "./connection-rate.ts";

const LIMITS = { bytesPerSecondMin: 100, graceMs: 10_000 };

test("ConnectionRate starts without credit, and earns it with each byte up to the grace period", () => {
  const rate = new ConnectionRate(LIMITS);
  rate.record(0, 0);
  expect(rate.leftMs(0, 60_000)).toBe(0);
  rate.record(200, 0);
  rate.record(200, 1_000);
  expect(rate.leftMs(1_000, 60_000)).toBe(3_000);
  rate.record(1_000_000, 2_000);
  expect(rate.leftMs(2_000, 60_000)).toBe(10_000);
});

test("ConnectionRate does not charge for an idle period between uploads", () => {
  const rate = new ConnectionRate(LIMITS);
  rate.record(100, 0);
  rate.record(100, 900_000);
  expect(rate.leftMs(900_000, 60_000)).toBe(1_000);
});

test("ConnectionRate applies only the idle timeout if the minimum rate is 0", () => {
  const rate = new ConnectionRate({ ...LIMITS, bytesPerSecondMin: 0 });
  rate.record(1, 0);
  rate.record(0, 50_000);
  expect([rate.leftMs(50_000, 60_000), rate.leftMs(60_000, 60_000)]).toEqual([10_000, 0]);
});

import { expect, test } from "vitest";
import { floorGrowthPerHour } from "./trend.ts";

test.each([0, 6, -6])(
  "floorGrowthPerHour finds a growth of %d per hour under a much steeper sawtooth",
  (perHour) => {
    const readings = Array.from({ length: 45 }, (_, minute) => {
      return { minute, value: 200 + (minute % 7) + (minute * perHour) / 60 };
    });
    expect(floorGrowthPerHour(readings)).toBeCloseTo(perHour);
  },
);

test("floorGrowthPerHour returns NaN for a single reading", () => {
  expect(floorGrowthPerHour([{ minute: 0, value: 200 }])).toBeNaN();
});

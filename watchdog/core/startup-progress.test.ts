import { expect, test } from "vitest";
import { StartupProgress } from "./startup-progress.ts";

const reading = (work: number, machines: number, missingVersions = 0) => ({
  step: "loading",
  work,
  figures: { machines, missingVersions },
});

test("StartupProgress reports each change, and logs at most every five seconds", () => {
  const progress = new StartupProgress(0);
  const seconds = Array.from({ length: 12 }, (_, at) => at + 1);
  const reports = seconds.map((second) => progress.observe(reading(second, second), second * 1000));
  expect(reports[0]).toEqual({ text: "loading, 1 machines", isLoading: true, shouldLog: false });
  expect(seconds.filter((_, at) => reports[at]?.shouldLog)).toEqual([5, 10]);
});

test("StartupProgress reports nothing while nothing changes", () => {
  const progress = new StartupProgress(0);
  progress.observe(reading(3, 3), 1_000);
  expect(progress.observe(reading(3, 3), 60_000)).toBeNull();
});

test("changes from peers are reported, but not as loading", () => {
  const progress = new StartupProgress(0);
  progress.observe(reading(3, 3), 1_000);
  expect(progress.observe(reading(3, 9, 40), 2_000)).toMatchObject({
    text: "loading, 9 machines, 40 missing versions",
    isLoading: false,
  });
});

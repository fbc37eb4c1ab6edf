import { expect, onTestFinished, test, vi } from "vitest";
import { SettingsPacer } from "./settings-pacer.ts";

test.each([
  [100, 400],
  [60_000, 4_000],
])("after a failed write of %i ms, only the same app waits, for %i ms", async (costMs, pauseMs) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let busyMs = 0;
  const pacer = new SettingsPacer(
    () => busyMs,
    (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
  );
  const started: string[] = [];
  const run = (app: string, name: string) => pacer.run(app, async () => void started.push(name));
  const failing = pacer.run("shop", () => {
    busyMs += costMs;
    return Promise.reject(new Error("too expensive"));
  });
  const others = [run("shop", "second"), run("shop", "third"), run("blog", "blog")];
  await expect(failing).rejects.toThrow("too expensive");
  await vi.advanceTimersByTimeAsync(pauseMs - 1);
  expect(started).toEqual(["blog"]);
  await vi.advanceTimersByTimeAsync(5);
  expect(started).toEqual(["blog", "second", "third"]);
  await Promise.all(others);
});

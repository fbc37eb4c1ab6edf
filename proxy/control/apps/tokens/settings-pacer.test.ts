import { setImmediate as nextIteration } from "node:timers/promises";
import { expect, onTestFinished, test, vi } from "vitest";
import { SettingsPacer } from "./settings-pacer.ts";

test.each([
  [100, 400],
  [60_000, 4_000],
])(
  "after a failed write that has cost %i ms, only its app waits, for %i ms",
  async (costMs, pauseMs) => {
    vi.useFakeTimers({ toFake: ["setTimeout", "performance"] });
    onTestFinished(() => void vi.useRealTimers());
    const pacer = new SettingsPacer();
    const started: string[] = [];
    const run = (app: string, name: string) => pacer.run(app, async () => void started.push(name));
    const failing = pacer.run("shop", async () => {
      pacer.charge("shop", costMs / 2);
      await nextIteration();
      pacer.charge("shop", costMs / 2);
      // This time stands for the work of other apps, which must not count.
      vi.advanceTimersByTime(500);
      throw new Error("too expensive");
    });
    const second = run("shop", "second");
    await expect(failing).rejects.toThrow("too expensive");
    await run("blog", "blog");
    await vi.advanceTimersByTimeAsync(pauseMs - 1);
    expect(started).toEqual(["blog"]);
    await vi.advanceTimersByTimeAsync(1);
    expect(started).toEqual(["blog", "second"]);
    await second;
  },
);

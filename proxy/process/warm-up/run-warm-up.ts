/** Loads and runs a thread's warm-up, which is optional and therefore never fails its caller. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { PlaneSource } from "./private-plane.ts";
import type { WarmUpPace } from "./warm-up.ts";

/** Resolves when the warm-up has finished, failed or been stopped by its signal. */
export async function runWarmUp(source: PlaneSource, log: Logger, pace: WarmUpPace): Promise<void> {
  const startMs = performance.now();
  try {
    const { warmUp } = await import("./warm-up.ts");
    const requests = await warmUp(source, pace);
    const fields = {
      requests,
      isComplete: !pace.signal.aborted,
      tookMs: Math.round(performance.now() - startMs),
    };
    log.debug?.("warm-up-finished", "this thread has finished its warm-up", fields);
  } catch (error) {
    const text =
      `the warm-up failed (${errorText(error)}), so the first requests of this process will use` +
      ' more CPU; set proxy.warm_up = "never" if this persists';
    log.warn?.("warm-up-failed", text);
  }
}

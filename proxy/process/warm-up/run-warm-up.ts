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
    const isComplete = !pace.signal.aborted;
    const fields = { requests, isComplete, tookMs: Math.round(performance.now() - startMs) };
    const text = isComplete
      ? "this thread has finished its warm-up"
      : "this thread has ended its warm-up early, because of the time limit, a takeover or a shutdown";
    log.debug?.("warm-up-finished", text, fields);
  } catch (error) {
    const text =
      `the warm-up failed (${errorText(error)}), so the first requests of this process will use` +
      ' more CPU; set proxy.warm_up = "never" if this persists';
    log.warn?.("warm-up-failed", text);
  }
}

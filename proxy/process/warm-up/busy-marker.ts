/**
 * Lets a process that does not serve yet find out whether the edge is busy. The active process updates the
 * modification time of an empty file in the state directory while it receives many requests.
 */
import { stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricSlots } from "#base/shared-memory/metric-slots.ts";

/** Updates the marker whenever the process's count of requests grows fast enough. */
export function markWhileBusy(
  { stateFolder }: { readonly stateFolder: string },
  metrics: MetricSlots,
  log: Logger,
): void {
  const countRequests = (): number =>
    metrics.read("patina_http_requests_total").series.reduce((sum, { value }) => sum + value, 0);
  let last = countRequests();
  let hasFailed = false;
  const check = (): void => {
    const before = last;
    last = countRequests();
    if (last - before < (BUSY_PER_SECOND * CHECK_MS) / 1_000) return;
    writeFile(join(stateFolder, FILE), "").catch((error: unknown) => {
      const text = `the next process will start without a warm-up: ${errorText(error)}`;
      if (!hasFailed) log.warn?.("warm-up-failed", text);
      hasFailed = true;
    });
  };
  setInterval(check, CHECK_MS).unref();
}

/** Returns whether the edge has been busy recently. A marker that cannot be read means that it has not. */
export async function wasBusy(stateFolder: string): Promise<boolean> {
  const marker = await stat(join(stateFolder, FILE)).catch(() => null);
  return marker !== null && Math.abs(Date.now() - marker.mtimeMs) < RECENT_MS;
}

const FILE = "busy";
/** Below this rate, even code that is not compiled yet uses only a small part of a core. */
const BUSY_PER_SECOND = 500;
const CHECK_MS = 10_000;
const RECENT_MS = 60_000;

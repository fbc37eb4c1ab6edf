/**
 * Lets a process that does not serve yet find out whether the edge is busy. The active process updates the
 * modification time of an empty file in the state directory while it receives many requests, and that of
 * another file if it also has little spare CPU.
 */
import { stat, writeFile } from "node:fs/promises";
import { availableParallelism } from "node:os";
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
  let lastCpu = process.cpuUsage();
  let hasFailed = false;
  let isWriting = false;
  const mark = async (hasHighLoad: boolean): Promise<void> => {
    if (hasHighLoad) await writeFile(join(stateFolder, LOADED_FILE), "");
    await writeFile(join(stateFolder, FILE), "");
  };
  const check = (): void => {
    const before = last;
    const { user, system } = process.cpuUsage(lastCpu);
    last = countRequests();
    lastCpu = process.cpuUsage();
    if (isWriting || last - before < (BUSY_PER_SECOND * CHECK_MS) / 1_000) return;
    const share = (user + system) / 1_000 / CHECK_MS / availableParallelism();
    isWriting = true;
    mark(share > LOADED_SHARE)
      .finally(() => (isWriting = false))
      .catch((error: unknown) => {
        const text = `the next process will start without a warm-up: ${errorText(error)}`;
        if (!hasFailed) log.warn?.("warm-up-failed", text);
        hasFailed = true;
      });
  };
  setInterval(check, CHECK_MS).unref();
}

/** Returns whether the edge has been busy recently. A marker that cannot be read means that it has not. */
export function wasBusy(stateFolder: string): Promise<boolean> {
  return isRecent(join(stateFolder, FILE), RECENT_MS);
}

/** Returns whether the edge is busy, and uses so much CPU that a warm-up would delay its requests. */
export function isLoaded(stateFolder: string): Promise<boolean> {
  return isRecent(join(stateFolder, LOADED_FILE), 2 * CHECK_MS);
}

async function isRecent(path: string, ageMaxMs: number): Promise<boolean> {
  const marker = await stat(path).catch(() => null);
  return marker !== null && Math.abs(Date.now() - marker.mtimeMs) < ageMaxMs;
}

const FILE = "busy";
const LOADED_FILE = "loaded";
/** Share of the available cores. A standby's requests and their compilation need up to a third. */
const LOADED_SHARE = 0.5;
/** Below this rate, even code that is not compiled yet uses only a small part of a core. */
const BUSY_PER_SECOND = 500;
const CHECK_MS = 10_000;
const RECENT_MS = 60_000;

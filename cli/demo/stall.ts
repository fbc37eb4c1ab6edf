/** Blocks the event loop of a demo edge and reads the watchdog's stall report. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { request } from "undici";
import { eventually } from "./platform.ts";

/** Sends the request that blocks the event loop. It fails when the watchdog kills the process. */
export async function blockLoop(url: string, host: string): Promise<void> {
  try {
    const response = await request(url, { headers: { host } });
    await response.body.dump();
  } catch (error) {
    if (!(error instanceof Error)) throw error;
  }
}

/**
 * Waits for a stall report and returns a summary of it, or null on timeout. The standby process
 * starts serving before the stall is confirmed, so the report is written after traffic has
 * recovered.
 */
export async function waitForStallReport(folder: string): Promise<string | null> {
  let newest: string | undefined;
  await eventually(
    async () => {
      const files = existsSync(folder) ? readdirSync(folder) : [];
      newest = files
        .filter((file) => file.endsWith(".json"))
        .toSorted()
        .at(-1);
      return newest !== undefined;
    },
    () => true,
  );
  if (newest === undefined) return null;
  const report = JSON.parse(readFileSync(join(folder, newest), "utf8")) as {
    loop: string;
    stack: { kind: string; frames?: { function: string }[] };
  };
  const top = report.stack.frames?.[0]?.function ?? report.stack.kind;
  return `${newest}: ${report.loop} thread stuck in ${top}`;
}

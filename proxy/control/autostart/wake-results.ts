/** Applies a host's response to a wake request to the routing table's shared memory. */
import type { WakeRequest, WakeResult } from "#routing/autostart/autostart-client.ts";
import type { attachCells } from "#routing/table/shared-table.ts";
import { sharedNowMs } from "../../threads/shared-clock.ts";

/** Makes the requests that wait for this service pick a machine again. */
export function applyWakeResult(
  cells: ReturnType<typeof attachCells>,
  { cell, generation }: Pick<WakeRequest, "cell" | "generation">,
  result: WakeResult,
): void {
  if (result === "ready") cells.clearBackoff(cell);
  else cells.refuseStart(cell, generation, sharedNowMs() + SKIPPED_MS[result]);
  cells.autostart.notify();
}

/**
 * How long a machine is skipped after a request to start it has failed. A rejection delays requests
 * by a round trip, but an unresponsive host delays them by seconds.
 */
const SKIPPED_MS = { refused: 2_000, silent: 10_000 };

/**
 * Defines the messages that edges (proxy hosts) and worker hosts (which run machines) exchange to
 * start and stop machines. Each datagram is a JSON array of messages. Unknown kinds and fields are
 * ignored, so that later versions can extend the format.
 */
import { tryParseJson } from "#base/text/json.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { ActorId } from "#replica/types.ts";

/** One edge's report on how a machine is being used. */
export interface MachineUsage {
  /**
   * The app's `auto_stop_after_ms`. It is 0 if the app's machines are never stopped, and -1 if the
   * edge does not know the machine.
   */
  readonly stopAfterMs: number;
  /** Lower bound on the machine's idle time. It is 0 while a request or tunnel is open. */
  readonly idleMs: number;
  /** Whether stopping the machine would leave the app with fewer than `min_machines_running`. */
  readonly isNeeded: boolean;
  /**
   * The `updated_at` of the `autostopping` row that made the edge stop routing to the machine, or 0
   * if the edge may still route to it.
   */
  readonly withdrawnAt: number;
}

/**
 * A host's response to an edge's request to start a machine. `ready` means that the machine is
 * listening, and `refused` means that requests must not wait for it.
 */
export type WakeAnswer = "starting" | "ready" | "refused";

export type AutostartMessage = { readonly machineId: string } & (
  | { readonly kind: "wake" }
  | { readonly kind: WakeAnswer }
  | { readonly kind: "poll"; readonly round: number }
  | ({ readonly kind: "usage"; readonly round: number } & MachineUsage)
);

export interface Send {
  readonly kind: "send";
  readonly target: ActorId;
  readonly message: AutostartMessage;
}

/**
 * Packs messages into datagrams of at most `bytesMax` bytes. A message that is too large on its own
 * is dropped, but the API accepts no machine ID long enough for that.
 */
export function encodeMessages(
  messages: readonly AutostartMessage[],
  bytesMax: number,
): Uint8Array[] {
  const batches: string[][] = [];
  let room = 0;
  for (const message of messages) {
    const text = JSON.stringify(message);
    // Add one byte for the comma or closing bracket that follows.
    const bytes = ENCODER.encode(text).length + 1;
    if (bytes >= bytesMax) continue;
    if (bytes > room) {
      batches.push([]);
      room = bytesMax - 1;
    }
    batches.at(-1)?.push(text);
    room -= bytes;
  }
  return batches.map((texts) => ENCODER.encode(`[${texts.join()}]`));
}

/** Decodes a datagram and returns its well-formed messages. */
export function decodeMessages(payload: Uint8Array): AutostartMessage[] {
  const items = tryParseJson(DECODER.decode(payload));
  return Array.isArray(items) ? items.filter(isMessage) : [];
}

function isMessage(item: unknown): item is AutostartMessage {
  if (!isObject(item) || typeof item["machineId"] !== "string") return false;
  const hasIntegers = (...names: string[]) => names.every((one) => Number.isSafeInteger(item[one]));
  switch (item["kind"]) {
    case "wake":
    case "starting":
    case "ready":
    case "refused":
      return true;
    case "poll":
      return hasIntegers("round");
    case "usage":
      return (
        hasIntegers("round", "stopAfterMs", "idleMs", "withdrawnAt") &&
        typeof item["isNeeded"] === "boolean"
      );
    default:
      return false;
  }
}

const ENCODER = new TextEncoder();
const DECODER = new TextDecoder();

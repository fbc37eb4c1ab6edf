/**
 * Defines the direct messages with which a host queries edges about a cordoned machine (one that is
 * closed to new requests). Each datagram is one JSON object. Unknown kinds and fields are ignored,
 * so that later versions can add some.
 */
import { isObject } from "#model/settings/setting-values.ts";

/**
 * Identifies one cordon, which closes a machine to new requests. The time distinguishes it from
 * earlier cordons of the same machine.
 */
export interface Cordon {
  readonly machineId: string;
  readonly cordonedAtMs: number;
}

export type DrainMessage = Cordon &
  (
    | { readonly kind: "poll" }
    /** `inFlight` is null until the edge has applied the cordon and can count the requests. */
    | { readonly kind: "report"; readonly inFlight: number | null }
  );

export const DRAIN_TOPIC = "drain";

export function encodeDrainMessage(message: DrainMessage): Uint8Array {
  return Buffer.from(JSON.stringify(message));
}

/** Returns null for a malformed or unknown message. */
export function decodeDrainMessage(payload: Uint8Array): DrainMessage | null {
  let item: unknown;
  try {
    item = JSON.parse(new TextDecoder().decode(payload));
  } catch (error) {
    if (error instanceof SyntaxError) return null;
    throw error;
  }
  if (!isObject(item)) return null;
  const { kind, machineId, cordonedAtMs, inFlight } = item;
  if (typeof machineId !== "string" || !isCount(cordonedAtMs)) return null;
  if (kind === "poll") return { kind, machineId, cordonedAtMs };
  const isReport = kind === "report" && (inFlight === null || isCount(inFlight));
  return isReport ? { kind, machineId, cordonedAtMs, inFlight } : null;
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && Number(value) >= 0;
}

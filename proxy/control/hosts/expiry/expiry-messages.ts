/** The direct messages of the expiry service. Each is a JSON array whose first element is its kind. */
import { tryParseJson } from "#base/text/json.ts";
import type { ActorId } from "../../../../replica/types.ts";
import type { Expiry } from "./expiry-screen.ts";

export type ExpiryMessage =
  /** Requests `absences`. */
  | { readonly kind: "query" }
  | { readonly kind: "absences"; readonly list: readonly (readonly [ActorId, downMs: number])[] }
  /** Reports the expiry of a live host to the member that must renew its rows. */
  | { readonly kind: "expired"; readonly expiry: Expiry }
  /** Announces an edge that has no row in `nodes`. */
  | { readonly kind: "edge"; readonly name: string };

export const EXPIRY_TOPIC = "expiry";
/** Number of absences that fit a direct message. */
export const ABSENCES_PER_MESSAGE = 16;

export function encodeExpiryMessage(message: ExpiryMessage): Uint8Array {
  const { kind } = message;
  const fields =
    kind === "absences"
      ? message.list
      : kind === "expired"
        ? [message.expiry.name, message.expiry.actorId, message.expiry.version]
        : kind === "edge"
          ? [message.name.slice(0, NAME_LENGTH_MAX)]
          : [];
  return Buffer.from(JSON.stringify([kind, ...fields]));
}

/** Returns null for a malformed message, and for one of a later release. */
export function decodeExpiryMessage(payload: Uint8Array): ExpiryMessage | null {
  const parsed = tryParseJson(Buffer.from(payload).toString());
  const [kind, ...fields]: unknown[] = Array.isArray(parsed) ? parsed : [];
  if (kind === "query") return { kind };
  if (kind === "absences") return fields.every(isAbsence) ? { kind, list: fields } : null;
  const [name, actorId, version] = fields;
  if (typeof name !== "string") return null;
  if (kind === "edge") return { kind, name };
  if (kind !== "expired" || typeof actorId !== "string" || typeof version !== "number") return null;
  return { kind, expiry: { name, actorId, version } };
}

function isAbsence(value: unknown): value is [ActorId, number] {
  return Array.isArray(value) && typeof value[0] === "string" && Number.isSafeInteger(value[1]);
}

const NAME_LENGTH_MAX = 128;

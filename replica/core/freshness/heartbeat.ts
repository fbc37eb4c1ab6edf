/**
 * Heartbeats: what an edge asks other replicas, and what they answer. They are datagrams between two
 * replicas, never stored and never passed on.
 *
 * ```
 *  request   0 | sentMs u64
 *  answer    1 | sentMs u64 | head u64 | role u8 | leaseMs u32
 *  leaving   2
 * ```
 *
 * Little-endian. Further bytes are ignored, so that a later version can add fields.
 */
import { ByteReader } from "#base/byte-reader.ts";
import { ByteWriter } from "#base/byte-writer.ts";

export type Heartbeat =
  | { readonly kind: "request"; readonly sentMs: number }
  | HeartbeatAnswer
  | { readonly kind: "leaving" };

export interface HeartbeatAnswer {
  readonly kind: "answer";
  /** Of the request, on the clock of the edge that asked: no clocks are compared. */
  readonly sentMs: number;
  /** The sender's latest version that sync can give; 0 = none. */
  readonly head: number;
  readonly role: Role;
  /** The sender will not withdraw for this long. */
  readonly leaseMs: number;
}

/** An `unavailableEdge` starts, drains or cannot write: it is not ready however fresh it is. */
export type Role = (typeof ROLES)[number];

export function encodeHeartbeat(heartbeat: Heartbeat): Uint8Array {
  const writer = new ByteWriter(BYTES_MAX);
  writer.u8(KINDS.indexOf(heartbeat.kind));
  if (heartbeat.kind !== "leaving") writer.u53le(heartbeat.sentMs);
  if (heartbeat.kind === "answer") {
    writer.u53le(heartbeat.head);
    writer.u8(ROLES.indexOf(heartbeat.role));
    writer.u32le(heartbeat.leaseMs);
  }
  return writer.finish();
}

/** Null = these bytes are no heartbeat. */
export function decodeHeartbeat(bytes: Uint8Array): Heartbeat | null {
  const reader = new ByteReader(bytes);
  const heartbeat = read(reader);
  return reader.failure === null ? heartbeat : null;
}

function read(reader: ByteReader): Heartbeat | null {
  const kind = KINDS[reader.u8()];
  if (kind === undefined) return null;
  if (kind === "leaving") return { kind };
  const sentMs = reader.u53le();
  if (kind === "request") return { kind, sentMs };
  const head = reader.u53le();
  const role = ROLES[reader.u8()];
  return role === undefined ? null : { kind, sentMs, head, role, leaseMs: reader.u32le() };
}

const KINDS = ["request", "answer", "leaving"] as const;
const ROLES = ["worker", "edge", "unavailableEdge"] as const;
const BYTES_MAX = 22;

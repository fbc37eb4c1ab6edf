/** Encodes the frames of a snapshot stream. See "Snapshots" in docs/internals/wire-protocol.md. */
import { z } from "zod";
import { parseObject } from "#model/settings/setting-values.ts";
import { partSum } from "../checkpoints/manifest.ts";
import { RELATIVES_MAX } from "../core/collection/lineage.ts";

const actorId = z.string().regex(/^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);

const request = z.object({
  format: z.int(),
  actorId,
  clusterId: z.int(),
  tables: z.record(z.string(), z.array(z.string()).readonly()),
});

const response = z.discriminatedUnion("kind", [
  z.object({ kind: z.literal("busy") }),
  z.object({ kind: z.literal("declined"), reason: z.string().max(1_000) }),
  z.object({ kind: z.literal("preparing") }),
  z.object({
    kind: z.literal("sending"),
    /** The last of the sender's own versions that a peer has confirmed. */
    confirmedHead: z.int().min(0),
    /** The other replicas that have received this file. */
    siblings: z.array(actorId).max(RELATIVES_MAX),
  }),
  z.object({ kind: z.literal("sent"), database: partSum, compressed: partSum }),
]);

export type SnapshotRequest = z.infer<typeof request>;
export type SnapshotResponse = z.infer<typeof response>;

/** Returns whether a stream's first frame is a snapshot message. A sync session starts with zeros. */
export function isSnapshotFrame(frame: Uint8Array): boolean {
  return MAGIC.equals(frame.subarray(0, MAGIC.length));
}

export function encodeMessage(message: SnapshotRequest | SnapshotResponse): Uint8Array {
  return Buffer.concat([MAGIC, Buffer.from(JSON.stringify(message))]);
}

/** Returns null if the frame is invalid. */
export function decodeRequest(frame: Uint8Array): SnapshotRequest | null {
  return request.safeParse(parse(frame)).data ?? null;
}

/** Returns null if the frame is invalid. */
export function decodeResponse(frame: Uint8Array): SnapshotResponse | null {
  return response.safeParse(parse(frame)).data ?? null;
}

function parse(frame: Uint8Array): unknown {
  if (frame.length > MESSAGE_BYTES_MAX || !isSnapshotFrame(frame)) return null;
  return parseObject(Buffer.from(frame.subarray(MAGIC.length)).toString());
}

/** Changes whenever a table in a snapshot does. A peer declines every other format. */
export const SNAPSHOT_FORMAT = 1;
/** Time without a frame, or without space to send one, after which a transfer is abandoned. */
export const IDLE_MS = 30_000;
const MAGIC = Buffer.from("PTSN");
/** Enough for a schema with 10,000 columns. */
const MESSAGE_BYTES_MAX = 256 * 1024;

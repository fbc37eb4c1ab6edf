/**
 * Encodes and decodes the frames of unidirectional streams, without their length prefix. They carry
 * broadcast changes, either directly or inside Plumtree messages (see "Broadcast" in
 * docs/internals/wire-protocol.md).
 *
 *    UniPayload  0 V1 { 0 Broadcast body | 1 Plumtree message } clusterId(2, may be absent)
 */
import { failure, success } from "#base/result.ts";
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import type { ActorId, Changeset } from "../../types.ts";
import { wireBytes, writeChangeBytes } from "./encoded-changeset.ts";
import {
  readBroadcastBody,
  readPlumtree,
  writeBroadcastBody,
  writeGossipHeader,
  writePlumtree,
} from "./plumtree-codec.ts";
import type { ChangeId, Decoded, PlumtreeMessage, UniPayload } from "./types.ts";

interface UniFrame {
  readonly payload: UniPayload;
  readonly body: Uint8Array | null;
}

/** Decodes one frame. Keys, blobs and compressed data in the result are views of `bytes`. */
export function decodeUniPayload(bytes: Uint8Array): Decoded<UniPayload> {
  const decoded = decodeUniFrame(bytes);
  return decoded.ok ? success(decoded.value.payload) : decoded;
}

/**
 * Decodes one frame and also returns the bytes of its `BroadcastV1` as `body`, so that the change
 * can be forwarded without re-encoding. `body` is null for a message that carries no change.
 */
export function decodeUniFrame(bytes: Uint8Array): Decoded<UniFrame> {
  const reader = new ByteReader(bytes);
  const frame = readUniFrame(reader);
  const reason = reader.failure ?? reader.flaw;
  return reason === null ? success(frame) : failure(reason);
}

/** Encodes one frame. An uncompressed change must contain exactly one changeset. */
export function encodeUniPayload(payload: UniPayload): Uint8Array {
  const writer = new ByteWriter(1024);
  writer.u32le(0);
  if (payload.kind === "plumtree") {
    writer.u32le(1);
    writePlumtree(writer, payload.message);
  } else {
    writer.u32le(0);
    writeBroadcastBody(writer, payload);
  }
  writer.u16le(payload.clusterId);
  return writer.finish();
}

/** Encodes one changeset as a broadcast frame. This is a fast path for `encodeUniPayload`. */
export function encodeBroadcast(changeset: Changeset, clusterId: number): Uint8Array {
  const writer = new ByteWriter(wireBytes(changeset) + 2);
  writer.u32le(0);
  writer.u32le(0);
  writer.u32le(0);
  writeChangeBytes(writer, changeset);
  writer.u16le(clusterId);
  return writer.finish();
}

/** Encodes one changeset as a `BroadcastV1`, the body of plain broadcasts and Gossip messages. */
export function encodeBody(changeset: Changeset): Uint8Array {
  const writer = new ByteWriter(wireBytes(changeset));
  writer.u32le(0);
  writeChangeBytes(writer, changeset);
  return writer.finish();
}

/** Wraps the compressed output of `encodeChange` in a `BroadcastV1`. */
export function encodeCompressedBody(compressed: Uint8Array): Uint8Array {
  const writer = new ByteWriter(compressed.length + 8);
  writeBroadcastBody(writer, { kind: "compressedChange", compressed });
  return writer.finish();
}

/** Wraps an encoded `BroadcastV1` in a plain broadcast frame. */
export function frameBody(body: Uint8Array, clusterId: number): Uint8Array {
  const writer = new ByteWriter(body.length + BODY_OFFSET + 2);
  writer.u32le(0);
  writer.u32le(0);
  writer.raw(body);
  writer.u16le(clusterId);
  return writer.finish();
}

/** Wraps an encoded `BroadcastV1` in a Plumtree Gossip frame. */
export function encodeGossip(gossip: {
  readonly round: number;
  readonly sender: ActorId;
  readonly id: ChangeId;
  readonly body: Uint8Array;
  readonly clusterId: number;
}): Uint8Array {
  const writer = new ByteWriter(gossip.body.length + GOSSIP_HEADER_BYTES_MAX + 2);
  writer.u32le(0);
  writer.u32le(1);
  writeGossipHeader(writer, gossip);
  writer.raw(gossip.body);
  writer.u16le(gossip.clusterId);
  return writer.finish();
}

function gossipHeaderBytes(message: PlumtreeMessage): number {
  const isEmpty = message.kind === "gossip" && message.id.kind === "empty";
  return isEmpty ? GOSSIP_HEADER_BYTES_MAX - 16 : GOSSIP_HEADER_BYTES_MAX;
}

function readUniFrame(reader: ByteReader): UniFrame {
  if (reader.u32le() !== 0) reader.fail("unknown-tag");
  const tag = reader.u32le();
  if (tag > 1) reader.fail("unknown-tag");
  if (tag === 1) {
    const message = readPlumtree(reader);
    const hasBody = message.kind === "gossip";
    const body = hasBody ? reader.bytes.subarray(gossipHeaderBytes(message), reader.offset) : null;
    return { payload: { kind: "plumtree", message, clusterId: readClusterId(reader) }, body };
  }
  const change = readBroadcastBody(reader);
  const body = reader.bytes.subarray(BODY_OFFSET, reader.offset);
  return { payload: { ...change, clusterId: readClusterId(reader) }, body };
}

/** Reads the trailing cluster ID. Returns 0 if the input ends before it. */
export function readClusterId(reader: ByteReader): number {
  return reader.remaining >= 2 ? reader.u16le() : 0;
}

/** Offset of the body in a plain broadcast frame, after two u32 tags. */
const BODY_OFFSET = 8;
/**
 * Four tags (16), round (4), sender (16), actor (16), tag (4), and version, seqs and lastSeq (32).
 */
const GOSSIP_HEADER_BYTES_MAX = 88;

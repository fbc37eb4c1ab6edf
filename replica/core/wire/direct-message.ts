/**
 * Encodes and decodes direct messages, which one replica sends to another in a single QUIC
 * datagram.
 *
 *     d1 | sender(16) | target(16) | topic length u8 | topic | payload
 *
 * The first byte distinguishes them from SWIM packets, the only other datagrams, which start with
 * `10`.
 */
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import { assert } from "#base/errors.ts";
import { failure, success } from "#base/result.ts";
import { DIRECT_PAYLOAD_BYTES_MAX, type ActorId } from "../../types.ts";
import { actorIdToBytes, readActorId } from "./actor-id.ts";
import type { Decoded } from "./types.ts";

interface DirectMessage {
  readonly sender: ActorId;
  /** Intended recipient. It is included because another replica may have taken over the address. */
  readonly target: ActorId;
  readonly topic: string;
  readonly payload: Uint8Array;
}

export function isDirectMessage(datagram: Uint8Array): boolean {
  return datagram[0] === TAG;
}

export function encodeDirectMessage({ sender, target, topic, payload }: DirectMessage): Uint8Array {
  assert(payload.length <= DIRECT_PAYLOAD_BYTES_MAX, "a direct message must fit in one datagram");
  const writer = WRITER;
  writer.reset();
  writer.u8(TAG);
  for (const id of [sender, target]) {
    const bytes = actorIdToBytes(id);
    assert(bytes !== null, "the actor ID must be a UUID");
    writer.raw(bytes);
  }
  writer.u8(topic.length);
  const topicBytes = writer.text(topic);
  assert(
    topicBytes === topic.length && topicBytes <= TOPIC_BYTES_MAX,
    "the topic must be a short ASCII string",
  );
  writer.raw(payload);
  return writer.finish();
}

/** Decodes a direct message. The returned payload is a view of `datagram`. */
export function decodeDirectMessage(datagram: Uint8Array): Decoded<DirectMessage> {
  const reader = new ByteReader(datagram);
  if (reader.u8() !== TAG) reader.fail("unknown-tag");
  const sender = readActorId(reader);
  const target = readActorId(reader);
  const topic = reader.text(reader.u8());
  if (reader.remaining > DIRECT_PAYLOAD_BYTES_MAX) reader.fail("too-large");
  const payload = reader.view(reader.remaining);
  if (reader.failure !== null) return failure(reader.failure);
  return success({ sender, target, topic, payload });
}

const TAG = 0xd1;
const TOPIC_BYTES_MAX = 32;
/** Reused, because allocating a writer takes longer than encoding a message. */
const WRITER = new ByteWriter();

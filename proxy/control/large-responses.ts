/**
 * Splits a response that is too large for one datagram. A `DeflatedTopic` sends it as deflated JSON:
 *
 *     request: prefix | ID u32 | arguments
 *     part:    prefix | ID u32 | index u8 | count u8 | bytes
 *
 * The ID is big-endian. If a part is lost, the next attempt requests a new response with a new ID.
 */
import { randomInt } from "node:crypto";
import { deflateRawSync, inflateRawSync } from "node:zlib";
import type { z } from "zod";
import { type ActorId, DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import type { RequestChannel } from "./request-channel.ts";
import type { Codec, RequestTopic } from "./request-topic.ts";

/** A request or a part. `body` is everything after the ID. */
export interface Frame {
  readonly id: number;
  readonly body: Uint8Array;
}

interface DeflatedTopicOptions<Value> {
  readonly name: string;
  readonly schema: z.ZodType<Value>;
  /** The first bytes of a request and of a part. */
  readonly prefixes?: readonly [request: number[], part: number[]];
  readonly partsMax: number;
  readonly jsonBytesMax: number;
}

export class DeflatedTopic<Value> implements RequestTopic<Frame, Frame> {
  readonly name: string;
  readonly request: Codec<Frame>;
  readonly response: Codec<Frame>;
  readonly keyOf = ({ id }: Frame): number => id;
  readonly #options: DeflatedTopicOptions<Value>;

  constructor(options: DeflatedTopicOptions<Value>) {
    const { name, prefixes = [[], []], partsMax } = (this.#options = options);
    this.name = name;
    this.request = frameCodec(prefixes[0], () => true);
    this.response = frameCodec(
      prefixes[1],
      ([index = 0, count = 0]) => index < count && count <= partsMax,
    );
  }

  /** Returns the bodies of a response's parts, or null if the value exceeds the topic's limits. */
  split(value: Value): Uint8Array[] | null {
    const { prefixes, partsMax, jsonBytesMax } = this.#options;
    const json = Buffer.from(JSON.stringify(value));
    if (json.length > jsonBytesMax) return null;
    const headerBytes = (prefixes?.[1].length ?? 0) + ID_BYTES + POSITION_BYTES;
    const parts = splitBytes(deflateRawSync(json), DIRECT_PAYLOAD_BYTES_MAX - headerBytes);
    if (parts.length > partsMax) return null;
    return parts.map((part, index) => Buffer.concat([Buffer.of(index, parts.length), part]));
  }

  /** Like `RequestChannel.call`, but returns the first response that is complete and valid. */
  async fetch(
    channel: RequestChannel<Frame, Frame>,
    targets: readonly ActorId[],
    { body = new Uint8Array(), pausesMs }: { body?: Uint8Array; pausesMs: readonly number[] },
  ): Promise<Value | undefined> {
    const partsById = new Map<number, Map<number, Uint8Array>>();
    let value: Value | undefined;
    const isFinal = ({ id, body }: Frame): boolean => {
      const [index = 0, count = 0] = body;
      const parts = partsById.getOrInsert(id, new Map()).set(index, body.subarray(POSITION_BYTES));
      const ordered = Array.from({ length: count }, (_, at) => parts.get(at) ?? []).flat();
      if (ordered.length === count) value ??= this.#decode(Buffer.concat(ordered));
      return value !== undefined;
    };
    await channel.call(targets, () => ({ id: randomInt(2 ** 32), body }), { pausesMs, isFinal });
    return value;
  }

  #decode(bytes: Buffer): Value | undefined {
    try {
      const json = inflateRawSync(bytes, { maxOutputLength: this.#options.jsonBytesMax });
      return this.#options.schema.parse(JSON.parse(json.toString()));
    } catch {
      // The caller reports an invalid response as a missing one.
      return undefined;
    }
  }
}

export function splitBytes(bytes: Buffer, partBytes: number): Buffer[] {
  const length = Math.ceil(bytes.length / partBytes);
  return Array.from({ length }, (_, at) => bytes.subarray(at * partBytes, (at + 1) * partBytes));
}

function frameCodec(
  prefix: readonly number[],
  isBody: (body: Uint8Array) => boolean,
): Codec<Frame> {
  const bodyAt = prefix.length + ID_BYTES;
  return {
    encode({ id, body }) {
      const bytes = Buffer.concat([Buffer.from(prefix), Buffer.alloc(ID_BYTES), body]);
      bytes.writeUInt32BE(id, prefix.length);
      return bytes;
    },
    decode(payload) {
      const bytes = Buffer.from(payload);
      const body = bytes.subarray(bodyAt);
      const hasHeader = bytes.length >= bodyAt && prefix.every((byte, at) => bytes[at] === byte);
      return hasHeader && isBody(body)
        ? { id: bytes.readUInt32BE(prefix.length), body }
        : undefined;
    },
  };
}

const ID_BYTES = 4;
/** The index and the count. */
const POSITION_BYTES = 2;

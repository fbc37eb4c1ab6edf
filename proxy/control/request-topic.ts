/** Defines the topics of a `RequestChannel`, with the encodings that several of them use. */
import type { z } from "zod";
import { tryParseJson } from "#base/text/json.ts";

export interface RequestTopic<Request, Response> {
  readonly name: string;
  readonly request: Codec<Request>;
  /** A payload that both codecs accept is a response. */
  readonly response: Codec<Response>;
  /** Returns the value that a request shares with its responses, such as an ID. By default, all match. */
  readonly keyOf?: (message: Request | Response) => string | number;
}

export interface Codec<Message> {
  encode(message: Message): Uint8Array;
  /** Returns undefined if the payload is not such a message. */
  decode(payload: Uint8Array): Message | undefined;
}

type Identified = { readonly id: string | number };

/** Returns a topic whose messages are JSON objects that are matched by `id`. */
export function jsonTopic<Request extends Identified, Response extends Identified>(
  name: string,
  request: z.ZodType<Request>,
  response: z.ZodType<Response>,
): RequestTopic<Request, Response> {
  return {
    name,
    request: jsonCodec(request),
    response: jsonCodec(response),
    keyOf: ({ id }) => id,
  };
}

/** Encodes JSON. Unknown fields of an object are ignored, so that later versions can add some. */
export function jsonCodec<Message>(schema: z.ZodType<Message>): Codec<Message> {
  return {
    encode: (message) => Buffer.from(JSON.stringify(message)),
    decode: (payload) => schema.safeParse(tryParseJson(Buffer.from(payload).toString())).data,
  };
}

/** Returns a topic whose request is the byte 0 and whose response is the byte 1. Further bytes are ignored. */
export function pingTopic(name: string): RequestTopic<object, object> {
  const codec = (byte: number): Codec<object> => ({
    encode: () => Uint8Array.of(byte),
    decode: ([first]) => (first === byte ? {} : undefined),
  });
  return { name, request: codec(0), response: codec(1) };
}

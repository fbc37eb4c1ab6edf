/**
 * Defines the direct messages with which hosts find out which edges have applied a purge. Each datagram is
 * one JSON object, and a message of an unknown kind is ignored.
 */
import { z } from "zod";
import { DIRECT_PAYLOAD_BYTES_MAX } from "#replica/types.ts";
import type { EdgeConfirmation, PurgeId } from "../../../filters/cache/purge-messages.ts";
import { jsonCodec, type RequestTopic } from "../../request-topic.ts";

export interface PurgeMessage<Kind extends string> {
  readonly kind: Kind;
  readonly id: PurgeId;
}

/** Part of the response to `survey`. */
export interface EdgesMessage extends PurgeMessage<"edges"> {
  /** The number of edges in all parts. */
  readonly total: number;
  readonly edges: readonly EdgeConfirmation[];
}

const nameSchema = z.string().refine(isName);
const idSchema = z.object({ app: nameSchema, writer: nameSchema, seq: z.int() });
const edgeSchema = z.object({ node: z.string(), state: z.enum(["confirmed", "pending", "down"]) });

/** Connects the edges. */
export const POLL_TOPIC: RequestTopic<PurgeMessage<"poll">, PurgeMessage<"applied">> = {
  name: "purge-poll",
  request: jsonCodec(schemaOf("poll")),
  response: jsonCodec(schemaOf("applied")),
  keyOf: ({ id }) => idText(id),
};

/** Connects a worker host to an edge. */
export const SURVEY_TOPIC: RequestTopic<PurgeMessage<"survey">, EdgesMessage> = {
  name: "purge-survey",
  request: jsonCodec(schemaOf("survey")),
  response: jsonCodec(schemaOf("edges").extend({ total: z.number(), edges: z.array(edgeSchema) })),
  keyOf: ({ id }) => idText(id),
};

/** Returns as many messages as the list needs. Each of them is useful without the others. */
export function splitEdges(id: PurgeId, all: readonly EdgeConfirmation[]): EdgesMessage[] {
  const empty: EdgesMessage = { kind: "edges", id, total: all.length, edges: [] };
  const capacity = DIRECT_PAYLOAD_BYTES_MAX - SURVEY_TOPIC.response.encode(empty).length;
  const parts: EdgeConfirmation[][] = [];
  let freeBytes = 0;
  for (const { node, state } of all) {
    // SQL can create a node ID that is too long for a datagram.
    const edge = { node: node.slice(0, NODE_LENGTH_MAX).replaceAll(/[^\w.:-]/g, "?"), state };
    const bytes = JSON.stringify(edge).length + 1;
    if (bytes > freeBytes) {
      parts.push([]);
      freeBytes = capacity;
    }
    parts.at(-1)?.push(edge);
    freeBytes -= bytes;
  }
  return parts.map((edges) => ({ ...empty, edges }));
}

/** Returns a string that identifies a purge in a map. */
export function idText({ app, writer, seq }: PurgeId): string {
  return `${writer} ${seq} ${app}`;
}

/** Returns whether the text is a valid ID of an app or a writer. */
export function isName(value: unknown): value is string {
  return typeof value === "string" && /^[A-Za-z0-9][\w.:-]{0,127}$/.test(value);
}

function schemaOf<Kind extends string>(kind: Kind) {
  return z.object({ kind: z.literal(kind), id: idSchema });
}

const NODE_LENGTH_MAX = 128;

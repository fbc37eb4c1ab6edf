/**
 * Defines the direct messages with which hosts find out which edges have applied a purge. Each datagram is
 * one JSON object, and a message of an unknown kind is ignored.
 */
import { parseObject } from "#model/settings/setting-values.ts";
import { DIRECT_PAYLOAD_BYTES_MAX } from "../../../../replica/types.ts";
import type { EdgeConfirmation, PurgeId } from "../../../filters/cache/purge-messages.ts";

export type ConfirmationMessage = { readonly id: PurgeId } & (
  | { readonly kind: "poll" | "applied" | "survey" }
  /** Part of the response to `survey`. `total` is the number of edges in all parts. */
  | { readonly kind: "edges"; readonly total: number; readonly edges: readonly EdgeConfirmation[] }
);

/** Carries `poll` and `applied` between edges. */
export const POLL_TOPIC = "purge-poll";
/** Carries `survey` and `edges` between a worker host and an edge. */
export const SURVEY_TOPIC = "purge-survey";

export function encodeMessage(message: ConfirmationMessage): Uint8Array {
  return Buffer.from(JSON.stringify(message));
}

/** Returns as many `edges` messages as the list needs. */
export function encodeEdges(id: PurgeId, all: readonly EdgeConfirmation[]): Uint8Array[] {
  const encode = (edges: readonly EdgeConfirmation[]) =>
    encodeMessage({ kind: "edges", id, total: all.length, edges });
  const capacity = DIRECT_PAYLOAD_BYTES_MAX - encode([]).length;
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
  return parts.map(encode);
}

/** Returns null for a malformed or unknown message. */
export function decodeMessage(payload: Uint8Array): ConfirmationMessage | null {
  const { kind, id: written, total, edges } = parseObject(Buffer.from(payload).toString()) ?? {};
  const { app, writer, seq } = Object(written) as Record<string, unknown>;
  if (!isName(app) || !isName(writer) || !Number.isSafeInteger(seq)) return null;
  const id = { app, writer, seq: Number(seq) };
  if (kind === "poll" || kind === "applied" || kind === "survey") return { kind, id };
  const isList = Array.isArray(edges) && edges.every(isConfirmation);
  return kind === "edges" && isList && typeof total === "number"
    ? { kind, id, total, edges }
    : null;
}

/** Returns a string that identifies a purge in a map. */
export function idText({ app, writer, seq }: PurgeId): string {
  return `${writer} ${seq} ${app}`;
}

/** Returns whether the text is a valid ID of an app or a writer. */
export function isName(value: unknown): value is string {
  return typeof value === "string" && /^[A-Za-z0-9][\w.:-]{0,127}$/.test(value);
}

function isConfirmation(value: unknown): value is EdgeConfirmation {
  const { node, state } = Object(value) as Record<string, unknown>;
  const isState = state === "confirmed" || state === "pending" || state === "down";
  return isState && typeof node === "string";
}

const NODE_LENGTH_MAX = 128;

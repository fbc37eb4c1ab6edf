/**
 * The messages with which one edge requests another's report for the dashboard.
 *
 *     request: 01 | round u32 | number of points u8
 *     part:    02 | round u32 | index u8 | count u8 | part of the report, as deflated JSON
 *
 * Integers are big-endian. A receiver ignores other tags, and fields of a report that it does not know.
 */
import { deflateRawSync, inflateRawSync } from "node:zlib";
import { z } from "zod";
import { PROBLEM_KINDS } from "#model/conditions/problem-kinds.ts";
import { DIRECT_PAYLOAD_BYTES_MAX } from "../../../../../replica/types.ts";
import { firstProblems } from "../../../problem.ts";
import { STEPS } from "./traffic-sampler.ts";

/** Maximum number of problems in a report, and of regions in each of its lists. */
export const REPORT_ITEMS_MAX = 64;
/** Maximum length of a text in a report. */
export const TEXT_LENGTH_MAX = 300;
/** Maximum length of a message in `declared`, which includes a location and a fix. */
export const DECLARED_LENGTH_MAX = 600;

const amount = z.number().min(0).max(Number.MAX_SAFE_INTEGER);
const text = z.string().max(TEXT_LENGTH_MAX);
const byRegion = z.array(z.tuple([text, amount])).max(REPORT_ITEMS_MAX);
const problem = z.object({
  // A later version may add kinds.
  kind: z.enum(PROBLEM_KINDS).catch("edge-fault"),
  severity: z.enum(["critical", "warning"]),
  subject: text,
  message: text,
  code: text.optional(),
  remedy: text.optional().catch(undefined),
});
const declaredProblem = problem.extend({
  kind: z.enum(PROBLEM_KINDS).catch("source"),
  message: z.string().max(DECLARED_LENGTH_MAX),
  app: text.optional().catch(undefined),
});
const point = z.object({
  step: amount,
  durationMs: amount.min(1),
  errors: amount,
  counts: z.array(amount).max(64).readonly(),
});
const REPORT = z.object({
  /** The sender's clock. */
  timeMs: amount,
  isStale: z.boolean(),
  connections: amount,
  problems: z.array(problem).max(REPORT_ITEMS_MAX),
  /** The problems of sources and app settings in the sender's cluster. Version 0.2 omits them. */
  declared: z.array(declaredProblem).max(REPORT_ITEMS_MAX).optional(),
  /** Requests per second to each region. */
  flows: byRegion,
  /** The lowest round-trip time to each region, in milliseconds. */
  rtts: byRegion,
  points: z.array(point).max(STEPS),
});

export type EdgeReport = z.infer<typeof REPORT>;

export type FleetMessage =
  | { readonly kind: "request"; readonly round: number; readonly points: number }
  | {
      readonly kind: "part";
      readonly round: number;
      readonly index: number;
      readonly count: number;
      readonly bytes: Uint8Array;
    };

export function encodeRequest(round: number, points: number): Uint8Array {
  return withHeader(REQUEST, round, Uint8Array.of(points));
}

/** Splits a report into messages. The ends of its lists are dropped if it does not fit otherwise. */
export function encodeReport(round: number, report: EdgeReport): Uint8Array[] {
  const bytes = deflateRawSync(JSON.stringify(report));
  const count = Math.ceil(bytes.length / PART_BYTES);
  const { declared = [] } = report;
  if (count > PARTS_MAX && declared.length > 1) {
    const fewer = firstProblems(
      declared,
      Math.floor(declared.length / 2),
      "an edge of the other region",
    );
    return encodeReport(round, { ...report, declared: fewer });
  }
  if (count > PARTS_MAX) {
    const { problems, flows, rtts } = report;
    const points = firstHalf(report.points.toReversed()).toReversed();
    const lists = {
      declared: [],
      problems: firstHalf(problems),
      flows: firstHalf(flows),
      rtts: firstHalf(rtts),
    };
    return encodeReport(round, { ...report, ...lists, points });
  }
  return Array.from({ length: count }, (_, index) => {
    const part = bytes.subarray(index * PART_BYTES, (index + 1) * PART_BYTES);
    return withHeader(PART, round, Buffer.concat([Uint8Array.of(index, count), part]));
  });
}

/** Returns null if the message is malformed or of an unknown kind. */
export function decodeMessage(payload: Uint8Array): FleetMessage | null {
  if (payload.length <= HEADER_BYTES) return null;
  const round = new DataView(payload.buffer, payload.byteOffset).getUint32(1);
  const [first = 0, count = 0] = payload.subarray(HEADER_BYTES);
  if (payload[0] === REQUEST) return { kind: "request", round, points: first };
  if (payload[0] !== PART || first >= count || count > PARTS_MAX) return null;
  return { kind: "part", round, index: first, count, bytes: payload.subarray(HEADER_BYTES + 2) };
}

/** Returns null if the parts do not form a valid report. */
export function decodeReport(parts: readonly Uint8Array[]): EdgeReport | null {
  try {
    const json = inflateRawSync(Buffer.concat(parts), { maxOutputLength: JSON_BYTES_MAX });
    return REPORT.safeParse(JSON.parse(json.toString())).data ?? null;
  } catch {
    // The bytes are from a peer, which the overview then lists as silent.
    return null;
  }
}

function withHeader(tag: number, round: number, body: Uint8Array): Uint8Array {
  const message = new Uint8Array(HEADER_BYTES + body.length);
  message[0] = tag;
  new DataView(message.buffer).setUint32(1, round);
  message.set(body, HEADER_BYTES);
  return message;
}

function firstHalf<Item>(items: readonly Item[]): Item[] {
  return items.slice(0, Math.floor(items.length / 2));
}

const REQUEST = 1;
const PART = 2;
const HEADER_BYTES = 5;
const PART_BYTES = DIRECT_PAYLOAD_BYTES_MAX - HEADER_BYTES - 2;
const PARTS_MAX = 8;
const JSON_BYTES_MAX = 256 * 1024;

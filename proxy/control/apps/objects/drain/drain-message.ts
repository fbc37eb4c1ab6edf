/**
 * Defines the direct messages with which a host queries edges about a cordoned machine (one that is
 * closed to new requests). Each datagram is one JSON object. Unknown kinds and fields are ignored,
 * so that later versions can add some.
 */
import { z } from "zod";
import { jsonCodec, type RequestTopic } from "../../../request-topic.ts";

/**
 * Identifies one cordon, which closes a machine to new requests. The time distinguishes it from
 * earlier cordons of the same machine.
 */
export interface Cordon {
  readonly machineId: string;
  readonly cordonedAtMs: number;
}

/**
 * The state that a deploy awaits for a machine without a cordon. `routed` means that the edge can send it
 * requests, and `removed` that the edge has deleted it and has no request in flight to it. With `applied`,
 * the ID is `ACTOR:VERSION`, and the routing table must have that host's writes up to that version.
 */
export type EdgeGoal = "routed" | "removed" | "applied";

/** With a `goal`, `cordonedAtMs` is 0. An edge omits a goal that it does not know from its report. */
export interface Poll extends Cordon {
  readonly goal?: EdgeGoal | undefined;
}

export interface Report extends Poll {
  /** Null until the edge has applied the change and can count the requests. */
  readonly inFlight: number | null;
  /** See `RoutingObstacle`. */
  readonly reason?: string | undefined;
  readonly isUnaffected?: boolean | undefined;
  /** True if every request in flight is a WebSocket or an event stream. */
  readonly hasOnlyStreams?: boolean | undefined;
  /** True if the edge confirms although it could not save its routing table in time. */
  readonly isUnsaved?: boolean | undefined;
}

export type PollMessage = Poll & { readonly kind: "poll" };
export type ReportMessage = Report & { readonly kind: "report" };

const pollSchema = z.object({
  kind: z.literal("poll"),
  machineId: z.string(),
  cordonedAtMs: z.int().min(0),
  goal: z.unknown().transform(readGoal).optional(),
});
const reportSchema = pollSchema.extend({
  kind: z.literal("report"),
  inFlight: z.int().min(0).nullable(),
  reason: z.string().optional(),
  isUnaffected: z.boolean().optional(),
  hasOnlyStreams: z.boolean().optional(),
  isUnsaved: z.boolean().optional(),
});

export const DRAIN_TOPIC: RequestTopic<PollMessage, ReportMessage> = {
  name: "drain",
  request: jsonCodec(pollSchema),
  response: jsonCodec(reportSchema),
  keyOf: ({ machineId, cordonedAtMs }) => `${cordonedAtMs} ${machineId}`,
};
/** The reason of an edge that will confirm within two seconds. */
export const SAVING = "the routing table is being saved";

export function readGoal(value: unknown): EdgeGoal | undefined {
  return value === "routed" || value === "removed" || value === "applied" ? value : undefined;
}

/** Describes an attempt for the response estimate and for outlier ejection. */
import type { Candidate } from "../types.ts";

/** The evidence that an attempt gives about its machine. */
export type Evidence =
  | "none"
  | "success"
  /** A 4xx status or a similar gRPC status, for which the client may be responsible. */
  | "rejection"
  /** A 503 or gRPC's UNAVAILABLE, from a machine that is either full or broken. */
  | "unavailable"
  /** Another server error, a reset, an invalid response or a timeout. */
  | "failure"
  /** The client disconnected, or its deadline expired, before the response began. */
  | "abandoned";

/** The facts of one attempt. The object is reused, so do not keep it. */
export interface AttemptFacts {
  /** The request's route, which identifies the other services to compare with. */
  host: string;
  /** The result of `endpointOf`. */
  endpoint: number;
  /** Whether the client could choose the machine, and could thus aim slow or failing requests at it. */
  isPinned: boolean;
  /** The client's IP address. It is set only if the request is pinned. */
  visitorAddress: string;
  /** Whether the endpoint has recently failed, so that its URLs must be distinguished. The router sets it. */
  needsVariant: boolean;
  /** The result of `variantOf` if `needsVariant` is set or the status is a 5xx, and otherwise 0. */
  variant: number;
  /** The machine or region that the attempt counts for. The router sets it. */
  subject: Candidate | null;
  /** Number of other requests and active streams when the attempt began. The router sets it. */
  load: number;
  /** The endpoint's count of started requests, including this one. The router sets it. */
  endpointStarts: number;
  /** For a retest, the time in which a healthy machine usually responds, and otherwise -1. The router sets it. */
  hedgeAfterMs: number;
  /** How the response continues after its head, once that has been reported. */
  open: "" | "stream" | "tunnel";
  /** Whether the open response is a WebSocket or an event stream, which need never finish. */
  isEndless: boolean;
  /** The periods in which a stream was last counted as active, and last received bytes. The router sets them. */
  countedPeriod: number;
  bytesPeriod: number;
  evidence: Evidence;
  /** Whether the response has a 3xx status. */
  isRedirect: boolean;
  /** Time from the end of the request to the first body byte or the abandonment. Negative if unknown. */
  latencyMs: number;
  /** The result of `performance.now()` at the end of the attempt, or 0 if the router must read the clock. */
  endedAtMs: number;
}

export function createAttemptFacts(): AttemptFacts {
  return {
    host: "",
    endpoint: 0,
    isPinned: false,
    visitorAddress: "",
    needsVariant: false,
    variant: 0,
    subject: null,
    load: 0,
    endpointStarts: 0,
    hedgeAfterMs: -1,
    open: "",
    isEndless: false,
    countedPeriod: 0,
    bytesPeriod: 0,
    evidence: "none",
    isRedirect: false,
    latencyMs: -1,
    endedAtMs: 0,
  };
}

/** Records the kind of response, because a redirect takes less work than the page itself. */
export function setResponseKind(facts: AttemptFacts, status: number): void {
  facts.isRedirect = status >= 300 && status < 400;
}

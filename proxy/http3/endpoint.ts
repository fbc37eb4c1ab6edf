/** The state that all HTTP/3 connections of one listener share. */
import type { MetricCounter } from "#base/shared-memory/metric-slots.ts";
import type { ArrivalRules } from "../listeners/arrivals.ts";
import type { ConnectionSink } from "../listeners/types.ts";
import type { TlsAcceptor } from "../tls/tls-acceptor.ts";
import type { EndpointCalls } from "./binding.ts";

export interface Endpoint extends Pick<ArrivalRules, "admission" | "isBlocked"> {
  readonly calls: EndpointCalls;
  readonly sink: ConnectionSink;
  readonly port: number;
  readonly acceptor: TlsAcceptor;
  readonly requests: MetricCounter;
  readonly migrations: MetricCounter;
  readonly uploadFallbacks: MetricCounter;
  /** Schedules a flush. Call it after each call of the addon that has something to send. */
  readonly flushSoon: () => void;
  /** Returns true, and logs the reason, if the address is a load balancer's and so hides the client's. */
  readonly hidesClient: (address: string) => boolean;
}

/** Initial receive window of a stream, and the response bytes that it may retain without a lease. */
export const WINDOW_BYTES = 65_535;
/** Maximum size of both, which allows 300 Mbit/s at a round-trip time of 100 ms. */
export const WINDOW_BYTES_MAX = 4_194_304;

/**
 * Returns the response bytes that a stream may retain at most, given the shortest round-trip time in
 * microseconds, or 0 if that is unknown. For a nearby client, a larger limit would only fill the client's
 * receive queue, and cost about 10% more CPU.
 */
export function sendLimitMaxOf(roundTripMicros: number): number {
  if (roundTripMicros === 0) return WINDOW_BYTES_MAX;
  const neededBytes = roundTripMicros * THREAD_BYTES_PER_MICROSECOND;
  return Math.min(Math.max(neededBytes, NEARBY_SEND_BYTES), WINDOW_BYTES_MAX);
}

/** 3.2 Gbit/s, which is more than one thread can send. */
const THREAD_BYTES_PER_MICROSECOND = 400;
const NEARBY_SEND_BYTES = 4 * WINDOW_BYTES;

/** The state that all HTTP/3 connections of one listener share. */
import type { MetricCounter } from "#base/metric-slots.ts";
import type { ArrivalRules } from "../listeners/arrivals.ts";
import type { ConnectionSink } from "../listeners/types.ts";
import type { TlsAcceptor } from "../tls/tls-acceptor.ts";
import type { EndpointCalls } from "./binding.ts";

export interface Endpoint extends Pick<ArrivalRules, "admission" | "isBlocked"> {
  readonly calls: EndpointCalls;
  readonly sink: ConnectionSink;
  readonly acceptor: TlsAcceptor;
  readonly requests: MetricCounter;
  readonly migrations: MetricCounter;
  /** Schedules a flush. Call it after each call of the addon that has something to send. */
  readonly flushSoon: () => void;
}

/** Initial receive window of a stream, and the response bytes that it may retain without a lease. */
export const WINDOW_BYTES = 65_535;
/** Maximum size of both, which allows 300 Mbit/s at a round-trip time of 100 ms. */
export const WINDOW_BYTES_MAX = 4_194_304;

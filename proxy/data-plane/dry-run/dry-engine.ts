/**
 * Runs a request through a real `Exchange`, with the real parser, filters and routing table. The exchange
 * belongs to a second engine, which has no metrics, usage counters, access log or tracer.
 */
import { withinLimit } from "#base/time-limit.ts";
import { EngineParts } from "../../exchange/engine-parts.ts";
import { Exchange } from "../../exchange/exchange.ts";
import type { ClientFacts } from "../../exchange/listener-share.ts";
import type { EngineObserver } from "../../exchange/types.ts";
import { DONE } from "../../http/core/header-lines.ts";
import { createDryClient, type TcpRoute } from "./dry-client.ts";
import { FilterTrace, type TraceOptions } from "./filter-trace.ts";
import { type Outcome, outcomeOf, type RequestPlan } from "./request-plan.ts";
import { traceFilter } from "./traced-filters.ts";
import { type Balancer, upstreamStandIn } from "./upstream-stand-in.ts";

export interface DryRequest {
  /** The request's head, as a client would send it over HTTP/1.1. */
  readonly head: Buffer;
  readonly client: ClientFacts;
  readonly tcp: TcpRoute | null;
}

export interface DryResult extends Pick<RequestPlan, "outcome" | "response"> {
  readonly trace: FilterTrace;
  /** The path and query that a filter has set for the upstream, or "". */
  readonly target: string;
}

export class DryEngine {
  readonly #real: EngineParts;
  readonly #parts: EngineParts;
  #trace = new FilterTrace({ isClientAssumed: false, isAdmitted: false, choices: [] });

  constructor(balancer: Balancer) {
    const { policies, settings } = (this.#real = balancer.parts);
    const currentTrace = (): FilterTrace => this.#trace;
    const definitions = [
      ...settings.filters.definitions.map((one) => traceFilter(one, policies, currentTrace)),
      upstreamStandIn(balancer, currentTrace),
    ];
    this.#parts = new EngineParts({
      ...settings,
      filters: { ...settings.filters, definitions },
      observer: NO_OBSERVER,
      meters: undefined,
      tracer: undefined,
      recentRequests: undefined,
    });
  }

  /** Must not be called again until its promise has settled. */
  async run({ head: bytes, client, tcp }: DryRequest, options: TraceOptions): Promise<DryResult> {
    const parts = this.#parts;
    // The filters read the real engine's clock.
    this.#real.wake();
    const trace = (this.#trace = new FilterTrace(options));
    const exchange = new Exchange(parts);
    const ended = Promise.withResolvers<void>();
    exchange.serve(createDryClient(client, tcp, () => ended.resolve()));
    const parsers = tcp === null ? parts.requestHeads : parts.ownRequestHeads;
    const head = parsers.take();
    if (head.parse(bytes, 0, bytes.length) === DONE) {
      Object.assign(exchange.window, { bytes, start: 0, end: bytes.length });
      exchange.start(head);
    } else exchange.refuse(head.refusal, performance.now());
    parsers.give(head);
    await withinLimit(ended.promise, WAIT_MS_MAX, undefined);
    if (exchange.phase !== "idle") {
      trace.assume("load", `a filter of this edge is still waiting after ${WAIT_MS_MAX} ms`);
      exchange.onDeadline();
    }
    const result = resultOf(exchange, trace);
    parts.authSessions.release(exchange.client.peer);
    exchange.clientClosed();
    exchange.reset();
    return result;
  }
}

function resultOf({ record, appId }: Exchange, trace: FilterTrace): DryResult {
  const { assumptions, forwarded, stop } = trace;
  const common = { trace, target: record.upstreamTarget };
  if (forwarded !== null)
    return { ...common, outcome: { ...forwarded, assumptions }, response: null };
  const { status, isTcp } = record;
  // The cache can replace an error with a stale response.
  const error = stop === null ? record.errorCode || null : stop.error;
  const suffix = error === null ? "" : ` (${error})`;
  const known: Partial<Outcome> = {
    error,
    filter: stop?.filter ?? null,
    app: appId || null,
    assumptions,
  };
  if (isTcp || status === 0) {
    const summary = `the edge closes the connection${suffix}`;
    const outcome = outcomeOf({ ...known, kind: "no_connection", summary });
    return { ...common, outcome, response: null };
  }
  const summary = `the edge responds with ${status}${suffix}`;
  const lines = [...(error === null ? [] : [`patina-error: ${error}`]), ...(stop?.lines ?? [])];
  const outcome = outcomeOf({ ...known, kind: "response", summary, status });
  return { ...common, outcome, response: { status, lines } };
}

function ignore(): void {
  // A dry run is not traffic.
}

const NO_OBSERVER: EngineObserver = {
  turnStarted: ignore,
  turnEnded: ignore,
  requestFinished: ignore,
  upstreamAttempt: ignore,
  parseRefused: ignore,
  connectionOpened: ignore,
  connectionClosed: ignore,
  queueChanged: ignore,
  progressed: ignore,
};
/** Filters wait only for a certificate lookup or for their rules to compile, which takes milliseconds. */
const WAIT_MS_MAX = 2_000;

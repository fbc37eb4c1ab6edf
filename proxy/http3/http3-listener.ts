/**
 * Serves HTTP/3 on one UDP socket of a data-plane thread. The addon runs QUIC and queues events, which this
 * class passes to the connections. They belong to the engine, so draining the engine also drains them.
 */
import { PatinaError } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import type { MetricCounter, MetricGauge, MetricWriter } from "#base/shared-memory/metric-slots.ts";
import { Repeats } from "#base/repeats.ts";
import { type PeriodicTask, repeat } from "#base/periodic-task.ts";
import type { HttpListenerOptions } from "../listeners/http-listener.ts";
import type { TlsAcceptor } from "../tls/tls-acceptor.ts";
import { COUNTER, EVENT, type Http3Binding, QUIC_ERROR } from "./binding.ts";
import { ClientSlots } from "./client-slots.ts";
import { type Endpoint, WINDOW_BYTES } from "./endpoint.ts";
import { EventReader } from "./event-reader.ts";
import { Http3Connection, streamsMaxOf } from "./http3-connection.ts";

export interface Http3ListenerOptions extends Pick<
  HttpListenerOptions,
  "engine" | "admission" | "isBlocked" | "preface" | "httpsPort" | "addedLines"
> {
  readonly binding: Http3Binding;
  /** A bound UDP socket. The listener uses a duplicate, and leaves this descriptor open. */
  readonly fd: number;
  /** The number of the local port, which is also that of the HTTPS listener. */
  readonly port: number;
  /** The first byte of every connection ID. Listeners that share a secret must not share this byte. */
  readonly steeringByte: number;
  /** 32 bytes from which stateless reset tokens and Retry tokens are derived. */
  readonly secret: Uint8Array;
  /** The HTTPS listener's acceptor, which must use the sockets addon. */
  readonly acceptor: TlsAcceptor;
  readonly metrics: MetricWriter;
  readonly log: Logger;
  /** Overrides `HANDSHAKE_LIMITS`. */
  readonly handshakeLimits?: Partial<Record<keyof typeof HANDSHAKE_LIMITS, number>>;
  /** Overrides `RESET_DELAY_MS`. */
  readonly resetDelayMs?: number;
}

/** Limits on the concurrent handshakes of one listener. See `EndpointOptions`. */
const HANDSHAKE_LIMITS = { unvalidatedMax: 128, handshakesMax: 2_048 } as const;
/** Longer than a round trip, so that a stateless reset cannot overtake a CONNECTION_CLOSE. */
const RESET_DELAY_MS = 1_000;

export class Http3Listener {
  readonly #endpoint: Endpoint;
  readonly #event: EventReader;
  readonly #connections: (Http3Connection | null)[] = [];
  readonly #counts = new Int32Array(new ArrayBuffer(COUNTER.fields * 4));
  readonly #counters: readonly MetricCounter[];
  readonly #gauge: MetricGauge;
  readonly #timer: PeriodicTask;
  #isFlushDue = false;
  #isStopped = false;

  /** Starts reading. Throws `LISTEN_FAILED` if the descriptor is unusable. */
  constructor(options: Http3ListenerOptions) {
    const { acceptor, admission, engine, httpsPort, isBlocked, metrics } = options;
    const sink = engine.acceptFrom({
      proto: "https",
      httpsPort,
      addedLines: options.addedLines ?? "",
    });
    const stateless = (kind: string): MetricCounter =>
      metrics.counter("patina_http3_stateless_packets_total", { kind });
    const failures = metrics.counter("patina_http3_send_failures_total");
    this.#counters = [stateless("retry"), stateless("reset"), stateless("version"), failures];
    this.#gauge = metrics.gauge("patina_http3_connections");
    this.#event = new EventReader(sink.share.parts.settings.sizes.headBytesMax);
    this.#endpoint = {
      calls: this.#openEndpoint(options, sink),
      sink,
      port: options.port,
      acceptor,
      admission,
      isBlocked,
      hidesClient: balancerTestOf(options),
      requests: metrics.counter("patina_http3_requests_total"),
      migrations: metrics.counter("patina_http3_migrations_total"),
      uploadFallbacks: metrics.counter("patina_http3_upload_fallbacks_total"),
      flushSoon: () => {
        if (!this.#isFlushDue) engine.sockets.afterTurn(this.#run);
        this.#isFlushDue = true;
      },
    };
    this.#timer = repeat(COLLECT_MS, () => this.collectCounts());
  }

  /**
   * Stops accepting connections, but serves the open ones and sends stateless resets. New clients get no
   * response, so that their retransmissions can reach the process that replaces this one.
   */
  stop(): void {
    this.#isStopped = true;
    this.#endpoint.calls.stopAccepting();
  }

  /** Like `stop`, but responds to new clients with CONNECTION_REFUSED, so that they try another address. */
  refuse(): void {
    this.#isStopped = true;
  }

  /** Closes all connections and stops reading. */
  close(): void {
    this.#timer.stop();
    this.#endpoint.calls.close();
    this.#event.discard();
    for (const id of this.#connections.keys()) this.#remove(id, 0);
    this.collectCounts();
  }

  /** Adds the addon's counts to the metrics. A timer calls this periodically. */
  collectCounts(): void {
    for (const [at, counter] of this.#counters.entries()) counter.add(this.#counts[at]);
    this.#counts.fill(0);
  }

  #openEndpoint(options: Http3ListenerOptions, { share }: Endpoint["sink"]): Endpoint["calls"] {
    const { binding, fd, secret, steeringByte } = options;
    const { sizes, times } = share.parts.settings;
    const settings = {
      ...HANDSHAKE_LIMITS,
      ...options.handshakeLimits,
      resetDelayMs: options.resetDelayMs ?? RESET_DELAY_MS,
      fd,
      steeringByte,
      streamsMax: streamsMaxOf(share),
      headBytesMax: sizes.headBytesMax,
      windowBytes: WINDOW_BYTES,
      handshakeMs: Math.min(times.requestHeadMs, TIMEOUT_MS_MAX),
      idleMs: Math.min(Math.max(times.clientIdleMs, IDLE_MS_MIN), TIMEOUT_MS_MAX),
    };
    try {
      return binding.openEndpoint(settings, secret, this.#counts, this.#run);
    } catch (cause) {
      throw new PatinaError("LISTEN_FAILED", `cannot serve HTTP/3 on socket ${fd}`, { cause });
    }
  }

  readonly #run = (): void => {
    const { calls, sink } = this.#endpoint;
    const event = this.#event;
    this.#isFlushDue = true;
    do {
      while (event.next(calls)) this.#dispatch(event);
      sink.tools.endRead();
    } while (calls.flush() === 1);
    this.#isFlushDue = false;
    sink.share.parts.settings.observer.progressed(0);
  };

  #dispatch(event: EventReader): void {
    if (event.kind === EVENT.opened) this.#open(event);
    else if (event.kind !== EVENT.closed) this.#connections[event.id]?.handle(event);
    else {
      this.#remove(event.id, event.value);
      this.#endpoint.calls.release(event.id);
    }
  }

  #open(event: EventReader): void {
    const { id } = event;
    const { remote, local } = event.readAddresses();
    const slots = new ClientSlots(this.#endpoint);
    const isValidated = event.value === 1;
    while (this.#connections.length <= id) this.#connections.push(null);
    if (!this.#isStopped && slots.open(remote) && (!isValidated || slots.assign(remote))) {
      this.#connections[id] = new Http3Connection(this.#endpoint, { id, remote, local, slots });
      this.#gauge.set((openCount += 1));
    } else {
      slots.release();
      this.#endpoint.calls.closeConnection(id, QUIC_ERROR.refused, 1);
    }
  }

  #remove(id: number, cause: number): void {
    const connection = this.#connections[id] ?? null;
    if (connection === null) return;
    this.#connections[id] = null;
    this.#gauge.set((openCount -= 1));
    connection.closed(cause);
  }
}

/** QUIC has no PROXY header, so IP rules would be applied to the load balancer instead of the client. */
function balancerTestOf({ preface, log }: Http3ListenerOptions): Endpoint["hidesClient"] {
  const repeats = new Repeats();
  return (address) => {
    if (preface?.isFrom(address) !== true) return false;
    const times = repeats.count(performance.now());
    const text =
      "rejecting HTTP/3 from an address in proxy.proxy_protocol_from, so its clients use TCP; make the" +
      " load balancer keep the source addresses of UDP packets, or turn off proxy.http3";
    if (times > 0) log.warn?.("http3-from-balancer", text, { address, times });
    return true;
  };
}

/** Number of connections of all listeners of this thread, which share one gauge. */
let openCount = 0;

const COLLECT_MS = 1_000;
/** Three times the interval of the PINGs that the addon sends while a request is in progress. */
const IDLE_MS_MIN = 30_000;
const TIMEOUT_MS_MAX = 2 ** 31 - 1;

/**
 * The state shared by all connections of one engine: its dependencies, its limits, and objects that
 * are pooled because creating them would cost more than a request.
 */
import type { ProcessLimits } from "./core/process-limits.ts";
import { poison } from "../sockets/poison.ts";
import type { ReadBuffers } from "../sockets/read-buffers.ts";
import type { UpstreamPool } from "../upstream/upstream-pool.ts";
import type { EngineObserver } from "./types.ts";
import type { ForwardingOptions } from "./engine-limits.ts";
import type { RequestMeters } from "../usage/request-meter.ts";
import type { Waker } from "../upstream/types.ts";
import type { AttemptFailure } from "./attempts/attempt-failures.ts";
import { AppPolicies, type PolicySources } from "./app-policy.ts";
import { ClientCharges } from "./client-charges.ts";
import { AuthSessions } from "../upstream/auth-sessions.ts";
import { ConnectionBindings } from "../upstream/connection-bindings.ts";
import { BlockPool } from "./core/body-buffer.ts";
import { Deadlines, type DeadlineEntry } from "../sockets/core/deadlines.ts";
import { HeadWriter } from "../http/core/head-writer.ts";
import { LoadShedder, type OverloadRules } from "./core/load-shedder.ts";
import { RequestHead } from "../http/core/request-head.ts";
import { RetryBudget } from "../upstream/core/retry-budget.ts";
import { ResponseHead } from "../http/core/response-head.ts";
import { GATEWAY_HEAD_LIMITS } from "../http/gateway-limits.ts";
import { DateLines, RequestIds, TraceIds } from "./generated-headers.ts";
import { RequestQueue } from "../upstream/request-queue.ts";
import type { RequestSinks } from "./request/request-sinks.ts";
import { Slab } from "./slab.ts";
import { UnreadResponses } from "./core/unread-responses.ts";
import { FreeList } from "./free-list.ts";

/** The dependencies and limits that were passed to `createEngine`. */
interface EngineSettings extends PolicySources, RequestSinks {
  readonly waker: Waker | undefined;
  readonly observer: EngineObserver;
  readonly meters: RequestMeters | undefined;
  readonly pool: UpstreamPool;
  readonly buffers: ReadBuffers;
  readonly overload: OverloadRules;
  readonly limits: ProcessLimits;
  readonly forwarding: ForwardingOptions;
}

/** The interface through which the engine controls a client connection. */
export interface ConnectionOfEngine extends DeadlineEntry {
  /** True for an idle HTTP/1.1 connection, which is between requests. */
  readonly isIdle?: boolean;
  /** True for an HTTP/3 connection that has delivered all responses, and waits for the client to close it. */
  readonly isLingering?: boolean;
  /**
   * Closes the connection once it is idle. A request in flight gets a response with `Connection:
   * close`.
   */
  drain(): void;
  /** Closes an idle connection if `matches` accepts the first or the last route of its latest request. */
  closeIfUsedFor?(matches: (route: string) => boolean): void;
  /** Returns the exchanges of a client's connection. */
  exchanges?(): readonly OpenExchange[];
  destroy(): void;
}

/** The part of an `Exchange` through which the engine can fail its request. */
export interface OpenExchange {
  readonly phase: string;
  readonly appId: string;
  readonly record: { readonly route: string; readonly hostRoute: string; readonly isTcp: boolean };
  failAttempt(failure: AttemptFailure): void;
}

/** There is one instance per data-plane thread. */
export class EngineParts {
  readonly settings: EngineSettings;
  /** The deadline of every open client connection. */
  readonly deadlines = new Deadlines<ConnectionOfEngine>();
  readonly requestHeads: FreeList<RequestHead>;
  readonly responseHeads: FreeList<ResponseHead>;
  /** Parsers for heads that an edge of another region has sent. */
  readonly gatewayRequestHeads = new FreeList(
    () => new RequestHead({ ...GATEWAY_HEAD_LIMITS, passesTrace: true }),
  );
  readonly gatewayResponseHeads = new FreeList(() => new ResponseHead(GATEWAY_HEAD_LIMITS));
  /**
   * Parsers for heads that the edge itself wrote and converts to HTTP/2. Their limits allow for the
   * headers that it adds.
   */
  readonly ownRequestHeads: FreeList<RequestHead>;
  readonly ownResponseHeads: FreeList<ResponseHead>;
  readonly writer: HeadWriter;
  readonly ids = new RequestIds();
  readonly dates = new DateLines();
  /** Updates the clocks of an idle engine. Call it before a new connection reads them. */
  wake: () => void = () => undefined;
  /** True during a tick that is late, for example after a garbage collection or CPU throttling. */
  wasPaused = false;
  /** Null if the edge does not start traces. */
  readonly traces: TraceIds | null;
  /** Memory for outgoing request heads, which are kept until the upstream responds. */
  readonly requestSlab = new Slab();
  /**
   * Memory for response heads and copied bodies. It is reusable as soon as the socket has accepted
   * them.
   */
  readonly responseSlab = new Slab();
  readonly queue: RequestQueue;
  readonly retryBudget: RetryBudget;
  readonly shedder: LoadShedder;
  readonly clientCharges: ClientCharges;
  readonly bindings: ConnectionBindings;
  readonly authSessions: AuthSessions;
  readonly blocks: BlockPool;
  readonly unread: UnreadResponses;
  readonly policies: AppPolicies;
  /** Whether every connection closes after its current request. */
  isDraining = false;
  /** Whether idle connections and tunnels are being closed. */
  isClosing = false;
  /** Exempts idle HTTP/1.1 connections from `isClosing`. */
  keepsIdle = false;
  /** Resolves when a restarted edge has synced, or no longer expects to. It is null at all other times. */
  firstSync: Promise<void> | null = null;

  constructor(settings: EngineSettings) {
    this.settings = settings;
    const { limits, observer, router, sizes } = settings;
    this.shedder = new LoadShedder(settings.overload, (route) => router.appOf(route));
    this.clientCharges = new ClientCharges(limits, router);
    this.queue = new RequestQueue({
      heads: limits.queueHeads,
      nowMs: () => settings.shared.nowMs(),
      onChange: (count) => observer.queueChanged(count),
      onYield: () => {
        const { idleCount } = settings.pool;
        settings.pool.relieve();
        return settings.pool.idleCount < idleCount;
      },
    });
    this.bindings = new ConnectionBindings(settings.router, this.queue);
    this.authSessions = new AuthSessions((poolKey) => settings.pool.retire(poolKey));
    this.blocks = new BlockPool(limits.blocks, poison);
    this.unread = new UnreadResponses(limits.unread, this.deadlines);
    this.policies = new AppPolicies(settings, this.deadlines, this.shedder);
    const { retryShare: share, retriesPerSecond: perSecond, threads } = sizes;
    this.retryBudget = new RetryBudget({ share, perSecond, threads }, limits.retryCell);
    const { passesTrace, sendsVia, viaName } = settings.forwarding;
    this.requestHeads = new FreeList(() => new RequestHead({ ...sizes, passesTrace }));
    this.responseHeads = new FreeList(() => new ResponseHead(settings.sizes));
    const own = {
      headBytesMax: 2 ** 30,
      targetBytesMax: 2 ** 30,
      headerLinesMax: GATEWAY_HEAD_LIMITS.headerLinesMax + ADDED_LINES_MAX,
    };
    this.ownRequestHeads = new FreeList(() => new RequestHead({ ...own, passesTrace: true }));
    this.ownResponseHeads = new FreeList(() => new ResponseHead(own));
    this.writer = new HeadWriter(viaName, sendsVia);
    this.traces = settings.forwarding.startsTraces ? new TraceIds() : null;
  }
}

/**
 * Upper bound on the header lines added by the edge, an app's settings and the app defaults
 * together.
 */
const ADDED_LINES_MAX = 128;

/**
 * The data of one request, which the router uses to pick a machine and the observer uses for logs
 * and metrics. Each exchange has one record and refills it for every request.
 *
 * Strings are decoded lazily from the head that was written for the upstream.
 */
import { performance } from "node:perf_hooks";
import { LoggedHeaders } from "../../http/core/logged-headers.ts";
import { isSteered, NO_STEERING } from "#routing/pick/steering.ts";
import { endpointOf } from "#routing/table/cells/endpoint-cells.ts";
import type { AppPolicy } from "../app-policy.ts";
import type { AuthSession } from "../../upstream/auth-sessions.ts";
import type { PickRequest, Upstream } from "../../upstream/types.ts";
import type { CacheResult } from "../filter.ts";
import type { RequestSummary } from "../types.ts";
import { METHOD } from "../../http/core/methods.ts";
import type { HeadQuote, RequestHead } from "../../http/core/request-head.ts";
import { AttemptLog } from "../attempts/attempt-log.ts";
import type { RequestTrace } from "./request-trace.ts";
import { HostText } from "./host-text.ts";
import { isMarkedAsDeclinable } from "./declinable-request.ts";

/** The data of the current request. `RequestSummary` and `PickRequest` document the fields. */
export class RequestRecord implements PickRequest, RequestSummary {
  clientAddress = "";
  proxiedClient = "";
  httpMinor = 1;
  isHttp2 = false;
  isHttp3 = false;
  isTcp = false;
  wantsUpgrade = false;
  status = 0;
  /** The machine's status for a gRPC call, or 0 if it has sent none. */
  grpcStatus = 0;
  errorCode = "";
  cause = "";
  upstream: Upstream | null = null;
  /** The app that `upstream` was picked for. */
  upstreamApp = "";
  pickReason = "";
  /** Whether the gateway of the current attempt may decline the request. */
  isDeclinable = false;
  /** Whether a filter has sent the request as an auth check, on this edge or on another region's. */
  isSubrequest = false;
  /** Set if the request must use private connections, because its client uses NTLM or Negotiate. */
  authSession: AuthSession | null = null;
  attempts = 0;
  isHedged = false;
  retrySkipped = "";
  /** The key of an upstream that has received the request on this route and then failed, or "". */
  lostByKey = "";
  wasReused = false;
  bytesIn = 0;
  bytesOut = 0;
  durationMs = 0;
  queueMs = 0;
  connectMs = -1;
  firstByteMs = -1;
  excluded: readonly string[] = NOTHING;
  isLocal = false;
  isDryRun = false;
  route = "";
  /** At a gateway, the routing table key that replaces the host, or "". See `broad-route.ts`. */
  gatewayRoute = "";
  reroutes = 0;
  isRouteCached = false;
  cacheResult: CacheResult = "";
  storedApp = "";
  /** Length of a chunked request body that was buffered completely, or -1. */
  decodedLength = -1;
  /** Deadline for queueing and connecting to a machine, on the engine's deadline clock. */
  reachByMs = Infinity;
  threadNowMs = 0;
  steering = NO_STEERING;
  policy: AppPolicy;

  methodId: number = METHOD.other;
  #hasBody = false;
  /** Whether `100 Continue` has been sent to the client. */
  hasContinued = false;
  startedAtMs = 0;
  /**
   * The head written for the upstream, followed by any body bytes that were part of the first
   * write.
   */
  head: Buffer = NO_BYTES;
  /** Length of the head itself in `head`. */
  headLength = 0;
  /** Start offset of the request ID in `head`. */
  idStart = 0;
  idEnd = 0;

  methodEnd = 0;
  targetEnd = 0;
  /** The client's method and target, if a filter has replaced the target in `head`. */
  clientLine: Buffer | null = null;
  clientHead: Buffer = NO_BYTES;
  clientHeadLength = 0;
  readonly loggedHeaders = new LoggedHeaders();
  /** The request target (path and query) that a filter has set for the upstream, or "". */
  upstreamTarget = "";

  readonly attemptLog = new AttemptLog();
  /** Null unless the request is sampled. */
  trace: RequestTrace | null = null;

  /** The request ID of an open TCP connection, which has no `head`. Otherwise "". */
  #tcpId = "";
  readonly #host = new HostText();
  readonly #defaultPolicy: AppPolicy;

  constructor(defaultPolicy: AppPolicy) {
    this.policy = this.#defaultPolicy = defaultPolicy;
  }

  get host(): string {
    return this.#host.text;
  }

  get hostRoute(): string {
    return this.gatewayRoute || this.#host.text;
  }

  get method(): string {
    return this.head.toString("latin1", 0, this.methodEnd);
  }

  get target(): string {
    return (this.clientLine ?? this.head).toString("latin1", this.methodEnd + 1, this.targetEnd);
  }

  /** The target without the parts that can hold credentials. See `pathOf`. */
  get path(): string {
    return pathOf(this.target);
  }

  get endpoint(): number {
    return endpointOf(this.head, this.methodEnd);
  }

  get visitorAddress(): string {
    return this.proxiedClient || this.clientAddress;
  }

  get requestId(): string {
    return this.head.toString("latin1", this.idStart, this.idEnd);
  }

  /** The first edge could not retry a request that a machine has already received. */
  get mayDecline(): boolean {
    return this.isLocal && this.lostByKey === "" && isMarkedAsDeclinable(this);
  }

  get isTunnel(): boolean {
    return this.isTcp || this.wantsUpgrade;
  }

  /** A tunnel would stay in the farther region long after the spike. */
  get mayOverflow(): boolean {
    return this.policy.mayOverflow && !this.isTunnel;
  }

  /** Whether two machines may process the request concurrently. An auth check can spend a one-time proof. */
  get canBeHedged(): boolean {
    if (!this.policy.hedgesRetests || this.#hasBody || this.isTunnel || this.isSubrequest)
      return false;
    // Another machine would respond with 401, because the client has not authenticated there.
    if (this.authSession !== null) return false;
    return HEDGED_METHODS.has(this.methodId) && !isSteered(this.steering);
  }

  /** Only a first attempt is hedged. An app without hedging has no better request for a retest. */
  get defersRetest(): boolean {
    return this.policy.hedgesRetests && (this.attempts > 0 || !this.canBeHedged);
  }

  get attempt(): number {
    return this.attempts;
  }

  /** Resets the record for a parsed head at offset `base` of `bytes`. */
  start(head: RequestHead, bytes: Buffer, base: number): void {
    const { target } = head;
    this.clear(performance.now());
    this.httpMinor = head.minor;
    this.methodId = head.method;
    this.#hasBody = head.framing.isChunked || head.framing.contentLength > 0;
    this.bytesIn = head.length;
    this.methodEnd = head.methodEnd - head.lineStart;
    this.targetEnd = this.methodEnd + 1 + target.length;
    this.#host.take(bytes, base + target.hostStart, base + target.nameEnd);
  }

  /** Continues `start` for a TCP connection to a server name or port claim. */
  startTcp(name: string): void {
    this.#host.set(name);
    // No byte of the client is sent before the tunnel opens, so every attempt can be retried.
    this.methodId = METHOD.get;
  }

  /** Frees the heads of a TCP connection, which may stay open for days, and resets its byte counts. */
  openTcp(): void {
    this.#tcpId = this.requestId;
    this.head = this.clientHead = NO_BYTES;
    this.bytesIn = this.bytesOut = 0;
  }

  /** Prepares the record of a TCP connection for the observer, which reads the request ID from a head. */
  closeTcp(): void {
    if (this.status !== 101) this.bytesIn = this.bytesOut = 0;
    if (this.#tcpId === "") return;
    this.head = this.clientHead = Buffer.from(`${TCP_HEAD_START}${this.#tcpId}\r\n\r\n`, "latin1");
    this.headLength = this.clientHeadLength = this.head.length;
    this.idStart = TCP_HEAD_START.length;
    this.idEnd = this.idStart + this.#tcpId.length;
    this.#tcpId = "";
  }

  /** Resets all per-request fields. */
  clear(startedAtMs: number): void {
    this.startedAtMs = startedAtMs;
    this.proxiedClient = "";
    this.httpMinor = 1;
    this.status = 0;
    this.errorCode = "";
    this.cause = "";
    this.upstream = null;
    this.authSession = null;
    this.pickReason = "";
    this.attempts = 0;
    this.isSubrequest = this.isHedged = false;
    this.retrySkipped = "";
    this.wasReused = false;
    this.hasContinued = false;
    this.reroutes = 0;
    this.isRouteCached = false;
    this.cacheResult = this.storedApp = "";
    this.decodedLength = -1;
    this.reachByMs = Infinity;
    this.bytesIn = 0;
    this.bytesOut = 0;
    this.queueMs = 0;
    this.connectMs = -1;
    this.firstByteMs = -1;
    this.excluded = NOTHING;
    this.policy = this.#defaultPolicy;
    this.methodId = METHOD.other;
    this.head = NO_BYTES;
    this.headLength = 0;
    this.idStart = this.idEnd = 0;
    this.methodEnd = this.targetEnd = 0;
    this.clientLine = null;
    this.clientHeadLength = 0;
    this.loggedHeaders.clear();
    this.attemptLog.clear();
    this.trace = null;
    this.upstreamTarget = this.gatewayRoute = "";
    this.#host.clear();
  }

  /** Discards the results of the filters and the last failure, before the request starts over. */
  clearRouting(): void {
    this.retrySkipped = this.cause = this.cacheResult = "";
    this.upstreamTarget = this.gatewayRoute = "";
    this.isRouteCached = false;
    this.excluded = NOTHING;
    this.reachByMs = Infinity;
  }

  /**
   * Resets the record for a rejected head, with a new request ID and whatever could be read of the
   * head.
   */
  startRefused(id: Uint8Array, startedAtMs: number, quote: HeadQuote = NO_QUOTE): void {
    this.clear(startedAtMs);
    const { method, target, host } = quote;
    const line = Buffer.from(`${method} ${target}`, "latin1");
    this.head = Buffer.concat([line, id]);
    this.idStart = line.length;
    this.idEnd = this.head.length;
    this.methodEnd = method.length;
    this.targetEnd = line.length;
    this.#host.take(Buffer.from(host, "latin1"), 0, host.length);
  }

  /** Drops the references to the head and the upstream, so that their memory can be freed. */
  release(): void {
    this.head = this.clientHead = NO_BYTES;
    this.upstream = null;
    this.authSession = null;
  }

  /** Returns whether a body of this size exceeds the app's limit. */
  isTooLarge(bytes: number): boolean {
    const { bodyBytesMax } = this.policy;
    return bodyBytesMax > 0 && bytes > bodyBytesMax;
  }

  /** Returns the milliseconds since the request began. */
  elapsedMs(): number {
    return performance.now() - this.startedAtMs;
  }
}

/**
 * Returns the path of a target, without its query, fragment or parameters such as `;jsessionid`. The
 * result is empty for a rejected target that is a URL, which can contain a password.
 */
export function pathOf(target: string): string {
  return /^(?:\/[^?#;]*|\*$)/.exec(target)?.[0] ?? "";
}

const HEDGED_METHODS: ReadonlySet<number> = new Set([METHOD.get, METHOD.head, METHOD.options]);
const TCP_HEAD_START = "TCP / HTTP/1.1\r\nx-request-id: ";
const NOTHING: readonly string[] = [];
const NO_BYTES = Buffer.alloc(0);
const NO_QUOTE: HeadQuote = { method: "", target: "", host: "" };

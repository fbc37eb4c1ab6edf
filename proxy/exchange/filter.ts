/**
 * The contract between the exchange and the filters, which implement the features that act on requests.
 * See docs/internals/adding-a-filter.md.
 *
 * Hooks run on a data-plane thread for every request of an app that enables them. They are synchronous, must
 * not throw, and must not keep a view after they return.
 */
import type { Duplex } from "node:stream";
import type { MetricCounter, MetricDeclaration } from "#base/shared-memory/metric-slots.ts";
import type { SettingDefinitions } from "#model/settings/setting-definition.ts";
import type { AppSettings, SettingReaders, SettingsOf } from "#model/settings/settings-schema.ts";
import type { Steering } from "#routing/pick/steering.ts";
import type { RateTable } from "#routing/rates/rate-table.ts";
import type { StoredSettings } from "#routing/types.ts";
import type { HeaderSelector } from "../http/core/header-selector.ts";
import type { PeerBlock } from "../http/core/forwarding-lines.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import type { CaBundle } from "../sockets/core/client-tls.ts";
import type { ProxyErrorCode } from "./errors.ts";
import type { UpstreamOverrides } from "#routing/rules/rule-effects.ts";
import type { Arrival } from "#routing/rules/rule-request.ts";
import type { Destination } from "#routing/rules/split.ts";

/**
 * The hook result that passes the request or response to the next filter. Other results come from
 * methods such as `reply` and `fail`.
 */
export const CONTINUE = 0;
export const REPLY = 1;
export const FAIL = 2;
export const REROUTE = 3;
export const RETRY = 4;
export const WAIT = 5;

export type Verdict = typeof CONTINUE | typeof REPLY | typeof FAIL | typeof REROUTE;
export type RequestVerdict = Verdict | typeof WAIT;
export type ResponseVerdict = Verdict | typeof RETRY;

/** Describes one feature. `Config` lists the keys of the `[proxy]` section that it reads. */
export interface FilterDefinition<Readers extends SettingReaders, Config = unknown> {
  /** The filter's name, as shown by `patina explain`. */
  readonly name: string;
  /** The app settings that belong to this filter. */
  readonly settings: Readers;
  /** Whether an edge ignores an invalid stored value or denies all requests. Access rules must deny. */
  readonly onInvalid: "ignore" | "deny" | { readonly deny: readonly string[] };
  /**
   * Whether the filter also runs for TCP connections, each of which it sees as one request. It cannot read
   * that request in `onDone`.
   */
  readonly filtersTcp?: true;
  /**
   * Returns true if the settings restrict access in a way that needs HTTP. The app then accepts no TCP
   * connections, because they could bypass the restriction.
   */
  deniesTcp?(settings: SettingsOf<Readers>): boolean;
  readonly errors?: Readonly<Record<string, ProxyError>>;
  readonly metrics?: readonly MetricDeclaration[];
  /**
   * Runs on an app's first request after its settings have changed, with the platform's defaults merged in.
   * Returns null if the settings turn the filter off, so that the app's requests do not pay for it.
   * `source` is the record that the settings were read from.
   */
  compile(
    settings: SettingsOf<Readers>,
    thread: FilterThread<Config>,
    source?: StoredSettings,
  ): Filter | null;
  /** The filter's rules choose the route, so `patina explain` obeys them even when it looks past a rejection. */
  readonly choosesRoute?: true;
  /**
   * Returns the text that `patina explain` shows after `onRequest` has run, or null for none. `status` is that
   * of the filter's own response, or null if the request continues. It must not decide anything itself.
   */
  describe?(
    settings: SettingsOf<Readers>,
    request: RequestView,
    status: number | null,
  ): string | null;
}

/** The services of the data-plane thread that a filter runs on. */
export interface FilterThread<Config = unknown> {
  readonly config: Config;
  /** Monotonic time in milliseconds, as of the current event. */
  readonly nowMs: number;
  /** The event loop is lagging, so optional work should be skipped. */
  readonly isOverloaded: boolean;
  /** Counts requests by key, in memory that all threads of the edge share. */
  readonly rates: RateTable;
  /** Returns monotonic time in milliseconds, from a clock that is the same on all threads. */
  sharedNowMs(): number;
  /** Returns one of the counters in a definition's `metrics`. Call it in `compile` or `once`. */
  counter(name: string, labels?: Readonly<Record<string, string>>): MetricCounter;
  /** Returns the settings of any app, with the platform's defaults merged in. */
  settingsOf(appId: string): AppSettings;
  /** Like `settingsOf`, but without the platform's defaults. */
  ownSettingsOf(appId: string): AppSettings;
  /** Calls `create` once per thread, and returns the same result to every later caller. */
  once<Value>(create: (thread: FilterThread<Config>) => Value): Value;
}

/** A filter as it applies to one app. */
export interface Filter {
  /** If set, the hook runs only for heads that contain this kind of header. See `NAME`. */
  readonly onlyRequestsWith?: number;
  readonly onlyResponsesWith?: number;
  /** Request bodies of up to this size are kept until the response begins, so that they can be rerouted. */
  readonly keptBodyBytes?: number;
  /** Replaces the `Host` that machines receive, unless it is "". A gateway receives the client's. */
  readonly upstreamHost?: string;
  /**
   * Runs before a TLS handshake for one of the app's hostnames. Returns the CAs of the client certificate
   * to request, or null to request none. Request hooks find the result in `request.peer.tls`.
   */
  clientCasFor?(serverName: string): CaBundle | null;
  /** Runs once per route, before an upstream is picked, and again after each `request.wait`. */
  onRequest?(request: RequestView): RequestVerdict;
  /** Runs on an upstream's final response head, in reverse order. A 101 response can only be edited. */
  onResponse?(request: RequestView, response: ResponseView): ResponseVerdict;
  /** Runs before the edge sends an error response, in reverse order. */
  onError?(
    request: RequestView,
    error: ProxyError,
    reply: ErrorReply,
  ): Exclude<Verdict, typeof FAIL>;
  /** Edits the headers of any response that the edge sends itself, including errors, in reverse order. */
  onReply?(request: RequestView, reply: ReplyView): void;
  /** Runs once when a request has ended, however it ended, for the filters of its last route. */
  onDone?(request: RequestView): void;
}

/** Names something that can give a real request another outcome than a dry run has predicted. */
export type AssumptionSubject =
  | "auth_server"
  | "password"
  | "client_certificate"
  | "client_address"
  | "load"
  | "health"
  | "chance"
  | "pause"
  | "other_region";

/** Collects the findings of the filters while `patina explain` runs a request through them. */
export interface DryRun {
  /** The user has given no client address, so the request has an arbitrary one. */
  readonly isClientAssumed: boolean;
  /** Records the effect of the running filter. It must not contain a secret. */
  note(effect: string): void;
  /** Records what the outcome depends on. `client_address` is ignored if the user has given one. */
  assume(subject: AssumptionSubject, message: string): void;
  /** Shows the value of a header in the running filter's reply. All other values are hidden. */
  reveal(header: string): void;
  /** Replaces a random choice, and returns an index in `shares`, which must be in descending order. */
  choose(shares: readonly number[]): number;
  recordRule(index: number, name: string | null): void;
  recordDestination(destination: Destination, isForbidden: boolean): void;
}

/** Reads a received head, and edits the head that is sent on. Names are in lower case. */
export interface HeadView {
  /** Returns the received values of a header, regardless of any edits. */
  headerValues(name: string): string[];
  removeHeader(name: string): void;
  /** The value must not contain a line break. */
  addHeader(name: string, value: string): void;
  /** Adds lines that were prepared by `compile`. Each must end in CRLF. */
  addHeaderLines(lines: Uint8Array): void;
}

/**
 * A request as filters see it. A reroute discards the headers that filters added, but does not
 * restore those they removed.
 */
export interface RequestView extends HeadView {
  readonly method: string;
  /**
   * The host in lower case without its port, or "" for an HTTP/1.0 request that has none. For a subrequest,
   * it is the `appRouteOf` its app.
   */
  readonly host: string;
  /** The host and port exactly as the client wrote them, which the upstream sees too. */
  readonly authority: string;
  /** The path and query as the client sent them, or `*`. */
  readonly target: string;
  /** The path and query that the upstream receives, which `setTarget` changes. */
  readonly upstreamTarget: string;
  /** Set if `patina explain` is running the request. A filter must then change no state outside the request. */
  readonly dryRun: DryRun | null;
  /** The request was sent by a filter, on this edge or on the edge of another region. */
  readonly isSubrequest: boolean;
  /** The direct peer, which may be a trusted proxy or an edge of another region. */
  readonly peer: PeerBlock;
  /** The client's IP address, also behind trusted proxies, or "" if a proxy has hidden it. */
  readonly clientAddress: string;
  /** The client's scheme in lower case, or "" if a trusted proxy has not named it. */
  readonly scheme: string;
  /** The client's scheme and this edge's end of the connection. See `RequestFacts`. */
  readonly arrival: Arrival | null | undefined;
  /** The `Host` that machines receive, or "" for the client's. */
  readonly upstreamHost: string;
  /** Maximum wait for the head of an upstream's response on this route. */
  readonly responseTimeoutMs: number;
  /** The app that the request is routed to, or "" if there is none. */
  readonly app: string;
  /** The app that owns the request's hostname. It differs from `app` only after a reroute. */
  readonly hostApp: string;
  /** The hostname selects the current route, so `app` is `hostApp`. It costs no routing table lookup. */
  readonly isRoutedByHost: boolean;
  /** Whether `app` requests a client certificate in TLS handshakes for `host`. */
  readonly requestsClientCertificate: boolean;
  /** The service that the request is routed to, or "" if neither its route nor its app names one. */
  readonly service: string;
  /** The size of the request line and the headers. */
  readonly headBytes: number;
  /** The declared size of the body or, for a chunked body, its size so far. */
  readonly bodyBytes: number;
  /** Whether the edge still has all of the body that it has read, which a reroute requires. */
  readonly canResend: boolean;
  /** Whether the request is idempotent, and the host of its last attempt stopped acknowledging packets. */
  readonly canLeaveSilentHost: boolean;
  readonly elapsedMs: number;
  /** The status that the client has received, or 0. */
  readonly status: number;
  readonly isRerouted: boolean;
  /** False if a reroute has led back to an app that the request has reached before. */
  readonly isFirstVisit: boolean;
  /**
   * The request ID in logs and responses. A request hook may read it only after it has been
   * suspended with `wait`.
   */
  readonly requestId: string;
  /** Number of responses that have led to a reroute. */
  readonly reroutes: number;
  /** Records for the access log and the metrics that a filter took the route from a cache. */
  isRouteCached: boolean;
  /** Records for the access log and the metrics how the response cache has handled the request. */
  cacheResult: CacheResult;
  /** A filter of this edge has admitted the request because of who the client is. It survives reroutes. */
  isAuthenticated: boolean;
  /** An app has sent the request back to this edge, where its earlier pass may be waiting for it. */
  hasPassedHere: boolean;
  /** Restricts the choice of an upstream. Each route starts without restrictions. */
  steering: Steering;
  /** Replaces the app's `Host` and timeouts on this route. */
  overrideUpstream(overrides: UpstreamOverrides): void;
  /** Returns the names of the headers that have been removed or pinned so far. */
  editedNames(): string[];
  /** Limits the time for finding a machine on this route and connecting to it. */
  limitConnectTime(ms: number): void;
  /**
   * Returns the per-request state that a filter has stored under this key. The state survives
   * reroutes.
   */
  get<Value>(slot: RequestSlot<Value>): Value | undefined;
  set<Value>(slot: RequestSlot<Value>, value: Value): void;
  /** Responds without an upstream. */
  reply(reply: LocalReply): typeof REPLY;
  /** Like `reply`, for an earlier response of an upstream. Only the pinned response edits apply to it. */
  replyStored(reply: StoredReply): typeof REPLY;
  /**
   * Responds with an error. `hint` is a sentence appended to the error's message, and `lines` are
   * extra headers.
   */
  fail(error: ProxyError, hint?: string, lines?: readonly string[]): typeof FAIL;
  /**
   * Reroutes the request and runs the filters of the given app, or of the hostname's app if `appId`
   * is "".
   */
  reroute(appId: string): typeof REROUTE;
  /** Like `reroute`, but as part of the initial routing, so that `isRerouted` does not change. */
  route(appId: string, service: string): typeof REROUTE;
  /** Runs the request filters again on the same route, with the app's current settings. */
  restart(): typeof REROUTE;
  /**
   * Suspends the request, without reading its body, and calls the same hook again when `event` is fulfilled.
   * If that takes longer than `timeoutMs`, the request fails with `error`. `event` must not be rejected.
   */
  wait(event: Promise<unknown>, timeoutMs: number, error: ProxyError): typeof WAIT;
  /** Replaces the path and query that the upstream receives, also after a reroute. */
  setTarget(target: string): void;
  /** Adds a header that survives reroutes, until a filter calls `removeHeader` with its name. */
  pinHeader(name: string, value: string): void;
  /** Removes one line that `pinHeader` has added. Returns whether it was still there. */
  unpinHeader(name: string, value: string): boolean;
  /** Calls `listener` on each further route, before its filters run. It replaces an earlier listener. */
  onReroute(listener: () => void): void;
  /** Adds a header to the response that the client finally receives, whichever app or filter sends it. */
  pinResponseHeader(name: string, value: string): void;
  /** Like `pinResponseHeader`, but for any edit. `edit` runs after the response and reply hooks. */
  pinResponseEdit(edit: (response: OutgoingHead) => void): void;
  /** Returns all received headers, regardless of any edits. */
  allHeaders(): Header[];
  /** Returns some of the received headers, regardless of any edits. */
  receivedHeaders(selector: HeaderSelector): readonly Header[];
  /** Returns some of the headers with the filters' edits, and without those that `Connection` lists. */
  editedHeaders(selector: HeaderSelector): readonly Header[];
  /** Sets the observer of the current route. A request has at most one. */
  observe(observer: ResponseObserver): void;
  /**
   * Sends the request once more as a GET, with the edits made so far and without a client. The copy outlives
   * this request, and fails if a filter reroutes it. Only the last request filter may call this.
   */
  repeatInBackground(options: BackgroundOptions): void;
  /**
   * Sends a GET request to an app on behalf of this request's client. Pass the promise to `wait`. It is never
   * rejected, and the subrequest is aborted when this request ends. A request can have one at a time.
   */
  subrequest(options: SubrequestOptions): Promise<SubrequestResult>;
}

/**
 * `hit` and `stale` were served from the cache, `revalidated` too after a 304 from the upstream, and `miss`
 * and `bypass` were forwarded. It is "" if the cache was not involved.
 */
export type CacheResult = "" | "hit" | "stale" | "revalidated" | "miss" | "bypass";

/** Follows one request on one route. */
export interface ResponseObserver {
  /** Runs after every `onResponse` hook has continued, and before the pinned response edits. */
  onResponse(request: RequestView, response: ResponseView): ResponseVerdict;
  /** Runs once, when the request ends or leaves the route. */
  onEnd(isRerouted: boolean): void;
}

export interface BackgroundOptions {
  readonly observer: ResponseObserver;
  /** The names of the headers that the copy does not inherit. */
  readonly omitted: readonly string[];
  readonly added: readonly Header[];
  /** The copy is aborted after this many response bytes. */
  readonly responseBytesMax: number;
}

/** A stored body up to this size is sent in one write. It is also the most that a slow client has queued. */
export const STORED_WRITE_BYTES_MAX = 131_072;

/** A response in the form in which it is written. */
export interface StoredReply {
  /** The app whose machine has sent the response. */
  readonly appId: string;
  readonly status: number;
  /** The status line and the header lines, with lower-case names and the body's length. */
  readonly head: Buffer;
  /** Further header lines, each with its CRLF. */
  readonly lines: string;
  /**
   * The body, in chunks of up to `STORED_WRITE_BYTES_MAX`. Their memory may be reused once the current call
   * stack has returned, so no socket or stream may keep a reference to them.
   */
  readonly body: readonly Buffer[];
  /** Keeps the body valid for a slow client, until the returned function is called. */
  retain(): () => void;
}

/** Receives a copy of a response body, without framing and after any transform. */
export interface BodyTap {
  /** The upstream may get this far ahead of a slow client, so that the client does not delay the copy. */
  readonly bytesMax: number;
  /** The bytes are valid only during the call. Returns false to receive no further calls. */
  write(bytes: Buffer, start: number, end: number): boolean;
  /** Called only if the body is complete, and before the client can know that the response has finished. */
  end(): void;
}

/** A header whose name is in lower case. The value has one character per byte. */
export type Header = readonly [name: string, value: string];

export interface SubrequestOptions {
  readonly app: string;
  /** The app's service, or "" for its default. */
  readonly service: string;
  readonly target: string;
  /** The value of `Host`. It does not affect routing. */
  readonly host: string;
  /** Treated like the headers of an untrusted client. They must not announce a body or an upgrade. */
  readonly headers: readonly Header[];
  /** Sent unchanged, so they can include `X-Forwarded-*` headers. */
  readonly ownHeaders: readonly Header[];
  /** Maximum size of the response, including its head. */
  readonly responseBytesMax: number;
}

/** A machine's complete response, or a short reason why there is none, such as an error code. */
export type SubrequestResult =
  | { readonly status: number; readonly headers: readonly Header[]; readonly body: Uint8Array }
  | {
      readonly failure: string;
      /** The error response, if this edge or the edge of another region has sent one. */
      readonly errorResponse?: { readonly status: number; readonly headers: readonly Header[] };
    };

export interface BodyTransform extends Duplex {
  /**
   * Is offered each piece of the body before `write`, which saves allocating a copy. The bytes are valid
   * only during the call. Returns true if it has consumed them.
   */
  collect?(bytes: Buffer, start: number, end: number): boolean;
}

/** The head of a response for the client, from an upstream or from the edge itself. */
export interface OutgoingHead extends Omit<HeadView, "headerValues"> {
  readonly status: number;
  /** Returns the values of a header, with the edits of the filters that have already run. */
  editedValues(name: string): string[];
}

/** The head of a response that the edge sends itself. */
export interface ReplyView extends OutgoingHead {
  /** The edge responds on the app's behalf. False for errors and foreign replies. */
  readonly isAppResponse: boolean;
}

/** The final head of an upstream's response. */
export interface ResponseView extends HeadView, OutgoingHead {
  readonly upstream: ResponseSource;
  /** False for responses to HEAD, and for statuses that never have a body. */
  readonly hasBody: boolean;
  /** An upper bound of the body's size if all of it has arrived with the head, and otherwise null. */
  readonly completeBodyBytes: number | null;
  /**
   * Sends the body through a stream, with backpressure. The stream receives the data without any framing, and
   * is destroyed when the request ends. A response can have one transform, and only if it has a body.
   */
  transformBody(stream: BodyTransform): void;
  /** Copies the body to `tap` while the client receives it. A response can have one tap. */
  tapBody(tap: BodyTap): void;
  /** Returns all headers with the filters' edits, and without those that `Connection` lists. */
  allEditedHeaders(): Header[];
  /**
   * Discards the response and tries another upstream, if the retry rules allow it. Otherwise the request
   * fails with `code`. `wasDelivered` means that a machine may have acted on the request.
   */
  retry(code: ProxyErrorCode, wasDelivered: boolean): typeof RETRY;
}

/** The upstream that has sent a response. */
export interface ResponseSource {
  readonly machineId: string;
  readonly region: string;
  /** The app that the upstream was picked for. */
  readonly appId: string;
  /** The upstream is an edge of another region, which has already run its own response filters. */
  readonly isGateway: boolean;
}

export interface LocalReply {
  readonly status: number;
  /** Header lines with lower-case names and no CRLF. The edge adds the length, date and request ID. */
  readonly lines?: readonly string[];
  readonly body?: Uint8Array;
  /** The response belongs to the platform or to another app, not to the request's app. */
  readonly isForeign?: boolean;
}

/** The response that the edge is about to send for an error. */
export interface ErrorReply extends LocalReply {
  readonly lines: readonly string[];
  /**
   * The error's message and hint, for the response body. Absent for a gRPC call, whose errors have
   * no body.
   */
  readonly message?: string;
}

/** Identifies state that a filter keeps for the duration of a request. */
export interface RequestSlot<Value> {
  readonly name: string;
  /** Never set at runtime. It only gives TypeScript the type of the stored state. */
  readonly value?: Value;
}

/** Returns a filter definition unchanged, so that TypeScript infers its type parameters. */
export function defineFilter<Readers extends SettingDefinitions, Config = unknown>(
  definition: FilterDefinition<Readers, Config>,
): FilterDefinition<Readers, Config> {
  return definition;
}

/** Presents an exchange's request to the filters, and records what they decide. */
import { isPinned, type Steering } from "#routing/pick/steering.ts";
import type { UpstreamOverrides } from "#routing/rules/rule-effects.ts";
import type { Arrival } from "#routing/rules/rule-request.ts";
import {
  forwardedAddresses,
  forwardedScheme,
  type PeerBlock,
} from "../../http/core/forwarding-lines.ts";
import { allHeaders, headerValues } from "../../http/core/header-edits.ts";
import { dropNominated } from "../../http/core/connection-header.ts";
import type { HeaderSelector } from "../../http/core/header-selector.ts";
import { isIdempotent, METHOD_TEXTS } from "../../http/core/methods.ts";
import type { ProxyError } from "../../http/proxy-error.ts";
import { CLOSE_CAUSE } from "../../upstream/upstream-link.ts";
import { withOverrides } from "../app-policy.ts";
import { arrivalOf } from "../request/arrival.ts";
import { BackgroundRequest } from "../request/background-request.ts";
import type { RequestCopy } from "../exchange-client.ts";
import { PROXY_ERRORS } from "../errors.ts";
import type { ExchangeContext } from "../exchange-context.ts";
import {
  type BackgroundOptions,
  type CacheResult,
  type DryRun,
  FAIL,
  type Header,
  type LocalReply,
  type OutgoingHead,
  REPLY,
  type RequestSlot,
  type RequestView,
  REROUTE,
  type ResponseObserver,
  type StoredReply,
  type SubrequestOptions,
  type SubrequestResult,
  WAIT,
} from "../filter.ts";
import { HeadEdits } from "./head-edits.ts";
import { namedClientAddress, realClientAddress } from "../core/real-client.ts";
import type { ReceivedHead } from "../request/received-head.ts";
import type { RequestRecord } from "../request/request-record.ts";
import type { RequestUpload } from "../request/request-upload.ts";
import { Subrequest } from "../request/subrequest.ts";
import { assert } from "#base/errors.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";

/** There is one instance per exchange. */
export class FilteredRequest extends HeadEdits implements RequestView {
  isRerouted = false;
  isAuthenticated = false;
  hasPassedHere = false;
  observer: ResponseObserver | null = null;
  /** It is never cleared, because the exchange of a dry run is not reused. */
  dryRun: DryRun | null = null;
  /**
   * This field and the next ones hold the arguments of a filter's last decision, such as `reply` or
   * `fail`.
   */
  localReply: LocalReply = NO_REPLY;
  /** Replaces `localReply` if it is set. */
  storedReply: StoredReply | null = null;
  error: ProxyError = PROXY_ERRORS.PROXY_LOOP;
  hint = "";
  errorLines: readonly string[] = NO_LINES;
  nextRoute = "";
  waitMs = 0;
  /** The event that the request is waiting for, or null. */
  event: Promise<unknown> | null = null;
  /** The index of the suspended request hook, or 0 if none is suspended. */
  waitingHook = 0;
  isFirstVisit = true;
  /** The route on which a subrequest starts, or "" for a client's request. */
  subrequestRoute = "";
  responseEdits: ((response: OutgoingHead) => void)[] | null = null;
  rerouteListener: (() => void) | null = null;

  /** The address from `proxy.client_address_header`, "" if it is invalid, or null if there is none. */
  namedClient: string | null = null;

  readonly #context: ExchangeContext;
  readonly #received: ReceivedHead;
  readonly #upload: RequestUpload;
  /** Cached, because several filters read it and a client can make X-Forwarded-For long. */
  #forwardedClient: string | null = null;
  #reusesAppLookup = false;
  #app: string | null = null;
  /** Each slot that has been set, followed by its value. A request has too few to need a `Map`. */
  #slots: unknown[] | null = null;
  /** The last subrequest, or its options until it has started. */
  #subrequest: Subrequest | SubrequestOptions | null = null;

  constructor(context: ExchangeContext, received: ReceivedHead, upload: RequestUpload) {
    super();
    this.#context = context;
    this.#received = received;
    this.#upload = upload;
  }

  get record(): RequestRecord {
    return this.#context.record;
  }

  get method(): string {
    const { bytes, head } = this.#received;
    return METHOD_TEXTS[head.method] || bytes.toString("latin1", head.lineStart, head.methodEnd);
  }

  get host(): string {
    return this.subrequestRoute || this.#context.record.host;
  }

  get authority(): string {
    const { bytes, head } = this.#received;
    const { hostStart, hostEnd } = head.target;
    const { host } = this.#context.record;
    // Most clients write the normalized host, and a comparison costs less than a new string.
    let isSame = hostEnd - hostStart === host.length;
    for (let at = 0; isSame && at < host.length; at += 1)
      isSame = bytes[hostStart + at] === host.charCodeAt(at);
    return isSame ? host : bytes.toString("latin1", hostStart, hostEnd);
  }

  get isSubrequest(): boolean {
    return this.subrequestRoute !== "";
  }

  get upstreamTarget(): string {
    return this.#context.record.upstreamTarget || this.target;
  }

  get target(): string {
    return this.#received.target;
  }

  get peer(): PeerBlock {
    return this.#context.client.peer;
  }

  get clientAddress(): string {
    const { client, parts } = this.#context;
    if (!client.peer.isTrusted) return client.address;
    if (this.namedClient !== null) return this.namedClient;
    if (this.#forwardedClient !== null) return this.#forwardedClient;
    const { bytes: source, head } = this.#received;
    const hops = forwardedAddresses({ source, base: 0 }, head.lines);
    // An edge of another region has already appended its own client to X-Forwarded-For, so that
    // edge's address is not added as a hop.
    if (client.peer.isEdge !== true) hops.push(client.address);
    return (this.#forwardedClient = realClientAddress(hops, parts.settings.forwarding.isTrusted));
  }

  get scheme(): string {
    const { isTrusted, listener } = this.peer;
    if (!isTrusted) return listener.isTls ? "https" : "http";
    const { bytes: source, head } = this.#received;
    return forwardedScheme({ source, base: 0 }, head.lines);
  }

  get arrival(): Arrival | null | undefined {
    return arrivalOf(this.peer, this.scheme);
  }

  get upstreamHost(): string {
    return this.#context.record.policy.upstreamHost;
  }

  get responseTimeoutMs(): number {
    return this.#context.record.policy.responseHeadMs;
  }

  get app(): string {
    if (this.#app !== null) return this.#app;
    const { parts, record } = this.#context;
    const app = parts.settings.router.appOf(record.route);
    if (this.#reusesAppLookup) this.#app = app;
    return app;
  }

  /**
   * Lets the filters of one route share a lookup of `app`. Turn it off before the request waits for
   * anything, because its hostname can move to another app.
   */
  reuseAppLookup(isOn: boolean): void {
    this.#reusesAppLookup = isOn;
    this.#app = null;
  }

  get isRoutedByHost(): boolean {
    const { record } = this.#context;
    return record.route === (this.subrequestRoute || record.hostRoute);
  }

  get requestsClientCertificate(): boolean {
    return this.#context.record.policy.filters.clientCasFor(this.host) !== null;
  }

  get hostApp(): string {
    const { parts, record } = this.#context;
    return parts.settings.router.appOf(this.subrequestRoute || record.hostRoute);
  }

  get service(): string {
    const { parts, record } = this.#context;
    return parts.settings.router.serviceOf(record.route);
  }

  get headBytes(): number {
    return this.#received.length;
  }

  get bodyBytes(): number {
    return this.#upload.knownBytes;
  }

  get canResend(): boolean {
    return this.#upload.canResend;
  }

  get canLeaveSilentHost(): boolean {
    const { cause, methodId } = this.#context.record;
    return (
      (cause === CLOSE_CAUSE.silent || cause === CLOSE_CAUSE.forgotten) && isIdempotent(methodId)
    );
  }

  get elapsedMs(): number {
    return this.#context.record.elapsedMs();
  }

  get requestId(): string {
    return this.#context.record.requestId;
  }

  get status(): number {
    return this.#context.record.status;
  }

  get reroutes(): number {
    return this.#context.record.reroutes;
  }

  get isRouteCached(): boolean {
    return this.#context.record.isRouteCached;
  }

  set isRouteCached(isCached: boolean) {
    this.#context.record.isRouteCached = isCached;
  }

  get cacheResult(): CacheResult {
    return this.#context.record.cacheResult;
  }

  set cacheResult(result: CacheResult) {
    this.#context.record.cacheResult = result;
  }

  get steering(): Steering {
    return this.#context.record.steering;
  }

  set steering(steering: Steering) {
    const { client, record } = this.#context;
    record.steering = steering;
    // Load balancing counts the failures of sessions by client.
    if (client.peer.isTrusted && isPinned(steering)) record.proxiedClient = this.clientAddress;
  }

  /** Prepares for the next request. */
  override clear(): void {
    super.clear();
    this.isRerouted = this.isAuthenticated = this.hasPassedHere = false;
    this.storedReply = this.rerouteListener = null;
    this.isFirstVisit = true;
    this.event = null;
    this.waitingHook = 0;
    this.localReply = NO_REPLY;
    this.#slots = this.responseEdits = this.namedClient = this.#forwardedClient = null;
    this.subrequestRoute = "";
    if (this.#subrequest !== null) this.#abortSubrequest();
  }

  /**
   * Reads the client's address from a trusted proxy's header, and removes that header from any other
   * request. The edge of another region must not call this, because filters may have set the header since.
   */
  readNamedClient(name: string): void {
    if (this.headerValues(name).length === 0) return;
    this.removeHeader(name);
    if (!this.peer.isTrusted) return;
    // `headerValues` also matches spellings such as `CF_Connecting_IP`, which a proxy passes on.
    const values = this.allHeaders().flatMap(([written, value]) => (written === name ? value : []));
    if (values.length === 0) return;
    this.namedClient = namedClientAddress(name, values);
    if (this.namedClient !== "") this.pinHeader(name, values[0] as string);
  }

  allHeaders(): Header[] {
    return allHeaders(this.#received.head.lines, this.#received);
  }

  receivedHeaders(selector: HeaderSelector): readonly Header[] {
    return selector.select(this.#received.head.lines, this.#received, false);
  }

  editedHeaders(selector: HeaderSelector): readonly Header[] {
    const { bytes, head } = this.#received;
    if (head.connection.hasNominations) dropNominated(bytes, 0, head.lines);
    this.dropFrom(head.lines, this.#received);
    const kept = selector.select(head.lines, this.#received, true);
    if (!this.hasAdded) return kept;
    return [...kept, ...this.addedHeaders().filter(([name]) => selector.names.includes(name))];
  }

  observe(observer: ResponseObserver): void {
    assert(this.observer === null, "a request has at most one observer");
    this.observer = observer;
  }

  onReroute(listener: () => void): void {
    this.rerouteListener = listener;
  }

  /** Notifies the observer that the request has left its route. */
  endObserver(): void {
    const { observer } = this;
    this.observer = null;
    observer?.onEnd(this.isRerouted);
  }

  repeatInBackground(options: BackgroundOptions): void {
    const context = this.#context;
    const { route, policy, steering, upstreamTarget } = context.record;
    const { namedClient } = this;
    const edits = new HeadEdits();
    edits.copyEdits(this, options.omitted);
    const slots = this.#slots?.slice() ?? null;
    const copy = { options, route, policy, steering, upstreamTarget, edits, slots, namedClient };
    const background = new BackgroundRequest(context.parts, context.client, copy);
    const lines = this.allHeaders()
      .filter(([name]) => name !== "host" && !options.omitted.includes(name))
      .map(([name, value]) => `${name}: ${value}\r\n`);
    const head = `GET ${this.target} HTTP/1.1\r\nhost: ${this.authority}\r\n${lines.join("")}\r\n`;
    // This request releases the thread's buffers only after the hook has returned.
    queueMicrotask(() => background.start(context.createExchange(), Buffer.from(head, "latin1")));
  }

  /** Takes over the results of another request's filters. */
  adopt({ options, edits, slots, namedClient, upstreamTarget }: RequestCopy): void {
    this.copyEdits(edits);
    for (const [name, value] of options.added) this.addHeader(name, value);
    if (upstreamTarget !== "") this.setTarget(upstreamTarget);
    this.#slots = slots;
    this.namedClient = namedClient;
    this.observer = options.observer;
  }

  pinResponseHeader(name: string, value: string): void {
    this.pinResponseEdit((response) => response.addHeader(name, value));
  }

  pinResponseEdit(edit: (response: OutgoingHead) => void): void {
    (this.responseEdits ??= []).push(edit);
  }

  async subrequest(options: SubrequestOptions): Promise<SubrequestResult> {
    const { clientAddress, peer, scheme } = this;
    this.#abortSubrequest();
    this.#subrequest = options;
    // This request gets its ID, and releases the thread's buffers, only after the hook has returned.
    await Promise.resolve();
    if (this.#subrequest !== options) return { failure: "aborted" };
    const { authSession, trace } = this.#context.record;
    const origin = { clientAddress, peer, scheme, requestId: this.requestId, trace, authSession };
    const subrequest = new Subrequest(this.#context.parts, origin, options);
    this.#subrequest = subrequest;
    return subrequest.start(this.#context.createExchange());
  }

  #abortSubrequest(): void {
    if (this.#subrequest instanceof Subrequest) this.#subrequest.destroy();
    this.#subrequest = null;
  }

  headerValues(name: string): string[] {
    return headerValues(this.#received.head.lines, this.#received, name);
  }

  overrideUpstream(overrides: UpstreamOverrides): void {
    const { record } = this.#context;
    record.policy = withOverrides(record.policy, overrides);
  }

  limitConnectTime(ms: number): void {
    const { parts, record } = this.#context;
    record.reachByMs = parts.deadlines.nowMs + ms;
  }

  get<Value>(slot: RequestSlot<Value>): Value | undefined {
    const at = this.#slots?.indexOf(slot) ?? -1;
    return at < 0 ? undefined : (this.#slots?.[at + 1] as Value);
  }

  set<Value>(slot: RequestSlot<Value>, value: Value): void {
    const at = this.#slots?.indexOf(slot) ?? -1;
    if (this.#slots === null) this.#slots = [slot, value];
    else if (at < 0) this.#slots.push(slot, value);
    else this.#slots[at + 1] = value;
  }

  reply(reply: LocalReply): typeof REPLY {
    this.localReply = reply;
    return REPLY;
  }

  replyStored(reply: StoredReply): typeof REPLY {
    this.storedReply = reply;
    return REPLY;
  }

  fail(error: ProxyError, hint = "", lines = NO_LINES): typeof FAIL {
    this.error = error;
    this.hint = hint;
    this.errorLines = lines;
    return FAIL;
  }

  reroute(appId: string): typeof REROUTE {
    this.isRerouted = true;
    return this.route(appId, "");
  }

  route(appId: string, service: string): typeof REROUTE {
    // Reusing the string spares each later lookup a comparison of its characters.
    if (appId !== lastRoute.appId || service !== lastRoute.service)
      lastRoute = { appId, service, name: appRouteOf(appId, service) };
    this.nextRoute =
      appId === "" ? this.subrequestRoute || this.#context.record.hostRoute : lastRoute.name;
    return REROUTE;
  }

  restart(): typeof REROUTE {
    this.nextRoute = this.#context.record.route;
    return REROUTE;
  }

  wait(event: Promise<unknown>, timeoutMs: number, error: ProxyError): typeof WAIT {
    // Several requests can wait for one event. A separate promise identifies this wait, even after
    // the exchange is reused for another request.
    this.event = event.then(() => undefined);
    this.waitMs = timeoutMs;
    this.error = error;
    return WAIT;
  }

  setTarget(target: string): void {
    assert(/^\/[!-~\x80-\xff]*$/.test(target), "a target is a path without spaces");
    const { record } = this.#context;
    const { bytes, head } = this.#received;
    // The received head outlives the record's use by the access log.
    record.clientLine ??= head.target.isAbsolute
      ? Buffer.from(`${this.method} ${this.target}`, "latin1")
      : head.lineStart === 0
        ? bytes
        : bytes.subarray(head.lineStart);
    record.upstreamTarget = target;
  }
}

let lastRoute = { appId: "", service: "", name: "" };
const NO_REPLY: LocalReply = { status: 0 };
const NO_LINES: readonly string[] = [];

/**
 * Takes a request through the phases in which filters act: route, request filters, writing the upstream head,
 * response filters, errors and the end. Each method returns a verdict, which the exchange carries out.
 */
import { NO_STEERING } from "#routing/pick/steering.ts";
import { textOf } from "../http/core/bytes.ts";
import type { RequestHead } from "../http/core/request-head.ts";
import type { ResponseHead } from "../http/core/response-head.ts";
import type { ProxyError } from "../http/proxy-error.ts";
import type { Window } from "../http/types.ts";
import { admit } from "./request/admission.ts";
import { authSessionOf } from "./request/auth-session.ts";
import { routeAtGateway } from "./request/broad-route.ts";
import { composeRequest, recomposeRequest } from "./request/compose-request.ts";
import { PROXY_ERRORS } from "./errors.ts";
import type { RequestCopy } from "./exchange-client.ts";
import type { ExchangeContext } from "./exchange-context.ts";
import {
  CONTINUE,
  type LocalReply,
  REROUTE,
  type ResponseVerdict,
  type StoredReply,
  type Verdict,
  type RequestVerdict,
  type ErrorReply,
  type ReplyView,
} from "./filter.ts";
import { ReceivedHead } from "./request/received-head.ts";
import type { RequestUpload } from "./request/request-upload.ts";
import { FilteredRequest } from "./views/request-view.ts";
import { FilteredResponse } from "./views/response-view.ts";
import { composeSummary } from "./response/stored-sender.ts";
import { SUBREQUEST_HEADER, subrequestRouteOf } from "./request/subrequest.ts";
import { assertHeaderValue } from "./views/head-edits.ts";

/** `CONTINUE` means that the request is ready for an upstream. */
export type RouteVerdict = Exclude<RequestVerdict, typeof REROUTE>;

/** There is one instance per exchange. */
export class Pipeline {
  readonly request: FilteredRequest;
  readonly response: FilteredResponse;
  readonly #context: ExchangeContext;
  readonly #received: ReceivedHead;
  #visitedApps: string[] | null = null;
  /** The app of a waiting request that will start over, or null. */
  #startsOverFrom: string | null = null;

  constructor(context: ExchangeContext, upload: RequestUpload) {
    this.#context = context;
    this.#received = new ReceivedHead(context.parts.ownRequestHeads);
    this.request = new FilteredRequest(context, this.#received, upload);
    this.response = new FilteredResponse(context.record);
  }

  /** Routes a new request, runs its request filters, and writes the head for the upstream. */
  begin(head: RequestHead, window: Window): RouteVerdict {
    const context = this.#context;
    const { parts, record } = context;
    const { request } = this;
    this.#received.keep(head, window);
    record.clientHead = this.#received.bytes;
    record.clientHeadLength = head.length;
    record.loggedHeaders.find(record.clientHead, head.lines);
    if (context.client.copy !== undefined) return this.#beginCopy(context.client.copy);
    this.#identifyClient();
    this.#findAuthSession();
    this.#route(this.#firstRoute());
    record.isSubrequest = request.isSubrequest;
    record.trace = parts.settings.tracer?.start(request, context.client, head.lines.names) ?? null;
    let verdict: RouteVerdict = admit(context, request, this.#received);
    if (verdict === CONTINUE) verdict = this.#filterRequest();
    // Write the upstream head even for a request that is not forwarded, because the access log and
    // the edge's own responses read from it.
    if (request.storedReply === null || !composeSummary(context, this.#received))
      composeRequest(context, this.#received, request, window.end - window.start - head.length);
    this.#received.releaseParser();
    if (request.storedReply !== null) parts.shedder.count(record);
    const isShed = verdict === CONTINUE && parts.shedder.refuses(record);
    return isShed ? request.fail(PROXY_ERRORS.PROXY_OVERLOAD) : verdict;
  }

  /** Starts over from the client's head, after a response or error filter has returned `REROUTE`. */
  reroute(): RouteVerdict {
    // The filters of another route could have effects that only a client's request may have.
    if (this.#context.client.copy !== undefined) return this.request.fail(PROXY_ERRORS.CLIENT_GONE);
    this.#followReroute(this.request.app);
    return this.resume();
  }

  /** Runs the remaining request filters, after the event that one of them has waited for. */
  resume(): RouteVerdict {
    this.request.event = null;
    const app = this.#startsOverFrom;
    const verdict = app === null ? this.#filterRequest() : this.#startOver(app);
    this.rewriteHead();
    return verdict;
  }

  /** Makes a request without a machine wait, and then pass all filters again like a new one. */
  startOverAfter(event: Promise<unknown>, timeoutMs: number, error: ProxyError): RequestVerdict {
    this.#startsOverFrom = this.request.hostApp;
    return this.request.wait(event, timeoutMs, error);
  }

  /** Writes the upstream head again, with the same request ID and any body bytes that followed it. */
  rewriteHead(): void {
    recomposeRequest(this.#context, this.#received, this.request);
    this.#received.releaseParser();
  }

  /** Runs the response filters on the response head at `window.start`. */
  filterResponse(head: ResponseHead, window: Window): ResponseVerdict {
    const { request, response } = this;
    const { filters } = this.#context.record.policy;
    const isUnobserved = request.observer === null && request.responseEdits === null;
    if (isUnobserved && !filters.readsResponseWith(head.lines.names)) {
      response.clear();
      return CONTINUE;
    }
    response.open(head, window);
    let verdict = filters.onResponse(head.lines.names, request, response);
    if (request.observer !== null && verdict === CONTINUE)
      verdict = request.observer.onResponse(request, response);
    if (request.responseEdits !== null) for (const edit of request.responseEdits) edit(response);
    response.close();
    this.#received.releaseParser();
    return verdict;
  }

  /** Lets the filters replace an error response. A request whose head was rejected has no filters. */
  filterError(error: ProxyError, reply: ErrorReply): Verdict {
    if (this.#received.length === 0) return CONTINUE;
    const verdict = this.#context.record.policy.filters.onError(this.request, error, reply);
    this.#received.releaseParser();
    return verdict;
  }

  /** Returns a response of the edge itself with the filters' header edits. */
  filterReply(reply: LocalReply): LocalReply {
    if (this.#received.length === 0) return reply;
    const { errorCode, policy } = this.#context.record;
    const view = new FilteredReply(reply, errorCode !== "");
    policy.filters.onReply(this.request, view);
    for (const edit of this.request.responseEdits ?? []) edit(view);
    this.#received.releaseParser();
    return { ...reply, lines: view.lines };
  }

  /** Returns a stored response with the pinned edits. It already has those of the response hooks. */
  filterStored(reply: StoredReply): StoredReply {
    const { responseEdits } = this.request;
    if (responseEdits === null) return reply;
    const text = reply.head.toString("latin1") + reply.lines;
    const [statusLine, ...lines] = text.slice(0, -2).split("\r\n");
    const view = new FilteredReply({ status: reply.status, lines }, false);
    for (const edit of responseEdits) edit(view);
    this.#received.releaseParser();
    const head = Buffer.from(`${statusLine}\r\n${view.lines.join("\r\n")}\r\n`, "latin1");
    return { ...reply, head, lines: "" };
  }

  /** Frees the client's head. No filter may read the request afterwards. */
  releaseHead(): void {
    this.#received.releaseBytes();
  }

  /** Ends the request. */
  finish(): void {
    const { parts, record } = this.#context;
    if (record.trace !== null) parts.settings.tracer?.finish(record, record.trace);
    if (!this.request.isSubrequest) parts.settings.recentRequests?.add(record);
    if (this.#received.length === 0) return;
    if (this.request.observer !== null) this.request.endObserver();
    record.policy.filters.onDone(this.request);
    this.#received.releaseParser();
    this.#received.clear();
    this.request.clear();
    this.#visitedApps = this.#startsOverFrom = null;
  }

  /** The hostname's app, its access rules and its routing rules may all have changed. */
  #startOver(previousApp: string): RouteVerdict {
    const { request } = this;
    request.endObserver();
    request.clear();
    this.#context.record.clearRouting();
    this.#visitedApps = this.#startsOverFrom = null;
    this.#identifyClient();
    this.#findAuthSession();
    this.#route(this.#firstRoute());
    // The app's rate limits have already counted the request.
    request.isFirstVisit = request.app !== previousApp;
    const verdict = admit(this.#context, request, this.#received);
    return verdict === CONTINUE ? this.#filterRequest() : verdict;
  }

  #beginCopy(copy: RequestCopy): RouteVerdict {
    const { parts, record } = this.#context;
    record.route = copy.route;
    record.policy = copy.policy;
    record.steering = copy.steering;
    this.request.adopt(copy);
    this.#findAuthSession();
    composeRequest(this.#context, this.#received, this.request, 0);
    this.#received.releaseParser();
    return parts.shedder.refuses(record)
      ? this.request.fail(PROXY_ERRORS.PROXY_OVERLOAD)
      : CONTINUE;
  }

  #identifyClient(): void {
    const { client, parts, record } = this.#context;
    const { clientHeader, logsClients } = parts.settings.forwarding;
    if (clientHeader !== "" && client.peer.isEdge !== true)
      this.request.readNamedClient(clientHeader);
    if (logsClients && client.peer.isTrusted) record.proxiedClient = this.request.clientAddress;
  }

  #findAuthSession(): void {
    const session = authSessionOf(this.#context, this.request, this.#received);
    this.#context.record.authSession = session;
    // After the handshake, requests have no credentials by which the cache could recognize a user's pages.
    if (session !== null) this.request.isAuthenticated = true;
  }

  /** Returns the request's host or, for a subrequest or a TCP connection, the route to its app. */
  #firstRoute(): string {
    const { client, parts, record } = this.#context;
    const { request } = this;
    if (client.tcp !== undefined) {
      record.startTcp(client.tcp.name);
      return client.tcp.route;
    }
    if (client.subrequest !== undefined) {
      for (const [name, value] of client.subrequest.headers) request.pinHeader(name, value);
      return (request.subrequestRoute = client.subrequest.route);
    }
    if (client.peer.isEdge !== true) return record.host;
    const [named] = request.headerValues(SUBREQUEST_HEADER);
    if (named === undefined) {
      record.gatewayRoute = routeAtGateway(request, parts.settings.router);
      return record.hostRoute;
    }
    request.pinResponseHeader(SUBREQUEST_HEADER, named);
    return (request.subrequestRoute = subrequestRouteOf(named));
  }

  #route(route: string): void {
    const { parts, record } = this.#context;
    record.route = route;
    record.policy = record.isTcp ? parts.policies.ofTcp(route) : parts.policies.of(route);
    record.steering = NO_STEERING;
  }

  #followReroute(fromApp: string): void {
    const { record } = this.#context;
    const { request } = this;
    request.endObserver();
    request.clearAdded();
    record.excluded = [];
    record.reachByMs = Infinity;
    request.waitingHook = 0;
    if (this.#visitedApps === null) this.#visitedApps = [fromApp];
    else this.#visitedApps.push(fromApp);
    this.#route(request.nextRoute);
    request.isFirstVisit = !this.#visitedApps.includes(request.app);
    request.rerouteListener?.();
  }

  /** Runs the request filters of the current route, and of each route that they lead to. */
  #filterRequest(): RouteVerdict {
    const { record } = this.#context;
    const { request } = this;
    for (let routes = 0; routes < ROUTES_MAX; routes += 1) {
      const { denial, filters } = record.policy;
      if (denial !== null) return request.fail(denial);
      request.reuseAppLookup(true);
      const verdict = filters.onRequest(this.#received.head.lines.names, request);
      const app = verdict === REROUTE ? request.app : "";
      request.reuseAppLookup(false);
      if (verdict !== CONTINUE && verdict !== REROUTE) return verdict;
      if (record.isTooLarge(request.bodyBytes))
        return request.fail(PROXY_ERRORS.REQUEST_BODY_TOO_LARGE);
      if (verdict === CONTINUE) return verdict;
      this.#followReroute(app);
    }
    return request.fail(PROXY_ERRORS.PROXY_LOOP);
  }
}

/** Stops request filters that keep rerouting a request. */
const ROUTES_MAX = 8;

/** Presents a response that the edge sends itself to the filters, and applies their header edits. */
class FilteredReply implements ReplyView {
  readonly status: number;
  readonly isAppResponse: boolean;
  /** Header lines without CRLF. Their names are in lower case. */
  lines: string[];

  constructor({ status, lines = [], isForeign = false }: LocalReply, isError: boolean) {
    this.status = status;
    this.isAppResponse = !isError && !isForeign;
    this.lines = [...lines];
  }

  editedValues(name: string): string[] {
    const start = `${name}: `;
    return this.lines.flatMap((line) => (line.startsWith(start) ? line.slice(start.length) : []));
  }

  removeHeader(name: string): void {
    this.lines = this.lines.filter((line) => !line.startsWith(`${name}: `));
  }

  addHeader(name: string, value: string): void {
    assertHeaderValue(value);
    this.lines.push(`${name}: ${value}`);
  }

  addHeaderLines(lines: Uint8Array): void {
    this.lines.push(...textOf(lines, 0, lines.length).split("\r\n").slice(0, -1));
  }
}

/**
 * Runs a request that a filter sends to an app. It has its own exchange, for which this class is the client,
 * so it gets the app's filters, the usual choice of a machine or region, queueing and retries.
 */
import { assert } from "#base/errors.ts";
import { appRouteOf } from "#routing/table/app-routes.ts";
import { createListenerBlock, type PeerBlock } from "../../http/core/forwarding-lines.ts";
import { DONE } from "../../http/core/header-lines.ts";
import type { RequestHead } from "../../http/core/request-head.ts";
import type { Window } from "../../http/types.ts";
import type { ConnectionOfEngine, EngineParts } from "../engine-parts.ts";
import type { ExchangeClient, SubrequestFacts } from "../exchange-client.ts";
import type { Header, SubrequestOptions, SubrequestResult } from "../filter.ts";
import type { RequestRecord } from "./request-record.ts";

/** The part of `Exchange` that a subrequest uses. */
export interface SubrequestExchange {
  readonly record: RequestRecord;
  readonly window: Window;
  serve(client: ExchangeClient): void;
  start(head: RequestHead): number;
  onDeadline(): void;
  clientClosed(): void;
  reset(): void;
}

/** The properties that a subrequest inherits from the request that sends it. */
interface SubrequestOrigin {
  readonly clientAddress: string;
  readonly scheme: string;
  readonly peer: PeerBlock;
  readonly requestId: string;
  readonly trace: SubrequestFacts["parentTrace"];
  readonly authSession: SubrequestFacts["authSession"];
}

/**
 * Names the route of a subrequest for the edge of another region, which confirms it in the response. Clients
 * cannot send it. Edges that predate it drop it too, as they do any `X-Forwarded-*` header.
 */
export const SUBREQUEST_HEADER = "x-forwarded-subrequest";

/** Returns the route in a value of `SUBREQUEST_HEADER`. */
export function subrequestRouteOf(value: string): string {
  const fields = new URLSearchParams(value);
  return appRouteOf(fields.get("app") ?? "", fields.get("service") ?? "");
}

export class Subrequest implements ExchangeClient, ConnectionOfEngine {
  readonly address: string;
  readonly peer: PeerBlock;
  readonly subrequest: SubrequestFacts;
  readonly isHttp2 = false;
  readonly isGrpc = false;
  readonly expiresAtMs = Infinity;
  readonly isLastRequest = true;
  readonly addedLines = NO_BYTES;
  readonly pendingBytes = 0;
  readonly holdsBytes = false;
  readonly hasHeld = false;
  readonly isLeaving = false;
  deadlineMs = Infinity;
  slot = -1;

  readonly #parts: EngineParts;
  readonly #options: SubrequestOptions;
  readonly #requestId: string;
  readonly #pieces: Buffer[] = [];
  readonly #result = Promise.withResolvers<SubrequestResult>();
  #length = 0;
  #exchange: SubrequestExchange | null = null;

  constructor(parts: EngineParts, origin: SubrequestOrigin, options: SubrequestOptions) {
    const { app, service, ownHeaders } = options;
    const { listener } = origin.peer;
    const isTls = origin.scheme === "" ? listener.isTls : ["https", "wss"].includes(origin.scheme);
    const httpsPort = Number(String.fromCharCode(...listener.httpsPort));
    this.#parts = parts;
    this.#options = options;
    this.#requestId = origin.requestId;
    this.address = origin.clientAddress;
    this.peer = {
      // The edge then replaces every forwarding header among those that were copied from the client.
      isTrusted: false,
      keepsRequestId: true,
      address: origin.clientAddress || "unknown",
      listener: createListenerBlock(isTls ? "https" : "http", httpsPort),
      writesForwarded: origin.peer.writesForwarded,
      isAdmitted: true,
    };
    const named = new URLSearchParams({ app, service }).toString();
    this.subrequest = {
      route: appRouteOf(app, service),
      headers: [...ownHeaders, [SUBREQUEST_HEADER, named]],
      parentTrace: origin.trace,
      authSession: origin.authSession,
    };
  }

  /** Must not be called while another exchange is running, because they share the thread's buffers. */
  start(exchange: SubrequestExchange): Promise<SubrequestResult> {
    const { deadlines, ownRequestHeads } = this.#parts;
    const { target, host, headers } = this.#options;
    const all = [["host", host], ...headers, ["x-request-id", this.#requestId]];
    // An HTTP/1.0 client receives neither interim responses nor chunks.
    const lines = [`GET ${target} HTTP/1.0`, ...all.map((header) => header.join(": ")), "", ""];
    const bytes = Buffer.from(lines.join("\r\n"), "latin1");
    const head = ownRequestHeads.take();
    if (head.parse(bytes, 0, bytes.length) === DONE) {
      this.#exchange = exchange;
      deadlines.add(this);
      exchange.serve(this);
      Object.assign(exchange.window, { bytes, start: 0, end: bytes.length });
      exchange.start(head);
    } else this.#result.resolve({ failure: head.refusal });
    ownRequestHeads.give(head);
    return this.#result.promise;
  }

  write(bytes: Uint8Array): boolean {
    this.#length += bytes.length;
    if (this.#length <= this.#options.responseBytesMax) this.#pieces.push(Buffer.from(bytes));
    // The exchange is in the middle of a write, and cannot be ended from here.
    else queueMicrotask(() => this.destroy());
    return true;
  }

  setDeadline(ms: number): void {
    this.deadlineMs = this.#parts.deadlines.nowMs + ms;
  }

  onDeadline(): void {
    this.deadlineMs = Infinity;
    this.#exchange?.onDeadline();
  }

  exchangeDone(): void {
    this.#finish(true);
  }

  abort(): void {
    this.#finish(false);
  }

  end(): void {
    this.destroy();
  }

  destroy(): void {
    this.#exchange?.clientClosed();
    this.#finish(false);
  }

  flushHeld(): void {
    // A subrequest has no body.
  }

  setReading(): void {
    // A subrequest has no body.
  }

  drain(): void {
    // The request that is waiting for the result is allowed to finish.
  }

  #finish(isComplete: boolean): void {
    const exchange = this.#exchange;
    if (exchange === null) return;
    this.#exchange = null;
    this.#result.resolve(this.#resultOf(exchange.record, isComplete));
    this.#parts.deadlines.remove(this);
    this.#parts.bindings.release(this.peer);
    exchange.reset();
  }

  #resultOf({ errorCode, status, upstream }: RequestRecord, isComplete: boolean): SubrequestResult {
    if (this.#length > this.#options.responseBytesMax) return { failure: "response too large" };
    if (!isComplete) return { failure: errorCode || "aborted" };
    const bytes = Buffer.concat(this.#pieces);
    const headEnd = bytes.indexOf("\r\n\r\n");
    assert(headEnd > 0, "a complete response has a head");
    const lines = bytes.toString("latin1", 0, headEnd).split("\r\n").slice(1);
    const headers = lines.map((line): Header => {
      const colonAt = line.indexOf(":");
      return [line.slice(0, colonAt).toLowerCase(), withoutSpace(line.slice(colonAt + 1))];
    });
    if (errorCode !== "") return { failure: errorCode, errorResponse: { status, headers } };
    if (upstream?.isGateway === true) {
      // Without this header, the gateway has not routed to the named app, so another app may have responded.
      if (!headers.some(([name]) => name === SUBREQUEST_HEADER))
        return { failure: "the edge of the other region has not accepted the subrequest" };
      const [, failure] = headers.find(([name]) => name === "patina-error") ?? [];
      if (failure !== undefined) return { failure, errorResponse: { status, headers } };
    }
    return { status, headers, body: bytes.subarray(headEnd + 4) };
  }
}

/** Unlike `trim`, keeps the byte 0xA0, with which a UTF-8 character can end. */
function withoutSpace(value: string): string {
  let start = 0;
  let end = value.length;
  while (start < end && value.charCodeAt(start) <= SPACE) start += 1;
  while (end > start && value.charCodeAt(end - 1) <= SPACE) end -= 1;
  return value.slice(start, end);
}

const SPACE = 0x20;
const NO_BYTES = new Uint8Array(0);

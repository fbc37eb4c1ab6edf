/**
 * Runs bytes through Patina's HTTP/1.1 parsers and head writers to find out what it would forward.
 * It calls the engine's pure parts in the same order as a real exchange, without sockets.
 */
import { Body, BODY } from "#proxy/http/core/body.ts";
import { bytesOf } from "#proxy/http/core/bytes.ts";
import { createListenerBlock, type PeerBlock } from "#proxy/http/core/forwarding-lines.ts";
import { HeadWriter } from "#proxy/http/core/head-writer.ts";
import { DONE, MORE } from "#proxy/http/core/header-lines.ts";
import { RequestHead } from "#proxy/http/core/request-head.ts";
import { writeRequestHead } from "#proxy/http/core/request-head-writer.ts";
import {
  CONNECTION_CLOSE,
  CONNECTION_NONE,
  CONNECTION_UPGRADE,
  writeResponseHead,
} from "#proxy/http/core/response-head-writer.ts";
import { ResponseHead } from "#proxy/http/core/response-head.ts";
import { DEFAULT_ENGINE } from "#proxy/testing/test-proxy.ts";
import { afterEmptyLines, readResponseHead } from "#proxy/http/read-response-head.ts";

/** How parsing ended: at the end of a message, in the middle of one, or with a parse error. */
type Ending = "whole" | "open" | { readonly refused: string };

export interface ForwardedMessage {
  /** The request method. Empty in a response. */
  readonly method: string;
  /** The request target as received. `targetOut` is the target as forwarded. */
  readonly target: string;
  readonly targetOut: string;
  /** The host as forwarded. */
  readonly host: string;
  /** The response status. 0 in a request. */
  readonly status: number;
  /** The decoded body received so far. */
  readonly body: string;
  readonly isComplete: boolean;
  /**
   * Whether the body had a parse error. Both connections are then aborted, so that the message
   * cannot appear complete.
   */
  readonly isRefused: boolean;
  /** Whether the sender may send another message on the connection. */
  readonly isPersistent: boolean;
  /**
   * The bytes that Patina forwards: to the upstream for a request, or to the client for a response.
   */
  readonly out: Buffer;
  /** Offset just past the message's last input byte. */
  readonly end: number;
}

/** The result of parsing one connection. */
export interface PatinaReading {
  readonly messages: readonly ForwardedMessage[];
  readonly ending: Ending;
}

/** The request that a response belongs to. */
interface ResponseContext {
  readonly method: string;
  readonly clientMinor: 0 | 1;
  readonly wantsUpgrade: boolean;
}

/** Wraps Patina's request and response parsers, which are reused for every call. */
export class PatinaReader {
  readonly #request = new RequestHead(DEFAULT_ENGINE.sizes);
  readonly #response = new ResponseHead(DEFAULT_ENGINE.sizes);
  readonly #writer = new HeadWriter("patina-fuzz");
  readonly #requestBody = new Body(DEFAULT_ENGINE.sizes.chunkOverheadBytesMax);
  readonly #responseBody = new Body(DEFAULT_ENGINE.sizes.chunkOverheadBytesMax, {
    repairsChunks: true,
  });
  #body = this.#requestBody;
  #bytes: Buffer = Buffer.alloc(0);
  /** Offsets at which the input is split into fragments for the parsers. */
  #cuts: readonly number[] = [];
  #data = "";

  /**
   * Parses all requests of one connection. The input is split at `cuts`, which must be ascending
   * offsets within `bytes`.
   */
  requests(bytes: Buffer, cuts: readonly number[] = []): PatinaReading {
    this.#bytes = bytes;
    this.#cuts = cuts;
    this.#body = this.#requestBody;
    const messages: ForwardedMessage[] = [];
    for (let at = 0; at < bytes.length;) {
      this.#request.reset();
      const verdict = this.#parse(this.#request, at);
      if (verdict === MORE) return { messages, ending: "open" };
      if (verdict !== DONE) return { messages, ending: { refused: this.#request.refusal } };
      const head = this.#request;
      const out = this.#requestHead(at);
      const { isChunked, contentLength } = head.framing;
      if (isChunked) this.#body.startChunked({ onData: this.#onData });
      else if (contentLength > 0) this.#body.startLength(contentLength);
      else this.#body.startNone();
      const bodyAt = at + head.length;
      const stop = this.#advance(bodyAt);
      messages.push(this.#passedRequest(at, bodyAt, { stop, out }));
      if (stop < 0) return { messages, ending: { refused: this.#body.refusal } };
      if (!this.#body.isComplete) return { messages, ending: "open" };
      if (!head.isPersistent) return { messages, ending: "whole" };
      at = stop;
    }
    return { messages, ending: "whole" };
  }

  /** Parses the interim responses and the final response. Any bytes after that are ignored. */
  responses(bytes: Buffer, about: ResponseContext, cuts: readonly number[] = []): PatinaReading {
    this.#bytes = bytes;
    this.#cuts = cuts;
    this.#body = this.#responseBody;
    const messages: ForwardedMessage[] = [];
    for (let at = afterEmptyLines(bytes, 0, bytes.length); ;) {
      this.#response.reset();
      const verdict = this.#parseResponse(at);
      if (verdict === MORE) return { messages, ending: "open" };
      const head = this.#response;
      if (verdict !== DONE) return { messages, ending: { refused: head.refusal } };
      if (head.status === 101 && !about.wantsUpgrade) {
        return { messages, ending: { refused: "STATUS_SWITCH" } };
      }
      const bodyAt = at + head.length;
      if (head.status < 200) {
        this.#body.startNone();
        this.#data = "";
        if (about.clientMinor === 1 || head.status === 101) {
          messages.push(this.#passedResponse(at, bodyAt, { about, stop: bodyAt }));
        }
        if (head.status === 101) return { messages, ending: "whole" };
        at = bodyAt;
        continue;
      }
      this.#startResponseBody(about);
      const stop = this.#advance(bodyAt);
      if (stop >= 0) this.#body.endOfStream();
      messages.push(this.#passedResponse(at, bodyAt, { about, stop }));
      if (stop < 0) return { messages, ending: { refused: this.#body.refusal } };
      return { messages, ending: this.#body.isComplete ? "whole" : "open" };
    }
  }

  #parse(head: RequestHead, at: number): number {
    for (const cut of this.#cuts) {
      if (cut <= at) continue;
      const verdict = head.parse(this.#bytes, at, cut);
      if (verdict !== MORE) return verdict;
    }
    return head.parse(this.#bytes, at, this.#bytes.length);
  }

  /**
   * Parses a response head. If the parser rewrites the head, the new bytes replace the original in
   * the input.
   */
  #parseResponse(at: number): number {
    const head = this.#response;
    for (const end of [...this.#cuts, this.#bytes.length]) {
      if (end <= at && end < this.#bytes.length) continue;
      const window = { bytes: this.#bytes, start: at, end };
      const verdict = readResponseHead(head, window);
      if (verdict === MORE) continue;
      if (window.bytes === this.#bytes) return verdict;
      const longer = window.end - (end - at);
      const parts = [this.#bytes.subarray(0, at), window.bytes, this.#bytes.subarray(end)];
      this.#cuts = this.#cuts.filter((cut) => cut > end).map((cut) => cut + longer);
      this.#bytes = Buffer.concat(parts);
      return verdict;
    }
    return MORE;
  }

  /**
   * Consumes the body. Returns the offset where the body or the input ends, or -1 for a parse
   * error.
   */
  #advance(from: number): number {
    const { kind } = this.#body;
    this.#data = "";
    let at = from;
    for (const cut of this.#cuts) {
      if (cut <= at || this.#body.isComplete) continue;
      at = this.#body.advance(this.#bytes, at, cut);
      if (at < 0) return -1;
    }
    at = this.#body.advance(this.#bytes, at, this.#bytes.length);
    if (at >= 0 && kind !== BODY.chunked) this.#data = this.#bytes.toString("latin1", from, at);
    return at;
  }

  readonly #onData = (start: number, end: number): void => {
    this.#data += this.#bytes.toString("latin1", start, end);
  };

  #requestHead(at: number): Buffer {
    const out = this.#writer;
    out.source = this.#bytes;
    out.base = at;
    out.target = Buffer.allocUnsafe(this.#request.length * 2 + 2_048);
    out.at = 0;
    writeRequestHead(out, this.#request, { peer: PEER, freshId: ID, defaultHost: DEFAULT_HOST });
    return out.target.subarray(0, out.at) as Buffer;
  }

  #passedRequest(
    at: number,
    bodyAt: number,
    { stop, out }: { readonly stop: number; readonly out: Buffer },
  ): ForwardedMessage {
    const head = this.#request;
    const { target } = head;
    const slice = (from: number, to: number) => this.#bytes.toString("latin1", at + from, at + to);
    const method = slice(head.lineStart, head.methodEnd);
    const path = slice(target.pathStart, target.pathEnd);
    const before = !target.lacksPath ? "" : method === "OPTIONS" && path === "" ? "*" : "/";
    return {
      method,
      target: slice(head.methodEnd + 1, head.targetEnd),
      targetOut: `${before}${path}`,
      host: slice(target.hostStart, target.hostEnd) || "fallback",
      status: 0,
      body: this.#data,
      isComplete: stop >= 0 && this.#body.isComplete,
      isRefused: stop < 0,
      isPersistent: head.isPersistent,
      out: stop < 0 ? out : Buffer.concat([out, this.#bytes.subarray(bodyAt, stop)]),
      end: stop < 0 ? bodyAt : stop,
    };
  }

  /** Selects the body framing in the same way as the engine's relay. */
  #startResponseBody(about: ResponseContext): void {
    const { framing, isBodiless } = this.#response;
    if (about.method === "HEAD" || isBodiless) this.#body.startNone();
    else if (framing.isChunked) this.#body.startChunked({ onData: this.#onData });
    else if (framing.contentLength >= 0) this.#body.startLength(framing.contentLength);
    else this.#body.startUntilClose();
  }

  #passedResponse(
    at: number,
    bodyAt: number,
    { about, stop }: { readonly about: ResponseContext; readonly stop: number },
  ): ForwardedMessage {
    const head = this.#response;
    const { kind } = this.#body;
    const dropsChunked = kind === BODY.chunked && about.clientMinor === 0;
    const isFinal = head.status >= 200;
    const isPersistent = about.clientMinor === 1 && kind !== BODY.untilClose;
    let connection = CONNECTION_NONE;
    if (head.status === 101) connection = CONNECTION_UPGRADE;
    else if (isFinal && !isPersistent) connection = CONNECTION_CLOSE;
    const out = this.#writer;
    out.source = this.#bytes;
    out.base = at;
    out.target = Buffer.allocUnsafe(head.length + 1_024);
    out.at = 0;
    const id = { bytes: ID, start: 0, end: ID.length };
    writeResponseHead(out, head, { id, addedLines: NONE, connection, dates: DATES, dropsChunked });
    const headOut = out.target.subarray(0, out.at) as Buffer;
    const bodyOut = dropsChunked ? Buffer.from(this.#data, "latin1") : this.#bodyOut(bodyAt, stop);
    this.#body.edits?.clear();
    return {
      method: "",
      target: "",
      targetOut: "",
      host: "",
      status: head.status,
      body: isFinal ? this.#data : "",
      isComplete: stop >= 0 && this.#body.isComplete,
      isRefused: stop < 0,
      isPersistent,
      out: Buffer.concat([headOut, bodyOut]),
      end: Math.max(bodyAt, stop),
    };
  }

  #bodyOut(start: number, end: number): Buffer {
    if (end < start) return Buffer.alloc(0);
    const { edits } = this.#body;
    if (edits === null || edits.count === 0) return this.#bytes.subarray(start, end);
    const out = this.#writer;
    out.target = Buffer.allocUnsafe(end - start + edits.count);
    out.at = 0;
    edits.copy(out, this.#bytes, { start, end });
    return out.target.subarray(0, out.at) as Buffer;
  }
}

const ID = bytesOf("0123456789ab");
const NONE = new Uint8Array(0);
const DATES = { next: () => bytesOf("date: Thu, 01 Jan 1970 00:00:00 GMT\r\n") };
const DEFAULT_HOST = bytesOf("fallback");
const PEER: PeerBlock = {
  isTrusted: false,
  keepsRequestId: true,
  address: "192.0.2.1",
  listener: createListenerBlock("http", 80),
  writesForwarded: false,
};

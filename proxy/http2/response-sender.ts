/**
 * Sends an exchange's HTTP/1.1 response on an HTTP/2 or HTTP/3 stream. The exchange generates every
 * head itself, so each one is well-formed and arrives in a single write.
 */
import { DONE } from "../http/core/header-lines.ts";
import type { ResponseHead } from "../http/core/response-head.ts";
import type { EngineParts } from "../exchange/engine-parts.ts";
import type { Trailers } from "../http/trailers.ts";
import { BodySender } from "./body-sender.ts";
import type { SessionStream, StreamSession } from "./core/stream-session.ts";
import { endWithTrailers, FramedBody } from "./framed-body.ts";

/** Translates the response of one stream. */
export class ResponseSender {
  readonly body: BodySender;
  /** Whether a redirect or an error status has been sent, after which a client may stop its upload. */
  hasRejected = false;
  readonly #parts: EngineParts;
  readonly #session: StreamSession;
  readonly #stream: SessionStream;
  readonly #isHead: boolean;
  /** Created after the final head has been sent, if a body follows in later writes or has trailers. */
  #framed: FramedBody | null = null;
  /** `complete` means that the current write contains all of a body that needs no decoding. */
  #state: "head" | "complete" | "body" | "tunnel" = "head";
  #hasInterim = false;
  #trailers: Trailers = "none";

  constructor(
    parts: EngineParts,
    {
      session,
      stream,
      isHead,
    }: {
      readonly session: StreamSession;
      readonly stream: SessionStream;
      readonly isHead: boolean;
    },
  ) {
    this.#parts = parts;
    this.#session = session;
    this.#stream = stream;
    this.#isHead = isHead;
    this.body = new BodySender(session, stream);
  }

  /** Sends bytes that the exchange wrote. Returns false if some of them had to be queued. */
  write(bytes: Buffer): boolean {
    let at = 0;
    while (this.#state === "head" && at < bytes.length) at = this.#sendHead(bytes, at);
    if (at === bytes.length) return this.body.pendingBytes === 0;
    if (this.#state === "tunnel") return this.body.send(bytes, at, bytes.length, false);
    if (this.#state === "complete") {
      this.#state = "body";
      return this.body.send(bytes, at, bytes.length, true);
    }
    if (this.#framed === null)
      throw new Error("the edge generated a response body although its headers declare none");
    return this.#framed.send(bytes, at);
  }

  /** Sets the trailers that follow a body with a Content-Length. */
  setTrailers(trailers: Trailers): void {
    this.#trailers = trailers;
    this.#framed?.setTrailers(trailers);
  }

  /** Ends an incomplete response with these trailers. */
  abort(trailers: Buffer): void {
    endWithTrailers(this.body, trailers);
  }

  /**
   * Ends the stream after the exchange has finished. This is needed for bodies whose framing does
   * not mark the end.
   */
  end(): void {
    this.body.end();
  }

  #sendHead(bytes: Buffer, at: number): number {
    const { ownResponseHeads, responseSlab } = this.#parts;
    // Only the slab's own buffer has the view with which a head is scanned and copied a word at a time.
    const offset = responseSlab.offsetOf(bytes);
    const source = offset < 0 ? bytes : responseSlab.bytes;
    const base = offset < 0 ? at : offset + at;
    const available = bytes.length - at;
    const head = ownResponseHeads.take();
    if (head.parse(source, base, base + available) !== DONE) {
      throw new Error(`the edge generated an invalid response: ${head.refusal}`);
    }
    const isTunnel = head.status === SWITCHING;
    const isInterim = head.status < FINAL && !isTunnel;
    const isLast = !isInterim && !isTunnel && this.#startBody(head, available - head.length);
    const { lines, length } = head;
    // Headers are not flow-controlled, so drop interim responses that would pile up for a client
    // that does not read.
    if (isInterim && this.#hasInterim && this.#session.isBacklogged(this.#stream)) {
      ownResponseHeads.give(head);
      return at + length;
    }
    this.#hasInterim ||= isInterim;
    this.hasRejected = head.status >= REDIRECT;
    const status = isTunnel ? OK : head.status;
    const section = { status, lines, bytes: source, base, length, isLast, isInterim };
    this.#session.sendFields(this.#stream, section);
    if (isLast) this.body.hasEnded = true;
    this.#framed?.setTrailers(this.#trailers);
    if (isTunnel) this.#state = "tunnel";
    ownResponseHeads.give(head);
    return at + length;
  }

  /** Prepares to send the body. Returns true if the response has none. */
  #startBody(head: ResponseHead, writtenBytes: number): boolean {
    this.#state = "body";
    if (this.#isHead || head.isBodiless) return true;
    const { contentLength } = head.framing;
    if (contentLength === 0 && this.#trailers === "none") return true;
    if (contentLength === writtenBytes && this.#trailers === "none") this.#state = "complete";
    else this.#framed = new FramedBody(this.body, head.framing);
    return false;
  }
}

const SWITCHING = 101;
const OK = 200;
const FINAL = 200;
const REDIRECT = 300;

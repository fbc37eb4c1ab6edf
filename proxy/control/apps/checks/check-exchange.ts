/** Sends one health check request on an upstream link, and reads the response with the proxy's parser. */
import { errorText } from "#base/errors.ts";
import { DONE, MORE } from "../../../http/core/header-lines.ts";
import type { HeadLimits } from "../../../http/core/request-head.ts";
import { ResponseHead } from "../../../http/core/response-head.ts";
import type { Window } from "../../../http/types.ts";
import { afterEmptyLines, readResponseHead } from "../../../http/read-response-head.ts";
import { PlainBody } from "../../../http2/core/plain-body.ts";
import type { UpstreamLink, UpstreamOwner } from "../../../upstream/upstream-link.ts";

export interface CheckRequest {
  readonly method: string;
  readonly path: string;
  /** Header values by lowercase name. */
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
}

/** A final response, as far as it was received. */
export interface CheckResponse {
  readonly status: number;
  /** The response head followed by the trailers, in HTTP/1.1 syntax. */
  readonly fields: string;
  readonly body: Buffer;
  /** The reason why the body is incomplete, or null if it is complete. */
  readonly truncation: string | null;
}

interface CheckExchangeOptions {
  /** A link that is still connecting. The caller closes it. */
  readonly link: UpstreamLink;
  /** The complete request in HTTP/1.1 syntax. */
  readonly request: Buffer;
  readonly isHead: boolean;
  readonly limits: HeadLimits;
}

export class CheckExchange implements UpstreamOwner {
  readonly appId = "";
  readonly isAwaitingResponse = true;
  readonly #options: CheckExchangeOptions;
  readonly #result = Promise.withResolvers<CheckResponse | string>();
  readonly #head: ResponseHead;
  readonly #body = new PlainBody();
  readonly #chunks: Buffer[] = [];
  /** The start of a head that is still incomplete. */
  #partial: Buffer = Buffer.alloc(0);
  /** Null until the final head has been received. */
  #headText: string | null = null;
  #interimCount = 0;
  #receivedBytes = 0;
  #isConnected = false;

  constructor(options: CheckExchangeOptions) {
    this.#options = options;
    this.#head = new ResponseHead(options.limits);
  }

  /** Returns the response, or the reason why there is none. Aborting `signal` stops the reading. */
  async run(signal: AbortSignal): Promise<CheckResponse | string> {
    const abort = (): void => this.#finish(errorText(signal.reason));
    signal.addEventListener("abort", abort);
    this.#options.link.owner = this;
    try {
      return await this.#result.promise;
    } finally {
      signal.removeEventListener("abort", abort);
    }
  }

  upstreamConnected(): void {
    this.#isConnected = true;
    this.#options.link.write(this.#options.request);
  }

  upstreamBytes(bytes: Buffer, start: number, end: number): void {
    // `Buffer.concat` also copies the bytes, which is required because the shared read buffer is
    // reused.
    const own = Buffer.concat([this.#partial, bytes.subarray(start, end)]);
    const window = { bytes: own, start: 0, end: own.length };
    this.#receivedBytes += end - start;
    if (this.#headText !== null || this.#readHeads(window)) this.#readBody(window);
    if (this.#receivedBytes > this.#options.limits.headBytesMax + READ_BYTES_MAX) {
      this.#finish("the response is too long");
    }
  }

  upstreamEnded(): void {
    const isComplete = this.#headText !== null && this.#body.isComplete;
    this.#finish(isComplete ? null : "the connection was closed before the response was complete");
  }

  upstreamClosed(code: string): void {
    if (code === "") return this.upstreamEnded();
    this.#finish(`${this.#isConnected ? "the request failed" : "could not connect"}: ${code}`);
  }

  upstreamDrained(): void {
    // The request is written in one call.
  }

  /** Skips interim responses. Returns true once the final head has been read. */
  #readHeads(window: Window): boolean {
    const head = this.#head;
    if (this.#interimCount === 0) window.start = afterEmptyLines(window.bytes, 0, window.end);
    for (; ; head.reset()) {
      const verdict = readResponseHead(head, window);
      this.#partial = verdict === MORE ? window.bytes.subarray(window.start) : Buffer.alloc(0);
      if (verdict === MORE) return false;
      if (verdict !== DONE) return this.#reject(head.refusal);
      if (head.status === 101) return this.#reject("STATUS_SWITCH");
      window.start += head.length;
      if (head.status >= 200) break;
      if (++this.#interimCount > INTERIM_MAX) return this.#reject("too many interim responses");
    }
    this.#headText = window.bytes.toString("latin1", window.start - head.length, window.start);
    const hasBody = !this.#options.isHead && !head.isBodiless;
    this.#body.start(hasBody ? head.framing : { isChunked: false, contentLength: 0 });
    return true;
  }

  /** The body is read even if it is not needed, so that the machine does not log a reset for each check. */
  #readBody({ bytes, start, end }: Window): void {
    const body = this.#body;
    if (!body.take(bytes, start, end)) return this.#finish("the response body is malformed");
    for (let at = 0; at < body.ranges.length; at += 2) {
      this.#chunks.push(bytes.subarray(body.ranges[at], body.ranges[at + 1]));
    }
    // Over HTTP/2, trailers can still follow a body with a Content-Length.
    if (body.isComplete && this.#options.link.trailers !== "pending") this.#finish(null);
  }

  #reject(reason: string): false {
    this.#finish(`invalid response: ${reason}`);
    return false;
  }

  #finish(truncation: string | null): void {
    this.#options.link.owner = null;
    if (this.#headText === null) return this.#result.resolve(truncation ?? "no response");
    const { trailers } = this.#body;
    const { link } = this.#options;
    const lines = Buffer.isBuffer(link.trailers)
      ? link.trailers
      : trailers.bytes.subarray(0, trailers.length);
    const trailerText = Buffer.from(lines).toString("latin1");
    this.#result.resolve({
      status: this.#head.status,
      fields: this.#headText + trailerText,
      body: Buffer.concat(this.#chunks),
      truncation,
    });
  }
}

/**
 * Maximum bytes to read beyond one response head, so that an endless body cannot occupy the replica
 * thread.
 */
const READ_BYTES_MAX = 65_536;
/**
 * Maximum number of interim (1xx) responses. Servers send a few at most, and repairing each one
 * copies the bytes that follow it.
 */
const INTERIM_MAX = 100;

/** Request and response types that let the API's handlers serve both HTTP/1.1 and HTTP/2. */
import type { IncomingMessage, OutgoingHttpHeaders } from "node:http";
import { constants, type Http2ServerRequest, type Http2ServerResponse } from "node:http2";

/** An HTTP/1.1 or HTTP/2 request. */
export type ApiMessage = IncomingMessage | Http2ServerRequest;

/** The response interface common to HTTP/1.1 and HTTP/2. */
export interface ApiResponse {
  readonly req: ApiMessage;
  readonly destroyed: boolean;
  readonly headersSent: boolean;
  /** Valid once `headersSent` is true. A wrapper of the response may lack it. */
  readonly statusCode?: number;
  setHeader(name: string, value: string): unknown;
  writeHead(status: number, headers: OutgoingHttpHeaders): unknown;
  flushHeaders(): void;
  /** Returns false if the write buffer is full, in which case a `drain` event follows. */
  write(part: string | Uint8Array): boolean;
  end(text?: string): unknown;
  destroy(): unknown;
  on(event: "close" | "drain", listener: () => void): unknown;
  once(event: "close" | "drain", listener: () => void): unknown;
  off(event: "close" | "drain", listener: () => void): unknown;
}

/** Adapts an HTTP/2 response to the interface of HTTP/1.1's `ServerResponse`. */
export class Http2Response {
  readonly #response: Http2ServerResponse;

  constructor(response: Http2ServerResponse) {
    this.#response = response;
  }

  get req(): Http2ServerRequest {
    return this.#response.req;
  }

  get destroyed(): boolean {
    return this.#response.stream.destroyed;
  }

  get headersSent(): boolean {
    return this.#response.headersSent;
  }

  get statusCode(): number {
    return this.#response.statusCode;
  }

  setHeader(name: string, value: string): void {
    this.#response.setHeader(name, value);
  }

  /** Sends the headers immediately. Omits `connection`, which HTTP/2 forbids. */
  writeHead(status: number, headers: OutgoingHttpHeaders): void {
    const sent = { ...headers };
    delete sent.connection;
    this.#response.writeHead(status, sent);
  }

  flushHeaders(): void {
    // Nothing to do, because `writeHead` has already sent the headers.
  }

  write(part: string | Uint8Array): boolean {
    return this.#response.write(part);
  }

  end(text?: string): void {
    if (text === undefined) this.#response.end();
    else this.#response.end(text);
  }

  /** Resets the stream and leaves the connection open. */
  destroy(): void {
    this.#response.stream.close(constants.NGHTTP2_INTERNAL_ERROR);
  }

  on(event: "close" | "drain", listener: () => void): void {
    this.#response.on(event, listener);
  }

  once(event: "close" | "drain", listener: () => void): void {
    this.#response.once(event, listener);
  }

  off(event: "close" | "drain", listener: () => void): void {
    this.#response.off(event, listener);
  }
}

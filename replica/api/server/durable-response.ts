/**
 * Delays the response to a write until the database is on the disk.
 *
 * The server wraps the response of every route that can write, so a handler cannot forget the fsync. Only the
 * response waits: the commit has already been published to the routing table and to peers.
 */
import type { OutgoingHttpHeaders } from "node:http";
import type { ApiMessage, ApiResponse } from "./http-exchange.ts";
import type { ApiRoute } from "./route-table.ts";

interface Durability {
  /** Resolves once all earlier commits are on the disk. */
  readonly fsync: () => Promise<void>;
  /** Responds with the error of `fsync`, or aborts a response that has begun. */
  readonly onFailure: (error: unknown) => void;
}

/** Returns whether a route can write. A route that read-only tokens may use cannot. */
export function isWriteRoute({ method, allow }: ApiRoute): boolean {
  return method !== "GET" && allow?.read === undefined;
}

/** Each part of a streamed response, such as the result of a deploy, waits for the commits before it. */
export class DurableResponse implements ApiResponse {
  readonly #response: ApiResponse;
  readonly #durability: Durability;
  /** The calls that the next fsync will release. */
  #delayed: (() => unknown)[] = [];
  #sending: Promise<void> | null = null;
  #status: number | null = null;
  #hasFailed = false;

  constructor(response: ApiResponse, durability: Durability) {
    this.#response = response;
    this.#durability = durability;
  }

  get req(): ApiMessage {
    return this.#response.req;
  }

  get destroyed(): boolean {
    return this.#hasFailed || this.#response.destroyed;
  }

  get headersSent(): boolean {
    return this.#status !== null;
  }

  /** Whether `onFailure` has been called. */
  get hasFailed(): boolean {
    return this.#hasFailed;
  }

  /** Resolves once all output so far has been sent, or replaced by an error. */
  async settle(): Promise<void> {
    await this.#sending;
  }

  setHeader(name: string, value: string): void {
    this.#response.setHeader(name, value);
  }

  writeHead(status: number, headers: OutgoingHttpHeaders): void {
    this.#status = status;
    this.#send(() => this.#response.writeHead(status, headers));
  }

  flushHeaders(): void {
    this.#send(() => this.#response.flushHeaders());
  }

  /** Never reports backpressure, because the response to a write is short or already in memory. */
  write(part: string | Uint8Array): boolean {
    this.#send(() => this.#response.write(part));
    return true;
  }

  end(text?: string): void {
    this.#send(() => this.#response.end(text));
  }

  destroy(): void {
    this.#response.destroy();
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

  #send(call: () => unknown): void {
    if (this.#hasFailed) return;
    if (!isConfirmation(this.#status ?? 200)) return void call();
    this.#delayed.push(call);
    this.#sending ??= this.#sendDelayed();
  }

  async #sendDelayed(): Promise<void> {
    // The head and the body are written in one synchronous step, and share an fsync.
    await Promise.resolve();
    try {
      while (this.#delayed.length > 0) {
        const calls = this.#delayed.splice(0);
        await this.#durability.fsync();
        if (!this.#response.destroyed) for (const call of calls) call();
      }
    } catch (error) {
      this.#hasFailed = true;
      this.#durability.onFailure(error);
    }
    this.#sending = null;
  }
}

/** A 404 confirms a repeated `DELETE`, and the 504 of a drain or a purge confirms its write. */
function isConfirmation(status: number): boolean {
  return status < 400 || status === 404 || status === 504;
}

/**
 * Strips the HTTP/1.1 framing from a body, leaving the payload for DATA frames and the trailers.
 */
import { Body, BODY } from "../../http/core/body.ts";
import { ByteList } from "../../http/core/chunked.ts";
import type { Framing } from "../../http/core/framing.ts";

/** A reusable decoder that handles one body at a time. */
export class PlainBody {
  /** Start and end offset pairs of the payload in the bytes last passed to `take`. */
  readonly ranges: number[] = [];
  /**
   * The trailer section, including its final empty line. It is complete once the body is complete.
   */
  readonly trailers = new ByteList();
  readonly #body = new Body(Infinity);

  get isComplete(): boolean {
    return this.#body.isComplete;
  }

  get hasTrailers(): boolean {
    return this.trailers.length > EMPTY_SECTION_BYTES;
  }

  /** Starts a body with the given framing. */
  start({ isChunked, contentLength }: Pick<Framing, "isChunked" | "contentLength">): void {
    this.#start();
    if (isChunked) {
      const onData = (start: number, end: number): number => this.ranges.push(start, end);
      this.#body.startChunked({ onData, trailers: this.trailers, isOwn: true });
    } else if (contentLength >= 0) this.#body.startLength(contentLength);
    else this.#body.startUntilClose();
  }

  /**
   * Parses more of the body and sets `ranges` to the payload found. Returns false if the framing is
   * malformed.
   */
  take(bytes: Uint8Array, start: number, end: number): boolean {
    this.#clearRanges();
    const stop = this.#body.advance(bytes, start, end);
    if (stop < 0) return false;
    if (this.#body.kind !== BODY.chunked && stop > start) this.ranges.push(start, stop);
    return true;
  }

  #start(): void {
    this.#clearRanges();
    this.trailers.length = 0;
  }

  /** Setting an array's length would call into the V8 runtime, and free the memory that the next chunk needs. */
  #clearRanges(): void {
    while (this.ranges.length > 0) this.ranges.pop();
  }
}

/** An empty trailer section consists of one CRLF. */
const EMPTY_SECTION_BYTES = 2;

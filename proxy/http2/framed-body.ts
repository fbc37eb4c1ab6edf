/** Sends a body that is framed for HTTP/1.1 on an HTTP/2 or HTTP/3 stream, as DATA frames and trailers. */
import type { Framing } from "../http/core/framing.ts";
import { DONE, HeaderLines } from "../http/core/header-lines.ts";
import type { Trailers } from "../http/trailers.ts";
import type { BodySender } from "./body-sender.ts";
import { PlainBody } from "./core/plain-body.ts";

export class FramedBody {
  readonly sender: BodySender;
  readonly #plain = new PlainBody();
  readonly #isChunked: boolean;
  /**
   * The trailers to send after a body with a Content-Length. A chunked body contains its own
   * trailers.
   */
  #trailers: Trailers = "none";

  constructor(sender: BodySender, framing: Framing) {
    this.sender = sender;
    this.#isChunked = framing.isChunked;
    this.#plain.start(framing);
  }

  /**
   * Sets the trailers that follow a body with a Content-Length. The stream stays open while they
   * are `pending`.
   */
  setTrailers(trailers: Trailers): void {
    if (this.#isChunked) return;
    this.#trailers = trailers;
    if (this.#plain.isComplete) this.#end();
  }

  /** Sends the bytes from offset `start`. Returns false if some of them had to be queued. */
  send(bytes: Buffer, start: number): boolean {
    const plain = this.#plain;
    if (!plain.take(bytes, start, bytes.length)) {
      throw new Error("a body that the edge has framed does not match its head");
    }
    const { hasTrailers, isComplete, ranges } = plain;
    const endsWithData = isComplete && !hasTrailers && this.#trailers === "none";
    for (let index = 0; index < ranges.length; index += 2) {
      const isLast = endsWithData && index + 2 === ranges.length;
      this.sender.send(bytes, ranges[index] as number, ranges[index + 1] as number, isLast);
    }
    if (isComplete) this.#end();
    return this.sender.pendingBytes === 0;
  }

  #end(): void {
    const { hasTrailers, trailers: section } = this.#plain;
    const trailers = this.#trailers;
    if (hasTrailers) endWithSection(this.sender, section.bytes.subarray(0, section.length));
    else if (trailers === "none") this.sender.end();
    else if (trailers !== "pending") endWithTrailers(this.sender, trailers);
  }
}

/** Ends a stream with header lines, each of which ends in CRLF. */
export function endWithTrailers(sender: BodySender, lines: Buffer): void {
  endWithSection(sender, Buffer.concat([lines, LINE_END]));
}

function endWithSection(sender: BodySender, bytes: Uint8Array): void {
  sender.end(() => {
    const { session, stream } = sender;
    // Only the size of trailers is limited, not the number of lines.
    const lines = new HeaderLines(Math.ceil(bytes.length / SHORTEST_LINE.length));
    lines.reset(0);
    if (lines.scan(bytes, 0, bytes.length) !== DONE) {
      throw new Error(`trailers that the edge has accepted are invalid: ${lines.refusal}`);
    }
    const { length } = bytes;
    const section = { status: 0, lines, bytes, base: 0, length, isLast: true, isInterim: false };
    session.sendFields(stream, section);
  });
}

const SHORTEST_LINE = "a:\r\n";
const LINE_END = Buffer.from("\r\n");

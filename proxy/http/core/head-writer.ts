/**
 * Low-level writer for outgoing message heads. It copies ranges of the received head into a target
 * buffer, which must be large enough. `request-head-writer.ts` and `response-head-writer.ts` decide
 * what to write.
 */
import { bytesOf, CR, LF } from "./bytes.ts";
import { STRIDE, VALUE_END, VALUE_START, type HeaderLines } from "./header-lines.ts";
import { copyBytes } from "../../sockets/core/word-views.ts";

/** Appends ranges of a source buffer, and other bytes, to a target buffer. */
export class HeadWriter {
  source: Uint8Array = EMPTY;
  /** Offset of the head in the source. */
  base = 0;
  target: Uint8Array = EMPTY;
  /** Offset in the target at which the next byte is written. */
  at = 0;
  /** Offset of the request ID in the target. */
  idStart = 0;
  idEnd = 0;
  /**
   * Preformatted Via lines, indexed by the received version: 0 for HTTP/1.0, 1 for HTTP/1.1 and 2
   * for HTTP/2.
   */
  readonly via: readonly [Uint8Array, Uint8Array, Uint8Array, Uint8Array];
  /** The preformatted CDN-Loop line, which identifies requests that loop back to this edge. */
  readonly cdnLoop: Uint8Array;
  /** Whether requests get a Via header by default. An app's settings can override this. */
  readonly sendsVia: boolean;

  constructor(viaName: string, sendsVia = false) {
    const via = (version: string) => bytesOf(`via: ${version} ${viaName}\r\n`);
    this.via = [via("1.0"), via("1.1"), via("2.0"), via("3.0")];
    this.cdnLoop = bytesOf(`cdn-loop: ${viaName}\r\n`);
    this.sendsVia = sendsVia;
  }

  /** Copies a range of the source. The offsets are relative to the start of the head. */
  copy(start: number, end: number): void {
    this.put(this.source, this.base + start, this.base + end);
  }

  /** Copies a range of another buffer. */
  put(bytes: Uint8Array, start: number, end: number): void {
    copyBytes(bytes, start, end, this.target, this.at);
    this.at += end - start;
  }

  /** Writes a Latin-1 string. */
  text(text: string): void {
    const { target, at } = this;
    for (let index = 0; index < text.length; index += 1)
      target[at + index] = text.charCodeAt(index);
    this.at = at + text.length;
  }

  /** Copies an entire buffer. Empty buffers, which optional lines usually are, are skipped. */
  all(bytes: Uint8Array): void {
    if (bytes.length > 0) this.put(bytes, 0, bytes.length);
  }

  /** Writes CRLF. */
  endLine(): void {
    const { target, at } = this;
    target[at] = CR;
    target[at + 1] = LF;
    this.at = at + 2;
  }

  /** Writes a header line. `prefix` is the name with its colon and space. */
  line(prefix: Uint8Array, value: Uint8Array): void {
    this.all(prefix);
    this.all(value);
    this.endLine();
  }

  /** Writes a header line whose value is a Latin-1 string. */
  textLine(prefix: Uint8Array, value: string): void {
    this.all(prefix);
    this.text(value);
    this.endLine();
  }

  /** Copies the value of one of the source's header lines. */
  value(lines: HeaderLines, index: number): void {
    const line = index * STRIDE;
    const { entries } = lines;
    this.copy(entries[line + VALUE_START] as number, entries[line + VALUE_END] as number);
  }
}

const EMPTY = new Uint8Array(0);

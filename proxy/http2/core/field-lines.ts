/**
 * Converts an HTTP/1.1 head, as the exchange writes it, to HTTP/2 header fields.
 * Connection-specific headers are omitted (RFC 9113 section 8.2.2).
 */
import { bytesOf } from "../../http/core/bytes.ts";
import {
  NAME_END,
  NAME_ID,
  NAME_START,
  STRIDE,
  VALUE_END,
  VALUE_START,
  type HeaderLines,
} from "../../http/core/header-lines.ts";
import { NAME } from "../../http/core/header-names.ts";
import type { RequestHead } from "../../http/core/request-head.ts";
import {
  FIELD_ADDED_BYTES_MAX,
  type FieldSink,
  putField,
  putRequestField,
  putStatus,
  REQUEST_FIELD,
} from "./hpack/encoder.ts";

/** A response head or trailer section as HTTP/1.1 lines. It is valid only during the call. */
export interface FieldSection {
  /** The status code, or 0 for trailers. */
  readonly status: number;
  /** The offsets of the lines, relative to `base`. */
  readonly lines: HeaderLines;
  readonly bytes: Uint8Array;
  readonly base: number;
  readonly length: number;
  /** The section ends the stream. */
  readonly isLast: boolean;
  /** The section is an interim (1xx) response. */
  readonly isInterim: boolean;
}

/**
 * Returns an upper bound for the encoded size of a head with the given length and number of lines.
 */
export function fieldBytesMax(headBytes: number, lineCount: number): number {
  return headBytes + (lineCount + PSEUDO_FIELDS) * FIELD_ADDED_BYTES_MAX;
}

export function putSection(out: FieldSink, section: FieldSection): void {
  if (section.status > 0) putStatus(out, section.status);
  putLines(out, section);
}

/** Encodes the header lines of a head or trailer section that begins at `base`. */
export function putLines(
  out: FieldSink,
  {
    lines,
    bytes,
    base,
  }: { readonly lines: HeaderLines; readonly bytes: Uint8Array; readonly base: number },
  isDropped: (name: number) => boolean = isConnectionSpecific,
): void {
  const { entries, count } = lines;
  for (let line = 0; line < count * STRIDE; line += STRIDE) {
    if (isDropped(entries[line + NAME_ID] as number)) continue;
    putField(
      out,
      bytes,
      base + (entries[line + NAME_START] as number),
      base + (entries[line + NAME_END] as number),
      base + (entries[line + VALUE_START] as number),
      base + (entries[line + VALUE_END] as number),
    );
  }
}

/** Returns true for a connection-specific header, which HTTP/2 forbids. */
export function isConnectionSpecific(name: number): boolean {
  switch (name) {
    case NAME.connection:
    case NAME.keepAlive:
    case NAME.proxyConnection:
    case NAME.transferEncoding:
    case NAME.upgrade:
    case NAME.nominated:
      return true;
    default:
      return false;
  }
}

/**
 * Returns the size of a request's fields as SETTINGS_MAX_HEADER_LIST_SIZE counts it (RFC 9113 section
 * 6.5.2). The estimate is a few bytes too low, so that no head that fits is rejected.
 */
export function requestListBytes({ length, lines }: RequestHead): number {
  return length + lines.count * (FIELD_OVERHEAD_BYTES - ": \r\n".length);
}

const FIELD_OVERHEAD_BYTES = 32;
const HTTP = bytesOf("http");
const HTTPS = bytesOf("https");
/** Maximum number of pseudo-headers: a response has one and a request up to five. */
const PSEUDO_FIELDS = 5;

/**
 * Encodes the header fields of a request that the edge wrote, so it is in origin-form and has
 * exactly one Host header. Its TE header, if any, contains only `trailers`.
 */
export function putRequestFields(
  out: FieldSink,
  head: RequestHead,
  { bytes, isTls }: { readonly bytes: Uint8Array; readonly isTls: boolean },
): void {
  const { lineStart, lines, methodEnd, target } = head;
  const scheme = isTls ? HTTPS : HTTP;
  putRequestField(out, REQUEST_FIELD.method, bytes, lineStart, methodEnd);
  putRequestField(out, REQUEST_FIELD.scheme, scheme, 0, scheme.length);
  putRequestField(out, REQUEST_FIELD.authority, bytes, target.hostStart, target.hostEnd);
  putRequestField(out, REQUEST_FIELD.path, bytes, target.pathStart, target.pathEnd);
  putLines(
    out,
    { lines, bytes, base: 0 },
    (name) => name === NAME.host || isConnectionSpecific(name),
  );
}

/** Constants for HTTP/2 frames (RFC 9113 sections 4.1, 6 and 7). */

export const FRAME = {
  data: 0,
  headers: 1,
  priority: 2,
  resetStream: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const;

export const FLAG = {
  endStream: 0x1,
  ack: 0x1,
  endHeaders: 0x4,
  padded: 0x8,
  priority: 0x20,
} as const;

export const HTTP2_ERROR = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  cancel: 8,
  compression: 9,
  connect: 10,
  enhanceYourCalm: 11,
  inadequateSecurity: 12,
  http11Required: 13,
} as const;

/** Returns an error code's name in RFC 9113 section 7, for the access log. */
export function errorNameOf(code: number): string {
  return ERROR_NAMES[code] ?? "INTERNAL_ERROR";
}

const ERROR_NAMES = [
  "NO_ERROR",
  "PROTOCOL_ERROR",
  "INTERNAL_ERROR",
  "FLOW_CONTROL_ERROR",
  "SETTINGS_TIMEOUT",
  "STREAM_CLOSED",
  "FRAME_SIZE_ERROR",
  "REFUSED_STREAM",
  "CANCEL",
  "COMPRESSION_ERROR",
  "CONNECT_ERROR",
  "ENHANCE_YOUR_CALM",
  "INADEQUATE_SECURITY",
  "HTTP_1_1_REQUIRED",
] as const;

export const SETTING = {
  headerTableSize: 1,
  enablePush: 2,
  streamsMax: 3,
  windowBytes: 4,
  frameBytesMax: 5,
  headerListBytesMax: 6,
  /** RFC 8441. */
  enableConnect: 8,
} as const;

/** Size of a frame header, which holds the length, type, flags and stream ID. */
export const FRAME_HEADER_BYTES = 9;
/** The default SETTINGS_MAX_FRAME_SIZE. Patina never raises it. */
export const FRAME_BYTES_MAX = 16_384;
/** Initial flow-control window of a connection, and of its streams unless SETTINGS changes it. */
export const WINDOW_BYTES = 65_535;
/** Maximum size of a flow-control window. */
export const WINDOW_BYTES_LIMIT = 0x7fff_ffff;
/** The connection preface that a client sends first. */
export const PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/** Reads a big-endian unsigned 32-bit integer. */
export function uint32(bytes: Uint8Array, at: number): number {
  const high = ((bytes[at] as number) << 24) | ((bytes[at + 1] as number) << 16);
  return (high | ((bytes[at + 2] as number) << 8) | (bytes[at + 3] as number)) >>> 0;
}

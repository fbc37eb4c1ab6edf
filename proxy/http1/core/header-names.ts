/**
 * The header names that mean something to a proxy, as small numbers.
 *
 * A name is classified once, while its line is scanned: by length and first letter, so
 * that nearly all other names cost one table look-up.
 */
import { bytesOf, DASH, IS_ALPHANUMERIC, lowerOf } from "./bytes.ts";

/** Number of a header name; `other` passes untouched. */
export const NAME = {
  other: 0,
  /** Dropped for a reason found in another line (listed in Connection), or by an app's settings. */
  nominated: 1,
  host: 2,
  contentLength: 3,
  transferEncoding: 4,
  connection: 5,
  keepAlive: 6,
  proxyConnection: 7,
  te: 8,
  upgrade: 9,
  expect: 10,
  http2Settings: 11,
  proxyAuthenticate: 12,
  proxyAuthorization: 13,
  via: 14,
  xForwardedFor: 15,
  xForwardedProto: 16,
  xForwardedHost: 17,
  xForwardedPort: 18,
  xRequestId: 19,
  trailer: 20,
  forwarded: 21,
  traceparent: 22,
  tracestate: 23,
  /**
   * Any of these with another mark for `-`. To CGI, and all that names headers as it does,
   * `X_Forwarded_For` is `X-Forwarded-For`, to some servers `X.Forwarded.For` too: passed on, it would say
   * what only we may say.
   */
  lookalike: 24,
  date: 25,
  cdnLoop: 26,
  maxForwards: 27,
  /** `X-Forwarded-` with anything else behind it: User, Prefix, Client-Cert. */
  xForwardedOther: 28,
  xRealIp: 29,
  patinaError: 30,
  /** Says where a request is to go; only trusted clients may. */
  steering: 31,
  /** Asks for a replay, or tells of one; no client may. */
  replay: 32,
} as const;

const NAMES: readonly (readonly [string, number])[] = [
  ["host", NAME.host],
  ["content-length", NAME.contentLength],
  ["transfer-encoding", NAME.transferEncoding],
  ["connection", NAME.connection],
  ["keep-alive", NAME.keepAlive],
  ["proxy-connection", NAME.proxyConnection],
  ["te", NAME.te],
  ["upgrade", NAME.upgrade],
  ["expect", NAME.expect],
  ["http2-settings", NAME.http2Settings],
  ["proxy-authenticate", NAME.proxyAuthenticate],
  ["proxy-authorization", NAME.proxyAuthorization],
  ["via", NAME.via],
  ["x-forwarded-for", NAME.xForwardedFor],
  ["x-forwarded-proto", NAME.xForwardedProto],
  ["x-forwarded-host", NAME.xForwardedHost],
  ["x-forwarded-port", NAME.xForwardedPort],
  ["x-request-id", NAME.xRequestId],
  ["trailer", NAME.trailer],
  ["forwarded", NAME.forwarded],
  ["traceparent", NAME.traceparent],
  ["tracestate", NAME.tracestate],
  ["date", NAME.date],
  ["cdn-loop", NAME.cdnLoop],
  ["max-forwards", NAME.maxForwards],
  ["x-real-ip", NAME.xRealIp],
  ["patina-error", NAME.patinaError],
  ["patina-prefer-region", NAME.steering],
  ["patina-force-region", NAME.steering],
  ["patina-prefer-machine", NAME.steering],
  ["patina-force-machine", NAME.steering],
  ["fly-prefer-region", NAME.steering],
  ["fly-force-region", NAME.steering],
  ["fly-prefer-instance-id", NAME.steering],
  ["fly-force-instance-id", NAME.steering],
  ...["", "-src", "-failed", "-cache-status"].flatMap(
    (suffix) =>
      [
        [`fly-replay${suffix}`, NAME.replay],
        [`patina-replay${suffix}`, NAME.replay],
      ] as const,
  ),
  ["patina-replay-to", NAME.replay],
];

const LONGEST = Math.max(...NAMES.map(([text]) => text.length));
const LETTERS = 32;
const BY_LENGTH_AND_LETTER: readonly (readonly (readonly [Uint8Array, number])[])[] = Array.from(
  { length: (LONGEST + 1) * LETTERS },
  (_, place) =>
    NAMES.filter(([text]) => placeOf(text.length, text.charCodeAt(0)) === place).map(
      ([text, name]) => [bytesOf(text), name],
    ),
);

function placeOf(length: number, first: number): number {
  return length * LETTERS + (first & (LETTERS - 1));
}

/** The number of the name in a range, `NAME.other` when it is none of ours. */
export function nameOf(bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  const candidates =
    length > LONGEST
      ? NONE
      : (BY_LENGTH_AND_LETTER[placeOf(length, bytes[start] as number)] as typeof NONE);
  for (let index = 0; index < candidates.length; index += 1) {
    const candidate = candidates[index] as readonly [Uint8Array, number];
    const likeness = likenessOf(bytes, start, candidate[0]);
    if (likeness === SAME) return candidate[1];
    if (likeness === LOOKALIKE) return NAME.lookalike;
  }
  // Nearly all names differ in their first letter.
  if (length <= X_FORWARDED.length || lowerOf(bytes[start] as number) !== SMALL_X)
    return NAME.other;
  const likeness = likenessOf(bytes, start, X_FORWARDED);
  if (likeness === DIFFERENT) return NAME.other;
  return likeness === SAME ? NAME.xForwardedOther : NAME.lookalike;
}

function likenessOf(bytes: Uint8Array, start: number, text: Uint8Array): number {
  let likeness = SAME;
  for (let index = 0; index < text.length; index += 1) {
    const byte = bytes[start + index] as number;
    const wanted = text[index] as number;
    if (lowerOf(byte) === wanted) continue;
    if (wanted !== DASH || IS_ALPHANUMERIC[byte] === 1) return DIFFERENT;
    likeness = LOOKALIKE;
  }
  return likeness;
}

const NONE: readonly (readonly [Uint8Array, number])[] = [];
const X_FORWARDED = bytesOf("x-forwarded-");
const SMALL_X = 0x78;
const DIFFERENT = 0;
const LOOKALIKE = 1;
const SAME = 2;

/**
 * Whether a Connection header may make a proxy drop this name. Framing, routing and what we say of
 * the client may not be talked away: naming them there is a known way to bypass checks behind us.
 */
export function isNominable(name: number): boolean {
  switch (name) {
    case NAME.host:
    case NAME.contentLength:
    case NAME.transferEncoding:
    case NAME.expect:
    case NAME.te:
    case NAME.upgrade:
    case NAME.maxForwards:
    case NAME.via:
    case NAME.cdnLoop:
    case NAME.xForwardedFor:
    case NAME.xForwardedProto:
    case NAME.xForwardedHost:
    case NAME.xForwardedPort:
    case NAME.xForwardedOther:
    case NAME.xRealIp:
    case NAME.xRequestId:
    case NAME.forwarded:
      return false;
    default:
      return true;
  }
}

/** Whether a trailer section may not carry this name (RFC 9110 section 6.5.1). */
export function isForbiddenTrailer(name: number): boolean {
  return name !== NAME.other && name !== NAME.nominated && name !== NAME.date;
}

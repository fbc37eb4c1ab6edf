/**
 * Assigns small integer IDs to the header names that the proxy acts on.
 *
 * A name is classified once, while its line is parsed, and without creating a string. It is
 * compared only with the known names of the same length and first letter.
 */
import { DASH, IS_ALPHANUMERIC, lowerOf } from "./bytes.ts";

/** IDs of header names. Headers with the ID `other` are forwarded unchanged. */
export const NAME = {
  other: 0,
  /** A header to drop, because Connection lists it or an app's settings remove it. */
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
  /** Authorization or Proxy-Authorization. */
  credentials: 13,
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
   * A known name with other punctuation instead of `-`. CGI-style servers treat `X_Forwarded_For`,
   * and some also `X.Forwarded.For`, as `X-Forwarded-For`, so forwarding it would let a client
   * spoof that header.
   */
  lookalike: 24,
  date: 25,
  cdnLoop: 26,
  maxForwards: 27,
  /** Any other `X-Forwarded-*` header, such as -User, -Prefix or -Client-Cert. */
  xForwardedOther: 28,
  xRealIp: 29,
  patinaError: 30,
  /** A header that steers a request to a region or machine. Only trusted clients may send it. */
  steering: 31,
  /** A header that requests or describes a replay (`fly-replay`). No client may send it. */
  replay: 32,
  /**
   * Set by Fly.io's proxy or by a proxy that verifies client certificates, so apps trust the value. Only
   * trusted peers may send it.
   */
  flyProxy: 33,
} as const;

/**
 * Lists the checks that the first edge has made, for the edge of another region. Clients cannot send it, and
 * edges that predate it drop it too, as they do any `X-Forwarded-*`.
 */
export const AUTHENTICATED_HEADER = "x-forwarded-authenticated";

/** The lower-case names that have an ID. */
export const KNOWN_NAMES: readonly (readonly [string, number])[] = [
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
  ["authorization", NAME.credentials],
  ["proxy-authorization", NAME.credentials],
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
  ["patina-route", NAME.replay],
  [AUTHENTICATED_HEADER, NAME.replay],
  ["x-forwarded-subrequest", NAME.replay],
  ["x-forwarded-session", NAME.replay],
  ["x-forwarded-sampled", NAME.replay],
  ["x-forwarded-declinable", NAME.replay],
  ["x-forwarded-private", NAME.replay],
  ["client-cert", NAME.flyProxy],
  ["client-cert-chain", NAME.flyProxy],
  ["fly-client-ip", NAME.flyProxy],
  ["fly-dispatch-start", NAME.flyProxy],
  ["fly-forwarded-port", NAME.flyProxy],
  ["fly-forwarded-proto", NAME.flyProxy],
  ["fly-forwarded-ssl", NAME.flyProxy],
  ["fly-preferred-instance-unavailable", NAME.flyProxy],
  ["fly-region", NAME.flyProxy],
  ["fly-request-id", NAME.flyProxy],
  ["fly-src", NAME.flyProxy],
  ["fly-src-signature", NAME.flyProxy],
  ["fly-traceparent", NAME.flyProxy],
  ["fly-tracestate", NAME.flyProxy],
  ["x-request-start", NAME.flyProxy],
];

/** Returns the bit for a name ID in `HeaderLines.names`. `other` and `nominated` have no bit. */
export function bitOf(name: number): number {
  return name < NAME.host ? 0 : 1 << (name - NAME.host);
}

/** Returns the lower-case header names that have this ID. */
export function namesOf(name: number): string[] {
  return KNOWN_NAMES.filter(([, number]) => number === name).map(([text]) => text);
}

const LONGEST = Math.max(...KNOWN_NAMES.map(([text]) => text.length));
/** Number of leading bytes of a name that `nameOf` needs to classify it correctly. */
export const NAME_BYTES_NEEDED = LONGEST + 1;

interface KnownName {
  readonly text: string;
  readonly name: number;
}

/** The known names, indexed by `groupOf`. */
const NAME_GROUPS = Array.from({ length: groupOf(LONGEST + 1, 0) }, (): KnownName[] => []);
for (const [text, name] of KNOWN_NAMES)
  NAME_GROUPS[groupOf(text.length, text.charCodeAt(0))]?.push({ text, name });

/** The lowest five bits of a letter are the same in upper and lower case. */
function groupOf(length: number, firstByte: number): number {
  return (length << 5) | (firstByte & 0x1f);
}

/** Returns the ID of the header name in a byte range, or `NAME.other` if it is unknown. */
export function nameOf(bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  if (length <= LONGEST) {
    const candidates = NAME_GROUPS[groupOf(length, bytes[start] as number)] as readonly KnownName[];
    for (let index = 0; index < candidates.length; index += 1) {
      const { text, name } = candidates[index] as KnownName;
      const match = compareName(bytes, start, text);
      if (match !== DIFFERENT) return match === SAME ? name : NAME.lookalike;
    }
  }
  if (length <= X_FORWARDED.length) return NAME.other;
  const match = compareName(bytes, start, X_FORWARDED);
  if (match === DIFFERENT) return NAME.other;
  return match === SAME ? NAME.xForwardedOther : NAME.lookalike;
}

/**
 * Compares the bytes at `start` with the lower-case `text`, ignoring case. Returns `LOOKALIKE` if
 * they differ only by other punctuation in place of a dash.
 */
function compareName(bytes: Uint8Array, start: number, text: string): number {
  let match = SAME;
  for (let index = 0; index < text.length; index += 1) {
    const byte = bytes[start + index] as number;
    const expected = text.charCodeAt(index);
    if (lowerOf(byte) === expected) continue;
    if (expected !== DASH || IS_ALPHANUMERIC[byte] === 1) return DIFFERENT;
    match = LOOKALIKE;
  }
  return match;
}

/** The prefix of the names with the ID `xForwardedOther`. */
export const X_FORWARDED = "x-forwarded-";
const DIFFERENT = 0;
const LOOKALIKE = 1;
const SAME = 2;

/**
 * Returns true if listing this header in Connection removes it. Framing, routing and client
 * identity headers are protected, because stripping them that way is a known attack on backend
 * checks.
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
    case NAME.flyProxy:
    case NAME.xRequestId:
    case NAME.forwarded:
      return false;
    default:
      return true;
  }
}

/** The headers in which Authelia and oauth2-proxy identify a user. */
export const IDENTITY_HEADERS = [
  "remote-user",
  "remote-groups",
  "remote-name",
  "remote-email",
  "x-auth-request-user",
  "x-auth-request-groups",
  "x-auth-request-email",
  "x-auth-request-preferred-username",
];

/**
 * Returns true if this name is forbidden in request trailers (RFC 9110 section 6.5.1). Some servers
 * merge trailers into the headers, so a client could use them to forge headers that only the edge
 * may set. `text` holds the name's bytes.
 */
export function isForbiddenRequestTrailer(name: number, text: Uint8Array): boolean {
  switch (name) {
    case NAME.other:
      return IDENTITY_HEADERS.some(
        (one) => one.length === text.length && compareName(text, 0, one) !== DIFFERENT,
      );
    case NAME.nominated:
    case NAME.date:
    case NAME.traceparent:
    case NAME.tracestate:
    case NAME.xRequestId:
      return false;
    default:
      return true;
  }
}

/**
 * Returns true if this name is forbidden in response trailers, because it affects framing or only
 * the edge may set it.
 */
export function isForbiddenResponseTrailer(name: number): boolean {
  switch (name) {
    case NAME.contentLength:
    case NAME.transferEncoding:
    case NAME.connection:
    case NAME.keepAlive:
    case NAME.proxyConnection:
    case NAME.te:
    case NAME.upgrade:
    case NAME.patinaError:
      return true;
    default:
      return false;
  }
}

/**
 * Shared-memory table of each endpoint's usual latency, on whichever machine. Load balancing compares a
 * response with it, so that a report or a long poll does not make its machine look slow.
 *
 * An app's methods and paths are hashed to a fixed number of endpoints, so visitors cannot fill the table.
 * Paths that collide form one endpoint with a wider spread, whose responses count for less.
 * An endpoint's 3xx responses have a separate entry, because they usually skip its work.
 * Writes are not atomic, because a race loses only one sample of an average.
 */

/** Offsets of an entry's fields. `key` and those of `POLLS` are in `words`, and the others are in `floats`. */
export const ENDPOINT = {
  key: 0,
  samples: 1,
  usualMs: 2,
  /** Mean difference between consecutive latencies. Unlike the variance, it ignores a lasting shift. */
  spreadMs: 3,
  lastMs: 4,
  /** Usual time between the starts of two requests. */
  gapMs: 6,
} as const;

/** Offsets of the integers of `long-polls.ts`. */
export const POLLS = {
  /** Number of requests that have started. It wraps around. */
  starts: 7,
  /** Number of further ordinary responses for which the endpoint is treated as a long poll. */
  credit: 8,
  /** The health record of the machine on which a request has last waited, or 0. */
  waitedAt: 9,
  /** The low 32 bits of the time of the latest start. */
  startedAt: 10,
} as const;

/** The endpoint that collects the first response of each of an app's other endpoints. */
export const NEW_ENDPOINTS = 63;

/** One thread's view of the table. */
export class EndpointCells {
  readonly floats: Float32Array;
  readonly words: Int32Array;
  /** Time between the latest `use` and the previous use of the same entry, in whole milliseconds. */
  idleMs = 0;

  constructor(buffer: SharedArrayBuffer) {
    this.floats = new Float32Array(buffer);
    this.words = new Int32Array(buffer);
  }

  /** Allocates the table, which uses at most 11 MiB. */
  static allocate(): SharedArrayBuffer {
    return new SharedArrayBuffer((ENTRIES + 2 * ENDPOINTS_PER_APP + 1) * WORDS * 4);
  }

  /** Returns the offset of an endpoint's main entry, or 0 if it has none. Unlike `use`, it changes nothing. */
  find(appHash: number, endpoint: number): number {
    const index = endpoint & (ENDPOINTS_PER_APP - 1);
    for (let choice = 0; choice < CHOICES; choice += 1) {
      const at = positionOf(appHash, index, choice);
      if (this.words[at + ENDPOINT.key] === (appHash ^ index)) return at;
    }
    return 0;
  }

  /** Returns the offset of an endpoint's entry, or 0 if active endpoints occupy all of its positions. */
  use(appHash: number, endpoint: number, isRedirect: boolean, nowMs: number): number {
    const { words } = this;
    const index = (endpoint & (ENDPOINTS_PER_APP - 1)) + (isRedirect ? ENDPOINTS_PER_APP : 0);
    const key = appHash ^ index;
    const now = nowMs | 0;
    let free = 0;
    for (let choice = 0; choice < CHOICES; choice += 1) {
      const at = positionOf(appHash, index, choice);
      const idleMs = Math.abs((now - (words[at + USED_AT] as number)) | 0);
      if (words[at + ENDPOINT.key] === key) {
        this.idleMs = Math.min(idleMs, PROTECTED_MS);
        words[at + USED_AT] = now;
        return at;
      }
      if (free === 0 && (words[at + ENDPOINT.key] === 0 || idleMs > PROTECTED_MS)) free = at;
    }
    if (free === 0) return 0;
    words.fill(0, free, free + WORDS);
    words[free + ENDPOINT.key] = key;
    words[free + USED_AT] = now;
    this.idleMs = 0;
    return free;
  }
}

/**
 * Hashes the method and the first three path segments of the request line in `bytes`. Segments that
 * contain a digit are usually IDs or versions, and are skipped. The hash has 30 bits, of which the
 * lowest six select the app's entry.
 */
export function endpointOf(bytes: Uint8Array, methodEnd: number): number {
  let hash = (bytes[0] as number) + methodEnd;
  let segmentHash = hash;
  let hasDigit = false;
  let segments = 0;
  const end = Math.min(bytes.length, methodEnd + PATH_BYTES_MAX);
  for (let at = methodEnd + 2; at < end && segments < 3; at += 1) {
    const byte = bytes[at] as number;
    if (byte === SLASH || byte === QUESTION_MARK || byte === SPACE) {
      if (hasDigit) segmentHash = hash;
      else segments += 1;
      hash = segmentHash;
      hasDigit = false;
      if (byte !== SLASH) break;
    } else if (byte >= ZERO && byte <= NINE) hasDigit = true;
    else segmentHash = Math.imul(segmentHash ^ byte, 0x0100_0193);
  }
  const mixed = Math.imul(hash, 0x9e37_79b1);
  return ((mixed >>> 8) << 6) | ((mixed >>> 26) % NEW_ENDPOINTS);
}

/**
 * Hashes a request's target if its endpoint may omit a part of it, such as an ID or a query. Otherwise
 * returns 0. The hash has 30 bits.
 */
export function variantOf(bytes: Uint8Array, methodEnd: number): number {
  let hash = 0;
  let slashes = 0;
  let hasDetail = false;
  for (let at = methodEnd + 1; at < bytes.length && bytes[at] !== SPACE; at += 1) {
    const byte = bytes[at] as number;
    if (byte === SLASH) slashes += 1;
    hasDetail ||= slashes > 3 || byte === QUESTION_MARK || (byte >= ZERO && byte <= NINE);
    hash = Math.imul(hash ^ byte, 0x0100_0193);
  }
  return hasDetail ? Math.imul(hash, 0x9e37_79b1) >>> 2 : 0;
}

function positionOf(appHash: number, index: number, choice: number): number {
  return (1 + ((appHash >>> (choice * 4)) & (ENTRIES - 1)) + index) * WORDS;
}

const ENDPOINTS_PER_APP = 64;
const ENTRIES = 2 ** 18;
const CHOICES = 4;
/** Offset of the low 32 bits of the time of an entry's latest use. */
const USED_AT = 5;
const WORDS = 11;
/** An entry that was used this recently is not replaced. */
const PROTECTED_MS = 60_000;
const PATH_BYTES_MAX = 96;
const SPACE = 0x20;
const SLASH = 0x2f;
const ZERO = 0x30;
const NINE = 0x39;
const QUESTION_MARK = 0x3f;

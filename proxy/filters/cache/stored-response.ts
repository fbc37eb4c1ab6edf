/** Holds a response in the form in which it is sent, and derives 304 and 206 responses from it. */
import type { Header, StoredReply } from "../../exchange/filter.ts";
import { CDN_CONTROLS, isPrivate, type ValuesOf } from "../../http/cache-restrictions.ts";
import { isContentDigest, isDigest } from "../../http/digest-headers.ts";
import { REASONS } from "../../http/reason-phrases.ts";
import type { CacheRequest } from "./cache-request.ts";
import type { Freshness } from "./freshness.ts";
import { isNotModified, rangeOf, type Validators } from "./preconditions.ts";

/** A body in shared memory. See `StoredReply` for how long its chunks are valid. */
export interface StoredBody {
  readonly chunks: readonly Buffer[];
  readonly length: number;
  readonly retain: StoredReply["retain"];
}

/** The part of a response other than its body, in a form that JSON can represent. */
export interface StoredHead {
  readonly status: number;
  /** The result of `linesOf`, without `Content-Length`. */
  readonly lines: string;
  readonly freshness: Freshness;
  /** When the head arrived, on the thread's monotonic clock. */
  readonly receivedAtMs: number;
}

export class StoredResponse implements Validators {
  readonly status: number;
  readonly freshness: Freshness;
  readonly body: StoredBody;
  readonly etag: string;
  readonly lastModified: string;
  readonly date: string;
  /**
   * False for an encoded body without a strong validator. The edge may have compressed it, and compressed
   * bytes differ between edges and from the machine's ranges.
   */
  readonly hasStableBytes: boolean;
  readonly receivedAtMs: number;
  readonly #head: Buffer;
  /** The reply of the last plain hit, which stays valid until the age reaches the next second. */
  #hit: StoredReply | null = null;
  #hitAge = -1;

  constructor({ status, lines, freshness, receivedAtMs }: StoredHead, body: StoredBody) {
    const text = headText(status, lines, body.length);
    this.status = status;
    this.freshness = freshness;
    this.body = body;
    this.etag = firstValueIn(text, "etag");
    this.lastModified = firstValueIn(text, "last-modified");
    this.date = firstValueIn(text, "date");
    this.hasStableBytes = !text.includes("\r\ncontent-encoding: ") || this.etag.startsWith('"');
    this.receivedAtMs = receivedAtMs;
    // A pooled buffer would keep its entire pool alive.
    this.#head = Buffer.allocUnsafeSlow(text.length);
    this.#head.write(text, "latin1");
  }

  /** The stored headers, without `Content-Length`. They are parsed on demand, which saves memory. */
  get headers(): Header[] {
    const lines = this.#head.toString("latin1").split("\r\n").slice(1, -1);
    return lines.flatMap((line): Header[] => {
      const colonAt = line.indexOf(":");
      const name = line.slice(0, colonAt);
      return name === "content-length" ? [] : [[name, line.slice(colonAt + 2)]];
    });
  }

  ageAt(nowMs: number): number {
    // Another thread may have stored the response since this thread last read the clock.
    return this.freshness.ageSeconds + Math.max(0, nowMs - this.receivedAtMs) / 1_000;
  }

  /** Returns whether the response is fresh, or has been stale for less than `graceSeconds`. */
  isUsableAt(nowMs: number, graceSeconds: number): boolean {
    if (nowMs - this.receivedAtMs >= RESIDENCE_MS_MAX) return false;
    return this.ageAt(nowMs) < this.freshness.lifetimeSeconds + graceSeconds;
  }

  /** `outcome` is the start of the parameters in `Cache-Status` (RFC 9211). */
  replyTo(request: CacheRequest, nowMs: number, outcome: string): StoredReply {
    const age = Math.floor(this.ageAt(nowMs));
    const isPlain =
      request.range === "" && request.ifNoneMatch === "" && request.ifModifiedSince === "";
    const isHit = isPlain && outcome === "hit";
    if (isHit && age === this.#hitAge) return this.#hit as StoredReply;
    const { chunks, retain } = this.body;
    const ttl = this.freshness.lifetimeSeconds - age;
    const lines = detached(
      `age: ${age}\r\ncache-status: ${CACHE_NAME}; ${outcome}; ttl=${ttl}\r\n`,
    );
    const { status } = this;
    const complete = { appId: request.app, status, head: this.#head, lines, body: chunks, retain };
    if (!isHit) return isPlain ? complete : this.#applyConditions(request, complete);
    this.#hitAge = age;
    return (this.#hit = complete);
  }

  #applyConditions(request: CacheRequest, complete: StoredReply): StoredReply {
    const derive = (status: number, headers: Header[], body: Buffer[] = []): StoredReply => {
      const length = body.reduce((sum, chunk) => sum + chunk.length, 0);
      const head = Buffer.from(headText(status, linesOf(headers), length), "latin1");
      return { ...complete, status, head, body };
    };
    // Preconditions apply only to a successful response (RFC 9110 section 13.2.1).
    if (this.status < 300 && isNotModified(request, this)) {
      const headers = this.headers.filter(([name]) => IN_NOT_MODIFIED.includes(name));
      return derive(304, headers);
    }
    const { length, chunks } = this.body;
    const range =
      this.status === 200 && this.hasStableBytes ? rangeOf(request, this, length) : null;
    if (range === null) return complete;
    if (range.start >= range.end)
      return derive(416, [
        ["date", this.date],
        ["content-range", `bytes */${length}`],
      ]);
    const headers = this.headers.filter(
      ([name]) => name !== "content-range" && !isContentDigest(name),
    );
    headers.push(["content-range", `bytes ${range.start}-${range.end - 1}/${length}`]);
    return derive(206, headers, sliceOf(chunks, range.start, range.end));
  }
}

/** Returns the headers to store (RFC 9111 section 3.1), with a `Date` if there is none. */
export function storedHeadersOf(headers: readonly Header[]): Header[] {
  const kept = headers.filter(([name]) => !NOT_STORED.includes(name));
  if (!kept.some(([name]) => name === "date")) kept.push(["date", new Date().toUTCString()]);
  return kept;
}

/** Applies the headers of a 304, except for those that describe the stored bytes (RFC 9111 section 3.2). */
export function updateHeaders(stored: readonly Header[], received: readonly Header[]): Header[] {
  const updates = storedHeadersOf(received).filter(
    ([name]) => !NOT_UPDATED.includes(name) && !isDigest(name),
  );
  const names = new Set(updates.map(([name]) => name));
  // A stored lifetime for CDNs would override the new restriction.
  if (isPrivate(valuesIn(updates))) for (const name of CDN_CONTROLS) names.add(name);
  return [...stored.filter(([name]) => !names.has(name)), ...updates];
}

export function valuesIn(headers: readonly Header[]): ValuesOf {
  return (wanted) => headers.filter(([name]) => name === wanted).map(([, value]) => value);
}

/** Returns a flat copy. A substring keeps its parent alive, and a concatenation keeps its parts. */
export function detached(text = ""): string {
  return Buffer.from(text, "utf8").toString("utf8");
}

export function linesOf(headers: readonly Header[]): string {
  return headers.map(([name, value]) => `${name}: ${value}\r\n`).join("");
}

function firstValueIn(head: string, name: string): string {
  const at = head.indexOf(`\r\n${name}: `);
  return at < 0 ? "" : head.slice(at + name.length + 4, head.indexOf("\r\n", at + 2));
}

function headText(status: number, lines: string, bodyBytes: number): string {
  const length = status === 204 || status === 304 ? "" : `content-length: ${bodyBytes}\r\n`;
  return `HTTP/1.1 ${status} ${REASONS[status] ?? ""}\r\n${lines}${length}`;
}

function sliceOf(chunks: readonly Buffer[], start: number, end: number): Buffer[] {
  const slices: Buffer[] = [];
  let offset = 0;
  for (const chunk of chunks) {
    if (offset < end && offset + chunk.length > start)
      slices.push(chunk.subarray(Math.max(0, start - offset), end - offset));
    offset += chunk.length;
  }
  return slices;
}

/** Identifies this cache in `Cache-Status`. */
export const CACHE_NAME = "Patina";
/** Purges are replicated for seven days, so an edge that has been cut off for longer could miss one. */
const RESIDENCE_MS_MAX = 7 * 86_400_000;
const NOT_STORED = [
  "connection",
  "keep-alive",
  "proxy-connection",
  "te",
  "transfer-encoding",
  "upgrade",
  "proxy-authenticate",
  "proxy-authentication-info",
  "proxy-authorization",
  "content-length",
  "age",
  "set-cookie",
  "set-cookie2",
  "cache-tag",
  "x-request-id",
  "patina-error",
];
const NOT_UPDATED = ["content-range", "content-encoding", "accept-ranges", "etag", "vary"];
/** See RFC 9110 section 15.4.5. */
const IN_NOT_MODIFIED = [
  "cache-control",
  "cdn-cache-control",
  "content-location",
  "date",
  "etag",
  "expires",
  "last-modified",
  "vary",
];

/** What a request runs on: a connection to a machine of its own, or a stream of one that others share. */
import type { Splice } from "../sockets/types.ts";
import type { Upstream } from "../types.ts";

/** Who hears of it while a request runs on it. */
export interface UpstreamOwner {
  /** The TCP connect succeeded; `connectMs` is how long it took. */
  upstreamConnected(connectMs: number): void;
  /** Bytes of HTTP/1.1 arrived, valid during the call only. */
  upstreamBytes(bytes: Buffer, start: number, end: number): void;
  /** Asked within a long body: where its next bytes may go without being seen. */
  nextSplice?(): Splice | null;
  /** So many have gone there. */
  upstreamSpliced?(length: number): void;
  /** The upstream closed its sending side. `upstreamClosed` may follow. */
  upstreamEnded(): void;
  /**
   * The connection is gone; `code` is the system's error code or `""`. At most once. `REFUSED_STREAM` = the
   * machine says that it has not looked at the request.
   */
  upstreamClosed(code: string): void;
  /** Everything held back was taken by the network. */
  upstreamDrained(): void;
}

export interface UpstreamLink {
  readonly upstream: Upstream;
  /** The request that uses it; `null` = none does. */
  owner: UpstreamOwner | null;
  /** How long the machine keeps it idle, as it says. */
  keptIdleMs: number;
  /** More of a long body is coming: read into a buffer of its own. */
  isStreaming: boolean;
  /** Whether bytes written before still wait for the network. */
  readonly isCongested: boolean;
  /** Writes HTTP/1.1; true = the receiver keeps up. After false wait for `upstreamDrained`. */
  write(bytes: Uint8Array): boolean;
  /**
   * The same for bytes that may change after the call, at most as many as one read brings. `isLast`: nothing
   * follows them soon; else they may wait for more until the end of this turn of the event loop.
   */
  writeCopy(bytes: Buffer, isLast: boolean): boolean;
  pause(): void;
  resume(): void;
  /** Ends our sending side, after what was written. */
  end(): void;
  /** Closes at once; the owner hears nothing more. Idempotent. */
  destroy(): void;
  /** Whether `bytes` may be written on without a copy: they are in a buffer that no other uses. */
  ownsBytes(bytes: Buffer): boolean;
  /** The bytes of the current read are still in use by their receiver: never read over them. */
  releaseBytes(bytes: Buffer): void;
}

/** `code` of a stream that the machine has not looked at (RFC 9113 section 8.7). */
export const REFUSED_STREAM = "REFUSED_STREAM";

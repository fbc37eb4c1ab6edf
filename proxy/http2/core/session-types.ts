/** The options of an HTTP/2 session, and the events that it reports to its driver. */
import type { BudgetCode } from "./frame-budget.ts";
import type { BufferSource } from "./frame-output.ts";
import type { FieldBlock } from "./hpack/field-block.ts";
import type { Stream } from "./stream.ts";

/** The error code under which a failed session is counted in the metrics. */
export type SessionFault = BudgetCode | "HTTP2_SYNTAX" | "HEAD_TOO_LARGE";

export interface SessionLimits {
  /** Maximum number of streams that the peer may have open. */
  readonly streamsMax: number;
  /** Initial and maximum size of a stream's receive window. */
  readonly windowBytes: number;
  readonly windowBytesMax: number;
  /** Maximum size of a header section. */
  readonly headBytesMax: number;
}

/** Receives a session's events. No method may throw. */
export interface SessionOwner {
  /**
   * The peer has opened a stream. The owner must set its receiver or reset it. The fields are valid only
   * during the call.
   */
  opened?(stream: Stream, fields: FieldBlock, isLast: boolean): void;
  /** Called when `output` has frames to write, and not again until after `wasWritten`. */
  hasOutput(): void;
  /** `output` is large enough that it should be written immediately, if the socket accepts it. */
  outputIsFull(): void;
  /** Called when a stream is closed in both directions. */
  closed(stream: Stream): void;
  /** Called before a stream is refused, so that the owner can close those that it no longer needs. */
  releaseStreams?(): void;
  /** Called when the peer tries to exceed its stream limit. */
  refusedStream?(): void;
  /** Called with the error code when the peer sends GOAWAY. */
  goAwayReceived(code: number): void;
  /**
   * Called when the peer has acknowledged the GOAWAY sent by `goAway`, so no new stream is in
   * transit.
   */
  goAwayAcknowledged?(): void;
}

export interface SessionOptions {
  readonly role: "server" | "client";
  readonly limits: SessionLimits;
  readonly owner: SessionOwner;
  readonly buffers: BufferSource;
  /** The memory that header sections are decoded into. All sessions of a thread may share it. */
  readonly fields: FieldBlock;
  /** Returns precise monotonic milliseconds. */
  readonly clock: () => number;
  /**
   * The peer is another edge, which multiplexes many clients and limits each of them itself. Frame budgets
   * do not apply, or one app's clients could get the connection closed for all apps.
   */
  readonly isPeerEdge?: boolean;
  /** The ID of a client's first stream. Default 1. */
  readonly firstStreamId?: number;
}

export interface FieldsEnd {
  /** The header section ends the stream. */
  readonly isLast: boolean;
  /** The header section is an interim (1xx) response. */
  readonly isInterim?: boolean;
}

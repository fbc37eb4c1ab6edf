/**
 * Encodes the messages that edges exchange to divide each service's hard limit (maximum concurrent
 * requests) among them. All integers are little-endian.
 *
 *     message  is greeting u8 | sequence u64 | report*
 *     report   service u64 | ack u64 | ticket u32 | load u32 | claim u32 | flags u8
 */
import { ByteReader } from "#base/bytes/byte-reader.ts";
import { ByteWriter } from "#base/bytes/byte-writer.ts";
import { failure, success, type Result } from "#base/result.ts";

/** One edge's usage of one service. */
export interface Usage {
  /**
   * The edge's queue position when the limit is too small for every edge to get a share. The lowest
   * ticket goes first.
   */
  readonly ticket: number;
  /** The edge's recent peak of in-flight requests. */
  readonly load: number;
  /**
   * The edge promises not to exceed this many in-flight requests until the other edges acknowledge
   * a higher claim.
   */
  readonly claim: number;
  /**
   * Whether load balancing is skipping the service because the edge's share of its limit is used
   * up.
   */
  readonly isSkipping: boolean;
  /**
   * Whether requests are waiting, because the edge's share of the limit is used up and no other
   * machine is available.
   */
  readonly isWaiting: boolean;
  /**
   * Whether the edge claims more of the limit than its target share only because of requests that
   * are still in flight.
   */
  readonly isDraining: boolean;
}

export interface Report {
  readonly service: number;
  /** Null if the sender has stopped using the service. */
  readonly usage: Usage | null;
  /**
   * Sequence number of the latest report on this service that the sender has received from the
   * recipient, or 0 if there is none.
   */
  readonly ack: number;
  readonly wantsAck: boolean;
}

interface LimitMessage {
  /**
   * Whether the message asks if the recipient is an edge. An edge responds with all of its reports.
   */
  readonly isGreeting: boolean;
  /**
   * Orders the sender's messages. For each service, the report with the highest sequence number
   * wins.
   */
  readonly sequence: number;
  readonly reports: readonly Report[];
}

/** Maximum number of service usage reports that fit in one datagram between two replicas. */
export const REPORTS_MAX = 35;

export function encodeLimitMessage({ isGreeting, sequence, reports }: LimitMessage): Uint8Array {
  const writer = WRITER;
  writer.reset();
  writer.u8(isGreeting ? 1 : 0);
  writer.u53le(sequence);
  for (const { service, usage, ack, wantsAck } of reports) {
    writer.u53le(service);
    writer.u53le(ack);
    writer.u32le(usage?.ticket ?? 0);
    writer.u32le(usage?.load ?? 0);
    writer.u32le(usage?.claim ?? 0);
    writer.u8((usage === null ? LEFT : flagsOf(usage)) | (wantsAck ? WANTS_ACK : 0));
  }
  return writer.finish();
}

export function decodeLimitMessage(bytes: Uint8Array): Result<LimitMessage, string> {
  const reader = new ByteReader(bytes);
  const isGreeting = reader.u8() === 1;
  const sequence = reader.u53le();
  const reports: Report[] = [];
  while (reader.failure === null && reader.remaining > 0) reports.push(readReport(reader));
  if (reader.failure !== null) return failure(reader.failure);
  return success({ isGreeting, sequence, reports });
}

/** Returns whether two usage reports are equal, ignoring `load`. */
export function isSameClaim(one: Usage, other: Usage): boolean {
  return (
    one.claim === other.claim && one.ticket === other.ticket && flagsOf(one) === flagsOf(other)
  );
}

function flagsOf({ isSkipping, isWaiting, isDraining }: Usage): number {
  return (isSkipping ? SKIPPING : 0) | (isWaiting ? WAITING : 0) | (isDraining ? DRAINING : 0);
}

function readReport(reader: ByteReader): Report {
  const service = reader.u53le();
  const ack = reader.u53le();
  const ticket = reader.u32le();
  const load = reader.u32le();
  const claim = reader.u32le();
  const flags = reader.u8();
  const has = (flag: number): boolean => (flags & flag) !== 0;
  const usage = {
    ticket,
    load,
    claim,
    isSkipping: has(SKIPPING),
    isWaiting: has(WAITING),
    isDraining: has(DRAINING),
  };
  return { service, usage: has(LEFT) ? null : usage, ack, wantsAck: has(WANTS_ACK) };
}

const HEADER_BYTES = 9;
const REPORT_BYTES = 29;
/** Reused, because allocating a writer takes longer than encoding a message. */
const WRITER = new ByteWriter(HEADER_BYTES + REPORTS_MAX * REPORT_BYTES);
const SKIPPING = 1;
const WAITING = 2;
const DRAINING = 4;
const LEFT = 8;
const WANTS_ACK = 16;

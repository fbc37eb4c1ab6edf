/**
 * Encodes DNS records and responses. `dns-packet` encodes the data that contains names. It cannot
 * compress names, so the owner of each record is written here, as a pointer to an earlier name. A
 * pointer to the question also makes cached records repeat the letter case of each query.
 */
import { encode, type Answer as PacketRecord } from "dns-packet";
import { RCODE, type Rcode } from "./metrics.ts";
import { HEADER_BYTES, type Query } from "./query.ts";

/** A record with one character per byte. Short strings cost much less to create than buffers. */
export type EncodedRecord = string;

/** The encoded records of a response. They fit every query for the same name and type. */
export interface Answer {
  readonly rcode: Rcode;
  readonly answers: readonly EncodedRecord[];
  readonly authorities: readonly EncodedRecord[];
  readonly additionals: readonly EncodedRecord[];
  /**
   * The index in `answers` at which each group of equally near addresses ends. Every response rotates
   * the records within their groups. Absent if the order is fixed.
   */
  readonly groupEnds?: readonly number[] | undefined;
  /** Equivalent answer sections. If present, every response has one of them instead of `answers`. */
  readonly choices?: readonly (readonly EncodedRecord[])[] | undefined;
}

/** Maximum size of a UDP response, which avoids IP fragmentation on any IPv6 path. */
const UDP_BYTES_MAX = 1_232;
/** Maximum size of the answer section. It leaves space for a question and OPT in a TCP message. */
export const ANSWERS_BYTES_MAX = 65_000;
/** Largest offset that a compression pointer can hold. */
export const POINTER_MAX = 0x3fff;
/** Offset of the target name within an encoded SRV record. */
export const SRV_TARGET_OFFSET = 18;

/** Returns an answer without records. */
export function errorAnswer(rcode: Rcode): Answer {
  return { rcode, answers: [], authorities: [], additionals: [] };
}

/** Encodes an A or AAAA record. `ownerAt` is the offset of its name, and `ttl` is below 65,536. */
export function addressRecord(ownerAt: number, ttl: number, ip: string): EncodedRecord {
  const type = ip.length === 4 ? TYPE_A : TYPE_AAAA;
  const high = 0xc0 | (ownerAt >> 8);
  const low = ownerAt & 0xff;
  const head = String.fromCharCode(
    high,
    low,
    0,
    type,
    0,
    CLASS_IN,
    0,
    0,
    ttl >> 8,
    ttl & 0xff,
    0,
    ip.length,
  );
  return head + ip;
}

/** Encodes any record whose `name` is ".". `ownerAt` is the offset of its real name in the response. */
export function encodeRecord(ownerAt: number, record: PacketRecord): EncodedRecord {
  // The pointer overwrites the last byte of the header and the one byte of the root name.
  const bytes = encode({ answers: [record] }).subarray(HEADER_BYTES - 1);
  bytes.writeUInt16BE(0xc000 | ownerAt, 0);
  return bytes.toString("latin1");
}

/**
 * Encodes the response to a query. If it is too large for the transport, the additional records are
 * omitted. If that is not enough, it has the records that fit and the TC flag (RFC 2181, section 9).
 * `draw` is a number in [0, 1) that selects which of the equally near machines comes first.
 */
export function encodeResponse(
  query: Query,
  answer: Answer,
  transport: "udp" | "tcp",
  draw: number,
): Buffer {
  const { message, questionEnd, edns } = query;
  const { rcode, authorities, additionals, groupEnds, choices } = answer;
  const answers = choices?.[Math.floor(draw * choices.length)] ?? answer.answers;
  const udpBytes = Math.max(PLAIN_UDP_BYTES, Math.min(edns?.udpBytes ?? 0, UDP_BYTES_MAX));
  const limit = transport === "tcp" ? TCP_BYTES_MAX : udpBytes;
  let size = questionEnd + (edns === null ? 0 : OPT_BYTES);
  let records = "";
  const take = (section: readonly EncodedRecord[], start = 0, end = section.length): number => {
    let at = start;
    for (; at < end; at += 1) {
      const record = section[at] as EncodedRecord;
      if (size + record.length > limit) break;
      size += record.length;
      records += record;
    }
    return at - start;
  };
  let answerCount = groupEnds === undefined ? take(answers) : 0;
  for (const end of groupEnds ?? NO_GROUPS) {
    const start = answerCount;
    const first = start + Math.floor(draw * (end - start));
    answerCount += take(answers, first, end) + take(answers, start, first);
    if (answerCount < end) break;
  }
  const authorityCount = take(authorities);
  const isTruncated = answerCount < answers.length || authorityCount < authorities.length;
  const hasSpace =
    !isTruncated && additionals.reduce((sum, one) => sum + one.length, size) <= limit;
  const additionalCount = hasSpace ? take(additionals) : 0;

  const response = Buffer.allocUnsafe(size);
  for (let at = 0; at < questionEnd; at += 1) response[at] = message[at] as number;
  const isAuthoritative = rcode === "NOERROR" || rcode === "NXDOMAIN";
  const flags = IS_RESPONSE | (message.readUInt16BE(2) & ECHOED_FLAGS) | (RCODE[rcode] & 0xf);
  response.writeUInt16BE(flags | (isAuthoritative ? AA : 0) | (isTruncated ? TC : 0), 2);
  response.writeUInt16BE(questionEnd === HEADER_BYTES ? 0 : 1, 4);
  response.writeUInt16BE(answerCount, 6);
  response.writeUInt16BE(authorityCount, 8);
  response.writeUInt16BE(additionalCount + (edns === null ? 0 : 1), 10);
  const at = questionEnd + response.write(records, questionEnd, "latin1");
  if (edns === null) return response;
  response.set(OPT, at);
  response[at + 5] = RCODE[rcode] >> 4;
  response[at + 7] = edns.isDnssecOk ? 0x80 : 0;
  return response;
}

/** An OPT record without options, for EDNS version 0. */
const OPT = Uint8Array.of(0, 0, 41, UDP_BYTES_MAX >> 8, UDP_BYTES_MAX & 0xff, 0, 0, 0, 0, 0, 0);
const NO_GROUPS: readonly number[] = [];
const OPT_BYTES = OPT.length;
const PLAIN_UDP_BYTES = 512;
const TCP_BYTES_MAX = 65_535;
const IS_RESPONSE = 0x8000;
const AA = 0x0400;
const TC = 0x0200;
/** The opcode, RD and CD. */
const ECHOED_FLAGS = 0x7910;
const TYPE_A = 1;
const TYPE_AAAA = 28;
const CLASS_IN = 1;

/**
 * The messages with which an edge requests a service from a host. See docs/internals/relay.md.
 *
 * A session uses HTTP/2 CONNECT requests. A probe offers no HTTP/2, and requests one service instead:
 *
 *     host -> edge   greeting   status (1) | unused (8)
 *     edge -> host   request    length (2) | JSON [machine, app, service, address]
 *     host -> edge   reply      status (1) | unused (8)
 */
import { placeText } from "#model/rows/service-via.ts";
import type { Place } from "#routing/types.ts";
import { FrameOutput } from "../http2/core/frame-output.ts";
import { FRAME, HTTP2_ERROR } from "../http2/core/frames.ts";
import { FIELD_ADDED_BYTES_MAX, putField } from "../http2/core/hpack/encoder.ts";
import { FIELD_STRIDE, FieldBlock } from "../http2/core/hpack/field-block.ts";
import type { Session } from "../http2/core/session.ts";
import type { Stream } from "../http2/core/stream.ts";

/** The TLS server name that distinguishes this protocol and its version from the uplink on the same port. */
export const RELAY_SERVER_NAME = "v1.relay.patina.invalid";
/** The TLS server name with which an outbound-only host dials an edge. */
export const OUTBOUND_SERVER_NAME = "v1.outbound.patina.invalid";

/** Each failure is also the cause that the edge logs. The one-request mode sends the index. */
export const STATUSES = [
  "OK",
  "RELAY_REJECTED",
  "RELAY_NOT_PUBLISHED",
  "RELAY_FORBIDDEN",
  "RELAY_FULL",
  "ECONNREFUSED",
  "EHOSTUNREACH",
  "ENOENT",
  "EACCES",
  "RELAY_CLOSED",
] as const;
export type Status = (typeof STATUSES)[number];

/** Size of a greeting or a reply. */
export const REPLY_BYTES = 9;

export interface NamedService extends Place {
  /** The machine's ID in the cluster. */
  readonly machineId: string;
  readonly appId: string;
  readonly serviceName: string;
}

/** Returns the text of a request. The host compares it with its own texts, and never parses it. */
export function requestTextOf(service: NamedService): string {
  const { machineId, appId, serviceName } = service;
  return JSON.stringify([machineId, appId, serviceName, placeText(service)]);
}

/** Maximum size of a header section in a session. */
export const FIELD_BYTES_MAX = 4_096;
/** The error code of the GOAWAY with which a host asks edges to end their WebSockets. */
export const STOPPING_CODE = HTTP2_ERROR.cancel;

export function createFieldBlock(): FieldBlock {
  return new FieldBlock({ bytesMax: FIELD_BYTES_MAX, linesMax: 16 });
}

export function sendRequest(session: Session, stream: Stream, text: string): void {
  sendFields(session, stream, requestFieldsOf(text));
}

export function requestFieldsOf(text: string): Record<string, string> {
  return { ":method": "CONNECT", ":authority": `${RELAY_SERVER_NAME}:443`, "patina-service": text };
}

/** Returns the text of a CONNECT request. Any other request yields a text that matches no service. */
export function requestOf(fields: FieldBlock): string {
  return valueOf(fields, ":method") === "CONNECT" ? valueOf(fields, "patina-service") : "";
}

export function sendStatus(session: Session, stream: Stream, status: Status): void {
  if (stream.hasSentAll) return;
  if (status === "OK") sendFields(session, stream, { ":status": "200" });
  else sendFields(session, stream, { ":status": "502", "patina-status": status }, true);
}

export function statusOf(fields: FieldBlock): string {
  return statusFrom((name) => valueOf(fields, name));
}

export function statusFrom(readField: (name: string) => string): string {
  if (readField(":status") === "200") return "OK";
  const text = readField("patina-status");
  return STATUSES.find((status) => status === text && status !== "OK") ?? "RELAY_PROTOCOL";
}

/** Returns all frames of a session that the host rejects. */
export function encodeRejection(status: keyof typeof REJECTION_CODES): Buffer {
  const output = new FrameOutput({ take: () => Buffer.alloc(64), give: () => undefined });
  output.settings([]);
  output.words({ type: FRAME.goAway, flags: 0, streamId: 0 }, 0, REJECTION_CODES[status]);
  return Buffer.copyBytesFrom(output.target, 0, output.at);
}

/** Returns the status for the error code of a GOAWAY, or undefined if that is not a rejection. */
export function rejectionOf(code: number): string | undefined {
  return Object.entries(REJECTION_CODES).find(([, one]) => one === code)?.[0];
}

export function encodeRequest(service: NamedService): Buffer {
  // A truncated request matches no service.
  const bytes = Buffer.from(`..${requestTextOf(service)}`).subarray(0, REQUEST_BYTES_MAX);
  bytes.writeUInt16BE(bytes.length - 2);
  return bytes;
}

/** Finds the end of a request. An edge must send nothing else until it has received the reply. */
export function readRequest(bytes: Uint8Array) {
  const length = 2 + (bytes[0] ?? 0) * 256 + (bytes[1] ?? 0);
  if (length > REQUEST_BYTES_MAX || bytes.length > length) return { kind: "refused" } as const;
  if (bytes.length < length) return { kind: "more" } as const;
  return { kind: "done", length, text: Buffer.from(bytes.subarray(2)).toString() } as const;
}

function sendFields(
  session: Session,
  stream: Stream,
  fields: Readonly<Record<string, string>>,
  isLast = false,
): void {
  const lines = Object.entries(fields).map(([name, value]) => ({
    nameEnd: name.length,
    // A truncated request matches no service.
    bytes: Buffer.from(name + value).subarray(0, name.length + REQUEST_BYTES_MAX),
  }));
  const bytesMax = lines.reduce((sum, { bytes }) => sum + bytes.length + FIELD_ADDED_BYTES_MAX, 0);
  const output = session.beginFields(bytesMax);
  for (const { nameEnd, bytes } of lines)
    putField(output, bytes, 0, nameEnd, nameEnd, bytes.length);
  session.endFields(stream, { isLast });
}

function valueOf({ bytes, entries, count }: FieldBlock, name: string): string {
  const text = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = 0; at < count * FIELD_STRIDE; at += FIELD_STRIDE) {
    if (text.toString("latin1", entries[at], entries[at + 1]) === name)
      return text.toString("utf8", entries[at + 2], entries[at + 3]);
  }
  return "";
}

const REJECTION_CODES = {
  RELAY_REJECTED: HTTP2_ERROR.inadequateSecurity,
  RELAY_FULL: HTTP2_ERROR.enhanceYourCalm,
} as const;
const REQUEST_BYTES_MAX = 2_048;

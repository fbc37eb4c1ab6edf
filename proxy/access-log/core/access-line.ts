/** Formats a finished request as an access log line, in JSON or the common or combined format. */
import { bytesOf, textOf } from "../../http/core/bytes.ts";
import type { ValueRange } from "../../http/core/logged-headers.ts";
import type { RequestSummary } from "../../exchange/types.ts";
import type { Upstream } from "../../upstream/types.ts";
import { type Label, labelOf, type LineWriter } from "./line-writer.ts";

export type AccessLogFormat = "json" | "common" | "combined";

interface AccessLine {
  readonly summary: RequestSummary;
  /** The cause of the request's error, or empty if there is nothing to add to the error code. */
  readonly cause: string;
  /** The formatted timestamp: ISO 8601 for JSON, otherwise the result of `commonTime`. */
  readonly time: Uint8Array;
}

/** Writes one line, including its newline. */
export function writeAccessLine(out: LineWriter, format: AccessLogFormat, line: AccessLine): void {
  if (format === "json") writeJson(out, line);
  else writeCommon(out, line, format === "combined");
}

/**
 * Converts an ISO 8601 UTC time to the form `28/Nov/2026:01:02:03 +0000`. UTC avoids daylight
 * saving jumps.
 */
export function commonTime(iso: string): string {
  const month = MONTHS[Number(iso.slice(5, 7)) - 1] ?? "";
  return `${iso.slice(8, 10)}/${month}/${iso.slice(0, 4)}:${iso.slice(11, 19)} +0000`;
}

/** Overwrites the milliseconds of an ISO 8601 timestamp that ends with `.000Z`. */
export function setMilliseconds(iso: Uint8Array, ms: number): void {
  let left = ms;
  for (let at = iso.length - 2; at > iso.length - 5; at -= 1) {
    iso[at] = 0x30 + (left % 10);
    left = (left / 10) | 0;
  }
}

function writeJson(out: LineWriter, { summary, cause, time }: AccessLine): void {
  const { head, methodEnd, upstream } = summary;
  out.label(LABELS.time);
  out.all(time);
  out.label(LABELS.id);
  out.quotedBytes(head, summary.idStart, summary.idEnd);
  out.label(LABELS.client);
  const client = summary.proxiedClient || summary.clientAddress;
  out.quoted(client);
  if (client !== summary.clientAddress) {
    out.label(LABELS.peer);
    out.quoted(summary.clientAddress);
  }
  out.label(LABELS.method);
  out.quotedBytes(head, 0, methodEnd);
  out.label(LABELS.host);
  out.quoted(summary.host);
  out.label(LABELS.target);
  out.quotedBytes(summary.clientLine ?? head, methodEnd + 1, summary.targetEnd);
  out.label(LABELS.protocol);
  out.label(PROTOCOL_LABELS[protocolIndexOf(summary)] as Label);
  out.label(LABELS.status);
  out.integer(summary.status);
  // Empty fields are omitted.
  writeField(out, LABELS.error, summary.errorCode);
  writeField(out, LABELS.cause, cause);
  if (upstream === null) writeField(out, LABELS.app, summary.storedApp ?? "");
  else out.all(fieldsOf(upstream, out));
  writeField(out, LABELS.pick, summary.pickReason);
  out.label(LABELS.attempts);
  out.integer(summary.attempts);
  if (summary.isHedged === true) out.text(',"hedged":true');
  if (summary.reroutes > 0) out.text(`,"replays":${summary.reroutes}`);
  if (summary.isRouteCached) out.text(',"replay_cached":true');
  writeField(out, LABELS.cache, summary.cacheResult ?? "");
  if (summary.retrySkipped !== "") out.text(`,"retry_skipped":"${summary.retrySkipped}"`);
  out.label(summary.wasReused ? LABELS.reused : LABELS.notReused);
  out.label(LABELS.bytesIn);
  out.integer(summary.bytesIn);
  out.label(LABELS.bytesOut);
  out.integer(summary.bytesOut);
  out.label(LABELS.queueMs);
  out.milliseconds(summary.queueMs);
  out.label(LABELS.connectMs);
  out.milliseconds(summary.connectMs);
  out.label(LABELS.firstByteMs);
  out.milliseconds(summary.firstByteMs);
  out.label(LABELS.durationMs);
  out.milliseconds(summary.durationMs);
  const { referer, userAgent } = summary.loggedHeaders;
  writeHeaderField(out, LABELS.userAgent, summary.clientHead, userAgent);
  writeHeaderField(out, LABELS.referer, summary.clientHead, referer);
  out.label(LABELS.end);
}

/** Returns the app, machine, region and RTT fields of an upstream as cached bytes. */
function fieldsOf(upstream: Upstream, out: LineWriter): Uint8Array {
  let fields = FIELDS_BY_UPSTREAM.get(upstream);
  if (fields === undefined) {
    const start = out.at;
    out.label(LABELS.app);
    out.quoted(upstream.appId);
    out.label(LABELS.machine);
    out.quoted(upstream.machineId);
    out.label(LABELS.region);
    out.quoted(upstream.region);
    out.label(LABELS.rttMs);
    out.milliseconds(upstream.rttMs);
    fields = bytesOf(textOf(out.bytes, start, out.at));
    out.at = start;
    FIELDS_BY_UPSTREAM.set(upstream, fields);
  }
  return fields;
}

function writeField(out: LineWriter, label: Label, text: string): void {
  if (text === "") return;
  out.label(label);
  out.quoted(text);
  out.label(LABELS.quote);
}

function writeHeaderField(
  out: LineWriter,
  label: Label,
  head: Uint8Array,
  value: ValueRange,
): void {
  if (value.start === value.end) return;
  out.label(label);
  out.quotedBytes(head, value.start, value.end);
  out.label(LABELS.quote);
}

function writeCommon(out: LineWriter, { summary, time }: AccessLine, isCombined: boolean): void {
  const { head, methodEnd, status } = summary;
  out.quoted(summary.proxiedClient || summary.clientAddress || "-");
  out.text(" - - [");
  out.all(time);
  out.text('] "');
  if (methodEnd === 0) out.text("-");
  else {
    if (isCombined) out.hexEscapedBytes(summary.clientLine ?? head, 0, summary.targetEnd);
    else out.quotedBytes(summary.clientLine ?? head, 0, summary.targetEnd);
    out.text(" ");
    out.text(protocolOf(summary));
  }
  // Like nginx, log 499 if the client disconnected before the response.
  out.text('" ');
  out.integer(status === 0 ? 499 : status);
  out.text(" ");
  out.integer(summary.bytesOut);
  if (isCombined) {
    const { referer, userAgent } = summary.loggedHeaders;
    writeCombinedHeader(out, summary.clientHead, referer);
    writeCombinedHeader(out, summary.clientHead, userAgent);
  }
  out.text("\n");
}

function writeCombinedHeader(out: LineWriter, head: Uint8Array, value: ValueRange): void {
  out.text(' "');
  if (value.start === 0) out.text("-");
  else out.hexEscapedBytes(head, value.start, value.end);
  out.label(LABELS.quote);
}

/** Returns the protocol name as nginx logs it. */
export function protocolOf(summary: RequestSummary): (typeof PROTOCOLS)[number] {
  return PROTOCOLS[protocolIndexOf(summary)] ?? "HTTP/1.0";
}

function protocolIndexOf({ httpMinor, isHttp2, isHttp3, isTcp }: RequestSummary): number {
  if (isTcp) return 4;
  if (!isHttp2) return httpMinor;
  return isHttp3 === true ? 3 : 2;
}

/** Cache for `fieldsOf`. It needs no invalidation, because an `Upstream` is immutable. */
const FIELDS_BY_UPSTREAM = new WeakMap<Upstream, Uint8Array>();
/** The fixed text between the values of a JSON line. */
const LABELS = {
  time: labelOf('{"time":"'),
  id: labelOf('","id":"'),
  client: labelOf('","client":"'),
  peer: labelOf('","peer":"'),
  method: labelOf('","method":"'),
  host: labelOf('","host":"'),
  target: labelOf('","target":"'),
  protocol: labelOf('","protocol":"'),
  status: labelOf('","status":'),
  cache: labelOf(',"cache":"'),
  error: labelOf(',"error":"'),
  cause: labelOf(',"cause":"'),
  app: labelOf(',"app":"'),
  machine: labelOf('","machine":"'),
  region: labelOf('","region":"'),
  rttMs: labelOf('","rttMs":'),
  pick: labelOf(',"pick":"'),
  attempts: labelOf(',"attempts":'),
  reused: labelOf(',"reused":true'),
  notReused: labelOf(',"reused":false'),
  bytesIn: labelOf(',"bytesIn":'),
  bytesOut: labelOf(',"bytesOut":'),
  queueMs: labelOf(',"queueMs":'),
  connectMs: labelOf(',"connectMs":'),
  firstByteMs: labelOf(',"firstByteMs":'),
  durationMs: labelOf(',"durationMs":'),
  userAgent: labelOf(',"userAgent":"'),
  referer: labelOf(',"referer":"'),
  quote: labelOf('"'),
  end: labelOf("}\n"),
} as const;
const PROTOCOLS = ["HTTP/1.0", "HTTP/1.1", "HTTP/2.0", "HTTP/3.0", "TCP"] as const;
const PROTOCOL_LABELS = PROTOCOLS.map(labelOf);
const MONTHS = [
  "Jan",
  "Feb",
  "Mar",
  "Apr",
  "May",
  "Jun",
  "Jul",
  "Aug",
  "Sep",
  "Oct",
  "Nov",
  "Dec",
] as const;

/**
 * Writes the headers that describe the client to a machine: X-Forwarded-For, -Proto, -Port and
 * -Host, and Forwarded (RFC 7239). Values from a trusted peer are kept and appended to. Values from
 * other peers are replaced.
 *
 * The port is the one that the client used, taken from Host or else from the scheme. The listener's
 * own port is not used, because it may be behind a port mapping.
 *
 * If the `client` parameter of a writer is not null, it replaces the addresses that the peer has listed.
 */
import type { ClientTls } from "../../sockets/core/client-tls.ts";
import { bytesOf, COLON, COMMA, eachListElement, startsIgnoringCase, textOf } from "./bytes.ts";
import type { HeadWriter } from "./head-writer.ts";
import { eachLine, valueRange, type HeaderLines } from "./header-lines.ts";
import { NAME, bitOf } from "./header-names.ts";
import type { RequestHead } from "./request-head.ts";

/** Precomputed header fragments shared by all connections of one listener. */
export interface ListenerBlock {
  readonly isTls: boolean;
  readonly proto: Uint8Array;
  /** The port to report if Host has none. */
  readonly port: Uint8Array;
  /** The public HTTPS port, as clients see it. */
  readonly httpsPort: Uint8Array;
  /**
   * The X-Forwarded-Proto and X-Forwarded-Port lines that follow the client's address for an
   * untrusted peer.
   */
  readonly lines: Uint8Array;
  /** Like `lines`, but ending just before the port number. */
  readonly linesToPort: Uint8Array;
  /** The part of the edge's Forwarded element between the client's address and the host. */
  readonly forwarded: Uint8Array;
}

interface Place {
  readonly host: string;
  readonly port: number;
}

/** Forwarding details shared by all requests of one client connection. It owns no buffers. */
export interface PeerBlock {
  /** Values sent by this peer are kept and appended to. */
  readonly isTrusted: boolean;
  /**
   * The peer is another edge of this platform, so its values are forwarded unchanged. Default
   * false.
   */
  readonly isEdge?: boolean;
  readonly keepsRequestId: boolean;
  /** The peer's IP address, or `unknown`. */
  readonly address: string;
  readonly listener: ListenerBlock;
  readonly writesForwarded: boolean;
  /** Whether this connection has been counted against its app's share of client connections. */
  isAdmitted?: boolean;
  /** Absent unless this edge has performed the connection's TLS handshake. */
  readonly tls?: ClientTls | undefined;
  /** The connection uses HTTP/3, so its `address` can change. Default false. */
  readonly isHttp3?: boolean;
  /** The client should send no further requests on this HTTP/3 connection, which will get a GOAWAY. */
  readonly shouldLeaveHttp3?: boolean;
  /**
   * The address to which the client has connected. Until a rule needs it, this can be the socket, because
   * reading the address is a system call.
   */
  local?: Place | { placeOf?(side: "local"): Place | undefined };
}

/** Creates a `ListenerBlock`. `httpsPort` is the public HTTPS port, as clients see it. */
export function createListenerBlock(proto: "http" | "https", httpsPort: number): ListenerBlock {
  const port = proto === "https" ? String(httpsPort) : "80";
  const linesToPort = `\r\nx-forwarded-proto: ${proto}\r\nx-forwarded-port: `;
  return {
    isTls: proto === "https",
    proto: bytesOf(proto),
    port: bytesOf(port),
    httpsPort: bytesOf(String(httpsPort)),
    lines: bytesOf(`${linesToPort}${port}\r\n`),
    linesToPort: bytesOf(linesToPort),
    forwarded: bytesOf(`;proto=${proto}`),
  };
}

/**
 * Writes new X-Forwarded-* headers for an untrusted peer, whose own X-Forwarded-* headers were
 * dropped.
 */
export function writeForwarding(
  out: HeadWriter,
  { target }: RequestHead,
  peer: PeerBlock,
  client: string | null,
): void {
  out.all(X_FORWARDED_FOR);
  if (client !== null) out.text(`${client}, `);
  out.text(peer.address);
  if (target.portStart === target.hostEnd) out.all(peer.listener.lines);
  else {
    out.all(peer.listener.linesToPort);
    out.copy(target.portStart, target.hostEnd);
    out.endLine();
  }
  if (target.hostEnd > target.hostStart) putHost(out, target, X_FORWARDED_HOST);
}

/**
 * Writes the X-Forwarded-* headers for a trusted peer. Appends to X-Forwarded-For, and keeps the
 * other values if present.
 */
export function appendForwarding(
  out: HeadWriter,
  head: RequestHead,
  peer: PeerBlock,
  client: string | null,
): void {
  const { lines, target } = head;
  out.all(X_FORWARDED_FOR);
  if (client === null) {
    eachLine(lines, NAME.xForwardedFor, (index) => {
      out.value(lines, index);
      out.all(LIST_COMMA);
    });
  } else out.text(`${client}, `);
  out.text(peer.address);
  out.endLine();
  const proto = keepFirst(out, lines, { name: NAME.xForwardedProto, prefix: X_FORWARDED_PROTO });
  if (proto < 0) out.line(X_FORWARDED_PROTO, peer.listener.proto);
  const host = keepFirst(out, lines, { name: NAME.xForwardedHost, prefix: X_FORWARDED_HOST });
  if (host < 0 && target.hostEnd > target.hostStart) putHost(out, target, X_FORWARDED_HOST);
  const port = keepFirst(out, lines, { name: NAME.xForwardedPort, prefix: X_FORWARDED_PORT });
  if (port < 0) putPort(out, head, { peer, proto, host });
}

/**
 * Translates a trusted peer's Forwarded header into X-Forwarded-* headers, which are all that most
 * machines read. Returns false, having written nothing, if Forwarded is missing or malformed.
 */
export function translateForwarded(
  out: HeadWriter,
  head: RequestHead,
  peer: PeerBlock,
  client: string | null,
): boolean {
  const elements = forwardedElements(out, head.lines);
  const [first] = elements;
  if (first === undefined || elements.length > HOPS_MAX) return false;
  const { target } = head;
  const { listener } = peer;
  const nodes = elements.map((element) => addressIn(element.get("for") ?? "unknown"));
  out.textLine(X_FORWARDED_FOR, [...(client === null ? nodes : [client]), peer.address].join(", "));
  const proto = first.get("proto");
  if (proto === undefined) out.line(X_FORWARDED_PROTO, listener.proto);
  else out.textLine(X_FORWARDED_PROTO, proto);
  const host =
    first.get("host") ?? textOf(out.source, out.base + target.hostStart, out.base + target.hostEnd);
  if (host !== "") out.textLine(X_FORWARDED_HOST, host);
  const port = /:(\d{1,5})$/.exec(host)?.[1];
  if (port !== undefined) out.textLine(X_FORWARDED_PORT, port);
  else if (proto === undefined) out.line(X_FORWARDED_PORT, listener.port);
  else out.line(X_FORWARDED_PORT, proto === "https" ? listener.httpsPort : HTTP_PORT);
  return true;
}

/**
 * Writes the Forwarded header with the edge's element last. Earlier elements are kept only from a
 * trusted peer.
 */
export function writeForwarded(
  out: HeadWriter,
  head: RequestHead,
  peer: PeerBlock,
  client: string | null,
): void {
  const { lines, target } = head;
  out.all(FORWARDED);
  if (peer.isTrusted) {
    let isThere = false;
    eachLine(lines, NAME.forwarded, (index) => {
      isThere = true;
      out.value(lines, index);
      out.all(LIST_COMMA);
    });
    if (!isThere) out.text(elementsBefore(out, lines, client));
  }
  out.text(`for=${nodeOf(peer.address)}`);
  out.all(peer.listener.forwarded);
  if (target.hostEnd > target.hostStart) {
    out.all(FORWARDED_HOST);
    out.copy(target.hostStart, target.hostEnd);
    out.all(QUOTE);
  }
  out.endLine();
}

/** The bytes of a received head, and the offset at which it begins. */
type Source = Pick<HeadWriter, "source" | "base">;

/** Returns the addresses in X-Forwarded-For, or else in Forwarded, with the client first. */
export function forwardedAddresses(head: Source, lines: HeaderLines): string[] {
  const nodes = elementsOf(head, lines, NAME.xForwardedFor);
  if (nodes.length > 0) return nodes;
  const elements = forwardedElements(head, lines);
  // If the header is malformed, report an unknown client. An empty list would make the trusted
  // proxy look like the client.
  if (elements.length === 0 && (lines.names & bitOf(NAME.forwarded)) !== 0) return ["unknown"];
  return elements.map((element) => element.get("for") ?? "unknown");
}

/** Returns the client's scheme from X-Forwarded-Proto, or else from Forwarded. Returns "" without either. */
export function forwardedScheme(head: Source, lines: HeaderLines): string {
  const [proto] = elementsOf(head, lines, NAME.xForwardedProto);
  return (proto ?? forwardedElements(head, lines)[0]?.get("proto") ?? "").toLowerCase();
}

/** Writes a header line whose value is the request's host and port. */
export function putHost(out: HeadWriter, target: RequestHead["target"], prefix: Uint8Array): void {
  out.all(prefix);
  out.copy(target.hostStart, target.hostEnd);
  out.endLine();
}

/** Copies the first header with this name. Returns its index, or -1 if there is none. */
function keepFirst(
  out: HeadWriter,
  lines: HeaderLines,
  { name, prefix }: { readonly name: number; readonly prefix: Uint8Array },
): number {
  let first = -1;
  eachLine(lines, name, (index) => {
    if (first === -1) first = index;
  });
  if (first < 0) return first;
  out.all(prefix);
  out.value(lines, first);
  out.endLine();
  return first;
}

/**
 * Writes X-Forwarded-Port to match the host and scheme that a trusted peer sent. `kept` has the
 * indices of those headers.
 */
function putPort(
  out: HeadWriter,
  { lines, target }: RequestHead,
  kept: { readonly peer: PeerBlock; readonly proto: number; readonly host: number },
): void {
  const { source, base } = out;
  const { listener } = kept.peer;
  let start = base + target.portStart;
  let end = base + target.hostEnd;
  if (kept.host >= 0) {
    const range = valueRange(base, lines, kept.host);
    end = range.start;
    while (end < range.end && source[end] !== COMMA) end += 1;
    start = end;
    while (start > range.start && isDigit(source[start - 1])) start -= 1;
    const isPort = start > range.start && source[start - 1] === COLON;
    if (!isPort || end - start > PORT_DIGITS_MAX) start = end;
  }
  out.all(X_FORWARDED_PORT);
  if (end > start) out.put(source, start, end);
  else if (kept.proto < 0) out.all(listener.port);
  else {
    const at = valueRange(base, lines, kept.proto).start;
    const isSecure = SECURE_PROTOS.some((proto) => startsIgnoringCase(source, at, proto));
    out.all(isSecure ? listener.httpsPort : HTTP_PORT);
  }
  out.endLine();
}

/**
 * Converts a trusted proxy's X-Forwarded-* headers to Forwarded elements (RFC 7239 section 7.4).
 * Without them, that proxy would appear to be the client.
 */
function elementsBefore(out: HeadWriter, lines: HeaderLines, client: string | null): string {
  const nodes = client === null ? elementsOf(out, lines, NAME.xForwardedFor) : [client];
  if (nodes.length === 0 || nodes.length > HOPS_MAX) return "";
  const [proto = ""] = elementsOf(out, lines, NAME.xForwardedProto);
  const [host = ""] = elementsOf(out, lines, NAME.xForwardedHost);
  const elements = nodes.map((node) => `for=${nodeOf(node)}`);
  if (/^\w+$/.test(proto)) elements[0] += `;proto=${proto}`;
  if (/^[^"\\]+$/.test(host)) elements[0] += `;host="${host}"`;
  return `${elements.join(", ")}, `;
}

/**
 * Parses the Forwarded headers into one map of pairs per element. Returns no elements if any header
 * is malformed.
 */
function forwardedElements(out: Source, lines: HeaderLines): ReadonlyMap<string, string>[] {
  const found: Map<string, string>[] = [];
  let isGood = true;
  eachLine(lines, NAME.forwarded, (index) => {
    const { start, end } = valueRange(out.base, lines, index);
    const text = `,${textOf(out.source, start, end)}`;
    let at = 0;
    for (const [pair, separator, name = "", value = ""] of text.matchAll(FORWARDED_PAIR)) {
      at += pair.length;
      if (separator === ",") found.push(new Map());
      const plain = value.startsWith('"') ? value.slice(1, -1).replaceAll(/\\(.)/g, "$1") : value;
      found.at(-1)?.set(name.toLowerCase(), plain);
    }
    isGood &&= at === text.length;
  });
  return isGood ? found : [];
}

/**
 * Strips the brackets and port from a Forwarded node. `unknown` and obfuscated identifiers are
 * kept.
 */
function addressIn(node: string): string {
  return /^\[([^\]]+)\]/.exec(node)?.[1] ?? node.replace(/:\w+$/, "");
}

function elementsOf(out: Source, lines: HeaderLines, name: number): string[] {
  const found: string[] = [];
  eachLine(lines, name, (index) => {
    eachListElement(out.source, valueRange(out.base, lines, index), (start, end) => {
      found.push(textOf(out.source, start, end));
      return true;
    });
  });
  return found;
}

/**
 * Formats an address as a Forwarded node. IPv6 addresses are bracketed, and non-tokens are quoted.
 */
function nodeOf(address: string): string {
  if (/^[\w.-]+$/.test(address)) return address;
  if (/^[\da-f]*:[\da-f]*:[\da-f:.]*$/i.test(address)) return `"[${address}]"`;
  return /^[\w.:[\]-]+$/.test(address) ? `"${address}"` : "unknown";
}

function isDigit(byte: number | undefined): boolean {
  return byte !== undefined && byte >= 0x30 && byte <= 0x39;
}

/**
 * Matches a pair as defined in RFC 7239 section 4, and also allows whitespace around the
 * separators.
 */
const FORWARDED_PAIR = /([,;])[ \t]*([\w-]+)=("(?:[^"\\]|\\.)*"|[^\s,;"=]+)[ \t]*/gy;
/**
 * Maximum number of hops to convert. A longer chain was made up by a client, and converting it
 * could overflow the output buffer.
 */
const HOPS_MAX = 16;
/** A longer value is not a port, and the output buffer has no space for another copy of it. */
const PORT_DIGITS_MAX = 5;
const SECURE_PROTOS = ["https", "wss"];
const HTTP_PORT = bytesOf("80");
const X_FORWARDED_FOR = bytesOf("x-forwarded-for: ");
const X_FORWARDED_HOST = bytesOf("x-forwarded-host: ");
const X_FORWARDED_PROTO = bytesOf("x-forwarded-proto: ");
const X_FORWARDED_PORT = bytesOf("x-forwarded-port: ");
const FORWARDED = bytesOf("forwarded: ");
const FORWARDED_HOST = bytesOf(';host="');
const QUOTE = bytesOf('"');
const LIST_COMMA = bytesOf(", ");

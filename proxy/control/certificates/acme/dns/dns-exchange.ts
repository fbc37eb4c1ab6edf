/** Sends one DNS message to a server, and waits for its response. */
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { on, once } from "node:events";
import { connect, isIP } from "node:net";
import { decode, type DecodedPacket, encode, RECURSION_DESIRED, type RecordType } from "dns-packet";
import { splitHostPort } from "#base/net/host-port.ts";

export interface DnsServer {
  readonly host: string;
  readonly port: number;
}

/** Parses a host with an optional port. */
export function readDnsServer(text: string): DnsServer {
  return isIP(text) !== 0 || !text.includes(":") ? { host: text, port: 53 } : splitHostPort(text);
}

export function encodeQuery(name: string, type: RecordType, isRecursive: boolean): Buffer {
  const flags = isRecursive ? RECURSION_DESIRED : 0;
  return encode({ type: "query", id: randomInt(0x1_00_00), flags, questions: [{ name, type }] });
}

/** Returns the name of a response's code, such as `NOERROR`. */
export function responseCodeOf({ flags = 0 }: DecodedPacket): string {
  return RESPONSE_CODES[flags & 0xf] ?? `code ${flags & 0xf}`;
}

/** Uses UDP, and TCP if the response is truncated. The server's host must be an IP address. */
export async function exchange(
  server: DnsServer,
  message: Buffer,
  signal: AbortSignal,
): Promise<DecodedPacket> {
  const socket = createSocket(isIP(server.host) === 6 ? "udp6" : "udp4");
  try {
    // A connected socket ignores other senders, and reports a closed port.
    socket.connect(server.port, server.host);
    await once(socket, "connect", { signal });
    socket.send(message);
    for await (const [bytes] of on(socket, "message", { signal }) as AsyncIterable<[Buffer]>) {
      if (!isResponseTo(message, bytes)) continue;
      if ((bytes.readUInt16BE(2) & TRUNCATED) === 0) return decode(bytes);
      break;
    }
  } finally {
    socket.close();
  }
  return await exchangeOverTcp(server, message, signal);
}

export async function exchangeOverTcp(
  server: DnsServer,
  message: Buffer,
  signal: AbortSignal,
): Promise<DecodedPacket> {
  const socket = connect({ ...server, signal });
  socket.write(Buffer.concat([Uint8Array.of(message.length >> 8, message.length), message]));
  let received = Buffer.alloc(0);
  for await (const chunk of socket) {
    received = Buffer.concat([received, chunk as Buffer]);
    if (received.length < 2 || received.length < 2 + received.readUInt16BE(0)) continue;
    const bytes = received.subarray(2);
    if (isResponseTo(message, bytes)) return decode(bytes);
    throw new Error("the response does not match the request");
  }
  throw new Error("the server closed the connection without a response");
}

function isResponseTo(message: Buffer, bytes: Buffer): boolean {
  if (bytes.length < HEADER_BYTES || bytes.readUInt16BE(0) !== message.readUInt16BE(0))
    return false;
  return (bytes.readUInt16BE(2) & RESPONSE) !== 0;
}

const HEADER_BYTES = 12;
const RESPONSE = 0x80_00;
const TRUNCATED = 0x02_00;
/** RFC 1035 section 4.1.1 and RFC 2136 section 2.2. */
const RESPONSE_CODES = [
  "NOERROR",
  "FORMERR",
  "SERVFAIL",
  "NXDOMAIN",
  "NOTIMP",
  "REFUSED",
  "YXDOMAIN",
  "YXRRSET",
  "NXRRSET",
  "NOTAUTH",
  "NOTZONE",
];

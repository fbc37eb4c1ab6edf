/**
 * Extracts the server name (SNI), the ACME protocol (ALPN) and the support for TLS 1.3 from a TLS
 * ClientHello, in order to choose a certificate and decide on resumption.
 *
 *   records:  type 22 (1) | version (2) | length (2) | part of the message
 *   message:  type 1 (1) | length (3) | version (2) | random (32) | session id <1> | ciphers <2> |
 *             compression <1> | extensions <2>
 *   extension: type (2) | <2>; of type 0: list <2> of type 0 (1) | name <2>
 *                              of type 16: list <2> of protocol <1>
 *                              of type 43: list <1> of version (2)
 *
 * `<n>` is an n-byte length followed by that many bytes. See RFC 8446 sections 4.1.2 and 5.1, and
 * RFC 6066 section 3. `readClientHello` validates nothing, because the TLS library receives the same
 * bytes and rejects invalid ones. `offeredProtocols` checks the structure, for bytes that go to a machine.
 */

/** The result of parsing the bytes received so far. `name` is null if the client sent no SNI. */
export type ClientHello =
  | { readonly kind: "more" }
  | {
      readonly kind: "done";
      readonly length: 0;
      readonly name: string | null;
      /** Whether the client offers `acme-tls/1`, as a CA does to validate a hostname (RFC 8737). */
      readonly offersAcme: boolean;
      readonly offersTls13: boolean;
    };

/** Parses a ClientHello from the start of a connection. Never throws, whatever the input. */
export function readClientHello(bytes: Uint8Array): ClientHello {
  const message = messageOf(bytes);
  if (message === "more") return MORE;
  if (message === null) return NAMELESS;
  const name = nameIn(extensionOf(message, SERVER_NAME));
  const offersAcme = protocolsIn(extensionOf(message, ALPN)).includes(ACME);
  const offersTls13 = hasTls13(extensionOf(message, SUPPORTED_VERSIONS));
  return { kind: "done", length: 0, name, offersAcme, offersTls13 };
}

/**
 * Returns the ALPN protocols of a ClientHello. Returns null if the message is incomplete, its lengths do
 * not add up, or it repeats an extension.
 */
export function offeredProtocols(bytes: Uint8Array): string[] | null {
  const message = messageOf(bytes);
  if (message === "more" || message === null) return null;
  if (message.length !== MESSAGE_HEAD_BYTES + numberAt(message, 1, 3)) return null;
  let at = extensionsAt(message);
  if (at + 2 + numberAt(message, at, 2) !== message.length) return null;
  const types = new Set<number>();
  for (at += 2; at + 4 <= message.length; at += 4 + numberAt(message, at + 2, 2)) {
    if (types.has(numberAt(message, at, 2))) return null;
    types.add(numberAt(message, at, 2));
  }
  return at === message.length ? protocolsIn(extensionOf(message, ALPN)) : null;
}

/** Joins the records of the first message. Returns null if it is not a ClientHello or is too long. */
function messageOf(bytes: Uint8Array): Uint8Array | "more" | null {
  let message = bytes;
  let messageBytes = 0;
  let at = 0;
  let length = MESSAGE_HEAD_BYTES;
  while (messageBytes < length) {
    if (at < bytes.length && bytes[at] !== HANDSHAKE) return null;
    if (bytes.length < at + RECORD_HEAD_BYTES) return "more";
    const end = at + RECORD_HEAD_BYTES + numberAt(bytes, at + 3, 2);
    if (end === at + RECORD_HEAD_BYTES || end > HELLO_BYTES_MAX) return null;
    if (bytes.length < end) return "more";
    const part = bytes.subarray(at + RECORD_HEAD_BYTES, end);
    // Nearly every ClientHello is a single record, which needs no copy.
    if (at === 0) message = part;
    else {
      if (message.length === messageBytes) message = grown(message, bytes.length);
      message.set(part, messageBytes);
    }
    messageBytes += part.length;
    at = end;
    if (messageBytes < MESSAGE_HEAD_BYTES) continue;
    if (message[0] !== CLIENT_HELLO) return null;
    length = MESSAGE_HEAD_BYTES + numberAt(message, 1, 3);
  }
  return message.subarray(0, messageBytes);
}

/** Returns the offset of the length of the extensions. */
function extensionsAt(message: Uint8Array): number {
  let at = MESSAGE_HEAD_BYTES + FIXED_BYTES;
  for (const lengthBytes of [1, 2, 1]) at += lengthBytes + numberAt(message, at, lengthBytes);
  return at;
}

function grown(bytes: Uint8Array, length: number): Uint8Array {
  const copy = new Uint8Array(length);
  copy.set(bytes);
  return copy;
}

/** Returns the contents of an extension, which are empty if it is absent. */
function extensionOf(message: Uint8Array, type: number): Uint8Array {
  let at = extensionsAt(message);
  const end = at + 2 + numberAt(message, at, 2);
  at += 2;
  while (at + 4 <= end && end <= message.length) {
    const length = numberAt(message, at + 2, 2);
    if (numberAt(message, at, 2) === type) return message.subarray(at + 4, at + 4 + length);
    at += 4 + length;
  }
  return message.subarray(0, 0);
}

function nameIn(extension: Uint8Array): string | null {
  const name = extension.subarray(5, 5 + numberAt(extension, 3, 2));
  return extension[2] === 0 && name.length > 0 ? String.fromCharCode(...name) : null;
}

function protocolsIn(extension: Uint8Array): string[] {
  const protocols: string[] = [];
  for (let at = 2; at < extension.length; at += 1 + numberAt(extension, at, 1)) {
    const name = extension.subarray(at + 1, at + 1 + numberAt(extension, at, 1));
    protocols.push(String.fromCharCode(...name));
  }
  return protocols;
}

function hasTls13(extension: Uint8Array): boolean {
  for (let at = 1; at < extension.length; at += 2) {
    if (numberAt(extension, at, 2) === TLS_1_3) return true;
  }
  return false;
}

/** Reads a big-endian integer. Bytes past the end of the input count as 0. */
function numberAt(bytes: Uint8Array, at: number, length: number): number {
  let value = 0;
  for (let index = at; index < at + length; index += 1) value = value * 256 + (bytes[index] ?? 0);
  return value;
}

const MORE: ClientHello = { kind: "more" };
const NAMELESS: ClientHello = {
  kind: "done",
  length: 0,
  name: null,
  offersAcme: false,
  offersTls13: false,
};
const HANDSHAKE = 22;
const CLIENT_HELLO = 1;
const SERVER_NAME = 0;
const ALPN = 16;
const SUPPORTED_VERSIONS = 43;
const TLS_1_3 = 0x0304;
const ACME = "acme-tls/1";
const RECORD_HEAD_BYTES = 5;
const MESSAGE_HEAD_BYTES = 4;
/** Size of the version and random fields. */
const FIXED_BYTES = 34;
/**
 * Limits how much a client can make the edge buffer. Even with post-quantum keys, a ClientHello is
 * about 2 KiB.
 */
const HELLO_BYTES_MAX = 32_768;

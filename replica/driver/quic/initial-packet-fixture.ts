/** Decrypts and encrypts a client's Initial packets (RFC 9001, section 5), so that tests can alter them. */
import { createCipheriv, createDecipheriv, createHmac } from "node:crypto";

/**
 * Returns a copy of a client's first datagram in which `alter` has changed the frames. The copy has the
 * 8-byte destination ID `id`, so that a server treats it as a new connection.
 */
export function alterInitial(
  datagram: Buffer,
  id: Buffer,
  alter: (frames: Buffer) => void,
): Buffer {
  // The header has two 8-byte IDs and no token, so its length field starts at byte 24.
  const lengthBytes = 1 << (datagram.readUInt8(24) >> 6);
  const numberAt = 24 + lengthBytes;
  const end = numberAt + (datagram.readUInt16BE(numberAt - 2) & 0x3fff);
  const packet = Buffer.from(datagram);
  const old = keysOf(packet.subarray(6, 14));
  // The packet number is 0, so the nonce equals the IV.
  maskHeader(packet, numberAt, old.header);
  const framesAt = numberAt + 1 + (packet.readUInt8(0) & 3);
  packet.fill(0, numberAt, framesAt);
  const decipher = createDecipheriv("aes-128-gcm", old.key, old.iv);
  decipher.setAAD(packet.subarray(0, framesAt)).setAuthTag(packet.subarray(end - TAG_BYTES, end));
  const frames = decipher.update(packet.subarray(framesAt, end - TAG_BYTES));
  decipher.final();
  alter(frames);
  id.copy(packet, 6);
  const { key, iv, header } = keysOf(id);
  const cipher = createCipheriv("aes-128-gcm", key, iv).setAAD(packet.subarray(0, framesAt));
  Buffer.concat([cipher.update(frames), cipher.final(), cipher.getAuthTag()]).copy(
    packet,
    framesAt,
  );
  maskHeader(packet, numberAt, header).copy(packet, numberAt, 1, 1 + framesAt - numberAt);
  return packet;
}

/** Toggles the protection of the first byte, and returns the mask. */
function maskHeader(packet: Buffer, numberAt: number, key: Buffer): Buffer {
  const sample = packet.subarray(numberAt + 4, numberAt + 20);
  const mask = createCipheriv("aes-128-ecb", key, null).update(sample);
  packet.writeUInt8(packet.readUInt8(0) ^ (mask.readUInt8(0) & 0x0f));
  return mask;
}

function keysOf(id: Buffer): { key: Buffer; iv: Buffer; header: Buffer } {
  const secret = expand(createHmac("sha256", SALT).update(id).digest(), "client in", 32);
  return {
    key: expand(secret, "quic key", 16),
    iv: expand(secret, "quic iv", 12),
    header: expand(secret, "quic hp", 16),
  };
}

function expand(secret: Buffer, label: string, length: number): Buffer {
  const info = Buffer.of(0, length, 6 + label.length, ...Buffer.from(`tls13 ${label}`), 0, 1);
  return createHmac("sha256", secret).update(info).digest().subarray(0, length);
}

const SALT = Buffer.from("38762cf7f55934b34d179ae6a4c80cadccbb7f0a", "hex");
const TAG_BYTES = 16;

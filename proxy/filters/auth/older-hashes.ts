/**
 * Checks passwords against the formats of htpasswd other than bcrypt: MD5-crypt, SHA-crypt and
 * SHA-1. They are weak, but an operator cannot convert a hash without the password. SHA-crypt is
 * specified at https://www.akkadia.org/drepper/SHA-crypt.txt.
 */
import { hash as digestOf, timingSafeEqual } from "node:crypto";

type Digest = (...parts: readonly Buffer[]) => Buffer;

/** `hash` must have passed `isSupportedHash`. */
export function matchesOlderHash(text: string, hash: string): boolean {
  const password = Buffer.from(text);
  if (hash.startsWith("{")) {
    const stored = Buffer.from(hash.slice(hash.indexOf("}") + 1), "base64");
    const [expected, salt] = [stored.subarray(0, SHA1_BYTES), stored.subarray(SHA1_BYTES)];
    return timingSafeEqual(digestWith("sha1")(password, salt), expected);
  }
  const [, kind = "", rounds = "5000", salt = "", expected = ""] = CRYPT.exec(hash) ?? [];
  const bytes =
    kind === "5" || kind === "6"
      ? shaCrypt(kind === "5" ? "sha256" : "sha512", password, Buffer.from(salt), Number(rounds))
      : md5Crypt(`$${kind}$`, password, Buffer.from(salt));
  return timingSafeEqual(Buffer.from(encode(bytes)), Buffer.from(expected));
}

/** Returns the digest's bytes in the order in which they are encoded. */
function md5Crypt(marker: string, password: Buffer, salt: Buffer): number[] {
  const digest = digestWith("md5");
  const filler = Buffer.alloc(password.length, digest(password, salt, password));
  const tail = selectByBits(password.length, Buffer.alloc(1), password.subarray(0, 1));
  const first = digest(password, Buffer.from(marker), salt, filler, ...tail);
  const last = stretch(digest, first, { password, salt, rounds: 1_000 });
  return [12, 6, 0, 13, 7, 1, 14, 8, 2, 15, 9, 3, 5, 10, 4, 11].map((at) => last.readUInt8(at));
}

/** Returns the digest's bytes in the order in which they are encoded. */
function shaCrypt(algorithm: string, password: Buffer, salt: Buffer, rounds: number): number[] {
  const digest = digestWith(algorithm);
  const alternate = digest(password, salt, password);
  const tail = selectByBits(password.length, alternate, password);
  const first = digest(password, salt, Buffer.alloc(password.length, alternate), ...tail);
  const derive = (bytes: Buffer, count: number): Buffer =>
    Buffer.alloc(bytes.length, digest(...Array.from({ length: count }, () => bytes)));
  const last = stretch(digest, first, {
    password: derive(password, password.length),
    salt: derive(salt, 16 + first.readUInt8(0)),
    rounds,
  });
  // Each group has one byte from each third of the digest, and the two variants rotate them differently.
  const third = Math.floor(last.length / 3);
  const rotation = algorithm === "sha256" ? 2 : 1;
  const groups = Array.from({ length: third }, (_, at) =>
    [2, 1, 0].map((part) => last.readUInt8(at + ((part + at * rotation) % 3) * third)),
  );
  return [...groups.flat(), ...last.subarray(third * 3)];
}

function stretch(
  digest: Digest,
  first: Buffer,
  { password, salt, rounds }: { password: Buffer; salt: Buffer; rounds: number },
): Buffer {
  let state = first;
  for (let round = 0; round < rounds; round += 1) {
    const middle = [...(round % 3 === 0 ? [] : [salt]), ...(round % 7 === 0 ? [] : [password])];
    state =
      round % 2 === 0 ? digest(state, ...middle, password) : digest(password, ...middle, state);
  }
  return state;
}

/** Returns one item for each bit of a number, starting with the lowest. */
function selectByBits(number: number, ifSet: Buffer, ifClear: Buffer): Buffer[] {
  const length = 32 - Math.clz32(number);
  return Array.from({ length }, (_, bit) => (((number >> bit) & 1) === 1 ? ifSet : ifClear));
}

/** Encodes bytes in crypt's base64, which starts with the lowest bits. */
function encode(bytes: readonly number[]): string {
  let text = "";
  for (let bit = 0; bit < bytes.length * 8; bit += 6) {
    const [low = 0, high = 0] = bytes.slice(bit >> 3);
    text += ALPHABET.charAt(((low | (high << 8)) >> (bit & 7)) & 63);
  }
  return text;
}

function digestWith(algorithm: string): Digest {
  return (...parts) => digestOf(algorithm, Buffer.concat(parts), "buffer");
}

const CRYPT = /^\$(\w+)\$(?:rounds=(\d+)\$)?([^$]*)\$([^$]+)$/;
const ALPHABET = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const SHA1_BYTES = 20;

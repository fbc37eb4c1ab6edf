/**
 * Finds the cancel key in a PostgreSQL server's output. Each message is a type byte, a 32-bit length
 * that includes itself, and a body. The key is the body of BackendKeyData, which precedes the first
 * ReadyForQuery. A customer controls the server, so the reader holds at most one key's worth of bytes.
 */

/** Sizes of a process ID and secret. The secret has 4 bytes, or up to 256 since protocol 3.2. */
export const KEY_BYTES = { min: 8, max: 260 } as const;

export class PostgresKeyReader {
  /** The current message's header, followed by its body if it is BackendKeyData. */
  readonly #message = new Uint8Array(HEADER_BYTES + KEY_BYTES.max);
  #length = 0;
  /** Number of bytes that remain of an irrelevant message's body. */
  #skipped = 0;
  #total = 0;

  /** Reads the next bytes. Returns the key, `more`, or `none` if the output will not contain a key. */
  read(bytes: Uint8Array): Uint8Array | "more" | "none" {
    const message = this.#message;
    for (let at = 0; at < bytes.length;) {
      if (this.#skipped > 0) {
        const count = Math.min(this.#skipped, bytes.length - at);
        this.#skipped -= count;
        at += count;
        continue;
      }
      message[this.#length++] = bytes[at++] as number;
      if (this.#length < HEADER_BYTES) continue;
      const size = new DataView(message.buffer).getUint32(1) - 4;
      if (message[0] === BACKEND_KEY_DATA) {
        if (size < KEY_BYTES.min || size > KEY_BYTES.max) return "none";
        if (this.#length === HEADER_BYTES + size) return message.slice(HEADER_BYTES, this.#length);
        continue;
      }
      this.#total += HEADER_BYTES + size;
      const isStartup = STARTUP_TYPES.includes(message[0] as number);
      if (!isStartup || size < 0 || this.#total > STARTUP_BYTES_MAX) return "none";
      this.#skipped = size;
      this.#length = 0;
    }
    return "more";
  }
}

const HEADER_BYTES = 5;
const BACKEND_KEY_DATA = "K".charCodeAt(0);
/** Authentication, ParameterStatus, NoticeResponse and NegotiateProtocolVersion. */
const STARTUP_TYPES = ["R", "S", "N", "v"].map((type) => type.charCodeAt(0));
/** A real server sends about 500 bytes before the key. */
const STARTUP_BYTES_MAX = 65_536;

/**
 * Fuzzes the parsers that route a TCP connection: the ClientHello and PostgreSQL's preamble. Each case is a
 * valid message with up to three mutations. The parsers must not throw, must not depend on how the bytes
 * are split, and must stop asking for more at their size limit.
 */
import { errorText } from "#base/errors.ts";
import { createPrng, type Prng } from "#base/prng.ts";
import { readPostgresPreamble, SSL_REQUEST } from "#proxy/tcp/core/postgres-preamble.ts";
import { offeredProtocols, readClientHello } from "#proxy/tls/core/client-hello.ts";

export class FirstBytesFuzzer {
  readonly tally = { named: 0, malformed: 0, incomplete: 0, preambles: 0, refusedPreambles: 0 };

  /** Runs one case. Returns a description of the fault, or "". */
  check(seed: number, index: number): string {
    const random = createPrng([seed, index]);
    try {
      return this.#checkHello(random) || this.#checkPreamble(random);
    } catch (error) {
      return `a parser threw: ${errorText(error)}`;
    }
  }

  #checkHello(random: Prng): string {
    const name = `${"a".repeat(1 + random.below(60))}.test`;
    const protocols = random.sample(PROTOCOLS, random.below(3));
    const valid = helloOf(random, name, protocols);
    const found = [readClientHello(valid), offeredProtocols(valid)];
    const offersAcme = protocols.includes("acme-tls/1");
    if (
      !isSame(found, [{ kind: "done", length: 0, name, offersAcme, offersTls13: false }, protocols])
    )
      return `a valid ClientHello was read as ${JSON.stringify(found)}`;
    const bytes = mutate(random, valid);
    const hello = readClientHello(bytes);
    const isWellFormed = offeredProtocols(bytes) !== null;
    const early = readClientHello(bytes.subarray(0, random.below(bytes.length)));
    if (early.kind === "done" && !isSame(early, hello)) return "more bytes changed the ClientHello";
    if (hello.kind === "done") {
      this.tally[isWellFormed && hello.name !== null ? "named" : "malformed"] += 1;
      return "";
    }
    this.tally.incomplete += 1;
    if (isWellFormed) return "an incomplete ClientHello was accepted";
    const padded = Buffer.concat([bytes], BUFFERED_BYTES_MAX);
    return readClientHello(padded).kind === "more" ? "a ClientHello exceeded the size limit" : "";
  }

  #checkPreamble(random: Prng): string {
    const bytes = mutate(random, random.pick(PREAMBLES) ?? SSL_REQUEST);
    const preamble = readPostgresPreamble(bytes);
    this.tally[preamble.kind === "done" ? "preambles" : "refusedPreambles"] += 1;
    if (preamble.kind === "more" && bytes.length >= 8) return "a preamble exceeded eight bytes";
    const early = readPostgresPreamble(bytes.subarray(0, random.below(bytes.length)));
    if (early.kind === "refused" && preamble.kind !== "refused") return "a rejection was reversed";
    const isSsl = preamble.kind === "done" && preamble.request === "ssl";
    return isSsl === Buffer.from(bytes).equals(SSL_REQUEST) ? "" : "an SSLRequest was misread";
  }
}

function helloOf(random: Prng, name: string, protocols: readonly string[]): Uint8Array {
  const alpn = protocols.flatMap((protocol) => sized(1, [...Buffer.from(protocol)]));
  const extensions = random.shuffle([
    [0, 0, ...sized(2, sized(2, [0, ...sized(2, [...Buffer.from(name)])]))],
    [0, 21, ...sized(2, [...new Uint8Array(random.below(40))])],
    protocols.length === 0 ? [] : [0, 16, ...sized(2, sized(2, alpn))],
  ]);
  const fixed = [3, 3, ...new Uint8Array(32), 0, ...sized(2, [19, 1]), 1, 0];
  const message = [1, ...sized(3, [...fixed, ...sized(2, extensions.flat())])];
  const bytes: number[] = [];
  for (let at = 0; at < message.length;) {
    const length = 1 + random.below(2 * message.length);
    bytes.push(22, 3, 1, ...sized(2, message.slice(at, at + length)));
    at += length;
  }
  return Uint8Array.from(bytes);
}

/** Prefixes bytes with their length, as a big-endian integer of `size` bytes. */
function sized(size: number, bytes: readonly number[]): number[] {
  return [...[0, bytes.length >> 8, bytes.length & 0xff].slice(-size), ...bytes];
}

function mutate(random: Prng, valid: Uint8Array): Uint8Array {
  const bytes = [...valid];
  for (let left = random.below(4); left > 0; left -= 1) {
    const byte = random.pick([0, 1, 22, 255, random.below(256)]) ?? 0;
    const inserted = random.below(4) === 0 ? [] : [byte];
    bytes.splice(random.below(bytes.length + 1), random.below(4) === 0 ? 0 : 1, ...inserted);
  }
  return Uint8Array.from(bytes);
}

function isSame(one: unknown, other: unknown): boolean {
  return JSON.stringify(one) === JSON.stringify(other);
}

const PROTOCOLS = ["h2", "http/1.1", "postgresql", "acme-tls/1"];
const PREAMBLES = [
  SSL_REQUEST,
  Uint8Array.of(0, 0, 0, 8, 4, 210, 22, 48),
  Uint8Array.of(0, 0, 0, 16, 4, 210, 22, 46, 0, 0, 0, 1, 0, 0, 0, 2),
  Uint8Array.of(0, 0, 0, 9, 0, 3, 0, 0, 0),
];
/** The limit for a ClientHello, plus the header of one more record. */
const BUFFERED_BYTES_MAX = 32_768 + 5;

/** Reads the addon's events, one at a time. `EVENT` in `binding.ts` describes them. */
import { type FieldBlock, LINE_ADDED_BYTES } from "../http2/core/hpack/field-block.ts";
import { clientAddress } from "../sockets/core/client-address.ts";
import type { PeerCertificate } from "../sockets/core/client-tls.ts";
import { withView } from "../sockets/core/word-views.ts";
import { IS_POISONING, poison } from "../sockets/poison.ts";
import { readClientHello } from "../tls/core/client-hello.ts";
import { type EndpointCalls, EVENT_FIELD, FIELDS_FLAG } from "./binding.ts";

/** The public fields describe the current event, and are valid until the next call to `next`. */
export class EventReader {
  kind = 0;
  id = 0;
  stream = 0;
  value = 0;
  /** The payload is this range of `bytes`. */
  start = 0;
  end = 0;
  readonly bytes: Buffer;
  readonly #words: Int32Array;
  readonly #view: DataView;
  #nextAt = 0;
  #length = 0;

  constructor(headBytesMax: number) {
    const buffer = new ArrayBuffer(Math.ceil(headBytesMax / 2) * 4 + BATCH_BYTES);
    this.bytes = withView(Buffer.from(buffer));
    this.#words = new Int32Array(buffer);
    this.#view = new DataView(buffer);
  }

  /** Advances to the next event. Returns false if there is none. */
  next(calls: Pick<EndpointCalls, "takeEvents">): boolean {
    if (IS_POISONING) poison(this.bytes.subarray(this.start, this.end));
    if (this.#nextAt === this.#length) {
      this.start = this.end = this.#nextAt = 0;
      this.#length = calls.takeEvents(this.bytes);
      if (this.#length === 0) return false;
    }
    const words = this.#words;
    const at = this.#nextAt >> 2;
    this.kind = words[at + EVENT_FIELD.kind] as number;
    this.id = words[at + EVENT_FIELD.id] as number;
    this.stream = words[at + EVENT_FIELD.stream] as number;
    this.value = words[at + EVENT_FIELD.value] as number;
    this.start = this.#nextAt + EVENT_FIELD.fields * 4;
    this.end = this.start + (words[at + EVENT_FIELD.length] as number);
    this.#nextAt = (this.end + 3) & ~3;
    return true;
  }

  /** Drops the events that have been taken from the addon but not read. */
  discard(): void {
    this.#nextAt = this.#length;
  }

  readAddresses(): { readonly remote: string; readonly local: string } {
    const [remote = "", local = ""] = this.bytes
      .toString("latin1", this.start, this.end)
      .split(" ");
    return { remote: clientAddress(remote), local };
  }

  /** Returns the server name in a ClientHello, or null if it has none. */
  readServerName(): string | null {
    const length = this.end - this.start;
    // QUIC carries the message without the TLS record that the parser expects.
    const record = Buffer.of(HANDSHAKE_RECORD, 3, 1, length >> 8, length & 0xff);
    const hello = readClientHello(
      Buffer.concat([record, this.bytes.subarray(this.start, this.end)]),
    );
    return hello.kind === "done" ? hello.name : null;
  }

  readCertificate(): PeerCertificate | null {
    if (this.start === this.end) return null;
    const split = this.bytes.indexOf(0, this.start);
    const error = this.bytes.toString("latin1", this.start, split);
    return { der: new Uint8Array(this.bytes.subarray(split + 1, this.end)), error: error || null };
  }

  readFields(into: FieldBlock): FieldBlock {
    const view = this.#view;
    into.reset();
    for (let at = this.start; at < this.end;) {
      const nameLength = view.getUint32(at, IS_LITTLE_ENDIAN);
      const valueLength = view.getUint32(at + 4, IS_LITTLE_ENDIAN);
      into.append(this.bytes, at + 8, nameLength, valueLength, false);
      at += 8 + nameLength + valueLength + LINE_ADDED_BYTES;
    }
    into.isTooLarge ||= (this.value & FIELDS_FLAG.isTooLarge) !== 0;
    into.isMalformed = (this.value & FIELDS_FLAG.isMalformed) !== 0;
    return into;
  }
}

/** Space in addition to the largest header section, which takes at most twice its limit. */
const BATCH_BYTES = 131_072;
const HANDSHAKE_RECORD = 22;
const IS_LITTLE_ENDIAN = new Uint8Array(Uint16Array.of(1).buffer)[0] === 1;

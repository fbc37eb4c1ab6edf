/** Fills the blocks of a new entry as its body arrives. Only this thread uses them until `commit`. */
import { BLOCK_BYTES, RECORD } from "./layout.ts";
import type { Pins } from "./pins.ts";
import type { Purgeable } from "./purge-log.ts";
import type { FetchTicket, SharedStore } from "./shared-store.ts";

export interface WriterParts {
  readonly shared: SharedStore;
  readonly pins: Pins;
  /** All blocks of the store. */
  readonly bytes: Buffer;
}

interface NewRecord extends Purgeable {
  readonly ticket: FetchTicket;
  readonly metadata: Buffer;
  readonly keyHash: number;
  readonly varyHash: number;
  readonly nowTick: number;
  /** The body's size, or 0 if it is unknown. */
  readonly expectedBytes: number;
}

export class EntryWriter {
  readonly #parts: WriterParts;
  readonly #record: NewRecord;
  /** 0 once the entry has been committed or discarded. */
  #id: number;
  /** The block that has the last written byte. */
  #block: number;
  #length = 0;

  private constructor(parts: WriterParts, record: NewRecord, id: number) {
    this.#parts = parts;
    this.#record = record;
    this.#id = this.#block = id;
  }

  /** Returns null if the app has no memory for another body that is being received. */
  static open(parts: WriterParts, record: NewRecord): EntryWriter | null {
    const { metadata, expectedBytes, ticket } = record;
    const blocks = blocksFor(metadata.length + Math.min(expectedBytes, STEP_BYTES));
    const id = parts.shared.create(ticket, blocks, parts.pins);
    if (id === 0) return null;
    const writer = new EntryWriter(parts, record, id);
    writer.write(metadata, 0, metadata.length);
    return writer;
  }

  /** Returns false if there is no memory for the bytes. */
  write(source: Buffer, start: number, end: number): boolean {
    if (this.#id === 0 || !this.#reserve(this.#length + end - start)) return false;
    const { bytes, shared } = this.#parts;
    const { nextBlocks } = shared.table.memory;
    for (let at = start; at < end;) {
      const offset = this.#length % BLOCK_BYTES;
      if (offset === 0 && this.#length > 0) this.#block = nextBlocks[this.#block] as number;
      const count = Math.min(end - at, BLOCK_BYTES - offset);
      const from = this.#block * BLOCK_BYTES + offset;
      source.copy(bytes.subarray(from, from + count), 0, at);
      at += count;
      this.#length += count;
    }
    return true;
  }

  /** Publishes the entry. Returns false if it has been purged since its fetch began. */
  commit(): boolean {
    const id = this.#id;
    const record = this.#record;
    const { shared } = this.#parts;
    if (id === 0) return false;
    const { log, table } = shared;
    const partition = table.get(id, RECORD.partition);
    const serials = { since: record.ticket.purgeSerial, until: log.serialOf(partition) };
    const isPurged = serials.since !== serials.until && log.covers(partition, record, serials);
    table.set(id, RECORD.purgeSerial, serials.until);
    table.set(id, RECORD.varyHash, record.varyHash);
    table.set(id, RECORD.metadataBytes, record.metadata.length);
    table.set(id, RECORD.bodyBytes, this.#length - record.metadata.length);
    table.set(id, RECORD.usedAtTick, record.nowTick);
    const isPublished = !isPurged && shared.publish(id, record.ticket, record.keyHash);
    this.close();
    return isPublished;
  }

  /** Leaves an entry that was not committed for a later allocation to free. It may be called again. */
  close(): void {
    if (this.#id !== 0) this.#parts.pins.unpin(this.#id);
    this.#id = 0;
  }

  /** Memory is reserved in steps, so that a machine cannot occupy it with only a `Content-Length`. */
  #reserve(length: number): boolean {
    const { shared } = this.#parts;
    const { metadata, expectedBytes } = this.#record;
    const blocks = shared.table.get(this.#id, RECORD.blockCount);
    if (blocksFor(length) <= blocks) return true;
    const ahead = Math.min(metadata.length + expectedBytes, this.#length + STEP_BYTES);
    return shared.grow(this.#id, blocksFor(Math.max(length, ahead)) - blocks);
  }
}

function blocksFor(bytes: number): number {
  return Math.ceil(bytes / BLOCK_BYTES);
}

const STEP_BYTES = 131_072;

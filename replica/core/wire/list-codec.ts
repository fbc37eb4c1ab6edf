/** Encodes and decodes the lists, keys and versions that Patina's own sync messages consist of. */
import type { ByteReader } from "#base/bytes/byte-reader.ts";
import type { ByteWriter } from "#base/bytes/byte-writer.ts";
import type { VersionName } from "../quarantine.ts";
import { readActorId } from "./actor-id.ts";
import { writeActorId } from "./plumtree-codec.ts";

export function writeList<Item>(
  writer: ByteWriter,
  items: readonly Item[],
  write: (item: Item) => void,
): void {
  writer.u32le(items.length);
  for (const item of items) write(item);
}

export function readList<Item>(reader: ByteReader, itemBytesMin: number, read: () => Item): Item[] {
  const items: Item[] = [];
  const count = reader.countU32le(itemBytesMin);
  while (items.length < count && reader.failure === null) items.push(read());
  return items;
}

export function writeKey(writer: ByteWriter, pk: Uint8Array): void {
  writer.u32le(pk.length);
  writer.raw(pk);
}

/** Returns a copy, because a view would take the entire frame to the store thread. */
export function readKey(reader: ByteReader): Uint8Array {
  return new Uint8Array(reader.view(reader.u32le()));
}

export function writeVersions(writer: ByteWriter, versions: readonly VersionName[]): void {
  writeList(writer, versions, ({ actorId, version }) => {
    writeActorId(writer, actorId);
    writer.u53le(version);
  });
}

export function readVersions(reader: ByteReader): VersionName[] {
  return readList(reader, 24, () => ({ actorId: readActorId(reader), version: reader.u53le() }));
}

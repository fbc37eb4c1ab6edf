/**
 * Reads just enough of a broadcast frame to decide whether an overloaded edge can drop it. Keys and values
 * are skipped, and so are the names of inserted columns.
 */
import { ByteReader } from "#base/bytes/byte-reader.ts";
import type { ActorId, ColumnChange } from "../../types.ts";
import { ACTOR_ID_BYTES, readActorId } from "./actor-id.ts";
import { COLUMN_BYTES_MIN, TAG_FULL_V2 } from "./changeset-codec.ts";
import { skipValue } from "./encoded-changeset.ts";

export interface BroadcastOutline {
  readonly actorId: ActorId;
  readonly lastSeq: number;
  readonly changeCount: number;
  /** The updates and deletes, and the first inserted column of each table, without keys and values. */
  readonly changes: readonly ColumnChange[];
}

/** Returns null unless the frame is a plain, uncompressed broadcast of a FullV2 changeset. */
export function readOutline(frame: Uint8Array): BroadcastOutline | null {
  const reader = new ByteReader(frame);
  if (reader.u32le() !== 0 || reader.u32le() !== 0 || reader.u32le() !== 0) return null;
  const actorId = readActorId(reader);
  if (reader.u32le() !== TAG_FULL_V2) return null;
  reader.skip(ACTOR_ID_BYTES + NUMBER_BYTES);
  const changes: ColumnChange[] = [];
  let changeCount = 0;
  for (let left = reader.countU32le(8); left > 0 && reader.failure === null; left -= 1)
    changeCount += readTable(reader, changes);
  const lastSeq = reader.u53le();
  return reader.failure === null ? { actorId, lastSeq, changeCount, changes } : null;
}

/** Returns the table's number of column changes. */
function readTable(reader: ByteReader, changes: ColumnChange[]): number {
  const table = reader.text(reader.u32le());
  let changeCount = 0;
  let hasInsert = false;
  for (let rows = reader.countU32le(8); rows > 0 && reader.failure === null; rows -= 1) {
    reader.skip(reader.u32le());
    const columns = reader.countU32le(COLUMN_BYTES_MIN);
    changeCount += columns;
    for (let left = columns; left > 0 && reader.failure === null; left -= 1) {
      const cidBytes = reader.u32le();
      const cidAt = reader.offset;
      reader.skip(cidBytes);
      skipValue(reader);
      const colVersion = reader.u53le();
      reader.skip(NUMBER_BYTES);
      const cl = reader.u53le();
      const isInsert: boolean = colVersion === 1 && cl % 2 === 1;
      if (isInsert && hasInsert) continue;
      hasInsert ||= isInsert;
      const cid = reader.textAt(cidAt, cidBytes);
      changes.push({ table, pk: NO_KEY, cid, val: null, colVersion, seq: 0, cl });
    }
  }
  return changeCount;
}

const NUMBER_BYTES = 8;
const NO_KEY = new Uint8Array(0);

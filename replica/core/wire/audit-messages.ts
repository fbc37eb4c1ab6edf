/**
 * Encodes and decodes the messages of an audit (see "Audits" in docs/internals/wire-protocol.md).
 *
 *    Request   0 GetRange table columns after(Key?) last(Key?) digest(4)
 *              | 1 GetRows table columns count(4) { Key Versions }
 *    Response  0 SameRange | 1 OtherSchema | 2 Hashes isComplete(1) count(4) { Key hash(4) }
 *              | 3 Rows hasHorizon(1) horizon(8) count(4) { checksum(4) hasWrites(1) Versions }
 *    Key       length(4) bytes                 The length 0 stands for no key
 *    Versions  count(4) { actorId(16) version(8) }
 */
import type { ByteReader } from "#base/bytes/byte-reader.ts";
import type { ByteWriter } from "#base/bytes/byte-writer.ts";
import {
  LISTED_MAX,
  ROWS_MAX,
  type AuditRequest,
  type AuditResponse,
} from "../collection/audit-messages.ts";
import { readText, writeText } from "./changeset-codec.ts";
import {
  readKey,
  readList,
  readVersions,
  writeKey,
  writeList,
  writeVersions,
} from "./list-codec.ts";
import { readBool } from "./plumtree-codec.ts";

export function writeAuditRequest(writer: ByteWriter, request: AuditRequest): void {
  const { table, columns } = request.kind === "getRange" ? request.range : request;
  writer.u8(REQUESTS.indexOf(request.kind));
  writeText(writer, table);
  writeList(writer, columns, (name) => writeText(writer, name));
  if (request.kind === "getRange") {
    for (const pk of [request.range.after, request.range.last])
      writeKey(writer, pk ?? new Uint8Array());
    writer.u32le(request.digest);
    return;
  }
  writeList(writer, request.rows, ({ pk, writes }) => {
    writeKey(writer, pk);
    writeVersions(writer, writes);
  });
}

export function readAuditRequest(reader: ByteReader): AuditRequest {
  const kind = REQUESTS[reader.u8()];
  if (kind === undefined) reader.fail("unknown-tag");
  const table = readText(reader);
  const columns = readList(reader, 4, () => readText(reader));
  if (columns.length > COLUMNS_MAX) reader.fail("too-large");
  if (kind === "getRange") {
    const [after = null, last = null] = [readKey(reader), readKey(reader)].map((pk) =>
      pk.length > 0 ? pk : null,
    );
    return { kind, range: { table, columns, after, last }, digest: reader.u32le() };
  }
  const rows = readList(reader, 8, () => ({ pk: readKey(reader), writes: readVersions(reader) }));
  if (rows.length > ROWS_MAX) reader.fail("too-large");
  return { kind: "getRows", table, columns, rows };
}

export function writeAuditResponse(writer: ByteWriter, response: AuditResponse): void {
  writer.u8(RESPONSES.indexOf(response.kind));
  if (response.kind === "hashes") {
    writer.u8(response.isComplete ? 1 : 0);
    writeList(writer, response.rows, ({ pk, hash }) => {
      writeKey(writer, pk);
      writer.u32le(hash);
    });
  } else if (response.kind === "rows") {
    writer.u8(response.horizon === null ? 0 : 1);
    writer.u64le(response.horizon ?? 0n);
    writeList(writer, response.rows, ({ checksum, hasWrites, writes }) => {
      writer.u32le(checksum);
      writer.u8(hasWrites ? 1 : 0);
      writeVersions(writer, writes);
    });
  }
}

export function readAuditResponse(reader: ByteReader): AuditResponse {
  const kind = RESPONSES[reader.u8()];
  if (kind === "hashes") {
    const isComplete = readBool(reader);
    const rows = readList(reader, 8, () => ({ pk: readKey(reader), hash: reader.u32le() }));
    if (rows.length > LISTED_MAX) reader.fail("too-large");
    return { kind, isComplete, rows };
  }
  if (kind === "rows") {
    const hasHorizon = readBool(reader);
    const horizon = reader.u64le();
    const row = () => ({
      checksum: reader.u32le(),
      hasWrites: readBool(reader),
      writes: readVersions(reader),
    });
    return { kind, horizon: hasHorizon ? horizon : null, rows: readList(reader, 9, row) };
  }
  if (kind === undefined) reader.fail("unknown-tag");
  return { kind: kind ?? "otherSchema" };
}

const REQUESTS = ["getRange", "getRows"] as const;
const RESPONSES = ["sameRange", "otherSchema", "hashes", "rows"] as const;
/** SQLite's limit on the columns of a table. */
const COLUMNS_MAX = 2_000;

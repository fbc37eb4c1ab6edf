/** The HPACK static table (RFC 7541 appendix A), shared by the decoder and the encoder. */
import { bytesOf } from "../../../http/core/bytes.ts";
import { FieldTable } from "./field-table.ts";

/** Name and value of each entry; the first one has index 1. */
export const STATIC_FIELDS: readonly (readonly [name: string, value: string])[] = [
  [":authority", ""],
  [":method", "GET"],
  [":method", "POST"],
  [":path", "/"],
  [":path", "/index.html"],
  [":scheme", "http"],
  [":scheme", "https"],
  [":status", "200"],
  [":status", "204"],
  [":status", "206"],
  [":status", "304"],
  [":status", "400"],
  [":status", "404"],
  [":status", "500"],
  ["accept-charset", ""],
  ["accept-encoding", "gzip, deflate"],
  ["accept-language", ""],
  ["accept-ranges", ""],
  ["accept", ""],
  ["access-control-allow-origin", ""],
  ["age", ""],
  ["allow", ""],
  ["authorization", ""],
  ["cache-control", ""],
  ["content-disposition", ""],
  ["content-encoding", ""],
  ["content-language", ""],
  ["content-length", ""],
  ["content-location", ""],
  ["content-range", ""],
  ["content-type", ""],
  ["cookie", ""],
  ["date", ""],
  ["etag", ""],
  ["expect", ""],
  ["expires", ""],
  ["from", ""],
  ["host", ""],
  ["if-match", ""],
  ["if-modified-since", ""],
  ["if-none-match", ""],
  ["if-range", ""],
  ["if-unmodified-since", ""],
  ["last-modified", ""],
  ["link", ""],
  ["location", ""],
  ["max-forwards", ""],
  ["proxy-authenticate", ""],
  ["proxy-authorization", ""],
  ["range", ""],
  ["referer", ""],
  ["refresh", ""],
  ["retry-after", ""],
  ["server", ""],
  ["set-cookie", ""],
  ["strict-transport-security", ""],
  ["transfer-encoding", ""],
  ["user-agent", ""],
  ["vary", ""],
  ["via", ""],
  ["www-authenticate", ""],
];

/** Number of static table entries. Dynamic table indices start after them. */
export const STATIC_COUNT = STATIC_FIELDS.length;

/** A table size that is large enough for all static entries. */
const STATIC_BYTES_MAX = 4096;

/**
 * The static table. It is filled in reverse, because the newest entry of a `FieldTable` has index
 * 1.
 */
export const STATIC_TABLE = filledTable();

function filledTable(): FieldTable {
  const table = new FieldTable(STATIC_BYTES_MAX, STATIC_BYTES_MAX);
  for (const [name, value] of STATIC_FIELDS.toReversed()) {
    table.insert(bytesOf(`${name}: ${value}\r\n`), 0, name.length, value.length, 0);
  }
  return table;
}

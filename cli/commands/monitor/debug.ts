/** `patina debug decode`: prints a captured replication message as JSON. */
import { readFileSync } from "node:fs";
import { usageError } from "../../errors.ts";
import { messageToJson, type MessageKind } from "#replica/message-json.ts";
import { printJson } from "../../terminal/output.ts";

/**
 * Decodes a message given in hexadecimal, or read from stdin if `text` is `-`. Whitespace is
 * ignored.
 */
export function decode(kind: string, text: string): void {
  if (kind !== "swim" && kind !== "broadcast" && kind !== "sync") {
    throw usageError(`unknown message kind "${kind}"; expected swim, broadcast or sync`);
  }
  const given = bytesFrom(text === "-" ? readFileSync(0, "utf8") : text);
  const bytes = kind === "swim" ? given : withoutLength(given);
  const message = messageToJson(kind satisfies MessageKind, bytes);
  if (!message.ok) throw usageError(`not a valid ${kind} message: ${message.error}`);
  printJson(message.value);
}

/** Strips the 4-byte length prefix that a frame has on a stream, if it is present. */
function withoutLength(bytes: Uint8Array): Uint8Array {
  const { buffer, byteOffset, length } = bytes;
  const hasLengthPrefix =
    length > 4 && new DataView(buffer, byteOffset).getUint32(0) === length - 4;
  return hasLengthPrefix ? bytes.subarray(4) : bytes;
}

function bytesFrom(text: string): Uint8Array {
  const digits = text.replaceAll(/\s/g, "");
  if (digits === "" || digits.length % 2 === 1 || /[^0-9a-fA-F]/.test(digits)) {
    throw usageError("expected an even number of hexadecimal digits");
  }
  return new Uint8Array(Buffer.from(digits, "hex"));
}

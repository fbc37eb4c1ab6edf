/** Decodes the text files that users edit, which must be UTF-8 with or without a byte order mark. */

/**
 * Returns the text without its byte order mark. Throws an `Error` that gives the cause and the fix. Its message
 * starts with `file`, which a caller omits if it names the file itself.
 */
export function decodeUserText(bytes: Uint8Array, file?: string): string {
  const place = file === undefined ? "" : `${file}: `;
  // Without a byte order mark, ASCII text in UTF-16 is valid UTF-8 that has zero bytes.
  if (bytes.subarray(0, 2).some((byte) => byte === 0 || byte === 0xff))
    throw new Error(`${place}the file is encoded as UTF-16 or UTF-32; save it as UTF-8`);
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch (cause) {
    const lines = new TextDecoder().decode(bytes).split("\n");
    const line = lines.findIndex((one) => one.includes("\uFFFD")) + 1;
    const text = `line ${line} has a character that is not UTF-8; save the file as UTF-8`;
    throw new Error(place + text, { cause });
  }
}

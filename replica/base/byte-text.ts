/** Converts between bytes and Latin-1 strings, for use in map keys and messages between threads. */
import { SHORT_TEXT_BYTES_MAX, shortText } from "./short-text.ts";

/**
 * Converts bytes to a Latin-1 string. It converts in bulk, because a string concatenated from
 * single characters is slow to use as a map key.
 */
export function bytesToText(bytes: Uint8Array): string {
  if (bytes.length <= SHORT_TEXT_BYTES_MAX) return shortText(bytes, 0, bytes.length);
  if (bytes.length <= ARGUMENTS_MAX) {
    return Reflect.apply(String.fromCharCode, null, bytes) as string;
  }
  const half = bytes.length >> 1;
  return bytesToText(bytes.subarray(0, half)) + bytesToText(bytes.subarray(half));
}

export function textToBytes(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at += 1) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** Maximum number of arguments passed in one call, well below the stack limit. */
const ARGUMENTS_MAX = 1_024;

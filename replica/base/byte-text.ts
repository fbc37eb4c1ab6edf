/** Bytes as text of one character each (Latin-1): for keys of maps, and for messages between threads. */

/** Made at once: a text that is joined from single characters is slow to look up. */
export function bytesToText(bytes: Uint8Array): string {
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

/** Of one call; far below what the stack takes. */
const ARGUMENTS_MAX = 1_024;

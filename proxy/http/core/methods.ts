/**
 * Assigns small integer IDs to request methods, and identifies the idempotent ones (RFC 9110
 * section 9.2.2).
 */

/** IDs of request methods. `other` covers all extension methods, which are forwarded unchanged. */
export const METHOD = {
  other: 0,
  get: 1,
  head: 2,
  post: 3,
  put: 4,
  delete: 5,
  options: 6,
  patch: 7,
  connect: 8,
  trace: 9,
} as const;

/** Method names by ID. `METHOD.other` has an empty name. */
export const METHOD_TEXTS: readonly string[] = [
  "",
  "GET",
  "HEAD",
  "POST",
  "PUT",
  "DELETE",
  "OPTIONS",
  "PATCH",
  "CONNECT",
  "TRACE",
];

/** Returns the ID of the method in a range. Methods are case-sensitive. */
export function methodOf(bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  for (let method = 1; method < METHOD_TEXTS.length; method += 1) {
    const text = METHOD_TEXTS[method] as string;
    if (text.length === length && isText(bytes, start, text)) return method;
  }
  return METHOD.other;
}

/**
 * Returns true if a request with this method can safely be sent twice. Unknown methods are not
 * idempotent.
 */
export function isIdempotent(method: number): boolean {
  return (
    method === METHOD.get ||
    method === METHOD.head ||
    method === METHOD.put ||
    method === METHOD.delete ||
    method === METHOD.options
  );
}

/** Returns true if a request with this method is read-only (RFC 9110 section 9.2.1). */
export function isSafe(method: number): boolean {
  return method === METHOD.get || method === METHOD.head || method === METHOD.options;
}

function isText(bytes: Uint8Array, start: number, text: string): boolean {
  for (let index = 0; index < text.length; index += 1) {
    if (bytes[start + index] !== text.charCodeAt(index)) return false;
  }
  return true;
}

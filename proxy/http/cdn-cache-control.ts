/** Edits `CDN-Cache-Control` (RFC 9213), which edges obey and browsers ignore. */

/** Keeps the edge that the client is connected to, and a CDN in front of it, from storing a response. */
export function markPrivate(response: {
  removeHeader(name: string): void;
  addHeader(name: string, value: string): void;
}): void {
  response.removeHeader("cdn-cache-control");
  response.addHeader("cdn-cache-control", "private");
}

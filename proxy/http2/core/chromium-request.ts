/** Recognizes Chromium by the headers of an HTTP/2 request. */
import type { FieldBlock } from "./hpack/field-block.ts";

/**
 * Returns true if Chromium itself has sent the request. The order of the pseudo-headers tells it apart from
 * other browsers, and from proxies that forward its `User-Agent`.
 */
export function isFromChromium({ bytes, end }: FieldBlock): boolean {
  const text = DECODER.decode(bytes.subarray(0, end));
  return PSEUDO_HEADERS.test(text) && BROWSER_HEADER.test(text);
}

const DECODER = new TextDecoder();
const PSEUDO_HEADERS = /^:method: .*\r\n:authority: .*\r\n:scheme: /;
/** Cronet and WebSocket handshakes send no `Sec-Fetch-Mode`, and an app can override the `User-Agent`. */
const BROWSER_HEADER = /\n(?:sec-fetch-mode: |user-agent: .*(?:Chrome|Cronet)\/)/;

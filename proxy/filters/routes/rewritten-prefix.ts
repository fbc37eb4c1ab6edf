/** Records the prefix that a rule has replaced, for the machine and for the URLs in its responses. */
import type { PrefixRewrite } from "#routing/rules/app-rules.ts";
import { withoutTrailingSlash } from "#routing/rules/request-path.ts";
import type { RequestSlot, RequestView } from "../../exchange/filter.ts";

/** Sends `X-Forwarded-Prefix` if the prefix was stripped, because a machine can only prepend a prefix. */
export function recordRewrite(request: RequestView, rewrite: PrefixRewrite): void {
  request.set(REWRITE, rewrite);
  if (rewrite.to !== "" || rewrite.from === "") return;
  const outer = outerPrefixOf(request) ?? "";
  request.removeHeader(PREFIX_HEADER);
  request.pinHeader(PREFIX_HEADER, withoutTrailingSlash(outer) + rewrite.from);
}

export function forgetRewrite(request: RequestView): void {
  if (!request.get(REWRITE)) return;
  request.set(REWRITE, null);
  request.removeHeader(PREFIX_HEADER);
  const outer = outerPrefixOf(request);
  if (outer !== undefined) request.pinHeader(PREFIX_HEADER, outer);
}

/** Maps a URL on the request's host from the machine's paths to the client's. Other URLs are unchanged. */
export function restorePrefix(request: RequestView, url: string): string {
  const rewrite = request.get(REWRITE);
  const [, origin = "", host, path, rest = ""] = URL_PARTS.exec(url) ?? [];
  if (!rewrite || path === undefined) return url;
  if (host !== undefined && host.toLowerCase() !== request.host) return url;
  if (!`${path}/`.startsWith(`${rewrite.to}/`)) return url;
  const restored = rewrite.from + path.slice(rewrite.to.length);
  // A browser would read the start of such a path as another host.
  return /^\/[/\\\t]/.test(restored) ? url : `${origin}${restored || "/"}${rest}`;
}

/** Returns a trusted proxy's prefix. A proxy passes on a client's `X_Forwarded_Prefix`, which is ignored. */
function outerPrefixOf(request: RequestView): string | undefined {
  if (!request.peer.isTrusted || request.headerValues(PREFIX_HEADER).length === 0) return undefined;
  return request.allHeaders().find(([name]) => name === PREFIX_HEADER)?.[1];
}

const REWRITE: RequestSlot<PrefixRewrite | null> = { name: "rewritten prefix" };
const PREFIX_HEADER = "x-forwarded-prefix";
const URL_PARTS =
  /^(?:((?:https?:)?\/\/([^/?#:]*)(?::\d*)?)|(?=\/(?!\/)))(\/[^?#]*|(?=[?#]|$))(.*)$/is;

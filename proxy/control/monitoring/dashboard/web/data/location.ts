/** Stores the current view and its filters in the URL's fragment, so that every view can be linked. */
import { useEffect, useState } from "preact/hooks";
import { pathOf, type Parameters } from "./api-client.ts";

/** The parts of a fragment such as `#/apps/shop?after=m-7`. */
export interface PageLocation {
  readonly view: string;
  /** The app, request or report that the view shows, or null for the view's list. */
  readonly id: string | null;
  readonly query: URLSearchParams;
}

export function useLocation(): PageLocation {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const update = (): void => setHash(location.hash);
    update();
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  const [, view = "", id = "", query = ""] = FRAGMENT.exec(hash) ?? [];
  return { view: view || "overview", id: decode(id) || null, query: new URLSearchParams(query) };
}

export function hrefOf(segments: readonly string[], parameters: Parameters = {}): string {
  return `#/${pathOf(segments, parameters)}`;
}

/** Returns a damaged link's text unchanged, so that the view reports it as not found. */
function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch (error) {
    if (error instanceof URIError) return text;
    throw error;
  }
}

const FRAGMENT = /^#\/([^/?]*)\/?([^?]*)\??(.*)/;

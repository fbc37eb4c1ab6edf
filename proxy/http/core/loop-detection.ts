/**
 * Detects forwarding loops by the names in CDN-Loop (RFC 8586) and Via.
 *
 * A second pass is not a loop: an app may forward a visitor's request, with its headers, to another site or
 * to another path of its own. Only the number of passes distinguishes the two.
 */
import { eachListElement, equalsIgnoringCase, isBlank, SEMICOLON } from "./bytes.ts";
import type { HeadBytes } from "./header-edits.ts";
import { eachLine, type HeaderLines, valueRange } from "./header-lines.ts";
import { NAME } from "./header-names.ts";

/** `repeated`: the request has passed through this edge before, and may do so again. */
export type Pass = "first" | "repeated" | "loop";

/** Classifies a request's arrival at the edge with this name. */
export function classifyPass(head: HeadBytes, lines: HeaderLines, name: string): Pass {
  const lowerName = name.toLowerCase();
  const cdnLoop = countEntries(head, lines, NAME.cdnLoop, lowerName);
  const via = countEntries(head, lines, NAME.via, lowerName);
  const own = Math.max(cdnLoop.own, via.own);
  if (own === 0) return "first";
  return own >= OWN_PASSES_MAX || cdnLoop.all >= PASSES_MAX ? "loop" : "repeated";
}

function countEntries(
  { bytes, start: base }: HeadBytes,
  lines: HeaderLines,
  header: number,
  lowerName: string,
): { own: number; all: number } {
  const counts = { own: 0, all: 0 };
  eachLine(lines, header, (index) => {
    eachListElement(bytes, valueRange(base, lines, index), (start, end) => {
      let at = start;
      if (header === NAME.via) {
        while (at < end && !isBlank(bytes[at])) at += 1;
        while (at < end && isBlank(bytes[at])) at += 1;
      }
      let stop = at;
      while (stop < end && !isBlank(bytes[stop]) && bytes[stop] !== SEMICOLON) stop += 1;
      if (equalsIgnoringCase(bytes, { start: at, end: stop }, lowerName)) counts.own += 1;
      counts.all += 1;
      return true;
    });
  });
  return counts;
}

/** Maximum number of passes through one edge. */
const OWN_PASSES_MAX = 4;
/**
 * Number of passes through any edges and CDNs after which a request may not return to an edge. Without this
 * limit, a loop would last longer with every edge that serves the hostname.
 */
const PASSES_MAX = 8;

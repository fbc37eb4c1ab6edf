/** Models of how servers resolve a path: every order and subset of the steps that real servers use. */
import * as fc from "fast-check";

const STEPS: readonly ((path: string) => string)[] = [
  (path) => path.replaceAll(/%(?!2f|5c)[\da-f]{2}/gi, decodeURIComponent),
  (path) => path.replaceAll(/%2f/gi, "/"),
  (path) => path.replaceAll(/%5c|\\/gi, "/"),
  (path) => path.replaceAll(/;[^/]*/g, ""),
  (path) => path.replaceAll(/\/+/g, "/"),
  removeDotSegments,
];

/** Returns every path that some server finds in a target. */
export function readingsOf(target: string): Set<string> {
  const readings = new Set<string>();
  const seen = new Set<string>();
  const visit = (path: string, usedSteps: number): void => {
    if (seen.has(`${usedSteps}${path}`)) return;
    seen.add(`${usedSteps}${path}`);
    readings.add(path);
    for (const [at, step] of STEPS.entries())
      if ((usedSteps & (1 << at)) === 0) visit(step(path), usedSteps | (1 << at));
  };
  visit(target, 0);
  if (URL.canParse(target, "http://a.test")) visit(new URL(target, "http://a.test").pathname, 0);
  return readings;
}

/** Generates paths from the segments `a`, `b` and `x`, with every kind of separator and dot segment. */
export const awkwardPaths = fc
  .array(
    fc.tuple(
      fc.constantFrom("/", "/", "/", "/", "//", "%2F", "%5c", "\\", ";", "%3B", "/;", "/%3b"),
      fc.constantFrom("a", "a", "b", "b", "x", "%61", "", ".", "..", "%2e."),
    ),
    { maxLength: 5 },
  )
  .map((parts) => `/${parts.flat().join("").replace(/^\//, "")}`);

/** RFC 3986 section 5.2.4. Unlike the edge, it counts empty segments. */
function removeDotSegments(path: string): string {
  const kept: string[] = [];
  const segments = path.split("/").slice(1);
  for (const segment of segments) {
    if (segment === "..") kept.pop();
    else if (segment !== ".") kept.push(segment);
  }
  if (/^\.\.?$/.test(segments.at(-1) ?? "")) kept.push("");
  return `/${kept.join("/")}`;
}

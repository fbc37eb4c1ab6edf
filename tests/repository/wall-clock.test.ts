/**
 * Keeps intervals and deadlines off the wall clock, which NTP, an operator or a wrong date at boot can
 * move in either direction. "Clocks" in CONTRIBUTING.md explains which clock to use.
 */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { isTestCode, ROOT, withoutComments } from "../support/source-tree.ts";
import { REVIEWED_READS } from "./wall-clock-reads.ts";

test("the product reads the wall clock only where wall-clock-reads.ts gives a reason", () => {
  const found = globSync(SOURCES, { cwd: ROOT })
    .filter((path) => !isTestCode(path) && !NOT_ON_HOSTS.test(path))
    .map((path) => [path, countReads(readFileSync(join(ROOT, path), "utf8"))] as const)
    .filter(([, count]) => count > 0);
  const reviewed: Record<string, number> = {};
  for (const [path, count] of Object.values(REVIEWED_READS).flatMap(Object.entries<number>))
    reviewed[path] = (reviewed[path] ?? 0) + count;
  const advice = "use performance.now() for an interval, or list the read under its reason";
  expect(Object.fromEntries(found), advice).toEqual(reviewed);
});

test.each([
  ["Date.now() + 1", 1],
  ["{ nowMs: Date.now }", 1],
  ["const { now } = Date;", 1],
  ["new Date().getTime() - +new Date", 2],
  ["performance.timeOrigin", 1],
  ["Temporal.Now.instant()", 1],
  ["stats.mtimeMs - stats.ctime", 2],
  ["`SELECT unixepoch(), CURRENT_TIMESTAMP, datetime('now')`", 3],
  ["time(NULL) + clock_gettime(CLOCK_REALTIME, &now)", 2],
  ["new Date(atMs) // Date.now()", 0],
  ["const at: Date = new Date(Date.parse(text) + performance.now());", 0],
])("the check finds the reads of the wall clock in %s", (text, count) => {
  expect(countReads(text)).toBe(count);
});

function countReads(text: string): number {
  const code = withoutComments(text, { strings: "keep" });
  return READS.flatMap((pattern) => code.match(pattern) ?? []).length;
}

const SOURCES = "{cli,scripts,proxy,replica,routing,watchdog}/**/*.{ts,js,c,h,sql}";
/** Matches the packaging tools, and the dashboard's code for browsers. */
const NOT_ON_HOSTS = /^scripts\/packing\/|\/dashboard\/web\//;
const READS = [
  /\bDate\.now\b|\bDate\(\)|\bnew Date\b(?!\()|\} = Date\b|\btimeOrigin\b|\bTemporal\.Now\b/g,
  /\b(?:[acm]|birth)time(?:Ms|Ns)?\b/g,
  /\b(?:unixepoch|julianday)\(\)|\bcurrent_(?:date|time|timestamp)\b|'now'/gi,
  /\btime\((?:NULL|nullptr|0|&)|\bgettimeofday\b|\bCLOCK_REALTIME/g,
];

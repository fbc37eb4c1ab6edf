/**
 * Checks that docs/reference/log-events.md lists every event of the levels info, warn and error.
 *
 * Most calls name their event directly. In a file that passes the event or the level through a variable,
 * every kebab-case string is treated as an event.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ALERT_KINDS } from "#watchdog/core/alert-outbox.ts";
import { isCode, isTestCode, readTree, ROOT, withoutComments } from "../support/source-tree.ts";

const DIRECT_CALL = /\.(info|warn|error)(?:\?\.)?\(\s*"([a-z\d-]+)"/g;
const DEBUG_CALL = /\.(?:debug|trace)\?\.\(\s*"([a-z\d-]+)"/g;
const INDIRECT_USE = /\b(?:log|logger|logs\[.*\])\??\.(?:info|warn|error)\b(?!(?:\?\.)?\(\s*")/;
const KEBAB_STRING = /"([a-z][a-z\d]*(?:-[a-z\d]+)+)"/g;
/** The kebab-case strings in such files that are not events. */
const OTHER_STRINGS = [
  "certificate-early",
  "certificate-due",
  "writer-throttled",
  "content-type",
  "http3-socket",
  "repeat-start",
  "retry-after",
  "user-agent",
];
/** The events whose names `proxy/control/autostart/machine-tasks.ts` builds from templates. */
const BUILT_EVENTS = ["autostart-failed", "autostop-failed", "machine-started", "machine-stopped"];

const levelsByEvent = readReference();
const product = readTree()
  .filter(({ path }) => isCode(path) && !isTestCode(path))
  .map(({ path, text }) => ({ path, code: withoutComments(text, { strings: "keep" }) }));

test("every event that a log call names is documented with that call's level", () => {
  const calls = product.flatMap(({ path, code }) =>
    [...code.matchAll(DIRECT_CALL)].map(([, level = "", event = ""]) => ({ path, level, event })),
  );
  expect(calls.map(({ event }) => event)).toContain("member-down");
  const undocumented = calls.filter(({ level, event }) => {
    const levels = levelsByEvent.get(event) ?? [];
    return !levels.includes(level) && !levels.includes("alert");
  });
  expect(undocumented).toEqual([]);
});

test("every event that is logged through a variable is documented", () => {
  const events = product
    .filter(({ code }) => INDIRECT_USE.test(code))
    .flatMap(({ code }) => {
      const ignored = new Set([...OTHER_STRINGS, ...matchesOf(code, DEBUG_CALL)]);
      return matchesOf(code, KEBAB_STRING).filter((name) => !ignored.has(name));
    });
  expect(events).toContain("uplink-duplicate");
  expect([...events, ...BUILT_EVENTS].filter((event) => !levelsByEvent.has(event))).toEqual([]);
});

test("exactly the events that raise an alert are documented as alerts", () => {
  const documented = [...levelsByEvent].filter(([, levels]) => levels.includes("alert"));
  expect(new Set(documented.map(([event]) => event))).toEqual(new Set(Object.keys(ALERT_KINDS)));
});

/** Returns the levels of each event in the reference's tables. */
function readReference(): ReadonlyMap<string, readonly string[]> {
  const text = readFileSync(join(ROOT, "docs/reference/log-events.md"), "utf8");
  const rows = [...text.matchAll(/^\| (`[^|]+`) \| ([a-z, ]+) \| /gm)];
  return new Map(
    rows.flatMap(([, events = "", levels = ""]) =>
      matchesOf(events, /`([^`]+)`/g).map((event) => [event, levels.split(", ")] as const),
    ),
  );
}

/** Returns the first group of each match. */
function matchesOf(text: string, pattern: RegExp): string[] {
  return [...text.matchAll(pattern)].map(([, group = ""]) => group);
}

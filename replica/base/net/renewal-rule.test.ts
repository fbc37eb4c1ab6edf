import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { DAY_MS } from "#base/text/duration.ts";
import { isDueForRenewal, RELEASED_AT_MS } from "./renewal-rule.ts";

test.each([
  ["started 29 days ago", -29, 1, false, false],
  ["started 31 days ago", -31, 1, false, true],
  ["started 31 days ago, although a peer has another time", -31, 1, true, true],
  ["starts in 15 minutes", 0.01, 1, false, false],
  ["starts in an hour", 0.04, 1, false, true],
  ["starts in a year", 365, 1, false, true],
  ["starts in a year, while a peer has another time", 365, 1, true, false],
  ["starts in a year, by a clock that precedes the release", 365, -1, false, false],
])("the rule for a certificate that %s", async (_, startDays, clockDays, isDisputed, isDue) => {
  const nowMs = RELEASED_AT_MS + clockDays * DAY_MS;
  const notBeforeMs = nowMs + startDays * DAY_MS;
  const period = { notBeforeMs, notAfterMs: notBeforeMs + 90 * DAY_MS };
  const isClockDisputed = () => Promise.resolve(isDisputed);
  expect(await isDueForRenewal(period, 1 / 3, { nowMs, isClockDisputed })).toBe(isDue);
});

test("RELEASED_AT_MS is the date of the changelog's latest release", () => {
  const changelog = readFileSync(new URL("../../../CHANGELOG.md", import.meta.url), "utf8");
  expect(RELEASED_AT_MS).toBe(Date.parse(/^Released on (.{10})/m.exec(changelog)?.[1] ?? ""));
});

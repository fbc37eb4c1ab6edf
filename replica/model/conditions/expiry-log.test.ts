import { expect, test } from "vitest";
import { ExpiryLog, mostUrgent } from "./expiry-log.ts";
import { createLogger } from "#base/logger.ts";
import { DAY_MS, HOUR_MS } from "#base/text/duration.ts";

test("ExpiryLog logs daily from 30 days before expiry, every six hours in the last week, and hourly from the last day", () => {
  const { log, lines } = open();
  for (let hour = -40 * 24; hour < 24; hour += 1) {
    log.check({ file: "a.pem", expiresAtMs: 0 }, hour * HOUR_MS);
  }
  const reported = (day: number): string[] =>
    lines.filter(({ daysLeft }) => daysLeft === day).map(({ level, event }) => `${level} ${event}`);
  expect(reported(31)).toEqual([]);
  for (const day of [30, 20, 8]) expect(reported(day)).toEqual(["warn certificate-expires"]);
  const inLastWeek = "error certificate-expires";
  for (const day of [6, 3, 1]) expect(reported(day)).toEqual(Array(4).fill(inLastWeek));
  const expired = "error certificate-expired";
  expect(reported(0)).toEqual([...Array<string>(23).fill(inLastWeek), expired]);
  expect(reported(-1)).toEqual(Array(23).fill(expired));
});

test("ExpiryLog keeps warning after a clock that was far ahead is corrected", () => {
  const { log, lines } = open();
  for (const day of [365, 0]) log.check({ file: "a.pem", expiresAtMs: 5 * DAY_MS }, day * DAY_MS);
  expect(lines.map(({ event }) => event)).toEqual(["certificate-expired", "certificate-expires"]);
});

test("after reset(), ExpiryLog logs the renewed certificate's expiry immediately", () => {
  const { log, lines } = open();
  log.check({ file: "a.pem", expiresAtMs: 5 * DAY_MS }, 0);
  log.check({ file: "a.pem", expiresAtMs: 5 * DAY_MS }, 1);
  expect(lines).toHaveLength(1);
  log.reset();
  log.check({ file: "a.pem", expiresAtMs: 9 * DAY_MS }, 1);
  expect(lines.at(-1)).toMatchObject({ msg: "a.pem expires in 8 days", daysLeft: 8 });
});

test.each([
  [6, 36, 24],
  [45, 270, 168],
  [365, 720, 168],
])(
  "for a lifetime of %i days, ExpiryLog warns %i hours before the expiry and alerts %i hours before",
  (days, warnHours, alertHours) => {
    const { log, lines } = open();
    const firstHours = new Map<string, number>();
    for (let hours = days * 24; hours > 0; hours -= 1) {
      log.check({ file: "a.pem", expiresAtMs: 0, lifetimeMs: days * DAY_MS }, -hours * HOUR_MS);
      firstHours.getOrInsert(lines.at(-1)?.level ?? "none", hours);
    }
    expect([firstHours.get("warn"), firstHours.get("error")]).toEqual([warnHours, alertHours]);
  },
);

test("mostUrgent prefers an old certificate to a new six-day one that expires earlier", () => {
  const short = { file: "short.pem", expiresAtMs: 6 * DAY_MS, lifetimeMs: 6 * DAY_MS };
  const long = { file: "long.pem", expiresAtMs: 20 * DAY_MS, lifetimeMs: 365 * DAY_MS };
  const files = [0, 5].map((day) => mostUrgent([short, long], day * DAY_MS)?.file);
  expect([mostUrgent([short], 0), ...files]).toEqual([undefined, "long.pem", "short.pem"]);
});

interface Line {
  readonly level: string;
  readonly event: string;
  readonly daysLeft: number;
}

function open(): { readonly log: ExpiryLog; readonly lines: readonly Line[] } {
  const lines: Line[] = [];
  const write = (line: string): void => void lines.push(JSON.parse(line) as Line);
  const log = createLogger({ level: "info", nowMs: () => 0, write });
  return { log: new ExpiryLog(log, "clients reject the certificate"), lines };
}

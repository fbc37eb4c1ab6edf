import type { X509Certificate } from "node:crypto";
import { expect, test } from "vitest";
import { RELEASED_AT_MS } from "#base/net/renewal-rule.ts";
import { DAY_MS } from "#base/text/duration.ts";
import { isDue } from "./renewed-files.ts";

const nowMs = RELEASED_AT_MS + 10 * DAY_MS;

function startingIn(days: number): X509Certificate {
  const [validFromDate, validToDate] = [days, days + 90].map(
    (day) => new Date(nowMs + day * DAY_MS),
  );
  return { validFromDate, validToDate } as X509Certificate;
}

test.each([
  [0, false, true],
  [0, true, false],
  [1, false, false],
  [-1, false, false],
])(
  "if the signer's clock is off by %i days and a member disputes the time (%s), a future certificate is due: %s",
  async (signerDays, isDisputed, expected) => {
    const clock = { nowMs, isClockDisputed: () => Promise.resolve(isDisputed) };
    expect(await isDue(startingIn(365), clock, startingIn(signerDays))).toBe(expected);
  },
);

import { expect, test } from "vitest";
import type { HostnameView } from "../../../certificates/certificate-types.ts";
import type { AppGrant } from "../../token-info.ts";
import { RenewalLimits } from "./renewal-limits.ts";

function viewOf(hostname: string, state: string, requestedAtMs: number | null): HostnameView {
  return {
    hostname,
    status: { state },
    certificates: [{ source: "acme" }],
    renewal_requested_at: requestedAtMs,
  } as unknown as HostnameView;
}

test.each([
  ["active", null, 56 * 3_600],
  ["failed", 1, 3_600],
  ["rate-limited", 1, 3_600],
])(
  "renewals of a hostname that is %s are limited, and leave the token's quota to other hostnames",
  (state, requestedAtMs, seconds) => {
    const limits = new RenewalLimits();
    const token = { app: "saas", writes_per_minute: 4 } as AppGrant;
    const renew = (hostname: string, nowMs = 0.1) =>
      limits.admit(token, viewOf(hostname, state, requestedAtMs), nowMs);
    expect([renew("one.com"), renew("one.com"), renew("one.com")]).toEqual([true, true, true]);
    for (let count = 0; count < 50; count += 1)
      expect(() => renew("one.com")).toThrow(`retry in about ${seconds} s`);
    expect([renew("two.com"), renew("one.com", seconds * 1_000 + 1)]).toEqual([true, true]);
  },
);

test("requests that repeat a pending renewal are redundant, and do not count", () => {
  const limits = new RenewalLimits();
  const token = { app: "saas", writes_per_minute: 1 } as AppGrant;
  for (let count = 0; count < 20; count += 1)
    expect(limits.admit(token, viewOf("one.com", "active", 1), 0)).toBe(false);
  expect(limits.admit(token, viewOf("one.com", "active", null), 0)).toBe(true);
});

/** Changes the date under a host's renewal loop, with a signer that runs inside the test process. */
import { expect, onTestFinished, test, vi } from "vitest";
import { DAY_MS, HOUR_MS } from "#base/text/duration.ts";
import { stateFolderOf } from "#cli/config/config-file.ts";
import { Enrollment } from "#proxy/control/hosts/enrollment/enrollment.ts";
import type { EnrollmentOptions } from "#proxy/control/hosts/enrollment/signer/signer-host.ts";
import { Platform } from "../../support/enrollment-fixture.ts";
import { POLL } from "../../support/remedy-fixture.ts";
import { IS_FULL } from "../../support/rounds.ts";

// A suspension looks like a step forward. The steps are small, because OpenSSL keeps the real time.
test.each([
  ["has expired", 100, 120_000],
  ["starts in the future", -20, -120_000],
])(
  "a running host whose certificate %s renews it when its clock is set",
  async (_case, days, stepMs) => {
    await using platform = await Platform.create();
    await platform.add("w");
    await startRenewing(platform);
    await platform.expire("w", days);
    expect(isRecent(platform)).toBe(false);
    const realNow = Date.now;
    const clock = vi.spyOn(Date, "now").mockImplementation(() => realNow() + stepMs);
    onTestFinished(() => clock.mockRestore());
    await expect.poll(() => isRecent(platform), POLL).toBe(true);
  },
);

test.runIf(IS_FULL)(
  "a host whose certificate starts in the future renews once the signer's date is corrected",
  { timeout: 200_000 },
  async () => {
    await using platform = await Platform.create();
    await platform.add("w");
    await platform.expire("w", -20);
    platform.clockOffsetMs = 20 * DAY_MS;
    await startRenewing(platform);
    expect(isRecent(platform)).toBe(false);
    platform.clockOffsetMs = 0;
    await expect.poll(() => isRecent(platform), { ...POLL, timeout: 150_000 }).toBe(true);
  },
);

/** Resolves after the first contact with the signer. */
async function startRenewing(platform: Platform): Promise<void> {
  const config = platform.config("w");
  const enrollment = new Enrollment({
    config,
    stateFolder: stateFolderOf(config),
    replica: { status: () => ({}) },
    log: platform.log,
  } as unknown as EnrollmentOptions);
  onTestFinished(() => enrollment.stop());
  await enrollment.start();
  const configured = enrollment.signers;
  await expect.poll(() => enrollment.signers, POLL).not.toBe(configured);
}

function isRecent(platform: Platform): boolean {
  const { validFromDate } = platform.certificate("w", "tls/client.pem");
  return Math.abs(validFromDate.getTime() - Date.now()) < 2 * HOUR_MS;
}

/** Repeats the survey of the stored certificates' expiry, for the metrics and the log. */
import { errorText } from "#base/errors.ts";
import type { Logger } from "#base/logger.ts";
import { ClockSteps } from "./clock-steps.ts";
import {
  type ExpirySurvey,
  ExpirySurveyor,
  listExpiringCertificates,
  logExpiringCertificates,
} from "./expiry-check.ts";
import type { RecordReader } from "./record-reader.ts";
import type { ThreadBus } from "../threads/thread-bus.ts";
import { RECORDS_CHANGED } from "./topics.ts";

interface ExpiryWatchOptions {
  readonly reader: RecordReader;
  readonly bus: Pick<ThreadBus, "subscribe">;
  readonly log: Logger;
  readonly report: (survey: ExpirySurvey) => void;
}

/** Surveys changed names within seconds and all names periodically, until the thread exits. */
export function watchExpiry({ reader, bus, log, report }: ExpiryWatchOptions): void {
  const surveyor = new ExpirySurveyor(reader);
  const clockSteps = new ClockSteps();
  let dueAtMs = 0;
  // A host that has just started may still be receiving renewed certificates.
  let logAtMs = performance.now() + FIRST_LOG_MS;
  const check = async (): Promise<void> => {
    const startMs = performance.now();
    const shouldLog = startMs >= logAtMs;
    if (shouldLog) logAtMs = startMs + LOG_PERIOD_MS;
    try {
      const isDue = clockSteps.hasStepped() || startMs >= dueAtMs;
      if (isDue) surveyor.changed(null);
      if (surveyor.hasChanges || shouldLog) {
        const survey = await surveyor.survey();
        if (isDue) dueAtMs = startMs + scanPeriodMs(performance.now() - startMs);
        report(survey);
        listExpiringCertificates(survey, log);
        if (shouldLog) logExpiringCertificates(survey, log);
      }
    } catch (error) {
      // At startup, the database may not exist yet.
      const write = shouldLog ? log.warn : log.debug;
      write?.("certificate-unusable", `cannot check expiry times: ${errorText(error)}`);
    }
    setTimeout(() => void check(), CHECK_MS);
  };
  bus.subscribe(RECORDS_CHANGED, (keys) => {
    for (const [name] of keys ?? [[null]]) surveyor.changed(name);
  });
  setTimeout(() => void check(), CHECK_MS);
}

/** Returns the time between scans of all certificates: 10 minutes, or up to an hour if a scan takes long. */
export function scanPeriodMs(scanMs: number): number {
  return Math.min(Math.max(60 * scanMs, 600_000), 3_600_000);
}

const CHECK_MS = 5_000;
const FIRST_LOG_MS = 300_000;
const LOG_PERIOD_MS = 6 * 3_600_000;

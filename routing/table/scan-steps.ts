/** Divides scans of the routing table into steps, between which the table thread can do other work. */

/** A step then takes a few milliseconds. */
export const SCAN_STEP_RECORDS = 5_000;

/** Converts a scan that yields after each record to one that yields after each step. */
export function* inSteps<Result>(scan: Generator<void, Result>): Generator<void, Result> {
  for (let records = 1; ; records += 1) {
    const next = scan.next();
    if (next.done === true) return next.value;
    if (records % SCAN_STEP_RECORDS === 0) yield;
  }
}

/**
 * Finds stored certificates that are close to their expiry. The threshold is a share of the
 * lifetime, because lifetimes range from six days to a year.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { firstItems, setCondition } from "#model/conditions/conditions.ts";
import { EXPIRING_SHARE } from "#model/conditions/expiry-log.ts";
import type { Logger } from "#base/logger.ts";
import { isWellAhead } from "#base/net/renewal-rule.ts";
import type { RecordReader } from "./record-reader.ts";
import { parseRecord, SOURCES, type StoredCertificate } from "./records.ts";

type Validity = "valid" | "expiring" | "early" | "expired";

export function validityOf(
  { notBeforeMs, notAfterMs }: StoredCertificate,
  nowMs: number,
): Validity {
  if (notAfterMs <= nowMs) return "expired";
  if (isWellAhead(notBeforeMs, nowMs)) return "early";
  return notAfterMs - nowMs < (notAfterMs - notBeforeMs) * EXPIRING_SHARE ? "expiring" : "valid";
}

export interface ExpirySurvey {
  /** Number of hostnames, by the validity of their best certificate. */
  readonly counts: Readonly<Record<Validity, number>>;
  /** The earliest time at which a hostname has no unexpired certificate, or 0 if there is none. */
  readonly firstExpiryMs: number;
  /** Some of the hostnames that have no certificate that is `valid`. */
  readonly examples: Readonly<Record<Exclude<Validity, "valid">, readonly string[]>>;
}

/** Surveys the stored certificates by ranges of names, so that a change rereads only its own range. */
export class ExpirySurveyor {
  readonly #reader: RecordReader;
  /** Each range has the names that follow `after`, up to the next range's `after`. */
  readonly #ranges: Range[] = [{ after: "", survey: EMPTY, isStale: true }];

  constructor(reader: RecordReader) {
    this.#reader = reader;
  }

  get hasChanges(): boolean {
    return this.#ranges.some(({ isStale }) => isStale);
  }

  /** Marks the range of a name for the next survey, or all ranges if `name` is null. */
  changed(name: string | null): void {
    const ranges = this.#ranges;
    if (name === null) return ranges.forEach((range) => (range.isStale = true));
    let low = 0;
    let high = ranges.length;
    while (high - low > 1) {
      const middle = (low + high) >> 1;
      if ((ranges[middle] as Range).after < name) low = middle;
      else high = middle;
    }
    (ranges[low] as Range).isStale = true;
  }

  /** Reads the changed ranges, with pauses in which the thread can serve lookups. */
  async survey(): Promise<ExpirySurvey> {
    const ranges = this.#ranges;
    for (const [at, range] of ranges.entries()) {
      if (!range.isStale) continue;
      const end = ranges[at + 1]?.after;
      let names = this.#reader
        .namesAfter(range.after, 2 * PAGE_NAMES)
        .filter((name) => end === undefined || name <= end);
      if (names.length === 2 * PAGE_NAMES) {
        names = names.slice(0, PAGE_NAMES);
        ranges.splice(at + 1, 0, { after: names.at(-1) as string, survey: EMPTY, isStale: true });
      }
      range.survey = sumOf(
        [...this.#reader.recordsOfEach(names)].map(([name, records]) =>
          surveyName(name, certificatesInUse(this.#reader, name, records)),
        ),
      );
      range.isStale = false;
      await sleep(PAUSE_MS);
    }
    return sumOf(ranges.map(({ survey }) => survey));
  }
}

interface Range {
  readonly after: string;
  survey: ExpirySurvey;
  isStale: boolean;
}

function surveyName(name: string, stored: readonly StoredCertificate[]): ExpirySurvey {
  const validities = stored.map((record) => validityOf(record, Date.now()));
  const best = BEST_FIRST.find((validity) => validities.includes(validity));
  if (best === undefined) return EMPTY;
  return {
    counts: { ...EMPTY.counts, [best]: 1 },
    examples: best === "valid" ? EMPTY.examples : { ...EMPTY.examples, [best]: [name] },
    firstExpiryMs: Math.max(...stored.map(({ notAfterMs }) => notAfterMs)),
  };
}

function sumOf(surveys: readonly ExpirySurvey[]): ExpirySurvey {
  const counts = { ...EMPTY.counts };
  let firstExpiryMs = Infinity;
  for (const survey of surveys) {
    for (const validity of BEST_FIRST) counts[validity] += survey.counts[validity];
    firstExpiryMs = Math.min(firstExpiryMs, survey.firstExpiryMs || Infinity);
  }
  const first = (validity: keyof ExpirySurvey["examples"]) =>
    surveys.flatMap(({ examples }) => examples[validity]).slice(0, EXAMPLES_MAX);
  const examples = {
    expiring: first("expiring"),
    early: first("early"),
    expired: first("expired"),
  };
  return { counts, examples, firstExpiryMs: firstExpiryMs === Infinity ? 0 : firstExpiryMs };
}

/** Logs one line about all hostnames that have only expiring or expired certificates. */
export function logExpiringCertificates({ counts, examples }: ExpirySurvey, log: Logger): void {
  const count = counts.expiring + counts.expired;
  if (count === 0) return;
  const text = `the certificates of ${count} hostnames expire soon or have expired; see patina certs list`;
  const names = [...examples.expired, ...examples.expiring].toSorted().slice(0, EXAMPLES_MAX);
  log.warn?.("stored-certificates-expire", text, { count, examples: names.join(", ") });
}

/** Raises or clears the conditions of stored certificates. */
export function listExpiringCertificates({ counts, examples }: ExpirySurvey, log: Logger): void {
  for (const [code, validity, state] of [
    ["stored-certificates-expired", "expired", "have expired"],
    ["stored-certificates-early", "early", "are not valid yet"],
    ["stored-certificates-expire", "expiring", "are overdue for renewal"],
  ] as const) {
    const count = counts[validity];
    const text = `stored certificates ${state}: ${firstItems(examples[validity], count)}`;
    setCondition(log, code, count === 0 ? null : text, { count });
  }
}

/** The ACME certificate of a removed hostname is meant to expire, so it is omitted. */
function certificatesInUse(
  reader: RecordReader,
  name: string,
  records: ReadonlyMap<string, string>,
): StoredCertificate[] {
  const stored = SOURCES.flatMap((source) => parseRecord(source, records.get(source)) ?? []);
  const isInUse =
    stored.length === 0 ||
    parseRecord("status", records.get("status")) !== null ||
    parseRecord("uploaded", records.get("uploaded")) !== null ||
    reader.hasHostname(name);
  return isInUse ? stored : [];
}

const EMPTY: ExpirySurvey = {
  counts: { valid: 0, expiring: 0, early: 0, expired: 0 },
  examples: { expiring: [], early: [], expired: [] },
  firstExpiryMs: 0,
};
const BEST_FIRST = ["valid", "expiring", "early", "expired"] as const;
const EXAMPLES_MAX = 10;
const PAGE_NAMES = 100;
const PAUSE_MS = 20;

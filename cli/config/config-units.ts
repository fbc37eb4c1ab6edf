/**
 * Parses durations and sizes that are written with a unit, such as `"30s"` and `"10MB"`. A numeric
 * key's name states its unit, so a new key that follows the naming convention accepts units too.
 */
import { DURATION_UNITS, readDuration } from "#base/text/duration.ts";
import { bytes } from "#model/settings/setting-values.ts";

/** The unit in which a numeric config key is stored. */
export interface Unit {
  readonly isDuration?: true;
  /** Describes the accepted values. Error messages print it after "allowed:". */
  readonly allowed: string;
  /** Regular expression for lower-case text with a unit, for the JSON Schema. */
  readonly pattern: string;
  /** Converts text with a unit to a number in this unit. Returns null for invalid text. */
  readonly read: (text: string) => number | null;
}

/** Returns the unit of a numeric key, or null if it is a count or a fraction. */
export function unitOf(name: string): Unit | null {
  return UNITS.find(([names]) => names.test(name))?.[1] ?? null;
}

export function isDurationKey(name: string): boolean {
  return unitOf(name)?.isDuration === true;
}

function durationIn(name: string, unitMs: number, examples: string): Unit {
  return {
    isDuration: true,
    allowed: `${name}, or a duration such as ${examples}`,
    pattern: DURATION_PATTERN,
    read: (text) => {
      const ms = readDuration(text);
      // Zero disables many features, so a tiny duration must not be rounded to it.
      return ms === null || (ms === 0 && /[1-9]/.test(text)) ? null : ms / unitMs;
    },
  };
}

function readSize(text: string): number | null {
  return bytes(Number.MAX_SAFE_INTEGER).read(text) ?? null;
}

const NUMBER = "[0-9]+([.][0-9]+)?";
export const DURATION_PATTERN = `(${NUMBER} ?(${[...DURATION_UNITS.keys()].join("|")}) ?)+`;
const SIZE_PATTERN = `${NUMBER} ?([kmgt]i?)?b?`;

export const MILLISECONDS = durationIn("whole milliseconds", 1, '"500ms", "30s" or "1h30m"');

const UNITS: readonly (readonly [RegExp, Unit])[] = [
  [/_ms$/, MILLISECONDS],
  [/_secs$|_sync_backoff$/, durationIn("seconds", 1_000, '"30s" or "1h30m"')],
  [/_days$/, durationIn("days", 86_400_000, '"30d"')],
  [
    /bytes_per_second/,
    {
      allowed: 'bytes per second, or a rate such as "64KiB/s" or "10MB/s"',
      pattern: `${SIZE_PATTERN}(/s)?`,
      // In a rate, `Mb` usually means megabits, so it is rejected as ambiguous.
      read: (text) => (/[KMGT]i?b/.test(text) ? null : readSize(text.replace(/\/s$/i, ""))),
    },
  ],
  [
    /bytes|_mtu$/,
    {
      allowed: 'bytes, or a size such as "64KiB" or "10MB"',
      pattern: SIZE_PATTERN,
      read: readSize,
    },
  ],
];

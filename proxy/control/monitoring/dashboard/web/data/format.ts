/** Formats numbers and times for display. Times are in the browser's time zone. */

/** Shown instead of a value that is not known. */
export const NO_VALUE = "–";

/** Formats a number with three significant digits, such as `0.25`, `812` or `12.4K`. */
export function formatNumber(value: number | null): string {
  if (value === null) return NO_VALUE;
  return value > 0 && value < 0.01 ? "<0.01" : COMPACT.format(Number(value.toFixed(2)));
}

export function formatRate(perSecond: number | null): string {
  return perSecond === null ? NO_VALUE : `${formatNumber(perSecond)}/s`;
}

export function formatPercent(share: number | null): string {
  return share === null ? NO_VALUE : `${formatNumber(share * 100)}%`;
}

export function formatDuration(ms: number | null): string {
  if (ms === null) return NO_VALUE;
  return ms < 999.5 ? `${formatNumber(ms)} ms` : `${formatNumber(ms / 1000)} s`;
}

export function formatBytes(bytes: number | null): string {
  if (bytes === null) return NO_VALUE;
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes / 0.9995, 1)) / 3), 4);
  return `${formatNumber(bytes / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

/** Formats a count with its noun, such as `1 machine` or `1,200 machines`. */
export function formatCount(count: number, noun: string): string {
  return `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;
}

/** Formats a time such as `14:03:27`, with the date unless it is today. */
export function formatTime(timeMs: number): string {
  const time = new Date(timeMs);
  const isToday = time.toDateString() === new Date().toDateString();
  return `${isToday ? "" : `${DAY.format(time)}, `}${CLOCK.format(time)}`;
}

/** Formats a time such as `5 minutes ago` or `in 12 days`. */
export function formatRelative(timeMs: number): string {
  const deltaMs = timeMs - Date.now();
  const [unit, unitMs] = UNITS.find(([, ms]) => Math.abs(deltaMs) >= 2 * ms) ?? ["second", 1000];
  return RELATIVE.format(Math.round(deltaMs / unitMs), unit);
}

/** Capitalizes a message of the API, which may start in lower case. */
export function capitalize(text: string): string {
  return text.replace(/^[a-z]+(?=[\s,]|$)/, (word) => word.charAt(0).toUpperCase() + word.slice(1));
}

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const DAY = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });
const RELATIVE = new Intl.RelativeTimeFormat("en");
const UNITS: readonly (readonly [Intl.RelativeTimeFormatUnit, number])[] = [
  ["day", 86_400_000],
  ["hour", 3_600_000],
  ["minute", 60_000],
];

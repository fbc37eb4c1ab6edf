/** Parses the three date formats of RFC 9110 section 5.6.7. `Date.parse` would accept almost any text. */

/** Returns Unix seconds, or NaN if the text is not an HTTP date. */
export function parseHttpDate(text: string, nowSeconds: number): number {
  const fields = FORMATS.map((format) => format.exec(text)?.groups).find(Boolean);
  if (fields === undefined) return NaN;
  const { day = "", month = "", year = "", time = "" } = fields;
  const [hours = 0, minutes = 0, seconds = 0] = time.split(":").map(Number);
  const monthIndex = MONTHS.indexOf(month.toLowerCase());
  const fullYear = year.length === 2 ? expandYear(Number(year), nowSeconds) : Number(year);
  const midnight = new Date(Date.UTC(fullYear, monthIndex, Number(day)));
  const isValid = monthIndex >= 0 && midnight.getUTCDate() === Number(day);
  if (!isValid || hours > 23 || minutes > 59 || seconds > 60) return NaN;
  return midnight.getTime() / 1_000 + hours * 3_600 + minutes * 60 + seconds;
}

/** Returns the latest year with these last digits that is at most 50 years ahead. */
function expandYear(digits: number, nowSeconds: number): number {
  const latest = new Date(nowSeconds * 1_000).getUTCFullYear() + 50;
  return latest - ((latest - digits) % 100);
}

const MONTHS = "jan feb mar apr may jun jul aug sep oct nov dec".split(" ");
/** Caches match dates without regard to case (RFC 9111 section 4.2). */
const FORMATS = [
  /^[a-z]{3}, (?<day>\d\d) (?<month>[a-z]{3}) (?<year>\d{4}) (?<time>\d\d:\d\d:\d\d) GMT$/i,
  /^[a-z]{3,6}day, (?<day>\d\d)-(?<month>[a-z]{3})-(?<year>\d\d) (?<time>\d\d:\d\d:\d\d) GMT$/i,
  /^[a-z]{3} (?<month>[a-z]{3}) (?<day>[ \d]\d) (?<time>\d\d:\d\d:\d\d) (?<year>\d{4})$/i,
];

import { expect, test } from "vitest";
import { freshnessOf } from "./freshness.ts";
import { parseHttpDate } from "./http-date.ts";

const DATE = "Sun, 06 Nov 1994 08:49:37 GMT";
const NOW = Date.parse(DATE) / 1_000;
const IN_A_MINUTE = "Sun, 06 Nov 1994 08:50:37 GMT";

function read(headers: Readonly<Record<string, string | readonly string[]>>) {
  return freshnessOf((name) => [headers[name] ?? []].flat(), { nowSeconds: NOW, delaySeconds: 2 });
}

test.each([
  ["max-age=60", 60],
  ['MAX-AGE="060"', 60],
  ["max-age=60, s-maxage=5", 5],
  ["max-age=60, max-age=5", 5],
  ['x="max-age=99, private", max-age=5', 5],
  ["max-age=99999999999999999999", 2 ** 31],
  ["max-age=-1", 0],
  ["max-age=6e1", 0],
  ["max-age=60, s-maxage", 0],
  ['max-age=60, no-cache="x"', 0],
  ['max-age=60, x="unclosed, private', undefined],
  ["max-age=60, no-store;x", undefined],
  ["max-age=60, must-revalidate; Private", undefined],
  ["max-age=60, public no-store", undefined],
  ["public", undefined],
])("Cache-Control: %s gives the lifetime %s", (control, lifetime) => {
  expect(read({ "cache-control": control })?.lifetimeSeconds).toBe(lifetime);
});

test.each([
  ["max-age=5", 5],
  ['max-age=5;p=1, x=(a b), y="z"', 5],
  ["max-age=5, private=?0", 5],
  ['max-age="5"', 0],
  ["public", undefined],
  ["Private", undefined],
  ["max-age=5; private", undefined],
  ["max-age=5, &", 60],
  ["max-age = 5", 60],
  ["", 60],
])("CDN-Cache-Control: %s gives the lifetime %s next to max-age=60", (control, lifetime) => {
  const headers = {
    "cdn-cache-control": control,
    "cache-control": "max-age=60",
    expires: IN_A_MINUTE,
  };
  expect(read(headers)?.lifetimeSeconds).toBe(lifetime);
});

test("Expires is relative to Date, and an invalid value is in the past", () => {
  expect(read({ expires: IN_A_MINUTE })?.lifetimeSeconds).toBe(60);
  expect(read({ expires: IN_A_MINUTE, date: IN_A_MINUTE })?.lifetimeSeconds).toBe(0);
  expect(read({ expires: [IN_A_MINUTE, "0"] })?.lifetimeSeconds).toBe(0);
});

test("the initial age is the greater of the apparent age and the delayed Age", () => {
  const ageOf = (headers: object) => read({ "cache-control": "max-age=1", ...headers })?.ageSeconds;
  const date = "Sun, 06 Nov 1994 08:49:27 GMT";
  const cases = [{}, { date }, { date, age: "30, 0" }, { age: "-5" }, { date: IN_A_MINUTE }];
  expect(cases.map(ageOf)).toEqual([0, 10, 32, 0, 0]);
});

test("parseHttpDate accepts the three formats of HTTP and nothing else", () => {
  for (const text of [DATE, "Sunday, 06-Nov-94 08:49:37 GMT", "Sun Nov  6 08:49:37 1994"])
    expect(parseHttpDate(text, NOW + 30 * 365 * 86_400)).toBe(NOW);
  for (const text of [
    "0",
    "2050",
    DATE.replace("GMT", "UTC"),
    DATE.replace("06", "31"),
    DATE.replace("08", "24"),
  ])
    expect(parseHttpDate(text, NOW)).toBeNaN();
});

import { expect, test } from "vitest";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { assertSettingsAllowed } from "./app-limits.ts";

const rules = (count: number, rule: object) => ({
  routes: Array.from({ length: count }, () => rule),
});
const networks = (count: number) =>
  Array.from({ length: count }, (_, at) => `::1:${at.toString(16)}`);
const ONE_EACH = { match: { path: "/a" }, to: { service: "b" } };
const MANY_MATCHES = { match: Array.from({ length: 64 }, () => ({})) };

test("an app token can set 5,000 rules with a destination each, and 10,000 networks", () => {
  expect(write({}, { ...rules(5_000, ONE_EACH), ip_deny: networks(10_000) })).not.toThrow();
});

test.each([
  ["matches", rules(157, MANY_MATCHES)],
  ["conditions", rules(4_000, { match: { query: { a: "" }, cookies: { a: "" } } })],
  ["hostnames", rules(4_000, { hostnames: ["a", "b"] })],
  ["networks", { ip_allow: networks(5_000), maintenance_allow: networks(5_001) }],
])("an app token cannot set more than 10,000 %s", (_what, settings) => {
  expect(write({}, settings)).toThrow(/at most 10000/);
});

test("an app token can republish and shorten stored rules above the budget, but not extend them", () => {
  const stored = rules(200, MANY_MATCHES);
  expect(write(stored, { ...stored, via: true })).not.toThrow();
  expect(write(stored, rules(199, MANY_MATCHES))).not.toThrow();
  expect(write(stored, rules(201, MANY_MATCHES))).toThrow(/have 12864/);
});

test("an app token can set a list of 1,500 words, but not the operator's amount of expressions", () => {
  const words = Array.from({ length: 1_500 }, (_, at) => ((at + 9) ** 4).toString(36).slice(-8));
  const matching = (sources: string[]) => ({
    routes: sources.map((path_regex) => ({ match: { path_regex } })),
  });
  expect(write({}, matching([`(?i)${words.join("|")}`]))).not.toThrow();
  expect(write({}, matching(words))).toThrow(/regular expression size/);
  expect(write({}, matching(words.slice(0, 40).map((one) => `${one}.*x`)))).toThrow(/passes/);
  const counted = ["a", "b", "c"].map((name) => ({
    match: { query_regex: { [name]: "a.{30}(bc)+d" } },
  }));
  expect(write({}, { routes: counted })).toThrow(/to compile/);
});

function write(stored: object, written: object): () => void {
  const [before = null, after = null] = [stored, written].map((one) => {
    const { settings, problems } = APP_SETTINGS.read(one);
    expect(problems).toEqual([]);
    return APP_SETTINGS.toColumn(settings);
  });
  return () => assertSettingsAllowed(APP_SETTINGS, { before, after });
}

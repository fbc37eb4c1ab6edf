/** Compares the index with a plain search of the rules, and checks the work that it does for a request. */
import * as fc from "fast-check";
import { expect, test, vi } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { AppRules } from "./app-rules.ts";
import { isWithin, withoutTrailingSlash } from "./request-path.ts";
import { type RequestFacts, RuleRequest } from "./rule-request.ts";
import type { Rule, RuleMatch } from "./rule-settings.ts";
import { awkwardPaths, readingsOf } from "./server-models-fixture.ts";

const RUNS = { seed: 1, numRuns: roundsOf("PATINA_RULE_ROUNDS", { usual: 2_000, full: 200_000 }) };
const BLOCK = { status: 403 };

const paths = fc.constantFrom("/", "/a", "/a/", "/a-", "/a/a", "/a/b", "/a/b/a", "/b", "/b/a");
const values = fc.dictionary(fc.constantFrom("k", "l"), fc.constantFrom("0", "1"), { maxKeys: 2 });
const places = fc.oneof(fc.record({ path: paths }), fc.record({ path_prefix: paths }));
const optional = { requiredKeys: [] };
const conditions = fc.record(
  { method: fc.constantFrom(["GET"], ["PUT"]), headers: values, query: values },
  optional,
);
const matches = fc.tuple(places, conditions).map(([place, rest]) => ({ ...place, ...rest }));
const rulesOf = (match: fc.Arbitrary<RuleMatch>): fc.Arbitrary<Rule[]> =>
  fc.array(
    fc.record(
      {
        hostnames: fc.constantFrom(["a.test"], ["*.test"], ["b.test"]),
        match: fc.array(match, { minLength: 1, maxLength: 3 }),
        respond: fc.constant(BLOCK),
      },
      optional,
    ),
    { maxLength: 6 },
  );

test("the index selects the same rule as a search of all rules", async () => {
  const property = fc.property(
    rulesOf(matches),
    paths,
    values,
    values,
    (rules, path, headers, query) => {
      const request = requestOf(`${path}?${new URLSearchParams(query).toString()}`, headers);
      const rule = searchAll(rules, path, { headers, query });
      expect(new AppRules(rules).apply(request)).toMatchObject({ rule });
    },
  );
  await fc.assert(property, RUNS);
});

test("no server reads a forwarded path as one that the rules block", async () => {
  let forwarded = 0;
  const property = fc.property(rulesOf(places), awkwardPaths, (rules, path) => {
    const outcome = new AppRules(rules).apply(requestOf(path));
    if (outcome.kind !== "forward") return;
    forwarded += 1;
    const readings = [...readingsOf(outcome.target || path)];
    expect(readings.filter((one) => rules[searchAll(rules, one)]?.respond)).toEqual([]);
  });
  await fc.assert(property, RUNS);
  expect(forwarded).toBeGreaterThan(RUNS.numRuns / 5);
});

test("a request with several readings checks each of 2,000 matches once, and lists its headers once", () => {
  const method = ["PUT"];
  const includes = vi.spyOn(method, "includes");
  const rules = Array.from({ length: 2_000 }, (_, at) => ({
    match: [{ method }, { headers: { [`h${at}`]: "1" } }],
  }));
  const facts = factsOf("//a;b%2Fc/%61", { h1999: "1" });
  const lookups = [vi.spyOn(facts, "headerValues"), vi.spyOn(facts, "allHeaders")];
  expect(new AppRules(rules).apply(new RuleRequest(facts))).toMatchObject({ rule: 1_999 });
  expect([includes, ...lookups].map(({ mock }) => mock.calls.length)).toEqual([2_000, 0, 1]);
});

test("repeated empty matches add one check of a rule's hostnames", () => {
  const match = Array.from({ length: 64 }, () => ({}));
  const rules = new AppRules(Array.from({ length: 100 }, () => ({ hostnames: ["*.x"], match })));
  const has = vi.spyOn(Set.prototype, "has");
  const outcome = rules.apply(requestOf("/"));
  const lookups = has.mock.calls.length;
  has.mockRestore();
  expect([outcome, lookups]).toMatchObject([{ rule: -1 }, 200]);
});

type Values = Readonly<Record<string, string>>;

/** Returns the position of the winning rule for a GET request to `a.test`, or -1. */
function searchAll(
  rules: readonly Rule[],
  path: string,
  request: Pick<RuleMatch, "headers" | "query"> = {},
): number {
  const found = rules.flatMap(({ hostnames = ["any"], match = [{}] }, index) => {
    const host = ["any", "*.test", "a.test"].indexOf(hostnames[0] ?? "");
    return (match as readonly RuleMatch[]).flatMap((one) => {
      const key = one.path ?? withoutTrailingSlash(one.path_prefix ?? "");
      const counts = (["headers", "query"] as const).map((source) => {
        const wanted = Object.entries(one[source] ?? {});
        return wanted.every(([name, value]) => request[source]?.[name] === value)
          ? wanted.length
          : -1;
      });
      const isAtPath = one.path === undefined ? isWithin(path, key) : path === key;
      if (host < 0 || !isAtPath || one.method?.[0] === "PUT" || counts.includes(-1)) return [];
      const rank = [host, Number("path" in one), key.length, Number("method" in one), ...counts];
      return { index, rank: rank.join("") };
    });
  });
  return found.toSorted((one, other) => Number(other.rank) - Number(one.rank))[0]?.index ?? -1;
}

function requestOf(target: string, headers: Values = {}): RuleRequest {
  return new RuleRequest(factsOf(target, headers));
}

function factsOf(target: string, headers: Values): Required<RequestFacts> {
  return {
    arrival: undefined,
    method: "GET",
    host: "a.test",
    target,
    scheme: "http",
    clientAddress: "192.0.2.1",
    headerValues: (name) => [headers[name] ?? []].flat(),
    allHeaders: () => Object.entries(headers),
  };
}

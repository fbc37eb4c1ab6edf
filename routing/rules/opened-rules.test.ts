/** Checks `findOpenings` against the rules' real decisions, for random rules and small edits of them. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { roundsOf } from "#tests/support/rounds.ts";
import { AppRules } from "./app-rules.ts";
import { findOpenings } from "./opened-rules.ts";
import { RuleRequest } from "./rule-request.ts";
import { type Rule, RULE_SETTINGS } from "./rule-settings.ts";

const RUNS = { seed: 1, numRuns: roundsOf("PATINA_OPENING_RUNS", { usual: 1_000, full: 20_000 }) };
const rarely = (...values: object[]) =>
  fc.oneof({ arbitrary: fc.constant({}), weight: 3 }, fc.constantFrom(...values));

const PREFIXES = ["/", "/a", "/a/b", "/c", "/A"];
const place = fc.constantFrom<object>(
  ...PREFIXES.flatMap((path) => [{ path_prefix: path }, { path_prefix: path }, { path }]),
  { path_regex: String.raw`\.png$` },
  { path_regex: String.raw`^/a/.*\.png$` },
  { path_regex: String.raw`^/a/b/.*$` },
  { path_regex: "^/a", rank: 3 },
);
const match = fc
  .tuple(place, rarely({ method: "GET" }, { method: "POST" }, { headers: { "x-key": "1" } }))
  .map(([one, other]) => ({ ...one, ...other }));
const scope = rarely(
  ...[["a.test"], ["*.x.test"], ["a.test", "b.x.test"], ["**.x.test"]].map((hostnames) => ({
    hostnames,
  })),
  { listeners: { scheme: "http" } },
);
const action = fc.constantFrom<object>(
  {},
  { to: { service: "other" } },
  { respond: { status: 403 } },
  { respond: { status: 404 } },
  { redirect: { path: "/a/b" } },
  { redirect: { path: "/c" } },
  { to: { app: "gate" } },
  { to: { respond: { status: 403 } } },
);
const rule = fc
  .tuple(fc.array(match, { minLength: 1, maxLength: 2 }), scope, action)
  .map(([matches, ...parts]) => Object.assign({ match: matches }, ...parts) as object);
const rules = fc.array(rule, { maxLength: 5 });

const PATHS = [
  "/",
  "/a",
  "/a/b",
  "/a/b/c",
  "/a/b/c.png",
  "/a/c.png",
  "/c",
  "/c.png",
  "/a%2Fb",
  "/A",
  "/A/b",
  "/a/B/c.PNG",
];
const REQUESTS = PATHS.flatMap((target) =>
  ["a.test", "b.x.test", "c.x.test", "c.b.x.test", "other.test"].flatMap((host) =>
    ["GET", "HEAD", "POST"].flatMap((method) =>
      [[], ["1"], ["1", "2"]].flatMap((keys) =>
        (["http", "https"] as const).map((scheme) => {
          const arrival = { scheme, address: "192.0.2.1", port: 80 };
          const headerValues = (name: string) => (name === "x-key" ? keys : []);
          return new RuleRequest({
            method,
            host,
            target,
            scheme,
            clientAddress: "",
            arrival,
            headerValues,
          });
        }),
      ),
    ),
  ),
);

test("findOpenings reports every edit after which a protected request has a new target", async () => {
  const counts = { opened: 0, reported: 0 };
  const edit = fc.tuple(rules, fc.nat(5), fc.nat(1), fc.array(rule, { maxLength: 1 }), fc.nat(3));
  const property = fc.property(edit, ([written, at, removed, added, turn]) => {
    const edited = written.toSpliced(at, removed, ...added);
    const [one, other] = [written, turn === 0 ? edited.toReversed() : edited].map(versionOf);
    for (const [before, after] of [
      [one, other],
      [other, one],
    ] as [Version, Version][]) {
      const opened = REQUESTS.find((_request, index) => {
        const [old, next] = [before.targets[index], after.targets[index]];
        return (
          (old === "edge" && next === "gate") ||
          ((old === "edge" || old === "gate") && next === "own")
        );
      });
      const isReported = findOpenings(before, after, "a").next().done !== true;
      if (!isReported) expect(opened?.facts).toBeUndefined();
      counts.opened += Number(opened !== undefined);
      counts.reported += Number(isReported);
    }
  });
  await fc.assert(property, RUNS);
  expect(counts.opened).toBeGreaterThan(RUNS.numRuns / 4);
  expect(counts.reported).toBeLessThan(counts.opened * 1.5);
});

test("findOpenings reports nothing if only services, versions, weights and unprotected paths change", async () => {
  const destination = fc.record({
    service: fc.constantFrom("web", "site-path:x"),
    version: fc.constantFrom("v1", "v2"),
    weight: fc.integer({ min: 1, max: 9 }),
  });
  const to = fc.array(destination, { minLength: 1, maxLength: 2 });
  const paths = fc.subarray(["/api", "/api/v2", "/docs"]);
  const below = rules.map((all) => read(all).filter((one) => one.match?.every(isBelowRoot)));
  const property = fc.property(below, to, to, paths, paths, (base, ...choices) => {
    const [before, after] = ([0, 1] as const).map((at) => ({
      routes: read([
        ...base.map((one) => (one.to?.[0]?.service ? { ...one, to: choices[at] } : one)),
        ...choices[at === 0 ? 2 : 3].map((path) => ({
          match: { path_prefix: path },
          to: choices[at],
        })),
      ]),
    }));
    expect([...findOpenings(before ?? {}, after ?? {}, "a")]).toEqual([]);
  });
  await fc.assert(property, RUNS);
});

type Version = ReturnType<typeof versionOf>;

function versionOf(written: readonly object[]) {
  const routes = read(written);
  const compiled = new AppRules(routes);
  const targets = REQUESTS.map((request) => {
    const outcome = compiled.apply(request);
    if (outcome.kind !== "forward") return outcome.kind === "respond" ? "edge" : "invalid";
    const [first] = outcome.split?.destinations ?? [];
    return first?.respond === undefined ? first?.app || "own" : "edge";
  });
  return { routes, targets };
}

function read(written: readonly object[]): readonly Rule[] {
  const routes = RULE_SETTINGS.routes.read(written);
  expect(routes).toBeDefined();
  return routes ?? [];
}

function isBelowRoot({ path_prefix: prefix, rank }: NonNullable<Rule["match"]>[number]): boolean {
  return prefix !== "/" && rank === undefined;
}

import { setImmediate } from "node:timers/promises";
import { expect, test, vi } from "vitest";
import type { AppRules } from "#routing/rules/app-rules.ts";
import { RuleRequest } from "#routing/rules/rule-request.ts";
import { compileRules, prepareRules } from "./rule-preparation.ts";

const at = (path_regex: string, fields = {}) => ({ match: [{ path_regex }], ...fields });
const requestOf = (target: string, cookie = "") =>
  new RuleRequest({
    method: "GET",
    host: "a.test",
    target,
    scheme: "http",
    clientAddress: "",
    headerValues: (name) => (name === "cookie" ? [cookie] : []),
  });
const viewOf = ({ facts }: RuleRequest) =>
  Object.assign(new Map<object, RuleRequest>(), {
    headBytes: facts.target.length + facts.headerValues("cookie").join().length,
  });
const prepare = (rules: AppRules, request: RuleRequest) =>
  prepareRules(viewOf(request), rules, request);

test("many expressions compile over several iterations, and not again after another change", async () => {
  const written = Array.from({ length: 30 }, (_, one) => at(`/x${one}y.*z`));
  const [rules, request] = [compileRules(written), requestOf("/x29y/z")];
  const compiled = prepare(rules, request);
  await setImmediate();
  expect(rules.regexes.compiling).not.toBeNull();
  await compiled;
  const changed = compileRules([{ match: [{ path: "/new" }] }, ...written]);
  expect(prepare(changed, request)).toBeNull();
  expect([rules.apply(request), changed.apply(request)]).toMatchObject([
    { rule: 29 },
    { rule: 30 },
  ]);
});

test("a request does not wait for a few ordinary expressions", () => {
  expect(prepare(compileRules([at("^/a/(.*)"), at("png$")]), requestOf("/"))).toBeNull();
});

test.each(["b;c$", "/.{36};c$"])(
  "the readings of a long path are scanned for %s with pauses",
  async (source) => {
    const rules = compileRules([at(source, { respond: { status: 403 } })]);
    await prepare(rules, requestOf("/"));
    const requests = ["c", "d"].map((end) =>
      requestOf(`${"/a".repeat(3_000)}%2F${"b".repeat(36)};${end}`),
    );
    const waits = requests.flatMap((one) => prepare(rules, one) ?? []);
    expect(await Promise.all(waits)).toHaveLength(2);
    expect(requests.map((one) => rules.apply(one).kind)).toEqual(["respond", "forward"]);
  },
);

test.each(["!$", "a.{36}!$"])(
  "thousands of cookies are scanned for %s with pauses, even if the path is short",
  async (p) => {
    const match = [{ cookies_regex: { p } }];
    const hit = `p=${"a".repeat(37)}!;`;
    const misses = "p=b;".repeat(7_000);
    const winnersOf = async (rules: AppRules) => {
      await prepare(rules, requestOf("/"));
      const requests = [misses, hit + misses, misses + hit].map((one) => requestOf("/", one));
      expect(await Promise.all(requests.flatMap((one) => prepare(rules, one) ?? []))).toHaveLength(
        3,
      );
      return requests.map((one) => rules.apply(one)).map((one) => "rule" in one && one.rule);
    };
    expect(await winnersOf(compileRules([{ match }]))).toEqual([-1, 0, -1]);
    expect(await winnersOf(compileRules([{ match, respond: { status: 403 } }]))).toEqual([
      -1, 0, 0,
    ]);
  },
);

test("an accepted rewrite of a long path pauses, and has the same result as without pauses", async () => {
  const rules = compileRules([at("^/((?:x?y?.)*)", { rewrite_path: "/new/$1" })]);
  await prepare(rules, requestOf("/"));
  const path = "/a".repeat(2_500);
  const request = requestOf(path);
  const wait = prepare(rules, request);
  expect([rules.regexes.problem, wait]).toEqual([undefined, expect.any(Promise)]);
  await wait;
  for (const one of [request, requestOf(path)])
    expect(rules.apply(one)).toMatchObject({ target: `/new${path}` });
});

test("the headers of a request that ends while it waits are not read afterwards", async () => {
  const rules = compileRules([at("b$"), { match: [{ cookies_regex: { p: "b$" } }] }]);
  await prepare(rules, requestOf("/"));
  const readsOf = async (hasEnded: boolean) => {
    const request = requestOf("/a".repeat(4_000));
    const view = viewOf(request);
    const wait = prepareRules(view, rules, request);
    const read = vi.spyOn(request.facts, "headerValues");
    if (hasEnded) view.clear();
    await wait;
    return read.mock.calls.length;
  };
  expect([await readsOf(false), await readsOf(true)]).toEqual([1, 0]);
});

test("slow requests wait in a bounded queue and get their own results, while quick ones pass", async () => {
  const rules = compileRules([at("a.{99}(?:bc)+-(.*)", { rewrite_path: "/$1" })]);
  await prepare(rules, requestOf("/"));
  const requests = Array.from({ length: 257 }, (_, one) =>
    requestOf(`/${"a".repeat(450)}${one < 3 ? "bc" : ""}-${one}`),
  );
  const waits = requests.flatMap((one) => prepare(rules, one) ?? []);
  expect(rules.apply(requests.pop()!).kind).toBe("too-costly");
  const quick = requestOf("/a-");
  expect([prepare(rules, quick), rules.apply(quick).kind]).toEqual([null, "forward"]);
  await Promise.all(waits);
  expect(requests.flatMap((one) => prepare(rules, one) ?? [])).toEqual([]);
  expect(requests.map((one) => rules.apply(one))).toMatchObject(
    requests.map((_, one) => ({ target: one < 3 ? `/${one}` : "" })),
  );
});

test("every large request for accepted rules waits for its turn, however long the queue is", async () => {
  const rules = compileRules([at("b$")]);
  await prepare(rules, requestOf("/"));
  const requests = Array.from({ length: 300 }, () => requestOf(`/${"a".repeat(7_000)}b`));
  expect(await Promise.all(requests.flatMap((one) => prepare(rules, one) ?? []))).toHaveLength(300);
  for (const one of requests) expect(rules.apply(one)).toMatchObject({ rule: 0 });
});

/** Tests rules with regular expressions, from their validation to the outcome for a request. */
import * as fc from "fast-check";
import { expect, test } from "vitest";
import { createPrng } from "#base/prng.ts";
import { locateProblem } from "#model/settings/setting-shapes.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { AppRegexes } from "./app-regexes.ts";
import { AppRules, type RuleOutcome } from "./app-rules.ts";
import { keyOffsetsOf } from "./path-rewrite.ts";
import { normalizePath } from "./request-path.ts";
import { RuleRequest } from "./rule-request.ts";
import { RULE_SETTINGS } from "./rule-settings.ts";
import { awkwardPaths, readingsOf } from "./server-models-fixture.ts";

const RUNS = { seed: 1, numRuns: roundsOf("PATINA_RULE_ROUNDS", { usual: 2_000, full: 200_000 }) };
const respond = { status: 403 };
const at = (path_regex: string, fields: object = {}) => ({ match: { path_regex }, ...fields });
const under = (path_prefix: string, fields: object = {}) => ({ match: { path_prefix }, ...fields });

test.each<[string, object[], number]>([
  ["an expression wins over a longer prefix", [under("/a/b"), at("png$")], 1],
  ["an exact path wins over an expression", [at("png$"), { match: { path: "/a/b/c.png" } }], 1],
  ["the first expression wins", [at("png$"), at("^/a/b/c")], 0],
  ["a longer prefix wins over a rank", [{ match: { path_regex: ".", rank: 3 } }, under("/a/b")], 1],
  ["a rank wins over a shorter prefix", [under("/a"), { match: { path_regex: ".", rank: 3 } }], 1],
  ["a blocked prefix wins over a suffix", [at("png$"), under("/a", { respond })], 1],
  ["an expression below a block is an exception", [under("/a", { respond }), at("^/a/.*png$")], 1],
  ["any expression is an exception to a block of all paths", [{ respond }, at("png$")], 1],
  ["case matters", [at("PNG$")], -1],
  ["(?i) ignores case", [at("(?i)^/A/.*PNG$")], 0],
  ["the query is not part of the path", [at("q")], -1],
])("for /a/b/c.png, %s", (_name, rules, rule) => {
  expect(apply(rules, "/a/b/c.png?q")).toMatchObject({ rule });
});

test.each(["/x.php", "/x.%70hp", "/x.php;a", "/x;.php", "/a%0Ab.php", "/x.php%3Ba", "/a/../x.php"])(
  "a block of PHP files rejects %s",
  (target) => expect(apply([at("^/.*\\.php$", { respond })], target).kind).toBe("respond"),
);

test("no server reads a forwarded path as one that an expression blocks", async () => {
  const sources = fc.constantFrom("^/a", "b$", "^/[^/]+$", "/a/b", "^/a/[^/]*/b", "//", "^/x?/?$");
  let forwarded = 0;
  const property = fc.property(sources, fc.boolean(), awkwardPaths, (source, isException, path) => {
    const rules = isException ? [at(source), { respond }] : [at(source, { respond })];
    const outcome = apply(rules, path);
    if (outcome.kind !== "forward") return;
    forwarded += 1;
    const readings = [...readingsOf(outcome.target || path)];
    expect(readings.filter((one) => new RegExp(source).test(one) !== isException)).toEqual([]);
  });
  await fc.assert(property, RUNS);
  expect(forwarded).toBeGreaterThan(RUNS.numRuns / 10);
});

test.each(["/a//b", "/a/%7e%c3%a9", "/a%2Fb;c"])("%s is forwarded as it was written", (target) => {
  expect(apply([at("^/a")], target)).toMatchObject({ rule: 0, target: "" });
});

test.each([
  ["^/app(/|$)(.*)", "/$2", "/app", "/"],
  ["^/app(/|$)(.*)", "/$2", "/%61pp/a%2fb%20c;d=1?q=/..", "/a%2Fb%20c;d=1?q=/.."],
  ["^/app/(.*)", "/$1", "/app/%0d%0aHost:%20x%3F%23%252e", "/%0D%0AHost:%20x%3F%23%252e"],
  ["^/app(.*)", "/$1", "/app//b.test", "/b.test"],
  ["^/app(.*)", "/$1", "/app\\b.test", "/b.test"],
  ["^/(a)?(b)/(c)", "/$3/$1$2", "/b/c/d", "/c/b"],
  ["^/f/([a-z]+)$", "/data/$1.json", "/f/a;b", "/data/a.json"],
])("%s with rewrite_path %s turns %s into %s", (source, rewrite_path, from, target) => {
  const outcome = apply([at(source, { rewrite_path })], from);
  expect(outcome).toMatchObject({ target, effects: { replacesPath: true } });
});

test.each(["/static../secret", "/static%2e%2E/secret", "/static..%2Fsecret", "/static..;/secret"])(
  "a rewrite that gives %s a dot segment is rejected",
  (target) => {
    for (const action of [{}, { redirect: {} }]) {
      const rule = at("^/static(.*)", { rewrite_path: "/files/$1", ...action });
      expect(apply([rule], target)).toEqual({ kind: "ambiguous-path" });
    }
  },
);

test("keyOffsetsOf finds each character of a key", async () => {
  const property = fc.property(awkwardPaths, (written) => {
    const path = normalizePath(written);
    if (path !== null) expect(keyOffsetsOf(path.forwarded)).toHaveLength(path.key.length + 1);
  });
  await fc.assert(property, RUNS);
});

test("a redirect expands groups, stays on its host, and skips a request at its destination", () => {
  const rules = [at("^/(?:old)?(.*)", { rewrite_path: "/$1", redirect: { status: 301 } })];
  expect(apply(rules, "/old/%2Fb.test?q")).toMatchObject({ lines: ["location: /%2Fb.test?q"] });
  expect(apply(rules, "/old//b.test")).toMatchObject({ lines: ["location: /b.test"] });
  expect(apply(rules, "/b.test")).toMatchObject({ kind: "forward", rule: -1 });
});

test.each<[object, string, Record<string, string[]>, number]>([
  [{ headers_regex: { X_A: "(?i)^bot" } }, "/", { "x-a": ["no", "Bot/1"] }, 0],
  [{ headers_regex: { "x-a": ".*" } }, "/", {}, -1],
  [{ cookies_regex: { id: "^\\d+$" } }, "/", { cookie: ["a=b; id=12"] }, 0],
  [{ query_regex: { v: "^a b$" } }, "/?v=a+b", {}, 0],
  [{ query_regex: { v: "^2" } }, "/?v=1&v=2", {}, -1],
  [{ query_regex: { v: "^1" }, query: { w: "1" } }, "/?v=1", {}, -1],
])("the match %j for %s with %j selects rule %d", (match, target, headers, rule) => {
  expect(apply([{ match }], target, headers)).toMatchObject({ rule });
});

test("a condition matches after the expressions for many other names have failed", () => {
  const rules = Array.from({ length: 12 }, (_, one) => ({
    match: { query_regex: { [`p${one}`]: "x" } },
  }));
  expect(apply(rules, "/?p0=y&x=p1&p11=x")).toMatchObject({ rule: 11 });
});

test("a request is blocked if any value of a repeated parameter would be", () => {
  const match = { query_regex: { v: "^2" } };
  expect(apply([{ match, respond }], "/?v=1&v=2").kind).toBe("respond");
  expect(apply([{ match }, { respond }], "/?v=2&v=1").kind).toBe("respond");
});

const random = createPrng(1);
const WORDS = Array.from({ length: 1_500 }, () =>
  Array.from({ length: 9 }, () => (10 + random.below(26)).toString(36)).join(""),
);
const each = (count: number, source: (word: string) => string) => WORDS.slice(0, count).map(source);
const EXTENSIONS = "js|css|png|jpg|jpeg|gif|ico|svg|woff|woff2|ttf|eot|webp|map";
const UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}";

test.each<[string, string[]]>([
  ["1,500 words", [`(?i)(${WORDS.join("|")})`]],
  ["1,000 whole words", [String.raw`(?i)^.*\b(${WORDS.slice(500).join("|")})\b.*$`]],
  [
    "a list with gaps",
    [`(?i)(${[...each(20, (one) => `${one}.*bot`), ...WORDS.slice(999)].join("|")})/`],
  ],
  ["1,000 prefixes", each(1_000, (word) => `(?i)^/${word}-service(/|$)(.*)`)],
  [
    "1,000 paths with parameters",
    each(1_000, (word) => String.raw`(?i)^/v\d+/${word}/[^/]+/items$`),
  ],
  ["1,000 directories", each(1_000, (word) => `/${word}(/.*)?$`)],
  ["200 kinds of assets", each(200, (word) => String.raw`^/${word}/.*\.(${EXTENSIONS})$`)],
  ["100 unanchored paths", each(100, (word) => `/${word}/[^/]+/edit`)],
  ["30 gaps", each(30, (word) => String.raw`/${word}/.*\.php$`)],
  ["100 cookies", each(100, (word) => String.raw`^(.*?;)?\s*(${word}=always)(;.*)?$`)],
  [
    "counts",
    [
      UUID,
      "Mozilla.{0,200}Mobile",
      String.raw`\.[0-9a-f]{8,32}\.js$`,
      "^.{1000,}",
      "/[^/]{1,255}$",
      "session=[^;]{32}",
    ],
  ],
  [
    "attack patterns",
    ["(?i)union.*select.*from", "(?i)<script[^>]*>.*</script>", "(?:.*a){20}[b-c]", "(a+)+$"],
  ],
])("the cost of %s is bounded", (_name, sources) => {
  expect(costProblemOf(sources.map((source) => at(source)))).toBeUndefined();
});

test.each([
  String.raw`(?i)^/(.*)\.(${EXTENSIONS})$`,
  `^/(.*)/(${UUID})/(.*)`,
  "^/([^/]+)/([a-z0-9-]{1,63})/(.*)",
  "/(.*)/(.*)/(.*)/(.*)",
  `^/(${WORDS.slice(500).join("|")})/(.*)`,
])("the cost of ordinary rewrite %# is bounded", (source) => {
  expect(costProblemOf([at(source, { rewrite_path: "/$2/$1" })])).toBeUndefined();
});

test.each([
  [at("a.{30}(bc)+d"), "fewer or simpler"],
  [at("^((?:a?){40}b)*", { rewrite_path: "/$1" }), "with rewrite_path"],
  [at("(.*)", { rewrite_path: "/$1".repeat(99) }), "with rewrite_path"],
])("expensive rule %# is named among ordinary ones", (rule, reason) => {
  expect(costProblemOf([at("^/a"), rule, at("x.*y")])).toMatchObject({
    path: [1, "match", 0, "path_regex"],
    allowed: expect.stringContaining(reason),
  });
});

test("accepted expressions handle the longest cookies, paths and queries", () => {
  const cookie = String.raw`^(.*?;)?\s*(canary=always)(;.*)?$`;
  const rules = [
    { match: { headers_regex: { cookie } } },
    at(String.raw`(?i)\.(${EXTENSIONS})$`),
    { match: { query_regex: { v: "x" } }, respond },
  ];
  const cookies = [`${"a=b; ".repeat(6_000)}canary=always`];
  expect(apply(rules, "/", { cookie: cookies })).toMatchObject({ rule: 0 });
  const image = `/w;1/https%3A%2F%2Fb.test${"%2Fx".repeat(2_000)}.jpg`;
  expect(apply(rules, image)).toMatchObject({ rule: 1 });
  expect(apply(rules, `/?${"v=1&".repeat(2_000)}v=x`)).toMatchObject({ rule: 2 });
});

test("a path that mixes all separators is ambiguous only if it is also very long", () => {
  const kindOf = (length: number) =>
    apply([at("^/b", { respond })], `/${"a".repeat(length)}%2F%2Fb%5C%5Cc;d%2Fe%5Cf/g%3Bh%2Fi`)
      .kind;
  expect([kindOf(500), kindOf(8_000)]).toEqual(["forward", "ambiguous-path"]);
});

test.each([
  ["/.{36}$", `/${"x".repeat(36)}`],
  ["token=[^;]{32,128}(;|$)", `token=${"x".repeat(128)};`],
  ["(?i)id=(.{36})(&|$)", `ID=${"x".repeat(36)}&`],
  [String.raw`k_\w{48}\b`, `k_${"x".repeat(48)}`],
  ["a.{30}b", `a${"x".repeat(30)}b`],
])("the count in %s is accepted, and is exact at the end of 30 KB", (cookie, end) => {
  const rules = [{ match: { headers_regex: { cookie } } }];
  expect(costProblemOf(rules)).toBeUndefined();
  const outcomeOf = (text: string) =>
    apply(rules, "/", { cookie: [`${"/a token=;".repeat(3_000)} ${text}`] });
  expect([outcomeOf(end), outcomeOf(end.replace("x", "xx"))]).toMatchObject([
    { rule: 0 },
    { rule: -1 },
  ]);
});

test.each([".*bot", "(ab)*.{30}bot"])(
  "200 stored expressions that end in %s handle 16 KB of cookies",
  (end) => {
    const rules = compile(
      each(200, (word) => word + end).map((cookie) => ({ match: { headers_regex: { cookie } } })),
    );
    const cookie = [`${"a=b; ".repeat(3_200)}${WORDS[199]}${"x".repeat(30)}bot`];
    expect(rules.apply(requestOf("/", { cookie }))).toMatchObject({ rule: 199 });
    expect(rules.regexes.problem).toBeDefined();
  },
);

test("a stored expression without a bound rejects only a request that takes millions of steps", () => {
  const rules = compile([{ match: { headers_regex: { a: "a.{999}(bc)+d" } }, respond }]);
  const requestWith = (length: number) => requestOf("/", { a: [`${"a".repeat(length)}bcd`] });
  expect(rules.apply(requestWith(2_000)).kind).toBe("respond");
  expect(rules.applyBlocking(requestWith(30_000), "/", "app")).toEqual({ kind: "too-costly" });
});

test("only the first few redirects of a long path to itself are skipped", () => {
  const rules = Array.from({ length: 50 }, () =>
    at("^/(.*)", { rewrite_path: "/$1", redirect: {} }),
  );
  expect([9, 8_000].map((count) => apply(rules, `/${"a".repeat(count)}`).kind)).toEqual([
    "forward",
    "respond",
  ]);
});

test("an expression that many rules repeat counts once toward the total size", () => {
  expect(read(Array.from({ length: 600 }, () => at("^/a{400}")))).toHaveLength(600);
});

test("a path of 8 KiB is rewritten by the last of 2,000 expressions", () => {
  const rules = Array.from({ length: 2_000 }, (_, one) =>
    at(`(?i)^/app-${one}-(/|$)(.*)`, { rewrite_path: "/$2" }),
  );
  const rest = `/${"a".repeat(8_180)}`;
  expect(apply(rules, `/app-1999-${rest}`)).toMatchObject({ rule: 1_999, target: rest });
});

test.each<[object | object[], string]>([
  [at("^/(?!admin)"), "no lookahead"],
  [at("(a)\\1"), "no backreferences"],
  [at("(?i)[a-\\x{10000}]"), "write a byte"],
  [at("\\pL"), "write a byte"],
  [at("(?>a+)b"), "no atomic groups"],
  [at("(?P<n>a)(?P=n)"), "no backreferences"],
  [at("(?|a|b)"), "no branch reset"],
  [at("a(?#note)"), "no comments"],
  [at("\\Q.\\E"), "no quoting"],
  [at("a)|(b"), "balanced parentheses"],
  [at("?:a"), "a character or group before"],
  [at(`(?i)${"[\\0-\\777]".repeat(400)}`), "a simpler"],
  [at("[a"), "missing closing ]"],
  [at("/é"), "ASCII"],
  [at("(a{400}){250}"), "a simpler"],
  [{ match: { headers_regex: { a: "a**" } } }, "invalid nested repetition"],
  [Array.from({ length: 600 }, (_, one) => at(`^/${one}a{400}`)), "a total size"],
  [at("(a)", { rewrite_path: "/$2" }), "the $2 in rewrite_path"],
  [at("(".repeat(999) + ")".repeat(999)), "nests too deeply"],
  [at("a", { strip_prefix: true }), "rewrite_path instead"],
  [at("a", { rewrite_path: "/", respond }), "only without respond"],
  [under("/a", { rewrite_path: "/$1" }), "only with path_regex"],
  [{ match: { path_regex: "a", path_prefix: "/a" } }, "only one of"],
  [{ match: { rank: 1 } }, "only with path_regex"],
])("invalid rule %# is rejected with its reason", (rules, reason) => {
  expect(RULE_SETTINGS.routes.read(rules)).toBeUndefined();
  expect(locateProblem(RULE_SETTINGS.routes, rules).allowed).toContain(reason);
});

function read(rules: readonly object[]) {
  const valid = RULE_SETTINGS.routes.read(rules);
  if (valid === undefined) throw new Error(locateProblem(RULE_SETTINGS.routes, rules).allowed);
  return valid;
}

function costProblemOf(rules: readonly object[]) {
  return new AppRegexes(read(rules)).compileNow().problem;
}

function compile(rules: readonly object[]): AppRules {
  return new AppRules(read(rules));
}

function apply(rules: readonly object[], target: string, headers = {}): RuleOutcome {
  return compile(rules).apply(requestOf(target, headers));
}

function requestOf(target: string, headers: Record<string, string[]> = {}): RuleRequest {
  return new RuleRequest({
    method: "GET",
    host: "a.test",
    target,
    scheme: "http",
    clientAddress: "192.0.2.1",
    headerValues: (name) => headers[name] ?? [],
  });
}

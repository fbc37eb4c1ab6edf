/** Lists the most expensive rules and requests that are known. Every run of the benchmark measures them. */
import { COSTLY_HEADERS } from "#tests/fuzz/tenants/awkward-requests.ts";
import { DEEP_PATH, valueRegexRules } from "#tests/fuzz/tenants/hostile-settings.ts";

interface KnownCase {
  readonly name: string;
  /** Returns rules that grow with `size`. The benchmark uses the largest that an app token may write. */
  readonly routesOf: (size: number) => unknown;
  readonly targets: readonly string[];
  readonly headers: readonly (readonly string[])[];
}

/** Each of these expressions doubles the states of a DFA, so together they need the most passes over a text. */
function gapped(size: number, matchOf: (source: string) => object): object[] {
  return Array.from({ length: size }, (_, at) => ({ match: matchOf(`x${at}y.*z`) }));
}

/** These expressions fit no DFA, and fail only at their last character. One more expression adds a DFA. */
function counted(size: number, matchOf: (source: string) => object): object[] {
  const sources = Array.from({ length: size }, (_, at) => `[ap].{31,${93 + at}}[!#]`);
  return [...gapped(1, matchOf), ...sources.map((source) => ({ match: matchOf(source) }))];
}

/** Makes the backtracker try as many alternatives at every position as a rewrite may. */
const COSTLY_REWRITE = { match: { path_regex: "^((?:v?w?x?y?z?.)*)" }, rewrite_path: "/$1" };
const PARAMETERS = `${DEEP_PATH}${";x%2F".repeat(1_400)}`;
/** These have as many readings as a path of their length may have. */
const MANY_READINGS = [
  `${"/a".repeat(4_000)}%2Fb%5Cc;d`,
  `/${"a%2Fb%5Cc;d/".repeat(670)}`,
  `/${"a%2F%2Fb%5C%5Cc;d%2Fe%5Cf/g%3Bh%2Fi/".repeat(24)}`,
];
const DISTINCT_COOKIES = [
  `cookie: ${Array.from({ length: 4_000 }, (_, at) => `p=${at.toString(36)}`).join(";")}`,
];

export const KNOWN_CASES: readonly KnownCase[] = [
  {
    name: "many expressions for values",
    routesOf: valueRegexRules,
    targets: [PARAMETERS],
    headers: COSTLY_HEADERS,
  },
  {
    name: "the most DFAs and the slowest rewrite",
    routesOf: (size) => [
      ...gapped(size, (path_regex) => ({ path_regex })),
      ...gapped(size, (p) => ({ cookies_regex: { p } })),
      ...gapped(size, (cookie) => ({ headers_regex: { cookie } })),
      COSTLY_REWRITE,
    ],
    targets: [PARAMETERS, ...MANY_READINGS],
    headers: [DISTINCT_COOKIES],
  },
  {
    name: "the most bit streams and the slowest rewrite",
    routesOf: (size) => [
      ...counted(size, (path_regex) => ({ path_regex })),
      ...counted(size, (p) => ({ cookies_regex: { p } })),
      ...counted(size, (cookie) => ({ headers_regex: { cookie } })),
      COSTLY_REWRITE,
    ],
    targets: [PARAMETERS, ...MANY_READINGS],
    headers: [DISTINCT_COOKIES],
  },
];

/** Returns the most rules that an app can have. They almost fill its settings. */
export function manyRules(revision: number): object[] {
  return Array.from({ length: 5_000 }, (_, at) => ({
    match: { path_prefix: `/${revision}/${at}/a/b/c/d`, method: "GET" },
    to: { service: `s${at}` },
  }));
}

function putOf(name: string, status: number, routesOf: (revision: number) => object[]) {
  const bodyOf = (revision: number): object => ({ settings: { routes: routesOf(revision) } });
  return { name, method: "PUT", status, bodyOf };
}

/** The writes that take longest to validate. Each revision is different, so that no cache applies. */
export const EXPENSIVE_WRITES = [
  putOf("the most rules", 200, manyRules),
  {
    name: "a small patch of the most rules",
    method: "PATCH",
    status: 200,
    bodyOf: (revision: number): object => ({ set: { body_timeout_ms: 60_000 + revision } }),
  },
  putOf("the most rules, of which the last is invalid", 422, (revision) =>
    manyRules(revision).toSpliced(-1, 1, { match: { path: 0 } }),
  ),
  putOf("many expressions", 200, (revision) =>
    Array.from({ length: 300 }, (_, at) => ({ match: { path_regex: `^/${at}/\\w+/${revision}` } })),
  ),
  putOf("expressions that are too expensive", 422, (revision) =>
    gapped(200, (source) => ({ path_regex: `${source}.*(ab)+${revision}` })),
  ),
];

/**
 * Generates valid values for app settings, from small ones to the largest that an app token may write.
 *
 * The names come from the schema. A setting without an entry in `SHAPES` gets the generic values that its
 * parser accepts, and the fuzzer fails if an app token may write a setting for which there is none.
 */
import { rootCertificates } from "node:tls";
import { PatinaError } from "#base/errors.ts";
import type { Prng } from "#base/prng.ts";
import { assertWithinBudgets } from "#proxy/control/apps/tokens/setting-budgets.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { regexCostOf } from "#routing/rules/app-regexes.ts";
import { BANK_HOSTS } from "./protected-apps.ts";
import type { Vocabulary } from "./vocabulary.ts";

/** Returns a value whose size grows with `size`. It need not be valid for every size. */
type Shape = (size: number, words: Vocabulary) => unknown;

/** The path prefix of generated rules and limits, which the awkward requests match. */
export const DEEP_PATH = "/a".repeat(400);

/** Returns a valid value for a setting, or undefined if no shape fits it. */
export function valueOf(name: string, random: Prng, words: Vocabulary): unknown {
  const shapes = random.shuffle([...(SHAPES[name] ?? GENERIC)]);
  const shape = shapes.find((one) => isValid({ [name]: one(1, words) }));
  if (shape === undefined) return undefined;
  const sizeMax = random.next() < 0.3 ? 1 + random.below(4) : SIZE_MAX;
  const fits = (size: number): boolean =>
    size <= sizeMax && isValid({ [name]: shape(size, words) });
  return shape(largest(fits), words);
}

/** Yields the largest valid value of each of a setting's shapes that fits next to `others`. */
export function* largestValues(
  name: string,
  words: Vocabulary,
  others: object = {},
  shapes = SHAPES[name] ?? [],
) {
  for (const shape of shapes) {
    const fits = (size: number): boolean =>
      size <= SIZE_MAX && isValid({ ...others, [name]: shape(size, words) });
    if (fits(1)) yield shape(largest(fits), words);
  }
}

/** Returns whether the schema accepts the settings, and whether they are small enough for an app token. */
function isValid(settings: object): boolean {
  const { settings: valid, problems } = APP_SETTINGS.read(settings);
  try {
    assertWithinBudgets(APP_SETTINGS, { before: null, after: APP_SETTINGS.toColumn(valid) });
  } catch (error) {
    if (error instanceof PatinaError) return false;
    throw error;
  }
  return problems.length === 0 && regexCostOf(valid.routes ?? []).problem === undefined;
}

/** Returns the largest size that is accepted, given that 1 is. */
function largest(accepts: (size: number) => boolean): number {
  let size = 1;
  while (accepts(size * 2)) size *= 2;
  for (let step = size >> 1; step > 0; step >>= 1) if (accepts(size + step)) size += step;
  return size;
}

function times<Item>(count: number, make: (at: number) => Item): Item[] {
  return Array.from({ length: count }, (_, at) => make(at));
}

function mapOf(count: number, key: (at: number) => string, value: (at: number) => unknown): object {
  return Object.fromEntries(times(count, (at) => [key(at), value(at)]));
}

const ids: Shape = (size, words) => times(size, (at) => words.id(at));
const consents: readonly Shape[] = [ids, () => ["*"]];
const regions: Shape = (size, words) => [...times(size - 1, (at) => words.key(at)), "ams"];
const texts: Shape = (size, words) => times(size, (at) => words.text(at));
const networks: readonly Shape[] = [
  (size) => times(size, (at) => `10.${at >> 15}.${(at >> 7) & 255}.${(at * 2) & 255}`),
  (size) => [...times(size, (at) => `fd00:${(at * 2).toString(16)}::/32`), "127.0.0.0/8"],
];
const headerRules: Shape = (size, words) =>
  mapOf(
    size,
    (at) => words.key(at),
    (at) => words.text(at),
  );

/** A rule's condition on 16 parameters, all but the last of which the awkward requests meet. */
const nearMiss = (last: string): object =>
  mapOf(
    16,
    (at) => `p${at}`,
    (at) => (at === 15 ? last : "v"),
  );

const HEADER_CHANGES = [
  "request_headers",
  "add_request_headers",
  "response_headers",
  "add_response_headers",
];

/** Returns rules with expressions for a header, a cookie and a parameter of the awkward requests. */
export function valueRegexRules(size: number): object[] {
  return times(size, (at) => ({
    match: ["headers", "cookies", "query"].map((part) => ({
      [`${part}_regex`]: { p0: `(v+)+[x-z]${at}` },
    })),
  }));
}

/** Expressions that keep many states alive on the awkward requests, and never match them. */
const REGEXES: readonly Shape[] = [
  (size) => times(size, (at) => ({ match: [{ path_regex: `(?i)(?:.*a){${1 + (at % 3)}}[x-z]` }] })),
  (size) => times(size, (at) => ({ match: [{ path_regex: `^/${at}(?:[a-z]?){60}$` }] })),
  valueRegexRules,
  (size) => [{ match: [{ path_regex: `^${"(.*)".repeat(size)}` }], rewrite_path: "/$1$1" }],
  () => [{ match: [{ path_regex: "[/a]*[/a]{4}[x-z]" }] }],
];

const ROUTES: readonly Shape[] = [
  ...REGEXES,
  ...["headers", "cookies", "query"].flatMap((part): Shape[] => [
    (size) =>
      times(size, (at) => ({ match: times(64, (one) => ({ [part]: { p0: `${at}.${one}` } })) })),
    (size) => times(size, (at) => ({ match: [{ [part]: nearMiss(String(at)) }] })),
  ]),
  (size) =>
    times(size, (at) => ({ match: [{ path_prefix: "/a".repeat(1 + (at % 400)), method: "PUT" }] })),
  (size) =>
    times(size, (at) => ({
      hostnames: times(100, (one) => `*.h${at}-${one}.test`).with(0, "*.apps.test"),
      match: times(64, (one) => ({ path_prefix: `/a/${one}` })),
    })),
  (size) => times(size, (at) => ({ hostnames: times(100, (one) => `**.h${at}-${one}.apps.test`) })),
  (size) =>
    times(size, (at) => ({
      listeners: times(16, (one) => ({ port: 1 + one, address: `10.0.${at >> 8}.${at & 255}` })),
    })),
  (size, words) =>
    times(size, () => ({
      ...Object.fromEntries(HEADER_CHANGES.map((name) => [name, headerRules(32, words)])),
      replace_path: DEEP_PATH,
      response_timeout_ms: 86_400_000,
      to: [{}, { respond: { body: words.text(0) } }],
    })),
  (size, words) => times(size, (at) => ({ name: words.id(at), to: [{ service: words.id(at) }] })),
  (size, words) =>
    times(size, (at) => ({ respond: { body: words.text(at), headers: headerRules(32, words) } })),
  (size) =>
    times(size, (at) => ({
      match: [{ path_prefix: `/${at}${"/a".repeat(48)}`, query: { p0: "v" } }],
    })),
  ...["bank", "staging"].flatMap((app): Shape[] => [
    () => [{ to: [{ app }] }],
    () => [{ to: [{ app, service: "admin" }], replace_prefix: "/public" }],
  ]),
];

const SHAPES: Readonly<Record<string, readonly Shape[]>> = {
  request_headers: [headerRules],
  response_headers: [headerRules],
  success_response_headers: [headerRules],
  preferred_regions: [regions, texts],
  required_regions: [regions, texts],
  excluded_regions: [ids, texts],
  replay_from: consents,
  route_from: consents,
  auth_from: consents,
  ip_allow: networks,
  ip_deny: networks,
  maintenance_allow: networks,
  auth_skip_networks: networks,
  auth_public_paths: [() => ["/"]],
  basic_auth: [() => []],
  forward_auth: [() => ({ app: "bank", service: "admin", path: "/" })],
  sticky_cookie_attributes: [(size, words) => `Path=/${words.key(0).repeat(size)}`],
  cache: [
    () => true,
    (size) => ({
      default_lifetimes: times(16, (at) => ({
        paths: times(size, (one) => `${DEEP_PATH.slice(0, 200)}/${at}-${one}`),
        ttl_ms: "1h",
      })),
      bypass_paths: times(size, (at) => `${DEEP_PATH}/${at}`),
      bypass_cookies: times(size, (at) => `p${at}x*`),
      ignore_query: times(size, (at) => `p${at}x*`),
      ignore_client_cache_control: true,
      purge_on_deploy: true,
    }),
  ],
  upstream_tls: [() => ({ server_name: "bank.test" })],
  compression: [() => true, () => ["br"]],
  routes: ROUTES,
  split: [
    (size, words) => ({
      to: times(size, (at) => ({ version: words.id(at) })),
      sticky: `cookie:${words.key(0)}`,
    }),
    () => ({ to: [{ app: "bank" }, { app: "bank", service: "admin" }, { app: "staging" }] }),
  ],
  error_pages: [
    (size, words) => ({ default: "{{message}}".repeat(100) + words.text(0).repeat(size) }),
    (size) =>
      mapOf(
        size,
        (at) => (at === 0 ? "default" : String(400 + at)),
        () => "é".repeat(65_536),
      ),
  ],
  rate_limits: ["ip", "header:p0"].map(
    (by): Shape =>
      (size) =>
        times(size, (at) => ({ requests: 1e6 + at, window_ms: 1_000, by, path_prefix: DEEP_PATH })),
  ),
  client_certificates: [
    (size) => [{ ca: rootCertificates.slice(0, size).join("\n"), optional: true }],
    (size) =>
      times(size, (at) => ({
        ca: rootCertificates[at],
        hostnames: [...times(63, (one) => `*.h${at}-${one}.test`), BANK_HOSTS[at] ?? `h${at}.test`],
      })),
  ],
  cors: [
    (size, words) => ({
      origins: times(size, (at) => `https://*.o${at}.test`),
      headers: ids(64, words),
      expose_headers: ids(64, words),
    }),
  ],
};

const GENERIC: readonly Shape[] = [
  ...[true, false, 1, 100, 86_400_000, "connections", "v1", "v2"].map((value) => () => value),
  (_, words) => words.key(0),
  ids,
  ...networks,
];

/** More items than fit into the largest settings. */
const SIZE_MAX = 2 ** 16;

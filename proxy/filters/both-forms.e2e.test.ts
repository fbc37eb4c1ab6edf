/**
 * Expresses each effect once as an app's settings and once as a rule, and compares what clients and machines
 * see. Each case adds other filters from `pairs-fixture.ts`, and a seeded sequence of users and replays.
 *
 * The effects avoid the documented differences: a rule cannot change an identity or make a response
 * cacheable, and its response headers override those of the edge.
 */
import type { RequestListener } from "node:http";
import { afterEach, expect, test } from "vitest";
import { createPrng, type Prng } from "#base/prng.ts";
import { roundsOf } from "#tests/support/rounds.ts";
import { TestStack } from "../testing/test-stack.ts";
import { type TestRoute, TRANSPORTS } from "../testing/test-transports.ts";
import { type Probe, PROBES, startApps } from "./pairs-fixture.ts";

type Fields = Readonly<Record<string, unknown>>;

/** Each effect as settings, and as the fields of a rule if those differ. */
const EFFECTS: readonly (readonly [settings: Fields, rule?: Fields])[] = [
  [{ request_headers: { "x-key": "secret" } }],
  [{ request_headers: { "x-user": "fixed", cookie: null } }],
  [{ request_headers: { authorization: "Bearer secret" } }],
  [{ request_headers: { "x-new": "1" } }, { add_request_headers: { "x-new": "1" } }],
  [{ response_headers: { "x-frame-options": "DENY", "x-powered-by": null } }],
  [{ response_headers: { vary: "x-user" } }, { add_response_headers: { vary: "x-user" } }],
  [{ response_headers: { vary: "*" } }, { add_response_headers: { vary: "*" } }],
  [{ response_headers: { "cache-control": "max-age=0, must-revalidate" } }],
  [{ response_headers: { "cache-control": "max-age=300" } }],
  [{ response_headers: { "cache-control": "private" } }],
  [{ response_headers: { "cache-control": null } }],
  [{ response_headers: { "cdn-cache-control": "max-age=0" } }],
  [{ response_headers: { "cache-tag": "pages" } }],
  [{ upstream_host: "inner.test" }],
  [{ response_timeout_ms: "1h", body_timeout_ms: "1h" }],
];

/** These have rules of their own, which would replace the rule under test but not the settings. */
const WITH_RULES = Object.keys(PROBES).filter((name) => PROBES[name]?.settings?.["routes"]);
const OTHERS = Object.keys(PROBES).filter((name) => !WITH_RULES.includes(name));
/** These respond before a rule is chosen, so their responses have only the app's headers. */
const BEFORE_RULES = ["CORS preflight", "HTTPS redirect"];
/** The apps or regions to which the machines replay a request, in order. */
const REPLAYS = ["region=ams", "app=b", "app=b app=a", "app=b;instance=none;fallback=force_self"];
const SEEDS = roundsOf("PATINA_FORM_SEEDS", { usual: 1, full: 9 });
const PARTS = 9;

const stack = new TestStack();
afterEach(() => stack.close());

test.each(TRANSPORTS)(
  "over %s, a rule's effects equal the same settings, with every other filter and with replays",
  { timeout: SEEDS * 120_000 },
  async (transport) => {
    const route = await startApps(stack, transport);
    const seen: unknown[] = [];
    for (const id of ["a1", "b1"])
      await route.machine(id, recording(seen), { app: id[0] as string });
    await route.machine("distant", recording(seen), { region: "gru" });
    let hits = 0;
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const random = createPrng([seed, TRANSPORTS.indexOf(transport)]);
      // The transports and three consecutive seeds try each effect with each other filter.
      const part = (seed * TRANSPORTS.length + TRANSPORTS.indexOf(transport)) % PARTS;
      const pairs = EFFECTS.flatMap((effect, row) =>
        OTHERS.flatMap((other, column) =>
          (row + column) % PARTS === part ? { effect, other } : [],
        ),
      );
      for (const { effect, other } of pairs) {
        const [settings, rule = settings] = effect;
        const names = [other, ...(random.next() < 0.7 ? ["cache hit"] : [])];
        const requests = requestsOf(random, PROBES[other] as Probe);
        const omitted = BEFORE_RULES.includes(other)
          ? Object.keys(settings["response_headers"] ?? {})
          : [];
        const observe = async (form: (base: Fields) => Fields): Promise<unknown[]> => {
          const base = Object.assign({}, ...names.map((name) => PROBES[name]?.settings));
          route.configure(form(base));
          for (const request of requests) seen.push(await send(route, request, omitted));
          return seen.splice(0);
        };
        const bySettings = await observe((base) => merged(base, settings));
        const byRule = await observe((base) => ({ ...base, routes: [rule] }));
        const name = `seed ${seed}: ${JSON.stringify(rule)} with ${names.join(" and ")}`;
        expect.soft(byRule, name).toEqual(bySettings);
        hits += JSON.stringify(byRule).split('"isHit":true').length - 1;
      }
    }
    expect(hits).toBeGreaterThan(0);
  },
);

function merged(base: Fields, added: Fields): Fields {
  const entries = Object.entries(added).map(([name, value]) => [
    name,
    typeof value === "object" ? { ...(base[name] as object), ...value } : value,
  ]);
  return { ...base, ...Object.fromEntries(entries) };
}

/** Returns requests of two users for one URL, and then one that is replayed. */
function requestsOf(random: Prng, probe: Probe): Probe[] {
  const { "x-replay": replay, ...headers } = probe.headers ?? {};
  const of = (user: string, more = {}): Probe => ({
    ...probe,
    headers: { cookie: "theme=dark", ...headers, "x-user": user, "x-key": user, ...more },
  });
  const users = ["ann", ...random.shuffle(["ann", "bob"])];
  const replayed = of("ann", { "x-replay": replay ?? random.pick(REPLAYS) });
  return [...users.map((user) => of(user)), { ...replayed, target: probe.target ?? "/replayed" }];
}

async function send(
  route: TestRoute,
  { target, method = "GET", headers = {} }: Probe,
  omitted: readonly string[],
) {
  const response = await route.ask(target, { method, headers });
  const all = Object.fromEntries(response.headers);
  const vary = (all["vary"] ?? "").split(/, */);
  // Compression does not add to `Vary: *`, and the order of the names has no meaning.
  all["vary"] = vary.includes("*") ? "*" : vary.toSorted().join();
  for (const name of omitted) delete all[name];
  return {
    status: response.status,
    isHit: all["cache-status"]?.includes("; hit") === true,
    headers: stable(all),
  };
}

/** Records what a machine receives, follows `x-replay`, and otherwise responds with the user's page. */
function recording(seen: unknown[]): RequestListener {
  return ({ url, headers }, response) => {
    const hop = seen.length - seen.findLastIndex((one) => !Array.isArray(one)) - 1;
    seen.push([url, stable(headers)]);
    const order = String(headers["x-replay"] ?? "").split(" ")[hop];
    if (order) return void response.writeHead(409, { "fly-replay": order }).end();
    response.writeHead(200, {
      "cache-control": "public, max-age=600",
      "content-type": "text/html",
      "x-powered-by": "test",
      "x-page-of": headers["x-user"] ?? "",
    });
    response.end("<p>".repeat(500));
  };
}

/** Omits the headers that differ between any two requests. */
function stable(headers: object): object {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => !UNSTABLE.test(name)));
}

const UNSTABLE =
  /^(?:date|age|cache-status|retry-after|ratelimit.*|traceparent|.*request-(?:id|start)|.*-replay-(?:src|failed)|patina-route|content-length|transfer-encoding)$/;

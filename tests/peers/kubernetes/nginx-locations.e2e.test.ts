/**
 * Compares the translation of generated Ingresses with real nginx. The locations follow ingress-nginx's
 * `getBackendServers`, `updateServerLocations` and `buildLocation`, but the controller itself does not run.
 */
import * as fc from "fast-check";
import { afterEach, expect, test } from "vitest";
import {
  settingsOf,
  TranslatorFixture,
} from "#proxy/control/sources/kubernetes/translator-fixture.ts";
import { TestStack } from "#proxy/testing/test-stack.ts";
import { startNginx } from "../../fuzz/nginx.ts";
import { needs } from "../../support/peer-tests.ts";
import { send } from "../../support/request-fixture.ts";
import { roundsOf } from "../../support/rounds.ts";

/** An Ingress with one path. */
interface Case {
  readonly path: string;
  readonly type: string;
  readonly mode: string;
  readonly isProtected: boolean;
}

const PATHS = "/ /a /a/ /ab /a/b /a/b/ /A /a.b /a/* /.* /(.*) /a(/|$)(.*) /a/[bc] /auth".split(" ");
const REQUESTS =
  "/ /a /a/ /ab /abc /a/b /a/b/ /a/b/c /a/bc /a/c /A /A/B /a.b /auth/x /x /%61/b //a//b".split(" ");
/** Servers disagree about these paths, so Patina may also reject them or normalize them further. */
const AMBIGUOUS = "/;x/a/b /a;x /a;x/b /a/;x/b /a%2Fb /a%5Cb /a/b;x".split(" ");
const ROUNDS = roundsOf("PATINA_INGRESS_ROUNDS", { usual: 100, full: 1_000 });

const stack = new TestStack();
afterEach(() => stack.close());

test(
  "generated Ingresses route as in nginx or report the difference, and never lose a protection",
  { ...needs("nginx"), timeout: 300_000 },
  async () => {
    const hosts = await generateHosts();
    const port = await startNginx(
      stack,
      await stack.http(({ url }, response) => response.end(url)),
      "",
      (own) =>
        hosts
          .map(
            (all, at) =>
              `server { listen 127.0.0.1:${own}; server_name h${at}.test; ${locationsOf(all)} }`,
          )
          .join("\n"),
    );
    const differences: string[] = [];
    let comparedCount = 0;
    for (const [at, all] of hosts.entries()) {
      const cluster = translate(all);
      const isReported = /as a pattern|keeps its case/.test(cluster.translator.problems().join());
      for (const path of [...REQUESTS, ...AMBIGUOUS]) {
        const { status, headers, text } = await send(port, path, {
          headers: { host: `h${at}.test` },
        });
        const expected = status === 200 ? String(headers["x-service"]) : status;
        const [actual, outcome] = [
          cluster.request(`https://shop.test${path}`),
          cluster.outcome(`https://shop.test${path}`),
        ];
        const caseOf = (result: string | number) => all[Number(String(result).split(".s")[1])];
        const isOpened =
          caseOf(expected)?.isProtected === true && caseOf(actual)?.isProtected === false;
        const target = outcome?.kind === "forward" ? outcome.target : "";
        const isSame =
          actual === expected && (caseOf(actual)?.mode !== "rewrite" || target === text);
        const isCompared = !isReported && REQUESTS.includes(path);
        comparedCount += Number(isCompared);
        if (isOpened || (isCompared && !isSame))
          differences.push(
            `${path}: ${actual} instead of ${expected} for ${JSON.stringify(all.map(Object.values))}`,
          );
      }
    }
    expect(differences.slice(0, 20)).toEqual([]);
    expect(comparedCount).toBeGreaterThan((ROUNDS * REQUESTS.length) / 2);
  },
);

function generateHosts(): Promise<Case[][]> {
  const one = fc.record({
    path: fc.constantFrom(...PATHS),
    type: fc.constantFrom("Prefix", "Exact", "ImplementationSpecific"),
    mode: fc.constantFrom("regex", "rewrite", ...Array<string>(9).fill("plain")),
    isProtected: fc.constantFrom(true, false, false),
  });
  // The controller adds its own location for `/`, and nginx rejects a location that occurs twice.
  const host = fc
    .array(
      one.filter(({ path, type }) => path !== "/" || type === "Prefix"),
      { minLength: 2, maxLength: 5 },
    )
    .filter((all) => {
      const names = expand(all).map(({ path, type }) => `${path} ${type === "Exact"}`);
      return new Set(names).size === names.length;
    });
  return fc.sample(host, { seed: 1, numRuns: ROUNDS });
}

function translate(all: readonly Case[]): TranslatorFixture {
  const cluster = new TranslatorFixture(
    settingsOf({ nginx_annotations: true, shared_hosts: { "shop.test": ["*"] } }),
  );
  for (const [at, { path, type, mode, isProtected }] of all.entries()) {
    const key = `n${at % 2}/s${at}`;
    cluster.services(key).nginx(key, "shop.test", [`${path} s${at} ${type}`], {
      ...(mode === "regex" && { "use-regex": "true" }),
      ...(mode === "rewrite" && { "rewrite-target": "/new/$2" }),
      ...(isProtected && { "whitelist-source-range": "192.0.2.0/24" }),
    });
  }
  cluster.settle();
  return cluster;
}

/** Sorts the paths, and splits each plain prefix into its directory and the exact path. */
function expand(all: readonly Case[]): (Case & { service: string })[] {
  return all
    .map((one, at) => ({ ...one, service: `n${at % 2}.s${at}` }))
    .sort(
      ({ path: one }, { path: other }) =>
        other.length - one.length || Number(one < other) - Number(one > other),
    )
    .flatMap((one) => {
      if (one.type !== "Prefix" || one.path === "/" || one.mode !== "plain") return one;
      const hasExact = all.some(({ path, type }) => path === one.path && type === "Exact");
      return [
        { ...one, path: one.path.replace(/\/?$/, "/") },
        ...(hasExact ? [] : [{ ...one, type: "Exact" }]),
      ];
    });
}

function locationsOf(all: readonly Case[]): string {
  const hasRegex = all.some(({ mode }) => mode !== "plain");
  const blocks = expand(all).map(({ path, type, mode, service }) => {
    const name = hasRegex ? `~* "^${path}"` : `${type === "Exact" ? "= " : ""}"${path}"`;
    const rewrite = mode === "rewrite" ? `rewrite "(?i)${path}" /new/$2 break;` : "";
    return `location ${name} { add_header X-Service ${service}; ${rewrite} proxy_pass http://recorder; }`;
  });
  if (!all.some(({ path }) => path === "/")) blocks.push("location / { return 404; }");
  return `proxy_http_version 1.1; proxy_set_header Connection ""; ${blocks.join("\n")}`;
}

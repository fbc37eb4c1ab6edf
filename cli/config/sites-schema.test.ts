import { Ajv } from "ajv";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { isObject } from "#model/settings/setting-values.ts";
import { readDocumentFile } from "#proxy/control/sources/files/document-file.ts";
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { readTree } from "#tests/support/source-tree.ts";
import { sitesJsonSchema } from "./sites-schema.ts";

const validate = new Ajv({ inlineRefs: false }).compile(
  JSON.parse(JSON.stringify(sitesJsonSchema())) as object,
);

/** Values that the tests put at every position of a site. */
const VALUES: unknown[] = [
  [
    null,
    true,
    false,
    0,
    1,
    2,
    1.5,
    301,
    3000,
    "",
    "1",
    " 301",
    "ON",
    "no",
    "GET",
    "HTTPS",
    "Cluster",
  ],
  ["gzip", "br, gzip", "V2", "10s", "10%", "1MB", "/a", "/a,/b", "b.test", "10.0.0.0/8", "fra ams"],
  [[], ["gzip"], ["/a"], [1], ["10.0.0.0/8"], {}, { "x-a": 1 }, { "x-a": false }, { "x-a": null }],
].flat();

const SITES = [
  "backends: [{address: 80, protocol: http, hard_limit: 5}], tls: auto, app: a",
  "backends: 80, check: {type: http, method: GET, path: /, interval: 5s, tls: false, headers: {a: b}}",
  "paths: {/a: 81, /b: {backends: [82], strip_prefix: true, check: /}}",
  "redirect: {host: b.test, status: 301, scheme: https, port: 444}",
  "backends: 80, forward_auth: {url: 'http://sso/a', identity_headers: [a], timeout_ms: 1s}, auth_paths: [/a]",
  "backends: 80, forward_auth: {address: 81, path: /a, original_url: true, upstream_tls: {server_name: a}}",
  "backends: 80, cors: {origins: ['https://b.test'], credentials: true, max_age_ms: 1s}",
  "backends: 80, cache: {default_lifetimes: [{paths: [/a], ttl_ms: 1s}], purge_on_deploy: true}",
  "backends: 80, rate_limits: [{requests: 9, window_ms: 1s, scope: edge, method: [GET]}]",
  "backends: 80, split: {to: [{version: a, weight: 1}]}, error_pages: {5xx: a}",
  "routes: [{match: [{path: /a, headers: {a: b}}], listeners: [{port: 80}], respond: {status: 200, body: a}}]",
  "backends: 80, routes: [{to: {service: web}, add_request_headers: {a: b}, response_headers: {a: b}}]",
].map((fields): unknown => parse(`{hostnames: a.test, ${fields}}`));

test("the JSON Schema accepts every variation of a site that Patina accepts", () => {
  expect(SITES.filter((site) => !isValidSite(site))).toEqual([]);
  const withSettings = APP_SETTINGS.names.flatMap((name) =>
    VALUES.map((value) => ({ hostnames: "a.test", backends: 80, [name]: value })),
  );
  const valid = [...SITES, ...SITES.flatMap(variationsOf), ...withSettings].filter(isValidSite);
  expect(valid.length).toBeGreaterThan(1_000);
  expect(valid.filter((site) => !validate({ sites: [site] }))).toEqual([]);
});

test.each([
  "sites: [{hostnames: a.test, backends: 80, upstreamHost: b.test, Body-Bytes-Max: 1MB}]",
  "sites: [{hostnames: a.test, backends: 80, upstream_tls: {ca_file: ca.pem}}]",
  "{expand_env: true, sites: [{hostnames: '${A}', backends: 80, via: '${B}', tls: '${C}'}]}",
  "{x-common: {a: 1}, apps: [{id: a, settings: null}], hostnames: [{id: a.test, app: a}]}",
  "{id: m, app: a, state: Started, services: [{name: web, address: 'a:80', soft_limit: '5'}]}",
  "[{id: m, app: a, state: started}]",
])("the JSON Schema accepts the file %s", (text) => {
  expect(validate(parse(text))).toBe(true);
});

test.each([
  "basic_aut: []",
  "redirect_https: sometimes",
  "tls: selfsigned",
  "routes: [{mach: {path: /a}}]",
  "paths: {/a: {backends: 81, strip: true}}",
  "forward_auth: {address: 81}",
  "backends: {address: 81, hard_limit: many}",
])("the JSON Schema rejects a site with %s", (fields) => {
  expect(validate(parse(`sites: [{hostnames: a.test, ${fields}}]`))).toBe(false);
});

test("the JSON Schema accepts the sites in the manual", () => {
  const files = readTree()
    .filter(({ path }) => path.endsWith(".md"))
    .flatMap(({ text }) => [...text.matchAll(/^```yaml.*\n([^]*?)^```/gm)])
    .flatMap(([, block = ""]) => (/^sites:/m.test(block) ? block : []));
  expect(files.length).toBeGreaterThan(3);
  expect(files.filter((text) => !validate(parse(text)))).toEqual([]);
});

function isValidSite(site: unknown): boolean {
  const bytes = Buffer.from(JSON.stringify({ sites: [site] }));
  return readDocumentFile("a.json", bytes, "json").errors.length === 0;
}

/** Returns copies of a value in which one position has one of `VALUES`, or a list is replaced by its item. */
function variationsOf(value: unknown): unknown[] {
  if (Array.isArray(value))
    return [...VALUES, value[0], ...variationsOf(value[0]).map((item) => [item])];
  if (!isObject(value)) return VALUES;
  const inner = Object.entries(value).flatMap(([key, field]) =>
    variationsOf(field).map((other) => ({ ...value, [key]: other })),
  );
  return [...VALUES, ...inner];
}

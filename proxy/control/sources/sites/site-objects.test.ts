import { expect, test } from "vitest";
import { readDocumentFile } from "../files/document-file.ts";
import { digestOf } from "../document-digest.ts";
import { definitionsIn, settingsDigestOf } from "./coordination/site-states.ts";

const read = (site: string, node = "one") =>
  readDocumentFile("a.yaml", Buffer.from(`sites:\n- {${site}}`), "yaml", node);

function documentsOf(site: string, node?: string) {
  const { objects, errors, warnings } = read(site, node);
  expect([...errors, ...warnings]).toEqual([]);
  return objects.map(({ declaration }) => declaration.document);
}

function settingsOf(site: string): unknown {
  const { objects, errors } = read(`hostnames: [a.test, b.test], ${site}`);
  expect(errors).toEqual([]);
  return (objects[0]!.body as { settings: unknown }).settings;
}

test.each([
  ["backends: 80", 1],
  ["backends: 80, forward_auth: 'https://sso.test/check'", 1],
  ["backends: [80, 'https://web']", 0],
  ["backends: {address: 443, protocol: https}", 0],
  ["backends: 80, paths: {/a: 'https://web'}", 0],
  ["app: shop", 0],
])("upstream_tls in a site with %s causes %i warnings", (fields, count) => {
  expect(read(`hostnames: a.test, upstream_tls: {server_name: web}, ${fields}`)).toMatchObject({
    errors: [],
    warnings: Array(count).fill(expect.stringMatching(/^a.yaml:2:23: upstream_tls: has no effect/)),
  });
});

test("a check in a site without backends causes a warning", () => {
  expect(read("hostnames: a.test, app: shop, check: /up")).toMatchObject({
    errors: [],
    warnings: [expect.stringContaining("check: has no effect")],
  });
});

test("a site without settings stores empty ones, and has the same digests as on a host of 0.6", () => {
  const { declaration } = read("hostnames: a.test, backends: 80").objects[0]!;
  expect(declaration.document).toMatchObject({ settings: "{}" });
  const document = { ...declaration.document, settings: null };
  const [current, earlier] = [
    declaration,
    { ...declaration, document, digest: digestOf(document) },
  ].map((app) => [
    definitionsIn([{ ...app, unit: "a.yaml", site: "a.test" }], []).get("a.test")?.digest,
    settingsDigestOf(app.document),
  ]);
  expect(current).toEqual(earlier);
});

test("a site expands to an app, its hostnames and a started machine for each backend", () => {
  const site =
    "hostnames: 'Shop.test, b.test', backends: [3000, {address: 'web:81', protocol: h2c}], check: /up";
  const machine = {
    appId: "shop.test",
    state: "started",
    checks: [{ definition: { path: "/up" } }],
  };
  expect(documentsOf(site)).toMatchObject([
    { id: "shop.test" },
    { id: "shop.test", appId: "shop.test" },
    { id: "b.test", appId: "shop.test" },
    { ...machine, id: "one:site:shop.test:1a8b31af", services: [{ address: "localhost:3000" }] },
    {
      ...machine,
      id: "one:site:shop.test:a5c2237f",
      services: [{ address: "web:81", protocol: "h2c" }],
    },
  ]);
});

test("Caddy's spellings of hostnames, codings and password hashes give the same objects", () => {
  const hash = "$2b$10$gsriOL5LPD1sPQqsw7rvEe1I6prTXH7JFMdBI7itnPs60yHENqIJG";
  const ofCaddy = `hostnames: 'https://a.test, https://b.test:443', compression: zstd gzip, basic_auth: 'al ${btoa(hash)}'`;
  const usual = `hostnames: [a.test, b.test], compression: [zstd, gzip], basic_auth: 'al:${hash}'`;
  expect(documentsOf(`${ofCaddy}, backends: 80`)).toEqual(documentsOf(`${usual}, backends: 80`));
});

test("two hosts with the same site declare the same app and hostname, but different machines", () => {
  const [one, two] = ["one", "two"].map((node) =>
    documentsOf("hostnames: a.test, backends: 80", node),
  );
  expect(one!.slice(0, 2)).toEqual(two!.slice(0, 2));
  expect(one![2]!.id).not.toBe(two![2]!.id);
});

test("each of a site's paths gets a rule and a service, and other requests get the site's backends", () => {
  const site =
    "backends: 80, paths: {/api/v1: {backends: [81, 82], strip_prefix: true, check: /up}}";
  const service = "site-path:api:v1";
  expect(settingsOf(site)).toEqual({
    routes: [{ match: { path_prefix: "/api/v1" }, to: { service }, strip_prefix: true }],
  });
  expect(documentsOf(`hostnames: a.test, tls: internal, ${site}`)).toMatchObject([
    { defaultService: "web" },
    { tls: "internal" },
    { services: [{ name: "web" }], checks: [] },
    {
      id: "one:site:a.test:path:api:v1:91863e32",
      services: [{ name: service }],
      checks: [{ service }],
    },
    { id: "one:site:a.test:path:api:v1:9c0e5048", services: [{ address: "localhost:82" }] },
  ]);
});

const ADMIN = "{name: admin, address: 81}";
const TO_ADMIN = "routes: [{match: {path_prefix: /admin}, to: {service: admin}}]";

test.each([
  ["[80, 82]", null],
  [`[80, ${ADMIN}], ${TO_ADMIN}, check: /up`, "web"],
  [`[80, ${ADMIN}]`, "web"],
  [`[{name: shop, address: 80}, ${ADMIN}], ${TO_ADMIN}`, "shop"],
  [`${ADMIN}, ${TO_ADMIN}, app: shop`, "web"],
  ["{name: shop, address: 80}, paths: {/a: 81}", "shop"],
  ["[{name: one, address: 80}, {name: two, address: 81}]", null],
])("a site with the backends %s has the default service %s", (fields, defaultService) => {
  expect(documentsOf(`hostnames: a.test, backends: ${fields}`)[0]).toMatchObject({
    defaultService,
  });
});

test("an auth server's address becomes an app that accepts only the site's checks", () => {
  const site = "hostnames: a.test, backends: 80, forward_auth: 'https://sso.test/check'";
  const [app, , , authApp, machine] = read(site).objects;
  expect(app?.body).toEqual({ settings: { forward_auth: { app: "a.test:auth", path: "/check" } } });
  // `rewrite_location` would turn a redirect to the sign-in page into one to the site.
  expect(authApp?.body).toEqual({ settings: { auth_from: ["a.test"], upstream_host: "sso.test" } });
  expect(machine?.declaration.document).toMatchObject({
    id: "one:site:a.test:auth:d52ce4a3",
    appId: "a.test:auth",
    services: [{ address: "sso.test:443", protocol: "https" }],
  });
});

test("wildcards and long hostnames get distinct app IDs", () => {
  const long = `${"a".repeat(60)}.`.repeat(3);
  const names = ["a.test", "*.a.test", "**.a.test", "*", `${long}one`, `${long}two`];
  const ids = names.map((name) => documentsOf(`hostnames: '${name}', backends: 80`)[0]!.id);
  expect(new Set(ids).size).toBe(names.length);
});

test.each([
  ["backends: 'https://o.test'", { upstream_host: "o.test", rewrite_location: true }],
  ["backends: 'https://o.test:444'", { upstream_host: "o.test:444", rewrite_location: true }],
  ["backends: 'https://o.test', upstreamHost: ''", { upstream_host: "", rewrite_location: true }],
  ["backends: ['https://o.test', 80]", {}],
  [
    "backends: 'https://o.test', paths: {/a: 81, /b: 'https://p.test'}, routes: {strip_prefix: true}",
    {
      rewrite_location: true,
      routes: [
        { strip_prefix: true, upstream_host: "o.test" },
        { match: { path_prefix: "/a" }, to: { service: "site-path:a" } },
        { match: { path_prefix: "/b" }, to: { service: "site-path:b" }, upstream_host: "p.test" },
        { upstream_host: "o.test" },
      ],
    },
  ],
  ["paths: {/a: 81}", { routes: [expect.anything(), { respond: { status: 404 } }] }],
  ["backends: 80, tls: internal", { redirect_https: "when_ready" }],
  ["backends: 80, tls: internal, redirect_https: true", { redirect_https: true }],
  ["backends: dashboard", { redirect_https: "when_ready" }],
  ["backends: dashboard, redirect_https: null", { redirect_https: "when_ready" }],
  ["backends: dashboard, redirect_https: true", { redirect_https: true }],
  ["backends: 80, tls: off", { redirect_https: false }],
  ["backends: 80, redirect: b.test", { routes: [{ redirect: { status: 308, host: "b.test" } }] }],
  [
    "redirect: 'http://c.test:81/x'",
    {
      routes: [{ redirect: { status: 308, scheme: "http", host: "c.test", port: 81, path: "/x" } }],
    },
  ],
])("a site with %s has the settings %j", (site, settings) => {
  expect(settingsOf(site)).toEqual(settings);
});

test.each([
  [
    "backends: 80, basic_aut: x",
    /^a.yaml:2:37: basic_aut: unknown field; did you mean "basic_auth"/,
  ],
  ["backends: [80, 'a b']", /^a.yaml:2:38: backends.1: found "a b"/],
  ["backends: [80, 81], check: up", /check.path: found "up"/],
  ["backends: 80, ip_allow: [nope]", /:2:\d+: ip_allow/],
  ["backends: []", /backends: expected an address/],
  ["redirect: 'https://b.test/x{uri}'", /redirect: expected a hostname or a URL/],
  ["redirect: 'ftp://b.test'", /redirect: expected a hostname or a URL/],
  ["redirect: {host: b.test, status: 200}", /\d: redirect.status: /],
  ["backends: 80, redirect: a.test/app", /every other path/],
  ["backends: 80, app: x, redirect: b.test", /leaves no requests/],
  ["backends: 80, redirect: 'http://a.test'", /would loop/],
  ["routes: []", /backends: expected an address/],
  ["backends: 80, routes: null", /routes: the access rule has no value/],
  ["app: null", /backends: expected an address/],
  ["backends: 80, tls: a@b.test", /tls: expected auto, internal or off.*acme/],
  ["backends: 80, paths: [/a]", /paths: expected path prefixes/],
  ["backends: 80, paths: {/a: 'a:b'}", /:2:45: paths.\/a: found "a:b"/],
  ["backends: 80, paths: {/a: }", /paths.\/a: expected an address/],
  ["backends: 80, paths: {/a*: 81}", /no wildcards/],
  ["backends: 80, paths: {/a: 81, /a/*: 82}", /listed twice/],
  ["backends: 80, paths: {/a: {backends: 81, strip: true}}", /paths.\/a.strip: /],
  ["backends: 80, paths: {/a: {backends: 81, to: {app: b}}}", /cannot have to/],
  ["backends: 80, auth_paths: /admin", /auth_paths: protects nothing/],
  ["backends: 80, forward_auth: 'http://sso:9091'", /forward_auth: expected a URL with the path/],
  ["backends: 80, forward_auth: 'ftp://sso/a'", /\d: forward_auth: found "ftp:/],
  ["backends: 80, forward_auth: {url: 'http://sso/a', app: b}", /forward_auth.app: expected/],
  ["backends: 80, upstream_tls: {ca_file: missing.pem}", /upstream_tls.ca_file: .*missing.pem/],
  [
    "backends: [{name: a, address: 1}, {name: b, address: 2}, {name: c, address: 3}], routes: {match: {path: /}, to: {service: c}}",
    /no rule leads to a or b/,
  ],
  ["backends: 80, encode: gzip", /did you mean "compression"/],
  ["redirect: a.test", /has no backends/],
  ["redirect: b.test, backends: 80", /leaves no requests/],
])("a site with %s has one error, which names the field as it is written", (fields, error) => {
  expect(read(`hostnames: a.test, ${fields}`).errors).toEqual([expect.stringMatching(error)]);
});

test.each([
  ["a.test b.test, backends: ':80 web:81'", "[a.test, b.test], backends: [80, 'web:81']"],
  ["a.test, backends: unix//run/a.sock", "a.test, backends: 'unix:/run/a.sock'"],
  ["a.test, backends: 'unix:///run/a.sock'", "a.test, backends: 'unix:/run/a.sock'"],
  ["a.test, backends: 'h2c://web:81'", "a.test, backends: {address: 'web:81', protocol: h2c}"],
  ["a.test, backends: 'h2c://web'", "a.test, backends: {address: 'web:80', protocol: h2c}"],
  ["a.test, backends: 'h2c://:81'", "a.test, backends: {address: 81, protocol: h2c}"],
  ["a.test, paths: {/api/*: ':81'}", "a.test, paths: {/api: {backends: [81]}}"],
  [
    "a.test, backends: 80, forward_auth: 'http://sso/check?a'",
    "a.test, backends: 80, forward_auth: {address: 'sso:80', path: '/check?a'}",
  ],
  ["a.test, redirect: 'https://b.test{uri}'", "a.test, redirect: 'https://b.test'"],
  ["a.test, backends: 80, tls: false", "a.test, backends: 80, tls: off"],
])("the site %s equals the site %s", (written, usual) => {
  expect(documentsOf(`hostnames: ${written}`)).toEqual(documentsOf(`hostnames: ${usual}`));
});

test.each([
  "- {hostnames: a.test, backends: 80}",
  "{hostnames: a.test, backends: 80}",
  "sites: {a.test: {backends: 80}}",
  "a.test {\n reverse_proxy :80\n}",
])("the error for the file %j shows a list of sites", (text) => {
  const { errors } = readDocumentFile("a.yaml", Buffer.from(text), "yaml");
  expect(errors).toEqual([expect.stringContaining("sites: [{hostnames: ")]);
});

test("the error for an http:// hostname suggests tls: off", () => {
  const { errors } = read("hostnames: 'http://a.test', backends: 81");
  expect(errors).toEqual([expect.stringContaining("tls: off")]);
});

test("the error for a port as a site's hostname suggests the catch-all", () => {
  expect(read("hostnames: ':80', backends: 81").errors).toEqual([expect.stringContaining('"*"')]);
});

import { expect, test } from "vitest";
import { isObject } from "#model/settings/setting-values.ts";
import { APP_SETTINGS, SETTING_SYNTAX } from "./settings.ts";

const rule = (fields: object) => ({ routes: [fields] });
const match = (fields: object) => rule({ match: fields, respond: { status: 403 } });
const header = (value: string) => ({ request_headers: { "X-A": value } });
const limit = (fields: object) => ({ rate_limits: { requests: 1, window_ms: "1s", ...fields } });

function warningsOf(written: object): string[] {
  const { settings, problems } = APP_SETTINGS.read(written);
  expect(problems).toEqual([]);
  return APP_SETTINGS.syntaxWarnings(settings);
}

test.each<[object, string]>([
  ...["/admin/*", "/admin*", "/admin/**", "/admin/.*", "/admin(/|$)(.*)"].map(
    (path): [object, string] => [match({ path }), 'path_prefix: "/admin" matches'],
  ),
  [match({ path_prefix: "/*" }), 'path_prefix: "/" matches'],
  [match({ path: "/admin$" }), 'exact path, such as "/admin"'],
  ...["/*.php", "/a/*/b", "/(a|b)", "/{a,b}", "/u/:id", "/v[0-9]", "/a\\.php", "/$host"].map(
    (path): [object, string] => [match({ path }), "a regular expression in path_regex"],
  ),
  ...["/[Aa]dmin", "/api/v[12]", "/u/<id>"].map((path): [object, string] => [
    match({ path }),
    "a regular expression in path_regex",
  ]),
  ...["/(admin)", "/a/[id]", "/a/[...rest]/b", "/admin+"].map((path): [object, string] => [
    match({ path }),
    "a regular expression in path_regex",
  ]),
  ...["$user", "Bearer $token", "$1", "/a/$2"].map((value): [object, string] => [
    header(value),
    "looks like a variable",
  ]),
  [match({ headers: { "X-A": "$user" } }), "each exact value"],
  [limit({ path_prefix: "/a/*/b" }), "list each path or prefix separately"],
  [match({ headers: { "X-A": "^curl" } }), "headers_regex"],
  [rule({ replace_path: "/new/$1" }), "rewrite_path expands"],
  ...["~* \\.php$", "~ ^/admin", "/^admin/i"].map((path_regex): [object, string] => [
    match({ path_regex }),
    "(?i)",
  ]),
  [match({ headers_regex: { "User-Agent": "~*bot" } }), "(?i)"],
  [match({ path_regex: "^admin" }), 'starts with "/"'],
  [match({ path_regex: "^/a%20b" }), "decoded"],
  [match({ path_regex: "^/a\\?b=1" }), "query_regex"],
  [match({ path_regex: "^/admin/*$" }), '".*"'],
  ...["/${1}", "/\\1", "/{re.1}", "/$name", "/$0"].map((rewrite_path): [object, string] => [
    rule({ match: { path_regex: "^/(?P<name>a)" }, rewrite_path }),
    "$1 to $9",
  ]),
  [match({ path_prefix: "/admin " }), "remove the space"],
  ...["AhrefsBot|MJ12bot", "curl/7|Wget/1", "(?i)bot", "/bot/i"].map((value): [object, string] => [
    match({ headers: { "User-Agent": value } }),
    "each exact value",
  ]),
  [match({ headers: { "X-Forwarded-For": "10.0.0.0/8" } }), "ip_allow or ip_deny"],
  [{ cache: { bypass_cookies: "SESS[a-z0-9]+" } }, "each name in full"],
  [rule({ respond: { headers: { Location: "https://b.test/$1" } } }), "replace_prefix keeps"],
  [match({ path_prefix: "/a,/b" }), 'one string: "/a", "/b"'],
  [match({ path_prefix: "/a /b" }), 'one string: "/a", "/b"'],
  [match({ method: "GET|POST" }), '"GET", "POST"'],
  [match({ method: "any" }), "omit the method"],
  ...["*bot*", "^curl", "~curl", "curl|wget", "(a1|b2)", "pro,free", "!pro"].map(
    (value): [object, string] => [match({ headers: { "X-A": value } }), "each exact value"],
  ),
  [match({ headers: { $http_x_key: "1" } }), 'write "x-key"'],
  [match({ cookies: { "session*": "1" } }), "each name in full"],
  [match({ query: { debug: "*" } }), "each exact value"],
  [rule({ hostnames: ".shop.test" }), '"shop.test", "**.shop.test"'],
  [rule({ redirect: { path: "/new/$1" } }), "replace_prefix keeps"],
  [rule({ replace_path: "/v2{uri}" }), "replace_prefix keeps"],
  [rule({ respond: { body: "<p>{remote_host}</p>" } }), "X-Forwarded-For"],
  [rule({ add_response_headers: { Link: "https://$host/a" } }), "the client's Host"],
  ...[
    "$remote_addr",
    "{http.request.remote.host}",
    "%[src]",
    "%ci",
    "%DOWNSTREAM_REMOTE_ADDRESS%",
  ].map((value): [object, string] => [header(value), "X-Forwarded-For"]),
  ...[
    "Bearer ${TOKEN}",
    "{$TOKEN}",
    "{env.TOKEN}",
    "{{ .Name }}",
    "%START_TIME(%s)%",
    "$my_var",
  ].map((value): [object, string] => [header(value), "write the final text"]),
  [header("%REQ(x-a)%"), "their own names"],
  [{ response_headers: { "Access-Control-Allow-Origin": "$http_origin" } }, "the setting cors"],
  [{ response_headers: { "-Server": "" } }, 'set "server" to null'],
  [{ response_headers: { "X-Debug-*": null } }, "each name in full"],
  [{ auth_public_paths: "/health,/static/*" }, 'the prefix "/static"'],
  [limit({ path_prefix: "/api/*" }), 'path_prefix: "/api"'],
  [limit({ by: "header:$http_x_key" }), 'write "x-key"'],
  [{ cache: { ignore_query: "utm_.*" } }, 'write "utm_*"'],
  [{ cache: { bypass_paths: "/a,/b" } }, '"/a", "/b"'],
  [{ cors: { origins: "*", headers: "x-*" } }, "each name in full"],
  [{ excluded_regions: "us-*" }, "each name in full"],
  [{ route_from: "shop-*" }, "each name in full"],
  [{ sticky_header: "$http_x_tenant" }, 'write "x-tenant"'],
  [{ forward_auth: { app: "sso", path: "/verify?rd=$request_uri" } }, "is not expanded"],
  [{ error_pages: { default: "<p>{status}</p>" } }, "the placeholders are"],
])("the settings %j cause one warning with the right spelling", (settings, fix) => {
  expect(warningsOf(settings)).toEqual([expect.stringContaining(fix)]);
});

test.each<object>([
  ...["/", "/.well-known/a.json", "/odata/$metadata", "/~ada", "/v1/a:batch", "/(shop)/[id].js"]
    .concat(["/a%2A", "/a,b", "/my files", "/c++", "/@ada", "/bücher"])
    .concat(["/_next/static/chunks/app/(shop)", "/wiki/Go_(game)", "/a+b", "/18+"])
    .map((path) => match({ path })),
  ...["default-src 'self' *.a.test", '{"group":"a","max_age":1}', "$2y$10$abc", "$5", "100%", "*"]
    .concat(["a%2Fb%C3%A9%20c", "</u/{id}{?q}>; rel=a", "{3F2504E0-4F89-11D3}", "geolocation=()"])
    .concat(["$1.50", "$argon2id$v=19$abc", "/odata/$metadata"])
    .map(header),
  match({ headers: { Accept: "*/*", "Accept-Encoding": "gzip, br", "X-User": "auth0|123" } }),
  rule({ match: { path_regex: "(?i)^/a/?(.*)" }, rewrite_path: "/odata/$1/$metadata" }),
  match({ path_regex: "/admin/", headers_regex: { "User-Agent": "(?i)bot|spider" } }),
  match({ query: { $filter: "a eq 1", "ids[]": "1,2" }, method: ["GET", "M-SEARCH"] }),
  rule({ hostnames: ["*.a.test", "**.b.test", "_c.test"], sticky: "cookie:id" }),
  { route_from: ["*", "k8s:shop:*"], required_regions: "fra,ams", ip_allow: "10.0.0.0/8, ::1" },
  { cache: { ignore_query: ["utm_*", "*"] }, cors: { origins: "*", methods: "*", headers: "*" } },
  {
    error_pages: {
      default: "<style>p{color:red}</style>{{ host }}<script>`${a}`;$status</script>",
    },
  },
])("the settings %j cause no warning", (settings) => {
  expect(warningsOf(settings)).toEqual([]);
});

test.each<[object, string]>([
  [{ ip_deny: "10.1.*.*" }, 'write "10.1.0.0/16"'],
  [{ ip_deny: ["all"] }, '"0.0.0.0/0", "::/0"'],
  [{ ip_allow: ["10.0.0.1,10.0.0.2"] }, '"10.0.0.1", "10.0.0.2"'],
  [match({ path_regex: "*.php" }), '".*"'],
  [match({ method: "GET,POST" }), '"GET", "POST"'],
  [match({ path: "^/admin/.*$" }), 'path_prefix: "/admin"'],
  [match({ path: "/admin(/.*)?" }), 'path_prefix: "/admin"'],
  [rule({ hostnames: "a.test,b.test" }), '"a.test", "b.test"'],
  [{ cache: { bypass_paths: "/admin/*" } }, 'the prefix "/admin"'],
  [limit({ by: "$binary_remote_addr" }), 'write "ip"'],
])("the settings %j are rejected with the right spelling", (settings, fix) => {
  expect(APP_SETTINGS.read(settings).problems[0]?.allowed).toContain(fix);
});

test("a warning about a header does not quote the rest of its value, and warnings are limited", () => {
  expect(warningsOf(header("hunter2 $host")).join()).not.toContain("hunter2");
  expect(warningsOf(match({ headers: { "X-Key": "hunter2,b" } })).join()).not.toContain("hunter2");
  const routes = Array.from({ length: 100 }, () => ({ match: { path: "/*" } }));
  expect(warningsOf({ routes })).toHaveLength(20);
});

test("SETTING_SYNTAX classifies exactly the strings that the settings have", () => {
  const all = APP_SETTINGS.names.flatMap((name) =>
    stringsIn(APP_SETTINGS.readerOf(name).jsonSchema, name),
  );
  // A string can abbreviate an object, as in `client_certificates`.
  const leaves = all.filter((path) => !all.some((other) => other.startsWith(`${path}.`)));
  expect(new Set(leavesOf(SETTING_SYNTAX, ""))).toEqual(new Set(leaves));
});

function stringsIn(schema: unknown, path: string): string[] {
  if (!isObject(schema)) return [];
  const types = [schema["type"]].flat();
  const isQuantity = types.includes("integer") || types.includes("number");
  return [
    ...(types.includes("string") && !isQuantity && !("enum" in schema) ? [path] : []),
    ...[schema["anyOf"], schema["items"]].flat().flatMap((inner) => stringsIn(inner, path)),
    ...stringsIn(schema["additionalProperties"], `${path}.*`),
    ...Object.entries(schema["properties"] ?? {}).flatMap(([name, inner]) =>
      stringsIn(inner, `${path}.${name}`),
    ),
  ];
}

function leavesOf(tree: unknown, path: string): string[] {
  if (Array.isArray(tree)) return leavesOf(tree[1], `${path}.*`);
  if (!isObject(tree)) return [path.slice(1)];
  return Object.entries(tree).flatMap(([name, inner]) => leavesOf(inner, `${path}.${name}`));
}

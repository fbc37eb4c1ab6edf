/** Lists, for each filter, the settings and the requests from which the property test builds its cases. */
import { hashSync } from "bcryptjs";
import { makeCustomCertificate } from "../../testing/custom-certificates.ts";

export interface Variations {
  /** An app gets at most one of these. A function is called for each case, with a unique number. */
  readonly settings: readonly (object | ((serial: number) => object))[];
  /** A request gets at most one of these. */
  readonly requests: readonly RequestPart[];
  /** The filter can respond itself, so the cases must include such a response. */
  readonly responds: boolean;
}

export interface RequestPart {
  readonly method?: string;
  readonly target?: string;
  readonly client?: string;
  readonly headers?: Readonly<Record<string, string>>;
}

export const VISITOR = "198.51.100.7";
export const BLOCKED_CLIENT = "203.0.113.66";
export const TRUSTED_PROXY = "10.9.9.9";
export const WRONG_PASSWORD = `Basic ${btoa("ada:wrong")}`;
export const SIGNED_OUT = "session=none";

const OFFICE = "192.0.2.10";
const UI = "https://ui.test";
const CA = await makeCustomCertificate({ subject: "CN=Root", caDepth: 1 });
const USERS = { basic_auth: [`ada:${hashSync("secret", 4)}`] };
const FORWARD = { forward_auth: { app: "auth", path: "/check" } };
const PASSWORD = { headers: { authorization: `Basic ${btoa("ada:secret")}` } };
const ADMIN = { match: { path_prefix: "/admin" } };
const FROM_OFFICE = { client: OFFICE };

function preflightFrom(origin: string): RequestPart {
  return { method: "OPTIONS", headers: { origin, "access-control-request-method": "PUT" } };
}

/** A limit with another window starts without usage. */
function limits(...all: readonly object[]): (serial: number) => object {
  return (serial) => ({
    rate_limits: all.map((one) => ({ window_ms: 3_600_000 + serial, ...one })),
  });
}

export const VARIATIONS: Readonly<Record<string, Variations>> = {
  "ACME challenges": {
    settings: [],
    requests: ["pending", "other"].map((token) => ({
      target: `/.well-known/acme-challenge/${token}`,
    })),
    responds: true,
  },
  // It responds only over HTTP/3, which explain does not predict.
  "HTTP/3 advertisement": { settings: [{ http3: false }], requests: [], responds: false },
  "error pages": {
    settings: [{ error_pages: { default: "sorry" } }],
    requests: [{ headers: { accept: "text/html" } }],
    responds: false,
  },
  compression: {
    settings: [{ compression: true }],
    requests: [{ headers: { "accept-encoding": "gzip" } }],
    responds: false,
  },
  "IP rules": {
    settings: [{ ip_allow: [`${OFFICE}/32`] }, { ip_deny: [`${OFFICE}/32`] }],
    requests: [FROM_OFFICE, { client: TRUSTED_PROXY, headers: { "x-forwarded-for": OFFICE } }],
    responds: true,
  },
  "HTTPS redirect": {
    settings: [true, false, "when_ready"].map((value) => ({ redirect_https: value })),
    requests: [
      { method: "POST" },
      { client: TRUSTED_PROXY, headers: { "x-forwarded-proto": "http" } },
    ],
    responds: true,
  },
  CORS: {
    settings: [{ cors: { origins: [UI] } }],
    requests: [preflightFrom(UI), preflightFrom("https://other.test"), { headers: { origin: UI } }],
    responds: true,
  },
  "rate limits": {
    settings: [
      limits({ requests: 1 }),
      limits({ requests: 2, by: "app" }),
      limits({ requests: 1, path_prefix: "/admin" }, { requests: 3, by: "header:x-user" }),
    ],
    requests: [{ target: "/admin" }, { headers: { "x-user": "1" } }],
    responds: true,
  },
  "preflight rules": {
    settings: [{ routes: [{ match: { method: "OPTIONS" }, respond: { status: 202 } }] }],
    requests: [preflightFrom(UI)],
    responds: true,
  },
  "client certificates": {
    settings: [
      { client_certificates: CA.pem },
      { client_certificates: { ca: CA.pem, optional: true } },
      { client_certificates: { ca: CA.pem, error_url: "https://help.test/" } },
    ],
    requests: [],
    responds: true,
  },
  "basic auth": {
    settings: [
      USERS,
      { ...USERS, auth_paths: ["/admin"] },
      { ...USERS, auth_public_paths: ["/open"], auth_skip_networks: [`${OFFICE}/32`] },
    ],
    requests: [
      PASSWORD,
      { ...PASSWORD, target: "/admin" },
      { headers: { authorization: WRONG_PASSWORD } },
      { headers: { authorization: "Bearer token" } },
      { target: "/open/../admin" },
      { target: "/open/%61" },
      FROM_OFFICE,
    ],
    responds: true,
  },
  "forward auth": {
    settings: [
      FORWARD,
      { ...FORWARD, auth_paths: ["/admin"] },
      { forward_auth: { app: "empty", path: "/" } },
      { forward_auth: { app: "private", path: "/" } },
    ],
    requests: [{ headers: { cookie: SIGNED_OUT } }, { target: "/admin/./users" }],
    responds: true,
  },
  maintenance: {
    settings: [
      { maintenance: true, maintenance_allow: [`${OFFICE}/32`] },
      { pause: false },
      { pause: true, pause_timeout_ms: 100, maintenance_allow: [`${VISITOR}/32`] },
    ],
    requests: [FROM_OFFICE],
    responds: true,
  },
  "computed headers": {
    settings: [{ real_ip_header: true, computed_request_headers: { "x-id": "{{request_id}}" } }],
    requests: [],
    responds: false,
  },
  "cache restrictions": {
    settings: [{ response_headers: { "cache-control": "no-store" } }],
    requests: [],
    responds: false,
  },
  "routing rules": {
    settings: [
      { routes: [{ ...ADMIN, respond: { status: 404 } }] },
      { routes: [{ redirect: { path: "/new" } }] },
      { routes: [{ to: { app: "b" } }] },
      { routes: [{ ...ADMIN, to: { app: "b" }, strip_prefix: true }] },
      { routes: [{ to: { app: "b" }, request_headers: { "x-user": "2" } }] },
      { routes: [{ match: { headers: { "x-user": "2" } }, respond: { status: 451 } }] },
      { routes: [{ ...ADMIN, to: { app: "private" } }, { to: { app: "empty" } }] },
      { routes: [{ listeners: { scheme: "http" }, respond: { status: 426 } }] },
      { routes: [{ match: { path_regex: "^/admin/(.+)$" }, rewrite_path: "/users/$1" }] },
      { split: { to: [{ version: "v2" }, { app: "b" }], sticky: "header:x-user" } },
      { split: { to: [{ version: "absent" }, { version: "v2" }], sticky: "ip" } },
    ],
    requests: [
      { target: "/admin/users?page=2" },
      { target: "/admin%2fusers" },
      ...["1", "2", "3"].map((user) => ({ headers: { "x-user": user } })),
    ],
    responds: true,
  },
  "upstream URLs": {
    settings: [{ upstream_host: "internal.test", rewrite_location: true }],
    requests: [],
    responds: false,
  },
  "region rules": {
    settings: [
      { preferred_regions: ["syd"] },
      { required_regions: ["nowhere"] },
      { excluded_regions: ["ams"] },
    ],
    requests: [],
    responds: false,
  },
  "sticky sessions": {
    settings: [{ sticky_header: "x-session" }, { sticky_cookie: "route" }],
    requests: ["1", "2", "3", "4"].map((session) => ({ headers: { "x-session": session } })),
    responds: false,
  },
  "steering headers": {
    settings: [],
    requests: [
      { client: TRUSTED_PROXY, headers: { "patina-prefer-region": "syd" } },
      { client: TRUSTED_PROXY, headers: { "patina-force-machine": "a-syd" } },
      { headers: { "patina-prefer-region": "syd" } },
    ],
    responds: false,
  },
  replay: {
    settings: [{ replay: false }],
    requests: [{ target: "/replayed" }],
    responds: false,
  },
  "header rules": {
    settings: [{ request_headers: { "x-user": "2", "x-session": null } }],
    requests: [],
    responds: false,
  },
  "gateway failover": { settings: [], requests: [], responds: false },
  cache: {
    settings: [{ cache: true }, { cache: { ignore_query: ["utm"], bypass_paths: ["/admin"] } }],
    requests: [
      { target: "/?utm=1" },
      { headers: { "cache-control": "only-if-cached" } },
      { headers: { "if-none-match": '"1"' } },
      { method: "HEAD" },
    ],
    responds: true,
  },
};

/** The variations of what the listeners and the engine check themselves. */
export const ENGINE_VARIATIONS: Variations = {
  settings: [{ body_bytes_max: 1 }, { buffer_bytes_max: 1_024 }, { ip_allow: "not a list" }],
  requests: [
    { client: BLOCKED_CLIENT },
    { method: "PUT", headers: { "content-length": "2" } },
    { method: "OPTIONS", headers: { "max-forwards": "0" } },
    { method: "TRACE" },
    { headers: { "content-length": "many" } },
  ],
  responds: true,
};

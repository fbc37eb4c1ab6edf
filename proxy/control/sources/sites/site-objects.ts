/**
 * Expands an entry of `sites` to an app, its hostnames and a machine for each backend. Every host that has
 * the file gets the same apps and hostnames, and its own machines. The caller validates the objects.
 */
import { hash } from "node:crypto";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { isPortClaim } from "#model/rows/tcp-claims.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { readHostnameOrPort } from "../../apps/objects/documents/hostname.ts";
import { expandAuth } from "./site-auth.ts";
import { itemsOf, machinesOf, originHostOf, servicesOf } from "./site-backends.ts";
import { expandDashboard } from "./site-dashboard.ts";
import { defaultServiceOf, expandPaths, type SitePath } from "./site-paths.ts";
import {
  MAIN_SERVICE,
  type Fields,
  type Path,
  type Reject,
  type SiteObject,
} from "./site-types.ts";

/** The fields of a site that are not app settings. */
export const SITE_FIELDS = [
  "hostnames",
  "backends",
  "paths",
  "redirect",
  "check",
  "tls",
  "app",
  "node",
] as const;

/**
 * Returns a site's objects, starting with its app. `node` is the name of the host that publishes the site.
 * `reject` receives paths within the site.
 */
export function expandSite(written: Fields, node: string, reject: Reject): SiteObject[] {
  const site = expandDashboard(written, reject);
  const own = settingsOf(site, reject);
  // A Caddyfile's site address can be a URL.
  const hostnames = itemsOf(site["hostnames"]).map((one) =>
    typeof one === "string" ? one.replace(/^https:\/\/([^/:]+)(?::443)?\/?$/i, "$1") : one,
  );
  if (hostnames.length === 0 || !hostnames.every((one) => typeof one === "string")) {
    reject(["hostnames"], "expected a hostname or a list of hostnames");
    return [];
  }
  if (hostnames.some((one) => /^http:\/\//i.test(one))) {
    reject(["hostnames"], "omit http://, and set tls: off to serve the site without HTTPS");
    return [];
  }
  if (hostnames.some((one) => isPortClaim(one))) {
    reject(["hostnames"], 'a site cannot choose its port; write "*" to serve every hostname');
    return [];
  }
  const app = site["app"] ?? appIdOf(hostnames[0] ?? "");
  if (typeof app !== "string" || !OBJECT_ID.test(app)) {
    reject(["app"], "expected a string of 1 to 128 letters, digits, . _ : -");
    return [];
  }
  const owner = { app, node, namedNode: site["node"] };
  const backends = servicesOf(site["backends"]);
  const paths = expandPaths(site["paths"], owner, reject);
  const auth = expandAuth(own["forward_auth"], owner, reject);
  const redirect = "redirect" in site ? redirectOf(site["redirect"], reject) : null;
  const tls = tlsOf(site["tls"], reject);
  const problem = targetProblem({ ...site, ...own, tls }, { hostnames, backends, redirect });
  if (problem !== null) reject(...problem);
  const isShared = typeof site["app"] === "string";
  const hasPaths = paths.length > 0;
  const service = defaultServiceOf({ backends, settings: own, hasPaths, isShared }, reject);
  const origin = originHostOf(backends);
  // The app's `upstream_host` would also apply to the backends of `paths`.
  const ruleHost = hasPaths && !("upstream_host" in own) ? origin : null;
  const hasMachines = backends.length > 0 || isShared;
  const rules = rulesOf(own["routes"], { paths, redirect, ruleHost, hasMachines });
  const settings = {
    ...(origin !== null && { rewrite_location: true }),
    ...(origin !== null && !hasPaths && { upstream_host: origin }),
    ...(tls === "off" && { redirect_https: false }),
    // The edge's own redirect skips private names, because they normally have no certificate.
    ...(tls === "internal" && { redirect_https: "when_ready" }),
    ...own,
    ...(auth && { forward_auth: auth.setting }),
    // A null stays, so that it is reported like any other access rule without a value.
    ...(rules.length > 0 && own["routes"] !== null && { routes: rules.map(({ rule }) => rule) }),
  };
  const group = {
    name: app,
    services: backends,
    check: site["check"],
    host: "upstream_host" in own ? null : origin,
    path: ["backends"],
    isList: Array.isArray(site["backends"]),
  };
  return [
    {
      kind: "apps",
      value: { id: app, ...(service !== null && { default_service: service }), settings },
      sitePathOf: ([_settings, ...field]) => {
        const path = field[0] === "routes" ? rules[Number(field[1])]?.path : undefined;
        return path === undefined ? field : [...path, ...field.slice(2)];
      },
    },
    ...hostnames.map((id, at): SiteObject => ({
      kind: "hostnames",
      value: { id, app, tls },
      sitePathOf: ([field]) =>
        field === "tls"
          ? [field]
          : ["hostnames", ...(Array.isArray(site["hostnames"]) ? [at] : [])],
    })),
    ...machinesOf(group, owner),
    ...paths.flatMap(({ machines }) => machines),
    ...(auth?.objects ?? []),
  ];
}

/** Returns whether a site has `upstream_tls`, although all of its requests go to plain HTTP backends. */
export function hasUnusedTls(site: Fields, objects: readonly SiteObject[]): boolean {
  // A rule can lead to a URL.
  if (!isObject(site["upstream_tls"]) || "routes" in site) return false;
  const services = objects
    .filter(({ kind, value }) => kind === "machines" && value["app"] === objects[0]?.value["id"])
    .flatMap(({ value }) => value["services"] as Fields[]);
  const isPlain = ({ address, protocol = "http" }: Fields): boolean =>
    (protocol === "http" || protocol === "h2c") && !/^https:/i.test(String(address));
  return services.length > 0 && services.every(isPlain);
}

interface RuleSources {
  readonly paths: readonly SitePath[];
  readonly redirect: Fields | null;
  /** The `Host` that rules must set for the site's `backends`, or null. */
  readonly ruleHost: string | null;
  readonly hasMachines: boolean;
}

/** Returns all routing rules of a site, each with the position at which the site defines it. */
function rulesOf(
  written: unknown,
  { paths, redirect, ruleHost, hasMachines }: RuleSources,
): { readonly rule: unknown; readonly path: Path }[] {
  const withHost = (rule: unknown): unknown =>
    ruleHost !== null && isObject(rule) && leadsToBackends(rule)
      ? { upstream_host: ruleHost, ...rule }
      : rule;
  const own = [written ?? []].flat();
  const rules: { rule: unknown; path: Path }[] = [
    ...own.map((rule, at) => ({ rule: withHost(rule), path: ["routes", at] })),
    ...paths,
  ];
  if (redirect !== null) rules.push({ rule: { redirect }, path: [] });
  if (ruleHost !== null) rules.push({ rule: withHost({}), path: ["backends"] });
  if (paths.length > 0 && !hasMachines && redirect === null)
    rules.push({ rule: { respond: { status: 404 } }, path: ["paths"] });
  return rules;
}

function leadsToBackends({ to, redirect, respond }: Fields): boolean {
  const isMain = (one: unknown): boolean =>
    isObject(one) && !("app" in one) && (one["service"] ?? MAIN_SERVICE) === MAIN_SERVICE;
  return (redirect ?? respond) === undefined && [to ?? {}].flat().every(isMain);
}

/** Returns the app settings among a site's fields, under their canonical names. */
function settingsOf(site: Fields, reject: Reject): Fields {
  const settings: Record<string, unknown> = {};
  for (const [key, value] of Object.entries(site)) {
    if (SITE_FIELDS.some((field) => field === key)) continue;
    const name = APP_SETTINGS.nameOf(key);
    if (name !== null) settings[name] = value;
    else
      reject(
        [key],
        `unknown field${HINTS.get(key) ?? didYouMean(key, [...SITE_FIELDS, ...APP_SETTINGS.names])}`,
      );
  }
  const hasAuth = (settings["basic_auth"] ?? settings["forward_auth"] ?? null) !== null;
  if ((settings["auth_paths"] ?? null) !== null && !hasAuth)
    reject(["auth_paths"], "protects nothing; add basic_auth or forward_auth to the site");
  return settings;
}

function tlsOf(written: unknown, reject: Reject): "auto" | "internal" | "off" | undefined {
  if (written === undefined || written === null) return undefined;
  // Tools that use YAML 1.1 rewrite `off` as `false`.
  if (written === "off" || written === false) return "off";
  if (written === "auto" || written === true) return "auto";
  if (written === "internal") return written;
  reject(
    ["tls"],
    "expected auto, internal or off; the email address and the CA belong in the config's [acme] section, and patina certs add uploads a certificate",
  );
  return undefined;
}

/** A hostname that is not a valid ID, such as a wildcard, gets a hash that keeps it distinct. */
function appIdOf(written: string): string {
  const hostname = readHostnameOrPort(written) ?? written;
  if (OBJECT_ID.test(hostname)) return hostname;
  const readable = hostname
    .replaceAll(/[^\w.-]/g, "")
    .replace(/^[._-]+/, "")
    .slice(0, 100);
  return `${readable || "site"}:${hash("sha256", hostname).slice(0, 8)}`;
}

/** Returns the `redirect` of a routing rule, or null after rejecting the value. */
function redirectOf(written: unknown, reject: Reject): Fields | null {
  if (isObject(written)) return { status: PERMANENT, ...written };
  const text = typeof written === "string" ? written.trim().replace(WITH_REQUEST_URI, "$1") : "";
  const [, scheme, authority] = REDIRECT.exec(text) ?? [];
  const url = authority === undefined ? null : URL.parse(`${scheme ?? "https"}://${authority}`);
  if (url === null) {
    reject(
      ["redirect"],
      "expected a hostname or a URL without a query or placeholders, as in https://example.com, which keeps the request's path and query",
    );
    return null;
  }
  return {
    status: PERMANENT,
    host: url.hostname,
    ...(scheme && { scheme: scheme.toLowerCase() }),
    ...(url.port && { port: Number(url.port) }),
    ...(url.pathname !== "/" && { path: url.pathname }),
  };
}

/** Finds a site whose requests have no destination, or whose backends can receive no request. */
function targetProblem(
  site: Fields,
  {
    hostnames,
    backends,
    redirect,
  }: { hostnames: string[]; backends: Fields[]; redirect: Fields | null },
): Parameters<Reject> | null {
  // Rules can respond by themselves, and another source can publish the machines of a named app.
  const hasRules = [site["routes"] ?? []].flat().length > 0;
  const hasMachines = backends.length > 0 || typeof site["app"] === "string";
  if (hasRules) return null;
  if (!("redirect" in site))
    return hasMachines || (isObject(site["paths"]) && Object.keys(site["paths"]).length > 0)
      ? null
      : [
          ["backends"],
          "expected an address or a list of addresses, unless the site has a redirect",
        ];
  if (redirect?.["host"] === undefined) return null;
  const isOwn = hostnames.some((one) => readHostnameOrPort(one) === redirect["host"]);
  if (isOwn && !hasMachines && redirect["port"] === undefined)
    return [["redirect"], "leads to this site, which has no backends"];
  if (isOwn && redirect["path"] !== undefined && redirect["port"] === undefined)
    return [
      ["redirect"],
      "sends every other path of this site to one page; to redirect only some paths, use routes",
    ];
  const allowsHttp = site["tls"] === "off" || "redirect_https" in site;
  if (isOwn && redirect["scheme"] === "http" && redirect["port"] === undefined && !allowsHttp)
    return [["redirect"], "would loop with a redirect to HTTPS; omit http://, or set tls: off"];
  if (!isOwn && backends.length > 0)
    return [
      ["redirect"],
      "leaves no requests for the backends; remove them, or redirect to one of this site's hostnames",
    ];
  return null;
}

/** Unlike 301, it makes clients keep the method and the body. */
const PERMANENT = 308;
const REDIRECT = /^(?:(https?):\/\/)?([^\s/\\?#@{}$]*[^\s/\\?#@{}$:](?:\/[^\s?#{}$]*)?)$/i;
/** Matches an origin with Caddy's or nginx's placeholder for the path and query, which a redirect keeps anyway. */
const WITH_REQUEST_URI = /^((?:https?:\/\/)?[^/]+)(?:\{uri\}|\$request_uri)$/i;
const HINTS = new Map([
  ["settings", "; write each setting directly in the site"],
  ["id", '; did you mean "app"?'],
  ["hosts", '; did you mean "hostnames"?'],
  ["domain", '; did you mean "hostnames"?'],
  ["reverse_proxy", '; did you mean "backends"?'],
  ["handle", '; did you mean "paths"?'],
  ["handle_path", '; did you mean "paths"?'],
  ["ca_file", "; write upstream_tls: {ca_file: PATH}"],
  ["fingerprint", "; write upstream_tls: {fingerprint: SHA256}"],
  ["encode", '; did you mean "compression"?'],
  ["header", '; did you mean "response_headers"?'],
  ["header_up", '; did you mean "request_headers"?'],
  ["health_uri", '; did you mean "check"?'],
  ["root", "; Patina serves no files, so run a file server as a backend"],
  ["file_server", "; Patina serves no files, so run a file server as a backend"],
]);

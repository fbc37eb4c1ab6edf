/** Translates the annotations of ingress-nginx that correspond to app settings. */
import { isSupportedHash, isUserName } from "#model/settings/password-lines.ts";
import type { Model } from "../model.ts";
import type { Annotations } from "./nginx-annotations.ts";
import { mayRefer } from "../permissions.ts";
import { type AttachedSettings, keyOf } from "../resources.ts";
import { limitSettings } from "../route-settings.ts";

type Settings = AttachedSettings["settings"];

interface Context {
  readonly model: Model;
  readonly namespace: string;
  readonly annotations: Annotations;
}

/** Returns valid settings, apart from `forward_auth`. */
export function readNginxSettings(context: Context): Settings {
  return {
    ...readIpRules(context),
    ...readBasicAuth(context),
    ...readRateLimits(context),
    ...readBodySize(context),
    ...readTimeouts(context),
    ...readCors(context),
    ...readAffinity(context),
  };
}

/** Returns the protocol of machines. As in nginx, TLS does not verify their certificates. */
export function readProtocol(annotations: Annotations): string | undefined {
  const name = annotations.get("backend-protocol")?.toUpperCase() ?? "HTTP";
  if (!PROTOCOLS.has(name))
    annotations.refuse("backend-protocol", "it is not HTTP, HTTPS, GRPC or GRPCS");
  return PROTOCOLS.get(name);
}

/** Returns no settings if they are invalid, and then rejects the annotation `name`. */
function validate({ model, annotations }: Context, name: string, written: object): Settings {
  const result = limitSettings(model, written);
  if (!result.ok) return annotations.reject(name, result.error) ?? {};
  for (const note of result.value.notes) annotations.notes.add(note);
  return result.value.settings;
}

function readIpRules(context: Context): Settings {
  const { annotations } = context;
  const name = annotations.get("allowlist-source-range")
    ? "allowlist-source-range"
    : "whitelist-source-range";
  const [allowed, denied] = [annotations.list(name), annotations.list("denylist-source-range")];
  if (
    allowed !== undefined &&
    annotations.get("whitelist-source-range") &&
    name.startsWith("allow")
  )
    annotations.ignore("whitelist-source-range", "allowlist-source-range replaces it");
  const hasAuth = Boolean(annotations.get("auth-type") ?? annotations.get("auth-url"));
  const isAlternative = annotations.get("satisfy") === "any" && hasAuth;
  if (isAlternative && annotations.get("auth-type") && annotations.get("auth-url"))
    annotations.notes.add("Despite satisfy: any, a request must pass both auth-type and auth-url");
  // cert-manager's solver has such a list.
  const allowsAll = allowed?.includes("0.0.0.0/0") === true && allowed.includes("::/0");
  const ofAllowed = isAlternative
    ? { auth_skip_networks: allowed }
    : { ip_allow: allowsAll ? undefined : allowed };
  return {
    ...validate(context, name, ofAllowed),
    ...validate(context, "denylist-source-range", { ip_deny: denied }),
  };
}

function readBasicAuth(context: Context): Settings {
  const { model, annotations } = context;
  const type = annotations.get("auth-type");
  if (type === undefined) return {};
  if (type !== "basic") return annotations.refuse("auth-type", "only basic is supported") ?? {};
  const users = readUsers(context) ?? new Map<string, string>();
  const lines = [...users]
    .filter(([user, hash]) => isUserName(user) && isSupportedHash(hash))
    .map(([user, hash]) => `${user}:${hash}`);
  if (lines.length < users.size)
    annotations.notes.add(
      `${users.size - lines.length} of the ${users.size} users in auth-secret are denied access, because their` +
        " password hashes have an unsupported format or cost; create the hashes with htpasswd -B",
    );
  const realm = limitSettings(model, { basic_auth_realm: annotations.get("auth-realm") });
  if (!realm.ok) annotations.ignore("auth-realm", realm.error);
  return {
    ...validate(context, "auth-secret", { basic_auth: lines }),
    ...(realm.ok && realm.value.settings),
  };
}

/** Returns each user's hash, which is empty unless it is supported. */
function readUsers({
  model,
  namespace: own,
  annotations,
}: Context): Map<string, string> | undefined {
  const refuse = (reason: string) => annotations.refuse("auth-secret", reason);
  const [name, namespace = own] = annotations.get("auth-secret")?.split("/").reverse() ?? [];
  const format = annotations.get("auth-secret-type") ?? "auth-file";
  if (name === undefined) return refuse("it is missing");
  const key = keyOf({ namespace, name });
  if (!mayRefer(model, { kind: "Ingress", namespace: own }, { kind: "Secret", namespace, name }))
    return refuse(`no ReferenceGrant permits the use of the Secret ${key}`);
  const data = model.inputs.PasswordSecret.get(key)?.data;
  if (data === undefined) return refuse(`there is no Secret ${key} of type Opaque`);
  if (format === "auth-map") return new Map(Object.entries(data));
  if (format !== "auth-file") return refuse("auth-secret-type is neither auth-file nor auth-map");
  if (!data["auth"]) return refuse(`the Secret ${key} has no users in the key "auth"`);
  // nginx uses the first line of each user.
  const lines = data["auth"].split("\n").reverse();
  return new Map(lines.map((line) => line.split(":") as [string, string]));
}

function readRateLimits(context: Context): Settings {
  const { annotations } = context;
  const multiplier = annotations.number("limit-burst-multiplier") || 5;
  const limits = Object.entries({ "limit-rps": 1_000, "limit-rpm": 60_000 }).flatMap(
    ([name, windowMs]) => {
      const requests = annotations.number(name);
      return requests ? { name, requests, window_ms: windowMs, burst: requests * multiplier } : [];
    },
  );
  const [first] = limits;
  return first === undefined ? {} : validate(context, first.name, { rate_limits: limits });
}

function readBodySize(context: Context): Settings {
  const size = context.annotations.get("proxy-body-size");
  const settings = validate(context, "proxy-body-size", { body_bytes_max: size });
  const mode = context.annotations.get("proxy-request-buffering");
  if (mode === "off") return { ...settings, buffer_bytes_max: 0 };
  if (mode === "on") {
    const limit = Number(settings["body_bytes_max"] ?? 0) || BUFFER_BYTES;
    return { ...settings, buffer_bytes_max: Math.min(limit, BUFFER_BYTES) };
  }
  if (mode !== undefined)
    context.annotations.ignore("proxy-request-buffering", 'its value is neither "on" nor "off"');
  return settings;
}

/** Both of nginx's timeouts limit a pause in one direction, and Patina has one limit for both directions. */
function readTimeouts({ annotations }: Context): Settings {
  const [readMs = 0, sendMs = 0] = ["proxy-read-timeout", "proxy-send-timeout"].map((name) => {
    const seconds = annotations.number(name) ?? 0;
    if (seconds > DAY_SECONDS)
      annotations.notes.add(`The annotation ${name} is lowered to one day`);
    return Math.min(seconds, DAY_SECONDS) * 1_000;
  });
  const pauseMs = Math.max(readMs, sendMs);
  return {
    ...(readMs > 0 && { response_timeout_ms: readMs }),
    ...(pauseMs > 0 && { body_timeout_ms: pauseMs, tunnel_idle_timeout_ms: pauseMs }),
  };
}

function readCors(context: Context): Settings {
  const { model, annotations } = context;
  if (annotations.flag("enable-cors") !== true) return {};
  const written = annotations.list("cors-allow-origin") ?? ["*"];
  const origins = written.filter((one) => limitSettings(model, { cors: { origins: [one] } }).ok);
  if (origins.length < written.length)
    annotations.notes.add("The entries of cors-allow-origin that are not origins have no effect");
  // With credentials, browsers reject the origin `*` and ignore `*` among the exposed headers.
  const credentials =
    annotations.flag("cors-allow-credentials") !== false && !origins.includes("*");
  const exposed = annotations.list("cors-expose-headers");
  const cors = {
    origins,
    credentials,
    methods: annotations.list("cors-allow-methods") ?? CORS_METHODS,
    headers: annotations.list("cors-allow-headers") ?? CORS_HEADERS,
    expose_headers: exposed?.filter((name) => !credentials || name !== "*"),
    // No browser caches a preflight for more than a day.
    max_age_ms: Math.min(annotations.number("cors-max-age") ?? DAY_SECONDS, DAY_SECONDS) * 1_000,
  };
  return validate(context, "enable-cors", { cors });
}

function readAffinity(context: Context): Settings {
  const { annotations } = context;
  const [kind, key] = [annotations.get("affinity"), annotations.get("upstream-hash-by")];
  if (kind !== undefined && kind !== "cookie") annotations.ignore("affinity", "it is not cookie");
  if (kind !== "cookie") {
    const header = /^\$http_(\w+)$/.exec(key ?? "")?.[1]?.replaceAll("_", "-");
    if (key !== undefined && header === undefined)
      annotations.ignore("upstream-hash-by", "only one header, as in $http_x_user, is supported");
    return validate(context, "upstream-hash-by", { sticky_header: header });
  }
  if (key !== undefined) annotations.ignore("upstream-hash-by", "affinity replaces it");
  if (annotations.get("affinity-mode") === "balanced")
    annotations.ignore("affinity-mode", "sessions never move to new pods");
  const [maxAge, expires] = ["max-age", "expires"].map((one) =>
    annotations.number(`session-cookie-${one}`),
  );
  const attributes = Object.entries({
    Path: annotations.get("session-cookie-path"),
    Domain: annotations.get("session-cookie-domain"),
    "Max-Age": maxAge ?? expires,
    SameSite: annotations.get("session-cookie-samesite"),
  }).flatMap(([name, value]) => (value ? `${name}=${value}` : []));
  if (annotations.flag("session-cookie-secure") === true) attributes.push("Secure");
  return validate(context, "affinity", {
    sticky_cookie: annotations.get("session-cookie-name") ?? "INGRESSCOOKIE",
    sticky_cookie_attributes: [...attributes, "HttpOnly"].join("; "),
  });
}

const PROTOCOLS: ReadonlyMap<string, string | undefined> = new Map([
  ["HTTP", undefined],
  ["HTTPS", "https-unverified"],
  ["GRPC", "h2c"],
  ["GRPCS", "h2-unverified"],
]);
/** nginx buffers larger bodies on disk. The edge streams the rest, so that a few uploads do not use up its memory. */
const BUFFER_BYTES = 2 ** 24;
const DAY_SECONDS = 86_400;
/** The defaults of ingress-nginx. */
const CORS_METHODS = ["GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS"];
const CORS_HEADERS =
  "authorization cache-control content-type dnt if-modified-since keep-alive range user-agent x-requested-with".split(
    " ",
  );

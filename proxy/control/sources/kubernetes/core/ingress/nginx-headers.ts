/** Translates the header directives of snippets to the fields of a routing rule and to app settings. */
import { failure, type Result, success } from "#base/result.ts";
import { isProxyHeader } from "#model/settings/setting-values.ts";
import { checkHeaderOf, type HeaderDirective, replaceVariables } from "./nginx-snippets.ts";
import type { Ingress, IngressPath } from "../resources.ts";

type HeaderMaps = Record<string, Record<string, string | null>>;

export interface TranslatedHeaders {
  /** The headers with fixed values, by the field of a rule. */
  readonly fields: HeaderMaps;
  /** The headers that depend on the request or must follow authentication, by app setting. */
  readonly settings: HeaderMaps;
  /** The `Host` for the pods. */
  host?: string;
  readonly notes: string[];
}

/**
 * `auth` is set if the Service's app authenticates clients, which happens after the host's rule has
 * edited the request. nginx authenticates before `proxy_set_header`, so those headers become settings.
 * A fixed `Authorization` for the pods would otherwise sign in every client.
 *
 * `verified` lists the headers that authentication always replaces. Only those can supply a variable.
 */
export function translateHeaders(
  directives: readonly HeaderDirective[],
  auth?: { readonly identityHeaders: readonly string[] },
  verified: readonly string[] = [],
): Result<TranslatedHeaders, string> {
  const result: TranslatedHeaders = { fields: {}, settings: {}, notes: [] };
  const { fields, settings, notes } = result;
  for (const { directive, side, name, value, skipsErrors } of directives) {
    const plain = value.replaceAll(/\$\{(\w+)\}/g, "$$$1");
    const followsAuth = auth !== undefined && directive.endsWith("_set_header");
    const isIdentity = followsAuth && auth.identityHeaders.includes(name);
    // Authentication already removes the client's value, and nginx still sends that of the check.
    if (isIdentity && value === "") continue;
    if (isIdentity && /^\$\w+$/.test(plain) && checkHeaderOf(plain.slice(1)) === name) continue;
    // Basic auth removes this header unless a directive restores it.
    const isConsumed = followsAuth && name === "authorization" && !isIdentity;
    if (side === "request" && !isConsumed && isAlreadySent(name, plain)) continue;
    if (side === "response" && name === "x-request-id" && REQUEST_ID.test(plain)) continue;
    if (side === "request" && /^x-forwarded-(?:proto https|port 443)$/.test(`${name} ${value}`)) {
      notes.push(`The header ${name} is ${value} only for HTTPS, or if a trusted proxy sends it`);
      continue;
    }
    const template = toTemplate(
      value.replaceAll(/\s+/g, (run) => (run.includes("\n") ? " " : run)),
      verified,
    );
    const unsupported = /\$\{?\w{0,64}\}?/.exec(template)?.[0];
    if (unsupported !== undefined)
      return failure(`the header ${name} has an unsupported variable (${unsupported})`);
    const isComputed = value.includes("$");
    if (name === "host" && side === "request" && !isComputed) result.host = value;
    else if (isComputed || isProxyHeader(name)) {
      if (name === "set-cookie") return failure("a cookie cannot have a variable");
      (settings[`computed_${side}_headers`] ??= {})[name] = template;
      delete settings[`${side}_headers`]?.[name];
      const isCredential = followsAuth && (name === "authorization" || name === "cookie");
      // An edge ignores invalid computed headers, and must not forward the client's value instead.
      if (side === "request" && !isProxyHeader(name) && !isCredential)
        (fields["request_headers"] ??= {})[name] = null;
    } else if (directive === "add_header" || (side === "response" && name === "vary")) {
      const added =
        skipsErrors === true && grantsLifetime(name, value)
          ? (settings["success_response_headers"] ??= {})
          : (fields["add_response_headers"] ??= {});
      const isRepeated = Object.hasOwn(added, name);
      if (isRepeated && name === "set-cookie") return failure("it sets more than one cookie");
      if (value !== "") added[name] = isRepeated ? `${added[name]}, ${template}` : template;
    } else {
      const set = ((followsAuth ? settings : fields)[`${side}_headers`] ??= {});
      // This directive hides only the pod's header, and not one that the snippet sets.
      if (directive !== "proxy_hide_header" || !Object.hasOwn(set, name))
        set[name] = template || null;
    }
  }
  // A rule's changes follow those of the settings, so hiding the pod's header there would remove both.
  for (const name of Object.keys(settings["success_response_headers"] ?? {})) {
    if (fields["response_headers"]?.[name] !== null) continue;
    delete fields["response_headers"][name];
    (settings["response_headers"] ??= {})[name] = null;
  }
  return success(result);
}

/** Expands the variables that are constant for a path, which service meshes use. */
export function expandConstants(
  text: string,
  { metadata }: Ingress,
  { backend: { service } }: IngressPath,
): string {
  const values = new Map([
    ["namespace", metadata.namespace],
    ["ingress_name", metadata.name],
    ["service_name", service?.name],
    ["service_port", service?.port.number?.toString() ?? service?.port.name],
  ]);
  return replaceVariables(text, (name) => values.get(name));
}

/**
 * Returns whether a header could make clients store an error. Any other header is also added to errors, because
 * an edge that predates `success_response_headers` would omit it, and it may be a protection.
 */
function grantsLifetime(name: string, value: string): boolean {
  if (/^(?:x-accel-)?expires$/.test(name)) return !/^(?:0|-1|off)$/.test(value);
  return (
    /(?:cache|surrogate|edge)-control$/.test(name) &&
    /max-?age=0*[1-9]|public|immutable/i.test(value)
  );
}

/** Returns whether a pod receives a header with this meaning without the directive. */
function isAlreadySent(name: string, value: string): boolean {
  if (name === "connection" || value === `$http_${name.replaceAll("-", "_")}`) return true;
  return USUAL_VALUES.get(name)?.test(value) === true;
}

function toTemplate(value: string, verified: readonly string[]): string {
  return replaceVariables(value, (name) => {
    const source = CERTIFICATE_HEADERS.get(name) ?? checkHeaderOf(name);
    if (source !== undefined) return verified.includes(source) ? `{{edited.${source}}}` : undefined;
    const header = /^(?:best_)?http_(\w{1,64})$/
      .exec(name)?.[1]
      ?.toLowerCase()
      .replaceAll("_", "-");
    const key = header === undefined ? PLACEHOLDERS.get(name) : `header.${header}`;
    return key && `{{${key}}}`;
  });
}

/** The headers in which `client_certificates` provides the values of nginx's variables. */
export const CERTIFICATE_HEADERS: ReadonlyMap<string, string> = new Map([
  ["ssl_client_escaped_cert", "ssl-client-cert"],
  ["ssl_client_s_dn", "ssl-client-subject-dn"],
  ["ssl_client_i_dn", "ssl-client-issuer-dn"],
  ["ssl_client_verify", "ssl-client-verify"],
]);
export const CLIENT_HOST = /^\$(?:host|http_host|best_http_host|server_name)$/;
const REQUEST_ID = /^\$req(?:uest)?_id$/;
const USUAL_VALUES: ReadonlyMap<string, RegExp> = new Map([
  ["host", CLIENT_HOST],
  ["upgrade", /^websocket$/i],
  ["x-forwarded-host", CLIENT_HOST],
  ["x-forwarded-for", /^\$(?:remote_addr|(?:proxy_add|full)_x_forwarded_for)$/],
  ["x-forwarded-proto", /^\$(?:pass_access_)?scheme$/],
  ["x-forwarded-port", /^\$(?:server|pass)_port$/],
  ["x-request-id", REQUEST_ID],
]);
const PLACEHOLDERS: ReadonlyMap<string, string> = new Map([
  ["scheme", "scheme"],
  ["pass_access_scheme", "scheme"],
  ["host", "host"],
  ["server_name", "host"],
  ["request_method", "method"],
  ["request_uri", "uri"],
  ["remote_addr", "client_address"],
  ["req_id", "request_id"],
  ["request_id", "request_id"],
]);

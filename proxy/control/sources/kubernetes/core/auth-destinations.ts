/**
 * Finds the backend that receives the auth checks for a URL. Edges can reach every pod and the nodes'
 * networks, and clients see a check's response. A namespace may therefore use only its own Services, those
 * that a ReferenceGrant permits, and the origins in `sources.kubernetes.auth_destinations`.
 */
import { failure, type Result, success } from "#base/result.ts";
import { KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";
import { backendAppId, findPort, resolveBackend } from "./backends.ts";
import { coveringNames } from "./hostnames.ts";
import { compareAge, listenerKey, type Model, type Output } from "./model.ts";
import { Annotations, hasProtection } from "./ingress/nginx-annotations.ts";
import { readProtocol } from "./ingress/nginx-settings.ts";
import { type AttachedSettings, type BackendReference, keyOf } from "./resources.ts";

interface From {
  readonly kind: string;
  readonly namespace: string;
}

interface AuthDestination {
  /** Pass these two to `RuleConverter.use`. */
  readonly key: string;
  readonly attached: AttachedSettings | undefined;
  readonly path: string;
}

interface Target {
  readonly reference: BackendReference & { readonly namespace: string };
  readonly protocol?: string | undefined;
}

/** `host` replaces the variable `$host` in the URL. `settings` apply to the checks. */
export function resolveAuthUrl(
  model: Model,
  from: From,
  written: string,
  host = "",
  settings: AttachedSettings["settings"] = {},
): Result<AuthDestination, string> {
  const url = parseAuthUrl(written, host);
  if (url === null)
    return failure(
      "it is not an HTTP URL without a password, whose only variable is an exact $host",
    );
  const path = url.pathname + url.search;
  const target = findTarget(model, from, url);
  if (!target.ok) return target;
  const variant =
    Object.keys(settings).length === 0 ? "" : `:${model.settings.digest(JSON.stringify(settings))}`;
  if (target.value === null) {
    const attached = variant ? { owner: variant, settings } : undefined;
    return success({ key: externalKeyOf(url) + variant, attached, path });
  }
  const { reference, protocol } = target.value;
  // The auth Service may serve several hosts, so it gets the one that the URL names.
  const attached = {
    owner: `auth.${protocol ?? "default"}.${model.settings.digest(url.host).slice(0, 16)}${variant}`,
    settings: { ...settings, upstream_host: url.host },
    protocol,
  };
  const user = isListed(model, reference) ? { ...from, namespace: reference.namespace } : from;
  const backend = resolveBackend(model, user, reference, attached);
  if (backend.ok) return success({ key: backend.value, attached, path });
  const { reason, message } = backend.error;
  const hint = reason === "RefNotPermitted" ? `; add ${originOf(reference)} to ${LIST}` : "";
  return failure(message.replace(/^\w/, (letter) => letter.toLowerCase()) + hint);
}

/** Returns null for an origin outside the cluster that the operator has listed. */
function findTarget(model: Model, from: From, url: URL): Result<Target | null, string> {
  const isExternal = model.settings.authDestinations.includes(url.origin);
  const service = serviceOf(url);
  // A name with two labels can also be a domain.
  const exists = service !== null && model.inputs.Service.get(keyOf(service)) !== undefined;
  if (service !== null && (SERVICE_DOMAIN.test(url.hostname) || (exists && !isExternal)))
    return success({
      reference: service,
      protocol: url.protocol === "https:" ? "https" : undefined,
    });
  const target = findIngressTarget(model, url);
  // Any namespace can claim a free hostname and consent to checks, so a ReferenceGrant is not enough here.
  const reference = target?.ok === true ? target.value.reference : undefined;
  if (target && reference && (reference.namespace === from.namespace || isListed(model, reference)))
    return target;
  if (isExternal) return success(null);
  if (target?.ok === false) return target;
  if (reference === undefined)
    return failure(`${url.origin} is neither a Service, nor an Ingress's host, nor in ${LIST}`);
  return failure(`${url.host} leads to another namespace; add ${originOf(reference)} to ${LIST}`);
}

/** Returns the entry that `auth_destinations` needs for a URL, or null if no entry would permit it. */
export function entryForAuthUrl(model: Model, url: URL): string | null {
  const service = serviceOf(url);
  if (service && (SERVICE_DOMAIN.test(url.hostname) || model.inputs.Service.get(keyOf(service))))
    return originOf(service);
  const target = findIngressTarget(model, url);
  if (target === null) return url.origin;
  return target.ok ? originOf(target.value.reference) : null;
}

function originOf({ name, namespace }: Target["reference"]): string {
  return `http://${name}.${namespace}.svc`;
}

/** An entry without a port lists all ports of a Service. */
function isListed({ settings, inputs }: Model, reference: Target["reference"]): boolean {
  const service = inputs.Service.get(keyOf(reference));
  const port = service && findPort(service, reference.port)?.port;
  return settings.authDestinations.some((origin) => {
    const url = new URL(origin);
    const listed = SERVICE_DOMAIN.test(url.hostname) ? serviceOf(url) : null;
    return (
      listed && keyOf(listed) === keyOf(reference) && (url.port === "" || listed.port === port)
    );
  });
}

export function parseAuthUrl(written: string, host: string): URL | null {
  const text = written.replace(
    /(?<=^https?:\/\/)\$(?:host|http_host|best_http_host)\b/,
    host || "$",
  );
  const url = /^https?:\/\/[^$]+$/.test(text) ? URL.parse(text) : null;
  return url?.username === "" && url.password === "" && !url.host.includes("*") ? url : null;
}

/** Reads `NAME.NAMESPACE`, optionally followed by `.svc` and the cluster's domain. */
export function serviceOf(url: URL): { name: string; namespace: string; port: number } | null {
  const [, name, namespace] = /^([\w-]+)\.([\w-]+)(?:\.svc(?:\..*)?)?$/.exec(url.hostname) ?? [];
  return name && namespace ? { name, namespace, port: portOf(url) } : null;
}

/** Returns the app and the machine of a listed origin, or null for the key of a Service. */
export function translateExternal(model: Model, key: string): Output[] | null {
  if (!key.startsWith(EXTERNAL)) return null;
  const { authDestinations, region, digest } = model.settings;
  const [user] = model.attachments.group(`backend ${key}`);
  const attached = user?.appSettings?.[key];
  const url = authDestinations
    .map((one) => new URL(one))
    .find((one) => externalKeyOf(one) + (attached?.owner ?? "") === key);
  if (url === undefined || user === undefined) return [];
  const app = backendAppId(model, key);
  const settings = {
    ...attached?.settings,
    upstream_host: url.host,
    ...tlsFor(url),
    route_from: [`${KUBERNETES_PREFIX}*`],
  };
  const address = `${url.hostname}:${portOf(url)}`;
  const services = [{ name: "web", address, protocol: url.protocol.slice(0, -1) }];
  const id = `${KUBERNETES_PREFIX}external:${digest(`${region} ${key}`)}`;
  return [
    { kind: "apps", id: app, body: { name: url.origin, settings } },
    { kind: "machines", id, body: { app, region, state: "started", services } },
  ];
}

/** Returns the Service to which an Ingress sends a URL, or null if no Ingress serves its host. */
function findIngressTarget(model: Model, url: URL): Result<Target, string> | null {
  const { hostname, pathname, protocol, port } = url;
  const serving = model.inputs.Ingress.group(hostname).filter((ingress) => {
    const key = listenerKey(`Ingress ${keyOf(ingress.metadata)}`, `${protocol}//${hostname}`);
    return port === "" && model.listeners.get(key) !== undefined;
  });
  if (serving.length === 0) return null;
  // A route of that Gateway may serve the path instead of the Ingress that matches it.
  const listeners = coveringNames(hostname).flatMap((name) => model.listeners.group(name));
  if (listeners.some(({ isIngress }) => !isIngress))
    return failure(`a Gateway also serves ${hostname}; name the auth Service instead`);
  const candidates = serving.flatMap((ingress) => {
    const id = keyOf(ingress.metadata);
    const createdAt = ingress.metadata.creationTimestamp ?? "";
    return (ingress.spec.rules ?? [])
      .flatMap(({ host, http }) => (host === hostname ? (http?.paths ?? []) : []))
      .map(({ path = "/", ...entry }) => ({ ...entry, path, ingress, id, createdAt }))
      .filter(({ path, pathType }) => mayMatch(path, pathType, pathname));
  });
  const [best] = candidates.sort(
    (one, other) => other.path.length - one.path.length || compareAge(one, other),
  );
  const service = best?.backend.service;
  if (best === undefined || service === undefined)
    return failure(`no Ingress sends ${hostname}${pathname} to a Service`);
  const annotations = new Annotations(best.ingress, true);
  const hasDetour = DETOURS.some((name) => annotations.get(name) !== undefined);
  const backendProtocol = readProtocol(annotations);
  // Any 2xx response admits the client, so a check must never reach a Service or path by approximation.
  if (hasDetour || EXPRESSION.test(best.path) || annotations.obstacle !== undefined)
    return failure(
      `the Ingress for ${hostname}${pathname} authenticates, rewrites or redirects that path; name the auth Service instead`,
    );
  const { namespace = "" } = best.ingress.metadata;
  // The annotation also applies to the namespace's other Ingresses for the host, if their pods use TLS.
  const verifying = [...serving, ...model.inputs.Ingress.group(`canary ${hostname}`)].filter(
    (one) => one.metadata.namespace === namespace && hasProtection(one, "proxy-ssl-verify"),
  );
  if (verifying.some((one) => one === best.ingress || backendProtocol?.endsWith("-unverified")))
    return failure(
      `checks cannot use the proxy-ssl-verify of the Ingress for ${hostname}${pathname}`,
    );
  const reference = {
    namespace,
    name: service.name,
    port: service.port.name ?? service.port.number,
  };
  return success({ reference, protocol: backendProtocol });
}

/** Treats a regular expression as a match if the path starts with its literal part. */
function mayMatch(pattern: string, type: string, path: string): boolean {
  const at = pattern.search(EXPRESSION);
  if (at >= 0) return path.startsWith(pattern.slice(0, Math.max(at - 1, 0)));
  if (type === "Exact") return path === pattern;
  return type === "Prefix"
    ? `${path}/`.startsWith(pattern.replace(/\/?$/, "/"))
    : path.startsWith(pattern);
}

/** An external origin needs a public certificate for its name, regardless of `proxy.upstream_tls`. */
function tlsFor({ protocol, hostname }: URL): object {
  if (protocol !== "https:") return {};
  return { upstream_tls: hostname.startsWith("[") ? {} : { server_name: hostname } };
}

function externalKeyOf(url: URL): string {
  return `${EXTERNAL}${url.protocol}${url.hostname.replaceAll(/[[\]]/g, "")}:${portOf(url)}`;
}

function portOf({ port, protocol }: URL): number {
  return Number(port) || (protocol === "https:" ? 443 : 80);
}

/** The key of a Service has a dot before its first colon. */
const EXTERNAL = "external:";
const SERVICE_DOMAIN = /^[\w-]+\.[\w-]+\.svc(?:\.|$)/;
const LIST = "sources.kubernetes.auth_destinations";
const EXPRESSION = /[$(*+?[\\^{|]/;
const DETOURS = "auth-url auth-type rewrite-target permanent-redirect temporal-redirect".split(" ");

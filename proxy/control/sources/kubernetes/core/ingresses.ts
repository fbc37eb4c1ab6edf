/** Translates an Ingress as a Gateway with two listeners for each of its hosts, and a route for each host. */
import { findDomainFault, readCertificate } from "./gateways.ts";
import { covers, withinDomains } from "./hostnames.ts";
import { hostAppId, hostAppName } from "./hosts.ts";
import {
  type FrontendRequest,
  type Listener,
  listenerKey,
  type Model,
  type Standing,
} from "./model.ts";
import { type Ingress, type IngressPath, keyOf, type RouteRule } from "./resources.ts";
import type { TranslatedRoute } from "./routes.ts";
import { RuleConverter } from "./rules.ts";

/** Returns undefined if the Ingress belongs to another controller. */
export function readIngress(model: Model, ingress: Ingress): FrontendRequest | undefined {
  if (!isOwn(model, ingress)) return undefined;
  const { metadata, status } = ingress;
  const listeners = [...pathsByHost(ingress).keys()].flatMap((host) =>
    listenersOf(model, ingress, host),
  );
  const [reported] = status?.loadBalancer?.ingress ?? [];
  const error = reported?.ports?.[0]?.error;
  const byStatus = reported === undefined || error === "HostnameConflict" ? "none" : "reported";
  const certificates = error === "CertificateConflict" ? "none" : byStatus;
  const { namespace = "" } = metadata;
  const standingOf = (hostname: string): Standing => {
    const name = model.publishedNames.get(hostAppId(model, hostname));
    if (name === hostAppName(hostname, { namespace, isGuest: false })) return "current";
    // A guest must not outrank the listener that admits it, even if that Gateway has been edited.
    return name === hostAppName(hostname, { namespace, isGuest: true }) ? "outdated" : byStatus;
  };
  return {
    frontend: {
      id: `Ingress ${keyOf(metadata)}`,
      namespace,
      isIngress: true,
      isOrphan: false,
      address: null,
      rejection: null,
      addressFault: null,
      listeners,
    },
    createdAt: metadata.creationTimestamp ?? "",
    requestedAddresses: [],
    reportedAddresses: [],
    standings: listeners.map(({ hostname }) => ({ hostname: standingOf(hostname), certificates })),
  };
}

export function translateIngress(model: Model, ingress: Ingress): TranslatedRoute | undefined {
  const { namespace = "", creationTimestamp: createdAt = "" } = ingress.metadata;
  const id = `Ingress ${keyOf(ingress.metadata)}`;
  const frontend = model.frontends.get(id);
  if (frontend === undefined) return undefined;
  const guard = foreignAnnotations(ingress).find((name) => ACCESS_ANNOTATION.test(name));
  const obstacle = guard && `the annotation ${guard} is not supported, and may restrict access`;
  const converter = new RuleConverter(model, { kind: "Ingress", namespace });
  const allowsHttp = ingress.metadata.annotations?.["kubernetes.io/ingress.allow-http"] !== "false";
  const accepted = frontend.listeners.filter(
    ({ rejection, scheme }) =>
      rejection === null && !isCanary(ingress) && (allowsHttp || scheme === "https"),
  );
  const listenersByHost = Map.groupBy(accepted, ({ hostname }) => hostname);
  const parts = [...pathsByHost(ingress)].flatMap(([host, paths]) => {
    const bindings = (listenersByHost.get(host) ?? []).flatMap(({ name }) =>
      withinDomains([host], model.settings.domains).map((hostname) => ({
        listener: listenerKey(id, name),
        hostname,
        isOneLabel: host.startsWith("*."),
      })),
    );
    // A domain below a wildcard's single label is not part of the wildcard.
    const own = bindings.filter(({ hostname, isOneLabel }) => !isOneLabel || hostname === host);
    if (own.length === 0) return [];
    const labelOf = (at: number): string => `${host}${paths[at]?.path ?? "/"}`;
    return [{ ...converter.convert(paths.map(toRule), labelOf, obstacle), bindings: own }];
  });
  const { backends, backendFault, unsupported } = converter;
  return {
    attachment: { id, namespace, createdAt, parts, backends: [...backends] },
    report: { parents: [], backendFault, unsupported },
  };
}

/** Returns the names of the annotations that configure other ingress controllers. */
export function foreignAnnotations({ metadata }: Ingress): string[] {
  return Object.keys(metadata.annotations ?? {}).filter((name) => CONTROLLER_ANNOTATION.test(name));
}

/** A canary repeats the paths of another Ingress, and could receive all of their requests. */
export function isCanary({ metadata }: Ingress): boolean {
  return metadata.annotations?.["nginx.ingress.kubernetes.io/canary"] === "true";
}

function isOwn({ inputs, settings }: Model, { metadata, spec }: Ingress): boolean {
  const wanted = spec.ingressClassName ?? metadata.annotations?.["kubernetes.io/ingress.class"];
  return inputs.IngressClass.all().some(
    ({ metadata: { name, annotations }, spec: { controller } }) =>
      controller === settings.controllerName &&
      (wanted === undefined ? annotations?.[DEFAULT_CLASS] === "true" : wanted === name),
  );
}

/** The default backend applies to the Ingress's own hosts, or to all hosts if it has no rules. */
function pathsByHost({
  spec: { rules = [], defaultBackend },
}: Ingress): Map<string, IngressPath[]> {
  const byHost = new Map<string, IngressPath[]>();
  for (const { host = "", http } of rules)
    byHost.getOrInsert(host, []).push(...(http?.paths ?? []));
  if (defaultBackend === undefined) return byHost;
  if (byHost.size === 0) byHost.set("", []);
  for (const paths of byHost.values()) paths.push({ pathType: "Prefix", backend: defaultBackend });
  return byHost;
}

function listenersOf(model: Model, { metadata, spec }: Ingress, hostname: string): Listener[] {
  const secrets = (hostname === "" ? [] : (spec.tls ?? [])).flatMap(
    ({ hosts = [""], secretName: name }) =>
      name && hosts.some((host) => covers(host, hostname))
        ? [readCertificate(model, keyOf({ namespace: metadata.namespace, name }), hostname)]
        : [],
  );
  return (["http", "https"] as const).flatMap((scheme) => {
    const [port, own] = [model.settings.ports[scheme], scheme === "https" ? secrets : []];
    if (port === null) return [];
    return {
      name: `${scheme}://${hostname}`,
      hostname,
      scheme,
      port,
      kinds: [],
      allowed: {},
      rejection: findDomainFault(model, hostname),
      kindFault: null,
      secretFault: own.find((secret) => !secret.ok)?.error ?? null,
      certificates: own.flatMap((secret) => (secret.ok ? secret.value : [])),
      lostCertificates: [],
    };
  });
}

function toRule({ path, pathType, backend: { service } }: IngressPath): RouteRule {
  // Google's and Amazon's controllers write a prefix as `/path/*`.
  const value = (pathType === "ImplementationSpecific" ? path?.replace(/\/\*$/, "/") : path) || "/";
  const isRegex = pathType === "ImplementationSpecific" && /[$(*+?[\\^{|]/.test(value);
  const type = isRegex ? "RegularExpression" : pathType === "Exact" ? "Exact" : "PathPrefix";
  const backend =
    service === undefined
      ? { kind: "Resource", name: "" }
      : { name: service.name, port: service.port.name ?? service.port.number };
  return { matches: [{ path: { type, value } }], backendRefs: [backend] };
}

const DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class";
const CONTROLLER_ANNOTATION =
  /(?:ingress\.kubernetes\.io|nginx\.(?:org|com)|haproxy\.(?:org|com)|haproxy-ingress\.github\.io|pomerium\.io|konghq\.com|apisix\.apache\.org)\//;
const ACCESS_ANNOTATION =
  /auth|jwt|(?:white|black|allow|deny|block)-?list|cidrs|pomerium|snippet|middlewares|plugins|security/;

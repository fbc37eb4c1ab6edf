/** Lists the resources that the source reads, and reduces their objects to what it needs. */
import { hash as digestOf } from "node:crypto";
import { isSupportedHash } from "#model/settings/password-lines.ts";
import { NGINX_PREFIX } from "./core/ingress/nginx-annotations.ts";
import {
  type ConfigMap,
  GATEWAY_GROUP,
  type Kind,
  type KubeObject,
  type Pod,
  type Secret,
  SETTINGS_KEY,
} from "./core/resources.ts";

const GATEWAY = `/apis/${GATEWAY_GROUP}/v1`;
const NETWORKING = "/apis/networking.k8s.io/v1";

/** The Helm chart's ClusterRole must allow `list` and `watch` on each of these. */
const RESOURCES: Readonly<Record<Kind, readonly [api: string, plural: string]>> = {
  GatewayClass: [GATEWAY, "gatewayclasses"],
  Gateway: [GATEWAY, "gateways"],
  HTTPRoute: [GATEWAY, "httproutes"],
  GRPCRoute: [GATEWAY, "grpcroutes"],
  // Gateway API 1.4 has no `v1` of this kind.
  ReferenceGrant: [`${GATEWAY}beta1`, "referencegrants"],
  BackendTLSPolicy: [GATEWAY, "backendtlspolicies"],
  IngressClass: [NETWORKING, "ingressclasses"],
  Ingress: [NETWORKING, "ingresses"],
  Namespace: ["/api/v1", "namespaces"],
  Service: ["/api/v1", "services"],
  EndpointSlice: ["/apis/discovery.k8s.io/v1", "endpointslices"],
  Pod: ["/api/v1", "pods"],
  ConfigMap: ["/api/v1", "configmaps"],
  Secret: ["/api/v1", "secrets"],
  PasswordSecret: ["/api/v1", "secrets"],
};
const TLS_KEYS: ReadonlySet<string> = new Set(["ca.crt", "tls.crt", "tls.key"]);
const SECRET_TYPES: Partial<Record<Kind, string>> = {
  Secret: "kubernetes.io/tls",
  PasswordSecret: "Opaque",
};

export function apiVersionOf(kind: Kind): string {
  return RESOURCES[kind][0].replace(/^\/apis?\//, "");
}

export function watchedKinds(hasGatewayApi: boolean): Kind[] {
  const all = Object.keys(RESOURCES) as Kind[];
  if (hasGatewayApi) return all;
  // Only the Gateway API's objects refer to ConfigMaps.
  return all.filter((kind) => kind !== "ConfigMap" && !RESOURCES[kind][0].startsWith(GATEWAY));
}

/** Returns the path that lists or watches a kind in all namespaces. */
export function listPath(kind: Kind, query: Readonly<Record<string, string>>): string {
  const selector = kind in SECRET_TYPES ? { fieldSelector: `type=${SECRET_TYPES[kind]}` } : {};
  return `${RESOURCES[kind].join("/")}?${new URLSearchParams({ ...selector, ...query }).toString()}`;
}

/** `key` is `NAME` or `NAMESPACE/NAME`. With an empty name, it returns the path for creating an object. */
export function objectPath(kind: Kind, key: string): string {
  const [api, plural] = RESOURCES[kind];
  const [name, namespace] = key.split("/").reverse();
  const scope = namespace === undefined ? [] : ["namespaces", namespace];
  return [api, ...scope, plural, name].filter(Boolean).join("/");
}

/** Drops the large parts of an object, and the fields whose changes would cause useless work. */
export function reduceObject(kind: Kind, object: KubeObject): KubeObject {
  const { name, namespace, labels, annotations, deletionTimestamp } = object.metadata;
  if (kind === "Pod") {
    const { phase, podIPs } = (object as Pod).status ?? {};
    const pod: Pod = {
      metadata: { name, namespace, deletionTimestamp },
      status: { phase, podIPs },
    };
    return pod;
  }
  if (kind === "ConfigMap") {
    const { "ca.crt": ca, [SETTINGS_KEY]: settings } = (object as ConfigMap).data ?? {};
    const data = { "ca.crt": ca, [SETTINGS_KEY]: settings };
    const configMap: ConfigMap = { metadata: { name, namespace }, data };
    return configMap;
  }
  if (kind === "PasswordSecret") {
    const secret: Secret = { metadata: { name, namespace }, data: reducePasswords(object) };
    return secret;
  }
  const { uid, resourceVersion, generation, creationTimestamp } = object.metadata;
  // Only the names of most annotations matter, and `kubectl apply` stores a copy of the object in one.
  const short = Object.entries(annotations ?? {}).map(([key, value]) => [
    key,
    key.startsWith(NGINX_PREFIX) ? value : value.slice(0, 253),
  ]);
  const metadata = { name, namespace, uid, labels, resourceVersion, generation, creationTimestamp };
  const reduced = {
    ...object,
    // Only the objects in watch events have these two fields.
    kind: undefined,
    apiVersion: undefined,
    metadata: kind.startsWith("Ingress")
      ? { ...metadata, annotations: Object.fromEntries(short) }
      : metadata,
  };
  return reduced;
}

/**
 * Decodes a Secret's values, and erases all but password hashes. In the key `auth`, which holds an htpasswd
 * file, the user names stay too. The keys of a TLS Secret stay encoded.
 */
function reducePasswords({ data = {} }: Secret): Record<string, string> {
  const entries = Object.entries(data).map(([key, value]): [string, string] => {
    if (TLS_KEYS.has(key)) return [key, value];
    const text = Buffer.from(key === "auth" ? value : value.slice(0, 400), "base64").toString();
    const users = key === "auth" ? [...text.matchAll(/^([^#:\r\n]{1,128}):(.*)/gm)] : [];
    const file = users.map(([, user, hash = ""]) => `${user}:${hashIn(hash)}`).join("\n");
    return [key, file || hashIn(text)];
  });
  return Object.fromEntries(entries);
}

function hashIn(text: string): string {
  const [field = ""] = text.split(/[:\r\n]/, 1);
  // Settings replicate to every edge, so a plain password must not become one.
  if (field.startsWith("{PLAIN}"))
    return `{SHA}${digestOf("sha1", field.slice("{PLAIN}".length), "base64")}`;
  return isSupportedHash(field.trim()) ? field.trim() : "";
}

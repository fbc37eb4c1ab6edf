/** Defines the translator's settings, the tables that its stages share, and its outputs. */
import type { Result } from "#base/result.ts";
import { KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";
import { groupsOfIngress } from "./ingress/ingress-groups.ts";
import type { HostFacts } from "./ingress/host-facts.ts";
import type {
  AllowedNamespaces,
  AttachedSettings,
  ConfigMap,
  Kind,
  ObjectByKind,
  ParentReference,
  RouteKind,
  Secret,
} from "./resources.ts";
import { Table, type Tracker } from "./tables.ts";

export interface TranslatorSettings {
  readonly controllerName: string;
  readonly region: string;
  /** The namespace of the Lease, in which the edges run. */
  readonly operatorNamespace: string;
  /** The domains that the cluster may claim. If undefined, it may claim any. */
  readonly domains: readonly string[] | undefined;
  /** The port on which clients reach each scheme, or null if the edges do not serve it. */
  readonly ports: Readonly<Record<Scheme, number | null>>;
  /** The addresses that all Gateways and Ingresses share, for their status. */
  readonly addresses: readonly string[];
  /** `NAMESPACE/NAME` of a Service whose load balancer addresses replace `addresses`. */
  readonly service: string | undefined;
  /** Local IP addresses. If there are any, Ingresses get the first, and each Gateway gets another. */
  readonly addressPool: readonly string[];
  /** Enables all of ingress-nginx's supported annotations, and its default redirect to HTTPS. */
  readonly hasNginxAnnotations: boolean;
  /** The names of the app settings that a namespace may set. */
  readonly namespaceSettings: ReadonlySet<string>;
  /** The largest `body_bytes_max` that a namespace may set, or 0 for any. */
  readonly bodyBytesMax: number;
  /** The origins to which any namespace may send auth checks. */
  readonly authDestinations: readonly string[];
  /** The hostnames and wildcards to which any namespace's ExternalName Services may lead. */
  readonly externalNames: readonly string[];
  /** `NAMESPACE/NAME` of the Secret for server names without another certificate. */
  readonly defaultCertificate: string | undefined;
  /** The namespaces that may share a hostname or wildcard. `_` is the empty host, and `*` any namespace. */
  readonly sharedHosts: ReadonlyMap<string, readonly string[]>;
  /** The names in these two omit ingress-nginx's prefix. */
  readonly defaultAnnotations: Readonly<Record<string, string | number | boolean>>;
  readonly ignoredAnnotations: readonly string[];
  /** The edges can relay TLS connections by their server name. */
  readonly hasPassthrough: boolean;
  /** Returns whether the operator wants a hostname to get a certificate from the internal CA. */
  readonly usesInternalCa: (hostname: string) => boolean;
  /** Validates app settings, and returns them in their stored form. */
  readonly readSettings: (written: object) => Result<AttachedSettings["settings"], string>;
  /** Parses the YAML of a ConfigMap's app settings. */
  readonly parseSettings: (object: ConfigMap) => Result<AttachedSettings["settings"], string>;
  /** Describes the values in valid settings that are written for another proxy. */
  readonly syntaxWarningsOf: (settings: AttachedSettings["settings"]) => readonly string[];
  /** Returns whether an endpoint may have this IP address although no pod has it. */
  readonly isExternalAddress: (ip: string) => boolean;
  /** Validates one of Patina's routing rules, and returns it in its stored form. */
  readonly readRule: (rule: Rule) => Result<Rule, string>;
  /** Returns a key that is equal for all spellings of a match's path or prefix. */
  readonly pathKeyOf: (match: Match) => string;
  /** Validates a TLS Secret, and returns the hostnames in its certificate. */
  readonly readSecret: (secret: Secret) => Result<readonly string[], string>;
  /** Returns 32 hexadecimal digits of a collision-resistant hash. */
  readonly digest: (text: string) => string;
}

export type Scheme = "http" | "https";

/** An entry of the app setting `routes`. */
export interface Rule {
  readonly match?: readonly Match[] | undefined;
  /** The path by which `rankLocations` orders an Ingress's rule. It is not published. */
  readonly location?: string | undefined;
  readonly redirect?: Readonly<Record<string, unknown>> | undefined;
  readonly [key: string]: unknown;
}

export interface Match {
  readonly path?: string | undefined;
  readonly path_prefix?: string | undefined;
  readonly [key: string]: unknown;
}

/** The cause of a negative status condition. */
export interface Fault {
  readonly reason: string;
  readonly message: string;
}

/** A Gateway, or the listeners that an Ingress implies. */
export interface Frontend {
  readonly id: string;
  readonly namespace: string;
  readonly isIngress: boolean;
  /** The Gateway's class has disappeared. The Gateway serves nothing, but keeps its hostnames. */
  readonly isOrphan: boolean;
  /** The local address from the pool, or null if the frontend has none. */
  readonly address: string | null;
  /** The reason why the Gateway is not accepted. */
  readonly rejection: Fault | null;
  readonly addressFault: Fault | null;
  readonly listeners: readonly Listener[];
}

export interface Listener {
  readonly name: string;
  readonly hostname: string;
  readonly scheme: Scheme;
  readonly port: number;
  readonly kinds: readonly RouteKind[];
  readonly allowed: AllowedNamespaces;
  /** The reason why the listener is not accepted. */
  readonly rejection: Fault | null;
  /** The rejection concerns a protection, so wider listeners must not receive this one's requests. */
  readonly isClosed?: boolean;
  readonly kindFault: Fault | null;
  readonly secretFault: Fault | null;
  /** The names to store certificates for, each with the key of its Secret. */
  readonly certificates: readonly { readonly name: string; readonly secret: string }[];
  /** The certificate names that belong to another namespace. */
  readonly lostCertificates: readonly string[];
  /** The listener only claims a name, whose requests reach the Ingress's rule without a host. */
  readonly isReservation?: boolean;
}

/** A frontend before addresses and hostnames have been assigned. */
export interface FrontendRequest {
  readonly frontend: Frontend;
  readonly createdAt: string;
  /** The hosts for which an Ingress has a `tls` entry. */
  readonly tlsHosts?: readonly string[];
  readonly requestedAddresses: readonly string[];
  /** The addresses in the Gateway's status. */
  readonly reportedAddresses: readonly string[];
  /** There is one entry for each listener. */
  readonly standings: readonly { readonly hostname: Standing; readonly certificates: Standing }[];
}

/**
 * The evidence that an object held a claim before a restart, from the strongest to the weakest. See
 * `claims.ts`.
 *
 * - `current`: The status of this generation of a Gateway, or an app that names an Ingress's namespace.
 * - `outdated`: The status of an earlier generation, or an app that names the namespace as a guest.
 *   A listener that is missing from an orphan's status also has this standing.
 * - `reported`: The status of an Ingress, which does not show the generation that it describes.
 * - `hostless`: The same status, for the certificates of a rule without a host. They must not displace those
 *   of the hostnames' holders.
 */
export type Standing = "current" | "outdated" | "reported" | "hostless" | "none";

/** A listener that holds its hostname on its address. */
export interface ActiveListener {
  readonly key: string;
  readonly hostname: string;
  readonly scheme: Scheme;
  readonly address: string | null;
  readonly isIngress: boolean;
  readonly namespace: string;
  /** An Ingress uses the hostname because a listener in another namespace admits it. */
  readonly isGuest: boolean;
  /** A listener that is not serving keeps its requests from other listeners, and responds with 404. */
  readonly isServing: boolean;
}

/** The translation of a route or an Ingress. */
export interface Attachment {
  readonly id: string;
  readonly namespace: string;
  readonly createdAt: string;
  readonly parts: readonly AttachedRules[];
  /** The keys of the Service ports that the rules use. See `backends.ts`. */
  readonly backends: readonly string[];
  /** The settings of the backends that have any, by key. */
  readonly appSettings?: Readonly<Record<string, AttachedSettings>>;
  /** The `protectionOf` an Ingress. */
  readonly protection?: number;
}

export interface ConvertedRules {
  readonly rules: readonly Rule[];
  /** The rules that respond with an error to more requests than they were meant to match. */
  readonly widened: readonly Rule[];
}

export interface AttachedRules extends ConvertedRules {
  readonly bindings: readonly Binding[];
  /** Settings for the hostname's app. */
  readonly hostSettings?: AttachedSettings["settings"];
  /** The app that receives the hostname's TLS connections unchanged. */
  readonly relay?: string | undefined;
}

export interface Binding {
  readonly listener: string;
  readonly hostname: string;
  /** The wildcard matches only one label, as in an Ingress. */
  readonly isOneLabel?: boolean;
}

/** The facts that a route's status reports. */
export interface RouteReport {
  readonly parents: readonly {
    readonly reference: ParentReference;
    readonly rejection: Fault | null;
    readonly bindings: readonly Binding[];
  }[];
  readonly backendFault: Fault | null;
  /** Describes each rule that cannot be honoured. */
  readonly unsupported: readonly string[];
  /** Describes the `retry` fields that a route is served without. */
  readonly retryFault?: Fault | null;
  /** The keys of a route's Services and of its accepting Gateways, for the status of policies. */
  readonly services?: readonly string[];
  readonly gateways?: readonly string[];
  /** Describes what is ignored or changed, although the rules work. */
  readonly notes?: readonly string[];
}

/** An object in the form of the API's `PUT /v1/{kind}/{id}`. A certificate's body is the Secret's data. */
export interface Output {
  readonly kind: "apps" | "machines" | "hostnames" | "certificates";
  readonly id: string;
  readonly body: Readonly<Record<string, unknown>>;
}

/** A status that differs from the one that the object has at `resourceVersion`. */
export interface StatusUpdate {
  readonly resourceVersion: string | undefined;
  readonly generation: number | undefined;
  readonly status: object;
}

/** The messages that become Events of an object. */
export interface Warnings {
  readonly uid: string | undefined;
  readonly messages: readonly string[];
}

export type Model = ReturnType<typeof createModel>;

export function createModel(tracker: Tracker, settings: TranslatorSettings) {
  const table = <Row>(name: string, groupsOf?: (row: Row) => readonly string[]) =>
    new Table<Row>(tracker, name, groupsOf);
  const inputs: { readonly [Name in Kind]: Table<ObjectByKind[Name]> } = {
    GatewayClass: table("GatewayClass"),
    Gateway: table("Gateway"),
    HTTPRoute: table("HTTPRoute"),
    GRPCRoute: table("GRPCRoute"),
    ReferenceGrant: table("ReferenceGrant", ({ metadata }) => [metadata.namespace ?? ""]),
    BackendTLSPolicy: table("BackendTLSPolicy", ({ metadata }) => [metadata.namespace ?? ""]),
    IngressClass: table("IngressClass"),
    Ingress: table("Ingress", groupsOfIngress),
    Namespace: table("Namespace"),
    Service: table("Service"),
    EndpointSlice: table("EndpointSlice", ({ metadata: { namespace, labels } }) => [
      `${namespace}/${labels?.["kubernetes.io/service-name"] ?? ""}`,
    ]),
    // A finished pod keeps an address in its status that another pod may have by now.
    Pod: table("Pod", ({ status: { phase, podIPs = [] } = {} }) =>
      phase === "Succeeded" || phase === "Failed" ? [] : podIPs.map(({ ip }) => ip),
    ),
    ConfigMap: table("ConfigMap"),
    Secret: table("Secret"),
    PasswordSecret: table("PasswordSecret"),
  };
  return {
    settings,
    inputs,
    /** The reason why an output could not be written, by `outputKey`. */
    failures: table<string>("failures"),
    /** The names that the hostnames' apps had when the source started, by app ID. */
    publishedNames: table<string>("publishedNames"),
    /** Grouped by `NAMESPACE HOST` for each of an Ingress's `tlsHosts`. */
    requests: table<FrontendRequest>("requests", ({ frontend, tlsHosts = [] }) =>
      tlsHosts.map((host) => `${frontend.namespace} ${host}`),
    ),
    frontends: table<Frontend>("frontends"),
    listeners: table<ActiveListener>("listeners", ({ hostname }) => [hostname]),
    /** The names for which a Secret supplies a certificate. */
    certifiedNames: table<true>("certifiedNames"),
    /** The relation of an Ingress to the others for one of its hosts, by `hostFactsKey`. */
    hostFacts: table<HostFacts>("hostFacts"),
    /** Grouped by `host NAME` and `backend KEY`. */
    attachments: table<Attachment>("attachments", ({ parts, backends }) => [
      ...parts.flatMap(({ bindings }) => bindings.map(({ hostname }) => `host ${hostname}`)),
      ...backends.map((key) => `backend ${key}`),
    ]),
    /** Grouped by the listeners that have accepted the route, and by `service KEY`. */
    reports: table<RouteReport>("reports", ({ parents, services = [] }) => [
      ...parents.flatMap(({ bindings }) => bindings.map(({ listener }) => listener)),
      ...services.map((key) => `service ${key}`),
    ]),
    /** The routes that do not fit into a hostname's app. Grouped by their IDs. */
    overflows: table<{ hostname: string; ids: readonly string[] }>("overflows", ({ ids }) => ids),
    /** The outputs and the problems of each task. */
    outputs: table<readonly Output[]>("outputs"),
    problems: table<readonly string[]>("problems"),
    statuses: table<StatusUpdate>("statuses"),
    warnings: table<Warnings>("warnings"),
  };
}

export function outputKey({ kind, id }: Pick<Output, "kind" | "id">): string {
  return `${kind}/${id}`;
}

export function listenerKey(frontendId: string, name: string): string {
  return `${frontendId} ${name}`;
}

/** Returns an app ID. Kubernetes names contain no colon, so a shortened ID cannot equal a complete one. */
export function appIdOf({ settings }: Model, kind: string, name: string): string {
  const id = `${KUBERNETES_PREFIX}${kind}:${name}`;
  return id.length <= 128 ? id : `${id.slice(0, 95)}:${settings.digest(name)}`;
}

/** Orders objects as the Gateway API does in a conflict: the oldest first, then by namespace and name. */
export function compareAge(
  one: { readonly createdAt: string; readonly id: string },
  other: { readonly createdAt: string; readonly id: string },
): number {
  return compareText(one.createdAt, other.createdAt) || compareText(one.id, other.id);
}

export function compareText(one: string, other: string): number {
  return one < other ? -1 : Number(one > other);
}

/** Returns undefined for an empty list, which deletes a table's row. */
export function nonEmpty<Item>(items: readonly Item[]): readonly Item[] | undefined {
  return items.length === 0 ? undefined : items;
}

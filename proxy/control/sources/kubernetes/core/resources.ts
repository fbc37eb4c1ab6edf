/**
 * The fields of Kubernetes objects that the source reads. The API server has validated and
 * defaulted them.
 */

export interface Metadata {
  readonly name: string;
  readonly namespace?: string | undefined;
  readonly uid?: string | undefined;
  readonly resourceVersion?: string | undefined;
  readonly generation?: number | undefined;
  readonly creationTimestamp?: string | undefined;
  readonly deletionTimestamp?: string | undefined;
  readonly labels?: Readonly<Record<string, string>> | undefined;
  readonly annotations?: Readonly<Record<string, string>> | undefined;
}

export interface KubeObject {
  readonly metadata: Metadata;
}

export interface Condition {
  readonly type: string;
  readonly status: string;
  readonly reason: string;
  readonly message: string;
  readonly observedGeneration?: number | undefined;
  readonly lastTransitionTime: string;
}

export interface Reference {
  readonly group?: string;
  readonly kind?: string;
  readonly namespace?: string;
  readonly name: string;
}

export interface GatewayClass extends KubeObject {
  readonly spec: { readonly controllerName: string; readonly parametersRef?: Reference };
  readonly status?: { readonly conditions?: readonly Condition[] };
}

export interface AllowedNamespaces {
  readonly from?: string;
  readonly selector?: {
    readonly matchLabels?: Readonly<Record<string, string>>;
    readonly matchExpressions?: readonly {
      readonly key: string;
      readonly operator: string;
      readonly values?: readonly string[];
    }[];
  };
}

export interface GatewayListener {
  readonly name: string;
  readonly hostname?: string;
  readonly port: number;
  readonly protocol: string;
  readonly tls?: { readonly certificateRefs?: readonly Reference[]; readonly options?: object };
  /** The filters of each phase. Gateway API 1.7 has only `requests`. */
  readonly filters?: Readonly<Record<string, readonly { readonly type: string }[]>>;
  readonly allowedRoutes?: {
    readonly namespaces?: AllowedNamespaces;
    readonly kinds?: readonly { readonly group?: string; readonly kind: string }[];
  };
}

interface GatewayAddress {
  readonly type?: string;
  readonly value?: string;
  readonly routability?: string;
}

export interface Gateway extends KubeObject {
  readonly spec: {
    readonly gatewayClassName: string;
    readonly listeners: readonly GatewayListener[];
    readonly addresses?: readonly GatewayAddress[];
    readonly infrastructure?: { readonly parametersRef?: Reference };
    readonly tls?: { readonly frontend?: object };
  };
  readonly status?: {
    readonly addresses?: readonly GatewayAddress[];
    readonly conditions?: readonly Condition[];
    readonly listeners?: readonly {
      readonly name: string;
      readonly conditions: readonly Condition[];
    }[];
  };
}

export interface ParentReference extends Reference {
  readonly sectionName?: string;
  readonly port?: number;
}

export interface NamedValue {
  readonly type?: string;
  readonly name: string;
  readonly value: string;
}

export interface RouteMatch {
  /** Only an Ingress has a `rank`. Its expression is used as it is written, without anchors. */
  readonly path?: { readonly type?: string; readonly value?: string; readonly rank?: number };
  /** An HTTP method in an HTTPRoute, and an object in a GRPCRoute. */
  readonly method?:
    | string
    | { readonly type?: string; readonly service?: string; readonly method?: string };
  readonly headers?: readonly NamedValue[];
  readonly queryParams?: readonly NamedValue[];
  /** Only a canary Ingress matches cookies. */
  readonly cookies?: readonly NamedValue[];
}

export interface HeaderModifier {
  readonly set?: readonly NamedValue[];
  readonly add?: readonly NamedValue[];
  readonly remove?: readonly string[];
}

export interface PathModifier {
  readonly replaceFullPath?: string;
  readonly replacePrefixMatch?: string;
}

export interface RouteFilter {
  readonly type: string;
  readonly extensionRef?: Reference;
  readonly requestHeaderModifier?: HeaderModifier;
  readonly responseHeaderModifier?: HeaderModifier;
  readonly urlRewrite?: { readonly hostname?: string; readonly path?: PathModifier };
  readonly requestRedirect?: {
    readonly scheme?: string;
    readonly hostname?: string;
    readonly port?: number;
    readonly path?: PathModifier;
    readonly statusCode?: number;
  };
}

export interface BackendReference extends Reference {
  /** An Ingress can also name a port. */
  readonly port?: number | string | undefined;
  readonly weight?: number;
  readonly filters?: readonly RouteFilter[];
}

export interface RouteRule {
  readonly matches?: readonly RouteMatch[];
  readonly filters?: readonly RouteFilter[];
  readonly backendRefs?: readonly BackendReference[];
  readonly timeouts?: { readonly request?: string; readonly backendRequest?: string };
  readonly retry?: {
    readonly codes?: readonly number[];
    readonly attempts?: number;
    readonly backoff?: string;
  };
  readonly sessionPersistence?: object;
}

/** App settings that apply to the requests of some rules. See `route-settings.ts`. */
export interface AttachedSettings {
  /** Identifies the object that has the settings, such as `ingress.NAMESPACE.NAME`. */
  readonly owner: string;
  readonly settings: Readonly<Record<string, unknown>>;
  /** Replaces the protocol that the Service's port declares. */
  readonly protocol?: string | undefined;
  /** The hostname that leads to the app for TLS passthrough. The app also gets its rules for plain HTTP. */
  readonly relayedHost?: string;
}

/** A rule with the parts that annotations and policies add to it. */
export interface ExtendedRule extends RouteRule {
  readonly attached?: AttachedSettings | undefined;
  /** The reason why the rule must respond with an error. */
  readonly obstacle?: string | undefined;
  /** Further fields of Patina's routing rule. */
  readonly fields?: Readonly<Record<string, unknown>> | undefined;
}

export interface Route extends KubeObject {
  readonly spec: {
    readonly parentRefs?: readonly ParentReference[];
    readonly hostnames?: readonly string[];
    readonly rules?: readonly RouteRule[];
  };
  readonly status?: {
    readonly parents?: readonly (StatusEntry & { readonly parentRef: ParentReference })[];
  };
}

/** One controller's part of the status of a route or a policy. */
export interface StatusEntry {
  readonly controllerName: string;
  readonly conditions?: readonly Condition[];
}

interface ReferenceGrant extends KubeObject {
  readonly spec: {
    readonly from: readonly Omit<Reference, "name">[];
    readonly to: readonly Partial<Reference>[];
  };
}

export interface BackendTlsPolicy extends KubeObject {
  readonly spec: {
    readonly targetRefs: readonly (Reference & { readonly sectionName?: string })[];
    readonly validation: {
      readonly hostname: string;
      readonly caCertificateRefs?: readonly Reference[];
      readonly wellKnownCACertificates?: string;
      readonly subjectAltNames?: readonly { readonly hostname?: string }[];
    };
  };
  readonly status?: {
    readonly ancestors?: readonly (StatusEntry & { readonly ancestorRef: ParentReference })[];
  };
}

/** A ConfigMap, reduced to the keys `ca.crt` and `SETTINGS_KEY`. */
export interface ConfigMap extends KubeObject {
  readonly data?: Readonly<Record<string, string | undefined>>;
}

interface IngressClass extends KubeObject {
  readonly spec: { readonly controller?: string };
}

export interface IngressBackend {
  readonly service?: {
    readonly name: string;
    readonly port: { readonly name?: string; readonly number?: number };
  };
}

interface LoadBalancerStatus {
  readonly loadBalancer?: {
    readonly ingress?: readonly {
      readonly ip?: string;
      readonly hostname?: string;
      readonly ports?: readonly { readonly error?: string }[];
    }[];
  };
}

export interface IngressPath {
  readonly path?: string;
  readonly pathType: string;
  readonly backend: IngressBackend;
}

export interface Ingress extends KubeObject {
  readonly spec: {
    readonly ingressClassName?: string;
    readonly defaultBackend?: IngressBackend;
    readonly tls?: readonly { readonly hosts?: readonly string[]; readonly secretName?: string }[];
    readonly rules?: readonly {
      readonly host?: string;
      readonly http?: { readonly paths: readonly IngressPath[] };
    }[];
  };
  readonly status?: LoadBalancerStatus;
}

export interface Port {
  readonly name?: string;
  readonly port?: number;
  readonly protocol?: string;
  readonly targetPort?: number | string;
  readonly appProtocol?: string;
}

export interface Service extends KubeObject {
  readonly spec: {
    readonly type?: string;
    readonly externalName?: string;
    readonly ipFamilies?: readonly string[];
    readonly ports?: readonly Port[];
  };
  readonly status?: LoadBalancerStatus;
}

interface EndpointSlice extends KubeObject {
  readonly addressType: string;
  readonly ports?: readonly Port[] | null;
  readonly endpoints?:
    | readonly {
        readonly addresses: readonly string[];
        readonly conditions?: { readonly ready?: boolean; readonly serving?: boolean };
      }[]
    | null;
}

export interface Pod extends KubeObject {
  readonly status?: {
    readonly phase?: string | undefined;
    readonly podIPs?: readonly { readonly ip: string }[] | undefined;
  };
}

export interface Secret extends KubeObject {
  /** The values are base64. */
  readonly data?: Readonly<Record<string, string>>;
}

export interface ObjectByKind {
  readonly GatewayClass: GatewayClass;
  readonly Gateway: Gateway;
  readonly HTTPRoute: Route;
  readonly GRPCRoute: Route;
  readonly ReferenceGrant: ReferenceGrant;
  readonly BackendTLSPolicy: BackendTlsPolicy;
  readonly IngressClass: IngressClass;
  readonly Ingress: Ingress;
  readonly Namespace: KubeObject;
  readonly Service: Service;
  readonly EndpointSlice: EndpointSlice;
  readonly Pod: Pod;
  readonly ConfigMap: ConfigMap;
  readonly Secret: Secret;
  /** An Opaque Secret, reduced to its user names, password hashes, certificates and `tls.key`. */
  readonly PasswordSecret: Secret;
}

export type Kind = keyof ObjectByKind;
export type RouteKind = "HTTPRoute" | "GRPCRoute";

/** The key of a ConfigMap that holds the app settings of routes. */
export const SETTINGS_KEY = "patina-settings.yaml";
export const GATEWAY_GROUP = "gateway.networking.k8s.io";

/**
 * Returns `NAMESPACE/NAME`, or only the name of an object without a namespace. Neither can contain
 * a slash.
 */
export function keyOf({ namespace, name }: Pick<Metadata, "namespace" | "name">): string {
  return namespace === undefined ? name : `${namespace}/${name}`;
}

/** Splits an ID of the form `KIND KEY`, which is also how messages name an object. */
export function splitId(id: string): [kind: Kind, key: string] {
  return id.split(" ") as [Kind, string];
}

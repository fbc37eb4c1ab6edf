/**
 * Builds the status of each object, and the problems that the dashboard shows for it. Conditions and parent
 * entries of other controllers stay as they are, and an unchanged condition keeps its transition time.
 */
import { reportOnPolicy } from "./backend-tls.ts";
import { sharedAddresses } from "./claims.ts";
import { acceptanceOf, NO_PARAMETERS } from "./gateways.ts";
import { toPattern } from "./hostnames.ts";
import { hostAppId } from "./hosts.ts";
import {
  type Binding,
  compareText,
  type Fault,
  type Frontend,
  type Listener,
  listenerKey,
  type Model,
  outputKey,
} from "./model.ts";
import {
  type BackendTlsPolicy,
  type Condition,
  type Gateway,
  GATEWAY_GROUP,
  type GatewayClass,
  type Ingress,
  type KubeObject,
  type Route,
  type StatusEntry,
} from "./resources.ts";
import { isSame } from "./tables.ts";

/** The Gateway API's names of the features that pass their conformance tests, in alphabetical order. */
export const SUPPORTED_FEATURES = [
  "GRPCRoute",
  "GRPCRouteNamedRouteRule",
  "GRPCRouteRequestHeaderModifier",
  "Gateway",
  "GatewayHTTPListenerIsolation",
  "HTTPRoute",
  "HTTPRouteBackendProtocolH2C",
  "HTTPRouteBackendProtocolWebSocket",
  "HTTPRouteBackendTimeout",
  "HTTPRouteDestinationPortMatching",
  "HTTPRouteHostRewrite",
  "HTTPRouteMethodMatching",
  "HTTPRouteNamedRouteRule",
  "HTTPRoutePathRedirect",
  "HTTPRoutePathRewrite",
  "HTTPRoutePortRedirect",
  "HTTPRouteQueryParamMatching",
  "HTTPRouteRequestTimeout",
  "HTTPRouteResponseHeaderModification",
  "HTTPRouteSchemeRedirect",
  "ReferenceGrant",
];

type Verdict = Omit<Condition, "observedGeneration" | "lastTransitionTime">;

/**
 * There is one instance for each evaluation of an object. Its methods return null for another
 * controller's.
 */
export class StatusBuilder {
  readonly problems = new Set<string>();
  readonly #model: Model;
  readonly #id: string;
  readonly #timestamp: string;

  constructor(model: Model, id: string, timestamp: string) {
    this.#model = model;
    this.#id = id;
    this.#timestamp = timestamp;
  }

  ofClass(object: GatewayClass): object | null {
    if (object.spec.controllerName !== this.#model.settings.controllerName) return null;
    const accepted = this.#verdict("Accepted", object.spec.parametersRef ? NO_PARAMETERS : null);
    return {
      conditions: this.#merge(object, object.status?.conditions, [accepted]),
      supportedFeatures: SUPPORTED_FEATURES.map((name) => ({ name })),
    };
  }

  ofGateway(object: Gateway): object | null {
    const gateway = this.#model.frontends.get(this.#id);
    if (gateway === undefined) return null;
    if (gateway.isOrphan) return this.#ofOrphan(object, gateway);
    const listeners = gateway.listeners.map((listener) => {
      const { name, kinds } = listener;
      const before = object.status?.listeners?.find((one) => one.name === name)?.conditions;
      return {
        name,
        supportedKinds: kinds.map((kind) => ({ group: GATEWAY_GROUP, kind })),
        attachedRoutes: this.#model.reports.group(listenerKey(this.#id, name)).length,
        conditions: this.#merge(object, before, this.#ofListener(gateway, listener)),
      };
    });
    const invalid = gateway.listeners.filter((one) => (one.rejection ?? one.secretFault) !== null);
    const names = invalid.map(({ name }) => name).join(", ");
    const notValid = {
      reason: "ListenersNotValid",
      message: `These listeners are invalid: ${names}`,
    };
    const isRejected = gateway.listeners.every(({ rejection }) => rejection !== null);
    const accepted = verdictOf("Accepted", gateway.rejection ?? (isRejected ? notValid : null));
    const isIdle = gateway.rejection !== null || invalid.length === listeners.length;
    const idle = isIdle ? { reason: "Invalid", message: "No listener is serving" } : null;
    const addresses = this.#addressesOf(gateway).map((value) => ({
      type: isIp(value) ? "IPAddress" : "Hostname",
      value,
    }));
    const unknown = addresses.length === 0 ? NO_ADDRESS : null;
    const partial = invalid.length > 0 ? notValid : null;
    const message = `${acceptanceOf(this.#model)}${partial?.message ?? ""}`.trimEnd();
    const verdicts = [
      accepted.status === "True" ? { ...accepted, ...partial, message } : accepted,
      verdictOf("Programmed", idle ?? gateway.addressFault ?? unknown),
    ];
    return {
      addresses: addresses.length === 0 ? null : addresses.slice(0, ADDRESSES_MAX),
      conditions: this.#merge(object, object.status?.conditions, verdicts),
      listeners,
    };
  }

  ofRoute(object: Route): object | null {
    const { controllerName } = this.#model.settings;
    const report = this.#model.reports.get(this.#id);
    const before = object.status?.parents ?? [];
    const own = (report?.parents ?? []).map(({ reference: parentRef, rejection, bindings }) => {
      const { backendFault = null, unsupported = [], retryFault = null } = report ?? {};
      const verdicts = [
        this.#verdict("Accepted", rejection),
        this.#verdict("ResolvedRefs", backendFault),
      ];
      if (rejection === null && unsupported.length > 0) {
        const message = `Dropped Rule, whose requests get an error: ${unsupported.join("; ")}`;
        const fault = { reason: "UnsupportedValue", message };
        verdicts.push({ ...this.#verdict("PartiallyInvalid", fault), status: "True" });
      }
      if (rejection === null && retryFault !== null)
        verdicts.push(verdictOf("RetryApplied", retryFault));
      const unpublished = this.#findUnpublished(bindings);
      if (unpublished !== null) verdicts.push(this.#verdict("Programmed", unpublished));
      const previous = before.find(
        (one) => one.controllerName === controllerName && isSame(one.parentRef, parentRef),
      );
      return {
        parentRef,
        controllerName,
        conditions: this.#merge(object, previous?.conditions, verdicts),
      };
    });
    const parents = this.#replaceEntries(before, own, ({ parentRef }) => parentRef);
    return parents.length + before.length === 0 ? null : { parents };
  }

  ofTlsPolicy(object: BackendTlsPolicy): object | null {
    const { controllerName } = this.#model.settings;
    const { gateways, rejection, referenceFault } = reportOnPolicy(this.#model, object);
    const before = object.status?.ancestors ?? [];
    const others = before.filter((one) => one.controllerName !== controllerName);
    const own = gateways.slice(0, Math.max(ANCESTORS_MAX - others.length, 0)).map((key) => {
      const [namespace = "", name = ""] = key.split("/");
      const ancestorRef = { group: GATEWAY_GROUP, kind: "Gateway", namespace, name };
      const previous = before.find(
        (one) => one.controllerName === controllerName && isSame(one.ancestorRef, ancestorRef),
      );
      const conditions = this.#merge(object, previous?.conditions, [
        this.#verdict("Accepted", rejection),
        this.#verdict("ResolvedRefs", referenceFault),
      ]);
      return { ancestorRef, controllerName, conditions };
    });
    const ancestors = this.#replaceEntries(before, own, ({ ancestorRef }) => ancestorRef);
    return ancestors.length + before.length === 0 ? null : { ancestors };
  }

  /** An Ingress has no conditions, so its status has only the reason of its first fault. */
  ofIngress(object: Ingress): object | null {
    const { frontends, reports, attachments, settings } = this.#model;
    const [frontend, report] = [frontends.get(this.#id), reports.get(this.#id)];
    if (frontend === undefined || report === undefined) return null;
    const { listeners } = frontend;
    const bindings = attachments.get(this.#id)?.parts.flatMap((part) => part.bindings) ?? [];
    const faults = [
      ...listeners.map(({ rejection }) => rejection),
      ...report.unsupported.map((text) => ({
        reason: "UnsupportedValue",
        message: `Requests get an error for ${text}`,
      })),
      report.backendFault,
      ...listeners.map((listener) => this.#findCertificateFault(listener) ?? listener.secretFault),
      this.#findUnpublished(bindings),
    ].filter((fault) => fault !== null);
    for (const { message } of faults.slice(0, INGRESS_PROBLEMS_MAX)) this.#report(message);
    for (const note of report.notes?.slice(0, INGRESS_PROBLEMS_MAX) ?? []) this.#report(note);
    // `readIngress` relies on the reasons of conflicts.
    const reasons = faults.map(({ reason }) => reason);
    const error =
      ["HostnameConflict", "CertificateConflict"].find((one) => reasons.includes(one)) ??
      reasons[0];
    const { http, https } = settings.ports;
    const port = error?.includes("Certificate") === true ? (https ?? http) : (http ?? https);
    const ports = error && [{ port, protocol: "TCP", error }];
    const ingress = this.#addressesOf(frontend).map((value) => ({
      [isIp(value) ? "ip" : "hostname"]: value,
      ports,
    }));
    if (ingress.length > 0) return { loadBalancer: { ingress } };
    if (ports) return { loadBalancer: { ingress: [{ ports }] } };
    // Null deletes the list, which the API server omits when it is empty.
    return object.status?.loadBalancer?.ingress ? { loadBalancer: { ingress: null } } : null;
  }

  /** The rest of the status stays, because it shows which address and hostnames the Gateway holds. */
  #ofOrphan(object: Gateway, { rejection }: Frontend): object {
    const verdict = { ...this.#verdict("Programmed", rejection), status: "Unknown" };
    return { conditions: this.#merge(object, object.status?.conditions, [verdict]) };
  }

  #ofListener(gateway: Frontend, listener: Listener): Verdict[] {
    const { name, scheme, rejection, secretFault, kindFault, certificates } = listener;
    const refusal = rejection ?? gateway.rejection;
    const obstacle =
      refusal ?? gateway.addressFault ?? secretFault ?? this.#findCertificateFault(listener);
    const programmed = verdictOf("Programmed", obstacle && { ...obstacle, reason: "Invalid" });
    // The conformance suite requires such a listener to be programmed, so it gets a separate condition.
    const isMismatched = obstacle === null && scheme === "https" && certificates.length === 0;
    const mismatch = isMismatched ? [verdictOf("CertificateMatches", NO_MATCHING_NAME)] : [];
    for (const message of [programmed.message, mismatch[0]?.message, kindFault?.message])
      if (message) this.#report(`Listener ${name}: ${message}`);
    const conflict = rejection?.reason === "HostnameConflict" ? rejection : null;
    return [
      verdictOf("Accepted", refusal),
      verdictOf("ResolvedRefs", secretFault ?? kindFault),
      programmed,
      {
        type: "Conflicted",
        status: conflict ? "True" : "False",
        reason: "NoConflicts",
        message: "",
        ...conflict,
      },
      ...mismatch,
    ];
  }

  #findCertificateFault({ certificates, lostCertificates: [lost] }: Listener): Fault | null {
    if (lost !== undefined)
      return {
        reason: "CertificateConflict",
        message: `Another namespace holds the certificate for ${lost}`,
      };
    const keys = certificates.map(({ name: id }) => outputKey({ kind: "certificates", id }));
    const message = keys.map((key) => this.#model.failures.get(key)).find(Boolean);
    return message === undefined ? null : { reason: "InvalidCertificateRef", message };
  }

  /** Returns why an accepted route does not serve all of its hostnames, or null if it does. */
  #findUnpublished(bindings: readonly Binding[]): Fault | null {
    const { overflows, failures, listeners } = this.#model;
    if (bindings.length === 0) return null;
    if (!bindings.some(({ listener }) => listeners.get(listener)?.isServing === true))
      return {
        reason: "ListenersNotServing",
        message: "None of the route's listeners is serving. The Gateway's status gives the reason",
      };
    const [full] = overflows
      .group(this.#id)
      .map(({ hostname }) => toPattern(hostname))
      .sort(compareText);
    if (full !== undefined)
      return {
        reason: "TooLarge",
        message: `The namespace has exceeded its share of the rules for ${full}`,
      };
    for (const { hostname } of bindings) {
      const message =
        failures.get(outputKey({ kind: "apps", id: hostAppId(this.#model, hostname) })) ??
        failures.get(outputKey({ kind: "hostnames", id: toPattern(hostname) }));
      if (message !== undefined) return { reason: "NotPublished", message };
    }
    return null;
  }

  #addressesOf({ address, addressFault, rejection }: Frontend): readonly string[] {
    if ((addressFault ?? rejection) !== null) return [];
    return address === null ? sharedAddresses(this.#model) : [address];
  }

  /** Like `verdictOf`, but also reports the fault as a problem. */
  #verdict(type: string, fault: Fault | null): Verdict {
    if (fault !== null) this.#report(fault.message);
    return verdictOf(type, fault);
  }

  #report(message: string): void {
    this.problems.add(`${this.#id}: ${message}`);
  }

  /** Entries keep their positions, or two controllers would move each other's forever. */
  #replaceEntries<Entry extends StatusEntry>(
    before: readonly Entry[],
    own: readonly NoInfer<Entry>[],
    referenceOf: (entry: Entry) => object,
  ): Entry[] {
    const added = [...own];
    const kept = before.flatMap((entry) => {
      if (entry.controllerName !== this.#model.settings.controllerName) return [entry];
      const at = added.findIndex((one) => isSame(referenceOf(one), referenceOf(entry)));
      return at < 0 ? [] : added.splice(at, 1);
    });
    return [...kept, ...added];
  }

  #merge(
    { metadata }: KubeObject,
    before: readonly Condition[] = [],
    verdicts: readonly Verdict[],
  ): Condition[] {
    const own = verdicts.map((verdict) => {
      const previous = before.find(
        ({ type, status }) => type === verdict.type && status === verdict.status,
      );
      const lastTransitionTime = previous?.lastTransitionTime ?? this.#timestamp;
      return { ...verdict, observedGeneration: metadata.generation, lastTransitionTime };
    });
    const kept = before.flatMap((condition) => {
      const at = own.findIndex(({ type }) => type === condition.type);
      if (at >= 0) return own.splice(at, 1);
      return OCCASIONAL_TYPES.has(condition.type) ? [] : [condition];
    });
    return [...kept, ...own];
  }
}

function verdictOf(type: string, fault: Fault | null): Verdict {
  return { type, status: fault === null ? "True" : "False", reason: type, message: "", ...fault };
}

function isIp(address: string): boolean {
  return /^[\d.]+$|:/.test(address);
}

const NO_ADDRESS: Fault = {
  reason: "AddressNotAssigned",
  message:
    "The edges serve the routes, but their Service has no load balancer address. Without a load" +
    " balancer, set sources.kubernetes.addresses",
};
const NO_MATCHING_NAME: Fault = {
  reason: "NoMatchingName",
  message: "The certificate has no name that this listener serves",
};
/** The conditions that a route or listener has only while something is wrong. */
const OCCASIONAL_TYPES: ReadonlySet<string> = new Set([
  "PartiallyInvalid",
  "Programmed",
  "CertificateMatches",
  "RetryApplied",
]);
/** The limit in the Gateway's schema. */
const ADDRESSES_MAX = 16;
/** The limit in a policy's schema. */
const ANCESTORS_MAX = 16;
const INGRESS_PROBLEMS_MAX = 8;

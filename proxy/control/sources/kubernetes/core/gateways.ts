/** Validates a Gateway and its listeners, without regard to other Gateways. */
import { failure, type Result, success } from "#base/result.ts";
import { certificateNamesFor, covers, withinDomains } from "./hostnames.ts";
import type { Fault, FrontendRequest, Listener, Model, Standing } from "./model.ts";
import { mayRefer } from "./permissions.ts";
import {
  type Gateway,
  GATEWAY_GROUP,
  type GatewayListener,
  keyOf,
  type Reference,
  type RouteKind,
  type Secret,
} from "./resources.ts";

/** Returns undefined if the Gateway belongs to another controller. */
export function readGateway(model: Model, gateway: Gateway): FrontendRequest | undefined {
  const { metadata, spec, status } = gateway;
  const gatewayClass = model.inputs.GatewayClass.get(spec.gatewayClassName)?.spec;
  const isOrphan = gatewayClass === undefined && wasAccepted(model, gateway);
  if (!isOrphan && gatewayClass?.controllerName !== model.settings.controllerName) return undefined;
  const { addresses = [] } = spec;
  let rejection: Fault | null = null;
  if (gatewayClass === undefined)
    rejection = {
      reason: "Pending",
      message: `The GatewayClass ${spec.gatewayClassName} does not exist`,
    };
  else if ((gatewayClass.parametersRef ?? spec.infrastructure?.parametersRef) !== undefined)
    rejection = NO_PARAMETERS;
  else if (addresses.some(({ type = "IPAddress" }) => type !== "IPAddress"))
    rejection = { reason: "UnsupportedAddress", message: "Only IP addresses are supported" };
  // The edges' addresses may be public, and would expose a Gateway that is meant to be internal.
  else if (addresses.some(({ routability }) => routability))
    rejection = { reason: "UnsupportedAddress", message: "routability is not supported" };
  return {
    frontend: {
      id: `Gateway ${keyOf(metadata)}`,
      namespace: metadata.namespace ?? "",
      isIngress: false,
      isOrphan,
      address: null,
      rejection,
      addressFault: null,
      listeners: spec.listeners.map((listener) => readListener(model, gateway, listener)),
    },
    createdAt: metadata.creationTimestamp ?? "",
    requestedAddresses: addresses.flatMap(({ value }) => value || []),
    reportedAddresses: status?.addresses?.flatMap(({ value }) => value ?? []) ?? [],
    standings: spec.listeners.map(({ name }) => {
      const conditions = status?.listeners?.find((one) => one.name === name)?.conditions;
      const standingOf = (type: string, expected: string): Standing => {
        const condition = conditions?.find((one) => one.type === type);
        // An orphan's status is not updated, so a new listener has the standing of an edited one.
        if (condition === undefined && isOrphan) return "outdated";
        if (condition?.status !== expected) return "none";
        return condition.observedGeneration === metadata.generation ? "current" : "outdated";
      };
      return {
        hostname: standingOf("Conflicted", "False"),
        certificates: standingOf("Programmed", "True"),
      };
    }),
  };
}

/**
 * Returns the start of the message that identifies this controller's `Accepted` condition. The final space
 * keeps it from matching a controller whose name is longer.
 */
export function acceptanceOf({ settings }: Model): string {
  return `Accepted by ${settings.controllerName}. `;
}

function wasAccepted(model: Model, { status }: Gateway): boolean {
  const accepted = status?.conditions?.find(({ type }) => type === "Accepted");
  return `${accepted?.message} `.startsWith(acceptanceOf(model));
}

/** Like ingress-nginx, also accepts the type Opaque, which `kubectl create secret generic` sets. */
export function findTlsSecret(inputs: Model["inputs"], key: string): Secret | undefined {
  return inputs.Secret.get(key) ?? inputs.PasswordSecret.get(key);
}

/** Returns the names under which a Secret's certificate is stored for a listener's hostname. */
export function readCertificate(
  { inputs, settings }: Model,
  secret: string,
  hostname: string,
): Result<Listener["certificates"], Fault> {
  const object = findTlsSecret(inputs, secret);
  const read =
    object === undefined
      ? failure("it does not exist, or its type is neither kubernetes.io/tls nor Opaque")
      : settings.readSecret(object);
  if (!read.ok) {
    const message = `The Secret ${secret} cannot be used: ${read.error}`;
    return failure({ reason: "InvalidCertificateRef", message });
  }
  const isCovered = certificateNamesFor(hostname).some((name) => read.value.includes(name));
  const names = new Set(isCovered && hostname !== "" ? [hostname] : []);
  for (const name of read.value) if (covers(hostname, name)) names.add(name);
  const allowed = withinDomains([...names], settings.domains).filter((name) => names.has(name));
  return success(allowed.map((name) => ({ name, secret })));
}

export function findDomainFault({ settings }: Model, hostname: string): Fault | null {
  if (withinDomains([hostname], settings.domains).length > 0) return null;
  const message = `${hostname} is outside the domains that this cluster may claim, or has too many labels`;
  return { reason: "UnsupportedValue", message };
}

export const NO_PARAMETERS: Fault = {
  reason: "InvalidParameters",
  message: "parametersRef is not supported",
};

function readListener(model: Model, gateway: Gateway, listener: GatewayListener): Listener {
  const { name, hostname = "", port, protocol, allowedRoutes, tls } = listener;
  const scheme = protocol === "HTTPS" ? "https" : "http";
  const supported = protocol === "HTTP" || protocol === "HTTPS" ? ROUTE_KINDS : [];
  const wanted = (allowedRoutes?.kinds ?? []).map(({ group = GATEWAY_GROUP, kind }) =>
    supported.find((one) => one === kind && group === GATEWAY_GROUP),
  );
  const references = scheme === "https" ? (tls?.certificateRefs ?? []) : [];
  const secrets = references.map((one) => readReference(model, gateway, one, hostname));
  if (scheme === "https" && secrets.length === 0)
    secrets.push(failure({ reason: "InvalidCertificateRef", message: "certificateRefs is empty" }));
  const portFault = findPortFault(model, listener);
  const protectionFault = findProtectionFault(gateway, listener);
  return {
    name,
    hostname,
    scheme,
    port,
    kinds: supported.filter((kind) => wanted.length === 0 || wanted.includes(kind)),
    allowed: allowedRoutes?.namespaces ?? {},
    rejection: portFault ?? protectionFault ?? findDomainFault(model, hostname),
    isClosed: portFault === null && protectionFault !== null,
    kindFault: wanted.includes(undefined)
      ? { reason: "InvalidRouteKinds", message: "Only HTTPRoute and GRPCRoute are supported" }
      : null,
    secretFault: secrets.find((secret) => !secret.ok)?.error ?? null,
    certificates: secrets.flatMap((secret) => (secret.ok ? secret.value : [])),
    lostCertificates: [],
  };
}

function findPortFault(model: Model, { protocol, port }: GatewayListener): Fault | null {
  if (protocol !== "HTTP" && protocol !== "HTTPS")
    return { reason: "UnsupportedProtocol", message: "Only HTTP and HTTPS are supported" };
  const served = model.settings.ports[protocol === "HTTP" ? "http" : "https"];
  if (port !== served) {
    const where = served === null ? "on no port" : `only on port ${served}`;
    return { reason: "PortUnavailable", message: `The edges serve ${protocol} ${where}` };
  }
  return null;
}

/** Returns a fault for a field that may restrict access to the listener, and that Patina cannot apply. */
function findProtectionFault({ spec }: Gateway, listener: GatewayListener): Fault | null {
  // Serving the listener would admit clients without a certificate.
  if (listener.protocol === "HTTPS" && spec.tls?.frontend !== undefined)
    return { reason: "UnsupportedValue", message: "tls.frontend is not supported" };
  // Other controllers' options can require client certificates, too.
  if (Object.keys(listener.tls?.options ?? {}).length > 0)
    return { reason: "UnsupportedValue", message: "tls.options is not supported" };
  // A filter may authenticate the listener's requests (GEP-5224).
  const [filter] = Object.values(listener.filters ?? {}).flat();
  if (filter !== undefined)
    return { reason: "UnsupportedValue", message: `The filter ${filter.type} is not supported` };
  return null;
}

function readReference(
  model: Model,
  { metadata: { namespace: own = "" } }: Gateway,
  { group = "", kind = "Secret", namespace = own, name }: Reference,
  hostname: string,
): Result<Listener["certificates"], Fault> {
  const secret = keyOf({ namespace, name });
  if (group !== "" || kind !== "Secret")
    return failure({ reason: "InvalidCertificateRef", message: `${secret} is not a Secret` });
  if (mayRefer(model, { kind: "Gateway", namespace: own }, { kind, namespace, name }))
    return readCertificate(model, secret, hostname);
  const message = `No ReferenceGrant permits the use of the Secret ${secret}`;
  return failure({ reason: "RefNotPermitted", message });
}

const ROUTE_KINDS: readonly RouteKind[] = ["HTTPRoute", "GRPCRoute"];

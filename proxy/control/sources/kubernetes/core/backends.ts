/**
 * Translates each Service port that a route uses to an app, and its endpoints to machines. The
 * app's ID is the same in every cluster, which lets an edge fail over to another region.
 *
 * Rules with attached settings use a separate app for the same port, whose key ends with `:OWNER`.
 *
 * Anyone who can write an EndpointSlice can put any address into it. An endpoint is therefore used
 * only if a pod of the same namespace has its address, or if the operator has listed its network.
 */
import { failure, type Result, success } from "#base/result.ts";
import { joinHostPort } from "#base/net/host-port.ts";
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { KUBERNETES_PREFIX } from "#model/rows/kubernetes-ids.ts";
import { findBackendTls } from "./backend-tls.ts";
import { externalNameOf } from "./external-names.ts";
import { appIdOf, compareText, type Fault, type Model, type Output } from "./model.ts";
import { mayRefer } from "./permissions.ts";
import {
  type AttachedSettings,
  type BackendReference,
  keyOf,
  type Port,
  type Service,
} from "./resources.ts";

/** Returns the key of a backend, which is `NAMESPACE.SERVICE.PORT`, with `.grpc` appended for a GRPCRoute. */
export function resolveBackend(
  model: Model,
  from: { readonly kind: string; readonly namespace: string },
  reference: BackendReference,
  attached?: AttachedSettings,
): Result<string, Fault> {
  const { group = "", kind = "Service", namespace = from.namespace, name } = reference;
  const key = keyOf({ namespace, name });
  const fail = (reason: string, message: string) => failure({ reason, message });
  if (group !== "" || kind !== "Service")
    return fail("InvalidKind", "Only Services are supported as backends");
  if (!mayRefer(model, from, { kind, namespace, name }))
    return fail("RefNotPermitted", `No ReferenceGrant permits the use of the Service ${key}`);
  const service = model.inputs.Service.get(key);
  if (service === undefined) return fail("BackendNotFound", `The Service ${key} does not exist`);
  const isIngress = from.kind === "Ingress";
  const port = isIngress
    ? findIngressPort(service, reference.port)
    : findPort(service, reference.port);
  const external = externalNameOf(model, service);
  if (external !== undefined) {
    const { host, service: target, isAddress, isListed } = external;
    if (!isIngress)
      return fail("InvalidKind", `The Service ${key} has the unsupported type ExternalName`);
    const list = `sources.kubernetes.external_${isAddress ? "networks" : "names"}`;
    if (!isListed && !(target && mayRefer(model, from, { kind, ...target })))
      return fail(
        "RefNotPermitted",
        `The Service ${key} leads to ${host}, which is not in ${list}`,
      );
    if (target && model.inputs.Service.get(keyOf(target))?.spec.type === "ExternalName")
      return fail("InvalidKind", `The Service ${key} leads to another ExternalName Service`);
    if (target)
      return resolveBackend(
        model,
        { ...from, namespace: target.namespace },
        { ...target, port: port ? externalPortOf(port) : reference.port },
        attached,
      );
  }
  if (port === undefined)
    return fail("BackendNotFound", `The Service ${key} has no TCP port ${reference.port}`);
  const isGrpc = from.kind === "GRPCRoute";
  const transport = transportOf(model, { service, port, isGrpc }, attached);
  if (!transport.ok) return fail("UnsupportedProtocol", transport.error);
  const plain = `${namespace}.${name}.${port.port}${isGrpc ? ".grpc" : ""}`;
  return success(attached === undefined ? plain : `${plain}:${attached.owner}`);
}

export function backendAppId(model: Model, key: string): string {
  return appIdOf(model, "service", key);
}

interface Endpoint {
  readonly ip: string;
  readonly port: number;
  readonly isReady: boolean;
}

interface Published {
  /** The time at which each machine was first published, by IP address. It is -Infinity once the edges have it. */
  readonly sinceMs: Map<string, number>;
  readonly lastUsedMs: number | null;
  /** An app keeps its settings after its last route, because some edges still send requests to it. */
  readonly attached: AttachedSettings | undefined;
}

export class Backends {
  /** The time at which a backend must be translated again without any change, by key. */
  readonly dueMs = new Map<string, number>();
  /** The backends that use only terminating endpoints. The caller clears the set. */
  readonly terminating = new Set<string>();
  /** The backends whose requests go to another region until they have a ready endpoint again. */
  readonly failedOver = new Set<string>();
  /** The ready endpoint that the edges must have before a backend's terminating ones leave. The caller clears the map. */
  readonly awaited = new Map<string, { readonly ip: string; readonly machineId: string }>();
  readonly #model: Model;
  readonly #published = new Map<string, Published>();

  constructor(model: Model) {
    this.#model = model;
  }

  /** Records that the live edges can route to an endpoint. */
  confirm(key: string, ip: string): void {
    const sinceMs = this.#published.get(key)?.sinceMs;
    if (sinceMs?.has(ip)) sinceMs.set(ip, -Infinity);
  }

  /** Returns the app and machines of a backend, or null if no route uses it. */
  translate(key: string, nowMs: number): { outputs: Output[]; problems: string[] } | null {
    const model = this.#model;
    const before = this.#published.get(key);
    const [user] = model.attachments.group(`backend ${key}`);
    const attached = user ? user.appSettings?.[key] : before?.attached;
    const lastUsedMs = user ? null : (before?.lastUsedMs ?? nowMs);
    this.dueMs.delete(key);
    if (lastUsedMs !== null) {
      if (before === undefined || nowMs >= lastUsedMs + UNUSED_MS) {
        this.#published.delete(key);
        this.failedOver.delete(key);
        return null;
      }
      this.dueMs.set(key, lastUsedMs + UNUSED_MS);
    }
    const [namespace = "", name = "", number, grpc] = key.replace(/:.*/, "").split(".");
    const service = model.inputs.Service.get(keyOf({ namespace, name }));
    const port = service && findIngressPort(service, Number(number));
    const isGrpc = grpc !== undefined;
    const transport = service && port && transportOf(model, { service, port, isGrpc }, attached);
    const { protocol, tls } = transport?.ok ? transport.value : {};
    const external = service && externalNameOf(model, service);
    const serving =
      service && port && protocol && !external ? servingEndpoints(model, service, port) : [];
    const { permitted = [], rejected = [] } = Object.groupBy(serving, ({ ip }) =>
      isPermitted(model, namespace, ip) ? "permitted" : "rejected",
    );
    const used = this.#choose(key, permitted, nowMs);
    const sinceMs = new Map(used.map(({ ip }) => [ip, before?.sinceMs.get(ip) ?? nowMs]));
    this.#published.set(key, { sinceMs, lastUsedMs, attached });

    const app = backendAppId(model, key);
    const { region, digest } = model.settings;
    const suffix = digest(`${region} ${key}`);
    const machineAt = (id: string, host: string, target: number): Output => {
      const services = [{ name: "web", address: joinHostPort(host, target), protocol }];
      const body = { app, region, state: "started", services };
      return { kind: "machines", id: `${KUBERNETES_PREFIX}${id}:${suffix}`, body };
    };
    const machines = used.map(({ ip, port: target }) => machineAt(ip, ip, target));
    const first = used.findIndex(({ isReady }) => isReady);
    if (first >= 0 && used.some(({ isReady }) => !isReady))
      this.awaited.set(key, { ip: used[first]?.ip ?? "", machineId: machines[first]?.id ?? "" });
    if (external?.isListed && !external.service && port && protocol)
      machines.push(machineAt("external", external.host, externalPortOf(port)));
    const [hostApp] = attached?.relayedHost
      ? (model.outputs.get(`host ${attached.relayedHost}`) ?? [])
      : [];
    const body = {
      name: `${namespace}/${name}:${number}`,
      settings: {
        ...(hostApp?.body["settings"] as object | undefined),
        ...attached?.settings,
        ...(tls !== undefined && { upstream_tls: tls }),
        route_from: [`${KUBERNETES_PREFIX}*`],
      },
    };
    const problems = rejected
      .slice(0, 1)
      .map(
        ({ ip }) =>
          `Service ${namespace}/${name}: ${rejected.length} of its endpoints, such as ${ip}, are ignored,` +
          " because they are neither pods of its namespace nor in sources.kubernetes.external_networks",
      );
    return { outputs: [{ kind: "apps", id: app, body }, ...machines], problems };
  }

  /** Returns the ready endpoints, and the terminating ones while they are still needed. */
  #choose(key: string, serving: readonly Endpoint[], nowMs: number): readonly Endpoint[] {
    const ready = serving.filter(({ isReady }) => isReady);
    if (ready.length === 0 && serving.length > 0) {
      if (this.failedOver.has(key)) return [];
      this.terminating.add(key);
      this.dueMs.set(key, nowMs + FAILOVER_CHECK_MS);
      return serving;
    }
    this.failedOver.delete(key);
    const sinceMs = this.#published.get(key)?.sinceMs;
    const firstMs = ready.reduce((ms, { ip }) => Math.min(ms, sinceMs?.get(ip) ?? nowMs), nowMs);
    const kept = serving.filter(({ ip, isReady }) => isReady || sinceMs?.has(ip) === true);
    if (kept.length === ready.length || nowMs >= firstMs + CONFIRMATION_MS) return ready;
    this.dueMs.set(key, firstMs + CONFIRMATION_MS);
    return kept;
  }
}

export function findPort({ spec }: Service, wanted: number | string | undefined): Port | undefined {
  return spec.ports?.find(
    ({ name, port, protocol = "TCP" }) =>
      protocol === "TCP" && wanted === (typeof wanted === "string" ? name : port),
  );
}

/** Like ingress-nginx, also accepts a `targetPort`, and any number for an ExternalName Service. */
function findIngressPort(service: Service, wanted: number | string | undefined): Port | undefined {
  const { type, ports = [] } = service.spec;
  const found = findPort(service, wanted);
  if (found !== undefined || wanted === undefined) return found;
  if (type === "ExternalName" && typeof wanted === "number") return { port: wanted };
  return ports.find(
    ({ targetPort, protocol = "TCP" }) => protocol === "TCP" && targetPort === wanted,
  );
}

function externalPortOf({ port = 0, targetPort }: Port): number {
  return typeof targetPort === "number" && targetPort > 0 ? targetPort : port;
}

/** Returns the protocol of a port's machines, and the `upstream_tls` of its BackendTLSPolicy. */
function transportOf(
  model: Model,
  { service, port, isGrpc }: { service: Service; port: Port; isGrpc: boolean },
  attached: AttachedSettings | undefined,
): Result<{ protocol: string; tls: unknown }, string> {
  if (attached?.protocol === "tcp") return success({ protocol: "tcp", tls: undefined });
  const declared = port.appProtocol ?? "";
  const protocol = attached?.protocol ?? (isGrpc || H2C.has(declared) ? "h2c" : "http");
  const { isTls = false, isHttp2 = false } = HTTP_PROTOCOLS.get(protocol) ?? {};
  const tls = findBackendTls(model, service, port);
  if (!tls.ok) return tls;
  if (tls.value !== undefined)
    return success({ protocol: isHttp2 ? "h2" : "https", tls: tls.value });
  if (isTls || !TLS.has(declared.toLowerCase())) return success({ protocol, tls: undefined });
  return failure(`The Service ${keyOf(service.metadata)} needs TLS, but has no BackendTLSPolicy`);
}

function servingEndpoints({ inputs }: Model, service: Service, { name = "" }: Port): Endpoint[] {
  const slices = inputs.EndpointSlice.group(keyOf(service.metadata));
  // A dual-stack Service lists each pod once for each family.
  const family = (service.spec.ipFamilies ?? ["IPv4", "IPv6"]).find((one) =>
    slices.some(({ addressType, endpoints }) => addressType === one && Boolean(endpoints?.length)),
  );
  const byIp = new Map<string, Endpoint>();
  slices.sort((one, other) => compareText(one.metadata.name, other.metadata.name));
  for (const { addressType, ports, endpoints } of slices) {
    const port = ports?.find((one) => (one.name ?? "") === name)?.port;
    if (addressType !== family || port === undefined) continue;
    for (const { addresses, conditions = {} } of endpoints ?? []) {
      const [ip] = addresses;
      const { ready: isReady = true, serving = isReady } = conditions;
      if (ip !== undefined && (isReady || serving) && byIp.get(ip)?.isReady !== true)
        byIp.set(ip, { ip, port, isReady });
    }
  }
  return [...byIp.values()];
}

/** Returns whether a namespace's Services may have an endpoint with this address. */
export function isPermitted({ inputs, settings }: Model, namespace: string, ip: string): boolean {
  const pods = inputs.Pod.group(ip).map(({ metadata }) => metadata);
  if (pods.length === 0) return settings.isExternalAddress(ip);
  // The address of a pod that is being deleted may already belong to a new pod.
  const live = pods.filter(({ deletionTimestamp }) => deletionTimestamp === undefined);
  return (live.length > 0 ? live : pods).some((pod) => pod.namespace === namespace);
}

const H2C: ReadonlySet<string> = new Set(["kubernetes.io/h2c", "h2c", "http2", "grpc"]);
const TLS: ReadonlySet<string> = new Set(["https", "kubernetes.io/wss", "tls"]);
/** Maximum wait for the edges to confirm a new machine. A removal is urgent, and could otherwise arrive first. */
export const CONFIRMATION_MS = 10_000;
/** Time between two checks whether another region can replace terminating endpoints. */
const FAILOVER_CHECK_MS = 1_000;
/** Time for which a backend outlives its last route, so that every edge has the new rules by then. */
const UNUSED_MS = 5_000;

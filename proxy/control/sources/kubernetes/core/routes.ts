/** Attaches an HTTPRoute or GRPCRoute to the listeners of its parent Gateways. */
import { intersect, withinDomains } from "./hostnames.ts";
import {
  type Attachment,
  type Binding,
  type Fault,
  type Frontend,
  listenerKey,
  type Model,
  type RouteReport,
} from "./model.ts";
import { admits } from "./permissions.ts";
import {
  GATEWAY_GROUP,
  keyOf,
  type ParentReference,
  type Route,
  type RouteKind,
  type RouteRule,
} from "./resources.ts";
import { RuleConverter } from "./rules.ts";
import { SettingsFilters } from "./settings-filter.ts";

export interface TranslatedRoute {
  readonly attachment: Attachment | undefined;
  readonly report: RouteReport;
}

/** Returns undefined if none of the route's parents is a Gateway of this controller. */
export function translateRoute(
  model: Model,
  kind: RouteKind,
  route: Route,
): TranslatedRoute | undefined {
  const { metadata, spec } = route;
  const { namespace = "", creationTimestamp: createdAt = "" } = metadata;
  const attached = (spec.parentRefs ?? []).flatMap((reference) => {
    const { group = GATEWAY_GROUP, kind: parentKind = "Gateway" } = reference;
    if (group !== GATEWAY_GROUP || parentKind !== "Gateway") return [];
    const gateway = model.frontends.get(`Gateway ${keyOf({ namespace, ...reference })}`);
    if (gateway === undefined) return [];
    return [{ reference, ...attach(model, { kind, route, reference }, gateway) }];
  });
  if (attached.length === 0) return undefined;
  const converter = new RuleConverter(model, { kind, namespace });
  const filters = new SettingsFilters(model, namespace, converter);
  const rules = (spec.rules ?? []).map((rule) => filters.apply(rule));
  const converted = converter.convert(rules, (at) => `rules[${at}]`);
  const { appSettings, services, backends, backendFault, unsupported } = converter;
  const isUnsupported = unsupported.length > 0 && unsupported.length === spec.rules?.length;
  const parents = attached.map((parent) => {
    if (parent.rejection !== null || !isUnsupported) return parent;
    const message = `Matching requests get an error. ${unsupported.join("; ")}`;
    return { ...parent, rejection: { reason: "UnsupportedValue", message }, bindings: [] };
  });
  const bindings = attached.flatMap((parent) => parent.bindings);
  const id = `${kind} ${keyOf(metadata)}`;
  const parts = [{ ...converted, bindings }];
  const attachment = { id, namespace, createdAt, parts, backends: [...backends], appSettings };
  const gateways = attached
    .filter(({ rejection }) => rejection === null)
    .map(({ reference }) => keyOf({ namespace, ...reference }));
  const retryFault = findRetryFault(rules);
  const notes = [...filters.notes, ...(retryFault === null ? [] : [retryFault.message])];
  return {
    attachment: bindings.length === 0 ? undefined : attachment,
    report: {
      parents,
      backendFault,
      unsupported,
      retryFault,
      notes,
      services: [...services],
      gateways,
    },
  };
}

/** Edges apply their own retry rules, under which a request that has received a response is never sent again. */
function findRetryFault(rules: readonly RouteRule[]): Fault | null {
  const ignored = rules.flatMap(({ retry: { codes = [], attempts, backoff } = {} }, at) => {
    const fields = Object.entries({ codes: codes[0], attempts, backoff });
    const names = fields.flatMap(([name, value]) => (value === undefined ? [] : name));
    return names.length === 0 ? [] : `rules[${at}].retry (${names.join(", ")})`;
  });
  if (ignored.length === 0) return null;
  const message =
    `The route is served, but these fields are ignored: ${ignored.join(", ")}. Edges retry a` +
    " failed connection immediately, on up to proxy.attempts_max pods, and never retry a" +
    " response or a response timeout";
  return { reason: "UnsupportedValue", message };
}

function attach(
  model: Model,
  { kind, route, reference }: { kind: RouteKind; route: Route; reference: ParentReference },
  gateway: Frontend,
): { rejection: Fault | null; bindings: readonly Binding[] } {
  const reject = (reason: string, message: string) => ({
    rejection: { reason, message },
    bindings: [],
  });
  const named = gateway.listeners.filter(
    ({ name, port }) =>
      (reference.sectionName ?? name) === name && (reference.port ?? port) === port,
  );
  if (named.length === 0)
    return reject("NoMatchingParent", "The Gateway has no listener with this name and port");
  const allowing = named.filter(
    ({ kinds, allowed }) =>
      kinds.includes(kind) &&
      admits(model, { owner: gateway.namespace, allowed }, route.metadata.namespace ?? ""),
  );
  if (allowing.length === 0)
    return reject(
      "NotAllowedByListeners",
      "No listener allows this kind of route from this namespace",
    );
  const hostnames = route.spec.hostnames?.length ? route.spec.hostnames : [""];
  const bindings = allowing.flatMap(({ name, hostname: own }) =>
    withinDomains(intersect(hostnames, [own]), model.settings.domains).map((hostname) => ({
      listener: listenerKey(gateway.id, name),
      hostname,
    })),
  );
  if (bindings.length > 0) return { rejection: null, bindings };
  const message = "No hostname matches both a listener and the domains that this cluster may claim";
  return reject("NoMatchingListenerHostname", message);
}

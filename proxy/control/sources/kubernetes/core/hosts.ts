/**
 * Builds the app of one hostname or wildcard. The app has no machines, and its rules name the apps
 * of Services.
 *
 * Patina does not fall through from one hostname's app to another's, so the app contains the rules
 * of every route that can match its hostname: on each address and scheme, those of the most
 * specific listener.
 *
 * An app's settings have a size limit. The namespaces that share a hostname get equal parts of it,
 * so that one cannot displace the routes of another.
 */
import { outlineOf, REGEX_SIZE_MAX } from "#base/text/regex-outline.ts";
import { KUBERNETES_FALLBACK } from "#model/rows/kubernetes-ids.ts";
import { chunks, MATCHES_MAX, mergeKeyOf, mergeRules, rankLocations } from "./host-rules.ts";
import { coveringNames, toPattern, withinDomains } from "./hostnames.ts";
import { literalSegmentsOf } from "./matches.ts";
import {
  type ActiveListener,
  appIdOf,
  type AttachedRules,
  type Attachment,
  type Binding,
  compareAge,
  compareText,
  type ConvertedRules,
  type Match,
  type Model,
  type Output,
  type Rule,
} from "./model.ts";

interface PlacedRoute extends ConvertedRules {
  readonly attachment: Attachment;
  /** The parts of the attachment that apply to the name. */
  readonly parts: readonly AttachedRules[];
  readonly size: number;
}

/** Returns null if the name is not published. `overflow` lists the routes that do not fit. */
export function translateHost(
  model: Model,
  name: string,
): { outputs: Output[]; overflow: string[] } | null {
  const isNamed = name !== "" && model.listeners.group(name).length > 0;
  const own = model.attachments.group(`host ${name}`);
  if (!isNamed && own.length === 0) return null;
  if (!withinDomains([name], model.settings.domains).includes(name)) return null;
  const names = coveringNames(name);
  const listeners = selectListeners(model, names);
  const isBound = ({ parts }: Attachment): boolean =>
    parts.some(({ bindings }) =>
      bindings.some((one) => one.hostname === name && listeners.has(one.listener)),
    );
  if (!isNamed && !own.some(isBound)) return null;
  const candidates = new Set(names.flatMap((one) => model.attachments.group(`host ${one}`)));
  const placed = [...candidates]
    .sort(compareAge)
    .map((attachment) => place(model, attachment, names, listeners))
    .filter(({ size }) => size > 0);
  const isLarge = sizeOf(placed) > SIZE_MAX;
  const { rules: fitted, overflow } = fit(model, isLarge ? withMergedSizes(placed) : placed);
  const ranked = rankLocations(fitted);
  const parts = placed.flatMap((route) => route.parts);
  // A relay's app accepts connections only if all of its rules are for plain HTTP.
  const relay = parts.find((part) => part.relay !== undefined)?.relay;
  const fallback = { name: KUBERNETES_FALLBACK, respond: { status: 404 } };
  const routes = [...(isLarge ? mergeRules(ranked) : ranked), fallback];
  const app = hostAppId(model, name);
  const settings = {
    routes: relay === undefined ? routes : routes.flatMap(limitToHttp),
    ...Object.fromEntries(parts.flatMap(({ hostSettings = {} }) => Object.entries(hostSettings))),
    // A body must pass the limits of both apps, so only the destination's may apply.
    ...(placed.some(setsBodySize) && { body_bytes_max: 0 }),
  };
  const [ingress] = model.listeners
    .group(name)
    .filter(({ isIngress }) => isIngress)
    .sort((one, other) => compareText(one.namespace, other.namespace));
  const tls = model.settings.usesInternalCa(toPattern(name)) ? { tls: "internal" } : {};
  const target =
    relay === undefined ? { app, ...tls } : { app: relay, service: "web", tcp: "passthrough" };
  const outputs: Output[] = [
    { kind: "apps", id: app, body: { name: hostAppName(name, ingress), settings } },
    { kind: "hostnames", id: toPattern(name), body: target },
  ];
  return { outputs, overflow };
}

export function hostAppId(model: Model, name: string): string {
  if (name === "") return appIdOf(model, "wildcard", "");
  return name.startsWith("*.")
    ? appIdOf(model, "wildcard", name.slice(2))
    : appIdOf(model, "host", name);
}

/** The name records which namespace's Ingress holds the hostname, which an Ingress's status cannot prove. */
export function hostAppName(
  name: string,
  ingress: Pick<ActiveListener, "namespace" | "isGuest"> | undefined,
): string {
  if (ingress === undefined) return toPattern(name);
  const holder = `${ingress.isGuest ? "guest " : ""}Ingress in ${ingress.namespace}`;
  return `${toPattern(name)} (${holder})`;
}

function limitToHttp(rule: Rule): Rule[] {
  const all = (rule["listeners"] ?? [{ scheme: "http" }]) as readonly { scheme: string }[];
  const listeners = all.filter(({ scheme }) => scheme === "http");
  return listeners.length > 0 ? [{ ...rule, listeners }] : [];
}

function setsBodySize({ attachment: { appSettings = {} } }: PlacedRoute): boolean {
  return Object.values(appSettings).some(({ settings }) => "body_bytes_max" in settings);
}

/** Returns the listeners that receive the requests for the first of `names`, by key. */
function selectListeners(model: Model, names: readonly string[]): Map<string, ActiveListener> {
  const selected = new Map<string, ActiveListener>();
  const withGateway = new Set<string>();
  const withAny = new Set<string>();
  const socketOf = ({ address, scheme }: ActiveListener): string => `${address} ${scheme}`;
  for (const name of names) {
    // An Ingress adds to the routes of a wider Gateway listener, as an HTTPRoute would.
    const found = model.listeners
      .group(name)
      .filter((one) => !(one.isIngress ? withAny : withGateway).has(socketOf(one)));
    for (const listener of found) {
      withAny.add(socketOf(listener));
      if (!listener.isIngress) withGateway.add(socketOf(listener));
      if (listener.isServing) selected.set(listener.key, listener);
    }
  }
  return selected;
}

/** Returns a route's rules, limited to the hostnames and listeners through which it matches the name. */
function place(
  { settings: { ports } }: Model,
  attachment: Attachment,
  names: readonly string[],
  selected: ReadonlyMap<string, ActiveListener>,
): PlacedRoute {
  const rules: Rule[] = [];
  const widened: Rule[] = [];
  const parts: AttachedRules[] = [];
  for (const part of attachment.parts) {
    for (const { hostnames, sockets } of scopesOf(part.bindings, names, selected)) {
      parts.push(part);
      const limit = (rule: Rule): Rule[] => {
        if (!keepsListenerPort(rule))
          return chunks(sockets, LISTENERS_MAX).map((listeners) => ({
            ...rule,
            hostnames,
            listeners,
          }));
        return sockets.map((socket) => {
          const redirect = { ...rule.redirect, port: ports[socket.scheme] };
          return { ...rule, redirect, hostnames, listeners: [socket] };
        });
      };
      for (const rule of part.rules) rules.push(...limit(rule));
      for (const rule of part.widened) widened.push(...limit(rule));
    }
  }
  const size = [...rules, ...widened].reduce((sum, rule) => sum + sizeOfRule(rule), 0);
  return { attachment, parts, rules, widened, size };
}

function sizeOf(routes: readonly PlacedRoute[]): number {
  return routes.reduce((sum, { size }) => sum + size, 0);
}

/**
 * Returns the routes in the order in which they are admitted, with their sizes after `mergeRules`. Protected
 * Ingresses come first, because an open path could receive the requests of one that is omitted.
 */
function withMergedSizes(placed: readonly PlacedRoute[]): PlacedRoute[] {
  const counts = new Map<string, number>();
  const priorityOf = ({ attachment }: PlacedRoute): number => attachment.protection ?? 0;
  const ordered = placed.toSorted((one, other) => priorityOf(other) - priorityOf(one));
  return ordered.map((route) => {
    let size = 0;
    for (const rule of [...route.rules, ...route.widened]) {
      const action = mergeKeyOf(rule);
      const key = `${route.attachment.namespace} ${action}`;
      const count = action === null ? 0 : (counts.get(key) ?? 0);
      counts.set(key, count + 1);
      size += sizeOfRule(rule, count % MATCHES_MAX !== 0);
    }
    return { ...route, size };
  });
}

/** Returns the rule's part of `SIZE_MAX`, by the limit of which it uses the most. */
function sizeOfRule({ location: _location, ...rule }: Rule, isMerged = false): number {
  // A merged rule repeats another's match, and the same expression for a path is counted only once.
  if (isMerged && rule.match?.every((one) => !("headers_regex" in one)))
    return JSON.stringify(rule.match).length;
  const sources = (rule.match ?? [])
    .flatMap((match) => Object.entries(match).filter(([key]) => key.endsWith("_regex")))
    .flatMap(([, value]) => (typeof value === "string" ? value : Object.values(value as object)));
  const regexSize = sources.reduce((sum: number, one: string) => sum + outlineOf(one).size, 0);
  const byRegexes = Math.ceil((regexSize * SIZE_MAX) / REGEX_SIZE_MAX);
  return Math.max(JSON.stringify(rule).length + 1, RULE_SIZE_MIN, byRegexes);
}

/** Finds the most specific binding on each address and scheme, and groups those by their hostnames. */
function scopesOf(
  bindings: readonly Binding[],
  names: readonly string[],
  selected: ReadonlyMap<string, ActiveListener>,
) {
  const patternBySocket = new Map<string, { pattern: string; listener: ActiveListener }>();
  for (const name of names) {
    for (const { hostname, isOneLabel, listener: key } of bindings) {
      const listener = hostname === name ? selected.get(key) : undefined;
      if (listener === undefined) continue;
      const pattern = isOneLabel === true ? name : toPattern(name);
      patternBySocket.getOrInsert(`${listener.address} ${listener.scheme}`, { pattern, listener });
    }
  }
  return [...Map.groupBy(patternBySocket.values(), ({ pattern }) => pattern)].map(
    ([pattern, entries]) => ({
      hostnames: pattern === "*" ? undefined : [pattern],
      sockets: entries.map(({ listener: { scheme, address } }) => ({
        scheme,
        address: address ?? undefined,
      })),
    }),
  );
}

/** Patina's redirect to another host uses the scheme's default port, and the Gateway API's the listener's. */
function keepsListenerPort({ redirect }: Rule): boolean {
  return redirect?.["host"] !== undefined && (redirect["scheme"] ?? redirect["port"]) === undefined;
}

/** Orders the routes and omits those that exceed their namespace's share. */
function fit(model: Model, placed: readonly PlacedRoute[]): { rules: Rule[]; overflow: string[] } {
  const namespaces = [...Map.groupBy(placed, ({ attachment }) => attachment.namespace).values()]
    .map((routes) => ({ routes, size: sizeOf(routes) }))
    .sort((one, other) => one.size - other.size);
  const complete = new Set<PlacedRoute>();
  const last: Rule[] = [];
  const overflow: string[] = [];
  let left = SIZE_MAX;
  for (const [at, { routes, size }] of namespaces.entries()) {
    const share = Math.floor(left / (namespaces.length - at));
    left -= Math.min(size, share);
    if (size <= share) {
      for (const route of routes) complete.add(route);
      continue;
    }
    let used = BLOCKERS_SIZE_MAX;
    const { kept = [], omitted = [] } = Object.groupBy(routes, (route) =>
      (used += route.size) <= share ? "kept" : "omitted",
    );
    const blockers = blockersFor(omitted);
    // Without the blockers, the namespace's remaining rules would receive the omitted routes' requests.
    const fits = share >= BLOCKERS_SIZE_MAX && JSON.stringify(blockers).length <= BLOCKERS_SIZE_MAX;
    if (fits) last.push(...blockers, ...orderRules(model, kept));
    overflow.push(...(fits ? omitted : routes).map(({ attachment }) => attachment.id));
  }
  const whole = placed.filter((route) => complete.has(route));
  return { rules: [...orderRules(model, whole), ...last], overflow };
}

/**
 * Returns the routes' rules in order. The first of two equal matches wins. A widened rule loses such a tie
 * with another namespace's rule, which it must not break. It wins within its own namespace, whose other
 * rule may lead to the Service that the widened rule was meant to protect.
 */
function orderRules({ settings }: Model, placed: readonly PlacedRoute[]): Rule[] {
  const routes = placed.toSorted((one, other) => compareAge(one.attachment, other.attachment));
  const widened = routes.flatMap((route) => route.widened);
  if (widened.length === 0) return routes.flatMap(({ rules }) => rules);
  const keysOf = ({ namespace }: Attachment, { match = [] }: Rule): string[] =>
    match.map((one) => `${namespace} ${one.path === undefined} ${settings.pathKeyOf(one)}`);
  const widenedByKey = new Map<string, Rule[]>();
  for (const { attachment, widened: own } of routes) {
    for (const rule of own)
      for (const key of keysOf(attachment, rule)) widenedByKey.getOrInsert(key, []).push(rule);
  }
  const ordered = new Set<Rule>();
  for (const { attachment, rules } of routes) {
    for (const rule of rules) {
      for (const key of keysOf(attachment, rule)) {
        for (const tied of widenedByKey.get(key) ?? []) ordered.add(tied);
        widenedByKey.delete(key);
      }
      ordered.add(rule);
    }
  }
  return [...ordered.union(new Set(widened))];
}

/**
 * Returns rules that respond with 500 for the paths of omitted routes, or for all paths if there
 * are many.
 */
function blockersFor(routes: readonly PlacedRoute[]): Rule[] {
  const all = routes.flatMap(({ rules, widened }) => [...rules, ...widened]);
  const byScope = Map.groupBy(all, ({ hostnames, listeners }) =>
    JSON.stringify([hostnames, listeners]),
  );
  return [...byScope.values()].map((rules) => {
    const paths = new Set(rules.flatMap(({ match = [] }) => match.map(prefixOf)));
    const isShort = paths.size <= MATCHES_MAX && [...paths].join().length <= BLOCKERS_SIZE_MAX / 4;
    const match = (isShort ? [...paths].sort(compareText) : ["/"]).map((path) => ({
      path_prefix: path,
    }));
    const { hostnames, listeners } = rules[0] as Rule;
    return { hostnames, listeners, match, respond: { status: 500 } };
  });
}

function prefixOf({ path, path_prefix: prefix, path_regex: source }: Match): string {
  return path ?? prefix ?? (typeof source === "string" ? literalSegmentsOf(source) : "/");
}

/** Characters of JSON for all rules, which leaves a margin below the limit of an app's settings. */
const SIZE_MAX = 500_000;
/** Counting each rule as at least this many characters keeps their number below 5,000. */
const RULE_SIZE_MIN = 110;
const BLOCKERS_SIZE_MAX = 8_000;
/** The limit of a routing rule. */
const LISTENERS_MAX = 16;

/**
 * Compares the Ingresses for one host, which ingress-nginx merges into one server. Each Ingress
 * gets a row with what the others mean for it, so a change repeats only the translations that it
 * affects.
 */
import { outlineOf } from "#base/text/regex-outline.ts";
import type { HostFacts } from "./host-facts.ts";
import { readHostProtections } from "./host-protections.ts";
import { certificateNamesFor, coveringNames, covers } from "../hostnames.ts";
import { isImplicitPath, pathsByHost } from "./ingress-groups.ts";
import { compareAge, type Model } from "../model.ts";
import { isCanary, protectionOf, usesRegex } from "./nginx-annotations.ts";
import { isAcmePath, looksLikeRegex, type PathFacts } from "./nginx-locations.ts";
import { type Ingress, type IngressPath, keyOf } from "../resources.ts";

interface Location {
  readonly ingress: Ingress;
  readonly entry: IngressPath;
  readonly path: string;
  /** The lower-case text with which every matching request starts. */
  readonly head: string;
  readonly protection: number;
  readonly isDefault: boolean;
}

export class IngressHosts {
  readonly #model: Model;
  readonly #keysByHost = new Map<string, readonly string[]>();

  constructor(model: Model) {
    this.#model = model;
  }

  /** Writes the rows of a host's Ingresses. Returns false if no Ingress of any class has the host. */
  update(host: string): boolean {
    const { inputs, frontends, listeners, hostFacts } = this.#model;
    const all = [host, `canary ${host}`].flatMap((group) => inputs.Ingress.group(group));
    const own = all
      .map((ingress) => ({
        ingress,
        id: keyOf(ingress.metadata),
        createdAt: ingress.metadata.creationTimestamp ?? "",
      }))
      .filter(({ id }) => frontends.get(`Ingress ${id}`) !== undefined)
      .sort(compareAge)
      .map(({ ingress }) => ingress);
    const holders = new Set(
      listeners.group(host).flatMap((one) => (one.isIngress ? one.namespace : [])),
    );
    // A namespace that does not hold the host must not affect it, but can still serve its aliases.
    const servers = Map.groupBy(own, ({ metadata: { namespace = "" } }) =>
      holders.has(namespace) ? "" : namespace,
    );
    const rows = new Map(
      servers.values().flatMap((members) => compare(this.#model, host, members)),
    );
    for (const key of new Set([...(this.#keysByHost.get(host) ?? []), ...rows.keys()]))
      hostFacts.set(key, rows.get(key));
    if (rows.size > 0) this.#keysByHost.set(host, [...rows.keys()]);
    else this.#keysByHost.delete(host);
    return all.length > 0;
  }
}

export function hostFactsKey({ metadata }: Ingress, host: string): string {
  return `${keyOf(metadata)} ${host}`;
}

/** Returns whether a `tls` entry applies to a host, whether or not it has a usable Secret. */
export function hasTls({ spec }: Ingress, host: string): boolean {
  const lists = (spec.tls ?? []).map(({ hosts }) => (hosts?.length ? hosts : [""]));
  return host !== "" && lists.flat().some((one) => covers(one, host));
}

function compare(model: Model, host: string, members: readonly Ingress[]): [string, HostFacts][] {
  const protectionsOf = readHostProtections(model, host, members);
  const mains = members.filter((one) => !isCanary(one));
  const hasRegex = mains.some((one) => usesRegex(one, pathsByHost(one).get(host) ?? []));
  const locations = mains.flatMap((one) => locationsOf(one, host, hasRegex));
  const factsOf = comparePaths(locations, hasRegex);
  const byIngress = Map.groupBy(locations, ({ ingress }) => ingress);
  const hasRest =
    !locations.some(({ path, entry }) => path === "/" && entry.pathType !== "Exact") &&
    coveringNames(host).every((name) => model.listeners.group(name).every((one) => one.isIngress));
  const tls = tlsOf(model, host, mains);
  return mains.map((one, at) => [
    hostFactsKey(one, host),
    {
      ...protectionsOf(one),
      tls,
      ownsRest: hasRest && at === 0,
      paths: byIngress.get(one)?.map(factsOf) ?? [],
    },
  ]);
}

function locationsOf(ingress: Ingress, host: string, hasRegex: boolean): Location[] {
  const protection = protectionOf(ingress);
  return (pathsByHost(ingress).get(host) ?? []).map((entry) => {
    const path = entry.path || "/";
    const literal =
      hasRegex || looksLikeRegex(entry) ? outlineOf(`^${path}`).prefix : path.replace(/\*$/, "");
    const isDefault = isImplicitPath(ingress, entry);
    return { ingress, entry, path, head: literal.toLowerCase(), protection, isDefault };
  });
}

function comparePaths(all: readonly Location[], hasRegex: boolean): (one: Location) => PathFacts {
  const byPath = Map.groupBy(all, ({ path }) => path);
  const protectors = all.filter(({ protection, entry }) => protection > 0 && !isAcmePath(entry));
  return (own) => {
    const { ingress, entry, path, head, protection } = own;
    const isAcme = isAcmePath(entry);
    const overlaps = (other: Location): boolean =>
      head.startsWith(other.head) || other.head.startsWith(head);
    const rivals = protectors.filter(
      (one) => (isAcme || one.ingress !== ingress) && one.protection >= protection && overlaps(one),
    );
    // An expression ranks just above its literal start, which can tie with a path that is slightly longer.
    const reach = head.length + Number(looksLikeRegex(entry));
    const outer = rivals.filter(
      (one) => one.head.length <= reach || (hasRegex && one.path.length <= path.length),
    );
    const equal = byPath.get(path) ?? [];
    const same = equal.filter((one) => kindOf(one) === kindOf(own));
    const winner = same.find(({ isDefault }) => !isDefault) ?? same[0] ?? own;
    const { name, namespace } = winner.ingress.metadata;
    return {
      hasRegex,
      protection,
      isInProtectedPath: outer.length > 0,
      isException: outer.some((one) => one.protection > protection),
      overlapsProtection: rivals.length > 0,
      types: [...new Set(equal.map((one) => one.entry.pathType))],
      hasBarePath: path.endsWith("/") && byPath.has(path.slice(0, -1)),
      replacedBy:
        winner === own
          ? undefined
          : { name, namespace, isReported: !own.isDefault && winner.ingress !== ingress },
    };
  };
}

function kindOf({ path, entry: { pathType } }: Location): string {
  return path.endsWith("/") && pathType !== "Exact" ? "Prefix" : pathType;
}

function tlsOf({ requests }: Model, host: string, members: readonly Ingress[]): HostFacts["tls"] {
  if (host === "") return "none";
  if (members.some((one) => hasTls(one, host))) return "listed";
  const wildcard = certificateNamesFor(host).at(-1);
  const isImplied = ({ metadata, spec }: Ingress): boolean =>
    Boolean(spec.tls?.length) || requests.group(`${metadata.namespace} ${wildcard}`).length > 0;
  return members.some(isImplied) ? "implied" : "none";
}

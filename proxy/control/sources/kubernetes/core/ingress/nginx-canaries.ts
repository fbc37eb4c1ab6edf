/**
 * Translates ingress-nginx's canaries. A canary has no rules of its own. It adds to those of the Ingress in
 * its namespace that has the same host and path, whose other annotations then apply to both.
 */
import { resolveBackend } from "../backends.ts";
import { compareAge, type Model } from "../model.ts";
import { Annotations, isProtection, NGINX_PREFIX } from "./nginx-annotations.ts";
import { referenceOf } from "./nginx-paths.ts";
import {
  type ExtendedRule,
  type Ingress,
  type IngressPath,
  keyOf,
  type RouteMatch,
} from "../resources.ts";

interface Canary {
  /** The conditions that override the weight, in the order of their precedence. */
  readonly choices: readonly { readonly match: RouteMatch; readonly isCanary: boolean }[];
  readonly weight: number;
  readonly total: number;
  readonly hasAffinity: boolean;
}

interface Place {
  readonly main: Ingress;
  readonly host: string;
  readonly entry: IngressPath;
}

/** Returns the rules that replace the rule of a path. */
export function applyCanary(model: Model, place: Place, rule: ExtendedRule): ExtendedRule[] {
  const [[base] = [], [main] = []] = [rule.matches, rule.backendRefs];
  const found = main && findCanary(model, place);
  if (!found) return [rule];
  const canary = readCanary(model, new Annotations(found.ingress, true));
  const { weight, total } = canary;
  const chosen = canary.choices.map(({ match, isCanary: isChosen }) => ({
    ...rule,
    matches: [{ ...base, ...match }],
    backendRefs: [isChosen ? found.reference : main],
  }));
  // The canary comes first, so that its sticky clients stay with it when its weight grows.
  const share = Math.round((Math.min(weight, total) / total) * SHARES);
  const backendRefs = [
    { ...found.reference, weight: share },
    { ...main, weight: SHARES - share },
  ];
  const isSticky = canary.hasAffinity || rule.attached?.settings["sticky_cookie"] !== undefined;
  const fields = { ...rule.fields, sticky: isSticky ? "ip" : undefined };
  return [...chosen, { ...rule, backendRefs, fields }];
}

/** Describes what a canary does not achieve. */
export function describeCanary(model: Model, ingress: Ingress): string[] {
  if (!model.settings.hasNginxAnnotations)
    return ["A canary Ingress receives no requests without sources.kubernetes.nginx_annotations"];
  const annotations = new Annotations(ingress, true);
  readCanary(model, annotations);
  const { notes } = annotations;
  const { namespace, annotations: all = {} } = ingress.metadata;
  for (const [host, entry] of entriesOf(ingress)) {
    const main = model.inputs.Ingress.group(host).find(
      (one) =>
        one.metadata.namespace === namespace &&
        model.frontends.get(`Ingress ${keyOf(one.metadata)}`) !== undefined &&
        findEntry(one, host, entry) !== undefined,
    );
    const isChosen = main && findCanary(model, { main, host, entry })?.ingress === ingress;
    const reason = main
      ? (findObstacle(model, main, ingress, entry) ?? "an older canary has that path")
      : "no Ingress in its namespace has that host and path";
    if (!isChosen)
      notes.add(
        `The canary receives no requests for ${host}${entry.path ?? "/"}, because ${reason}`,
      );
    for (const [key, value] of Object.entries(main && isChosen ? all : {})) {
      const isOwn = key.startsWith(NGINX_PREFIX) && !/\/(?:canary|affinity$)/.test(key);
      if (isOwn && main?.metadata.annotations?.[key] !== value)
        annotations.ignore(key.slice(NGINX_PREFIX.length), "a canary uses the main Ingress's");
    }
  }
  return [...notes];
}

function findCanary(model: Model, { main, host, entry }: Place) {
  if (!model.settings.hasNginxAnnotations) return undefined;
  const group = model.inputs.Ingress.group(`canary ${host}`).filter(
    (one) => one.metadata.namespace === main.metadata.namespace,
  );
  const usable = group.flatMap((ingress) => {
    const id = `Ingress ${keyOf(ingress.metadata)}`;
    const own = findEntry(ingress, host, entry);
    if (own === undefined || model.frontends.get(id) === undefined) return [];
    if (findObstacle(model, main, ingress, own) !== undefined) return [];
    const createdAt = ingress.metadata.creationTimestamp ?? "";
    return { id, createdAt, ingress, reference: referenceOf(own) };
  });
  return usable.sort(compareAge)[0];
}

/** A faulty canary must neither break the main Ingress nor lose a protection that only it has. */
function findObstacle(model: Model, main: Ingress, canary: Ingress, entry: IngressPath) {
  const { namespace = "", annotations = {} } = canary.metadata;
  const [differing] =
    Object.entries(annotations).find(
      ([key, value]) => isProtection(key) && main.metadata.annotations?.[key] !== value,
    ) ?? [];
  if (differing !== undefined) return `its annotation ${differing} differs from the main Ingress's`;
  const backend = resolveBackend(model, { kind: "Ingress", namespace }, referenceOf(entry));
  if (backend.ok || backend.error.reason === "UnsupportedProtocol") return undefined;
  return `its backend cannot be used: ${backend.error.message}`;
}

function readCanary({ settings }: Model, annotations: Annotations): Canary {
  const choices: Canary["choices"][number][] = [];
  const [header, value, pattern, cookie] = [
    "header",
    "header-value",
    "header-pattern",
    "cookie",
  ].map((name) => annotations.get(`canary-by-${name}`));
  const add = (annotation: string, written: object, match: RouteMatch, isChosen = true): void => {
    const read = settings.readRule({ match: [{ ...written }] });
    if (read.ok) choices.push({ match, isCanary: isChosen });
    else annotations.ignore(annotation, read.error);
  };
  const addExact = (kind: "header" | "cookie", name: string, text: string, isChosen = true) => {
    const written = { [name]: text };
    const match = [{ name, value: text }];
    add(`canary-by-${kind}`, { [`${kind}s`]: written }, { [`${kind}s`]: match }, isChosen);
  };
  if (header !== undefined && value !== undefined) addExact("header", header, value);
  else if (header !== undefined && pattern !== undefined) {
    // Kubernetes matches the whole value, and nginx any part of it.
    const whole = { type: "RegularExpression", name: header, value: `.*(?:${pattern}).*` };
    const written = { headers_regex: { [header]: `^(?:${whole.value})$` } };
    add("canary-by-header-pattern", written, { headers: [whole] });
  } else if (header !== undefined) {
    addExact("header", header, "always");
    addExact("header", header, "never", false);
  }
  if (cookie !== undefined) {
    addExact("cookie", cookie, "always");
    addExact("cookie", cookie, "never", false);
  }
  return {
    choices,
    weight: annotations.number("canary-weight") ?? 0,
    total: Math.max(annotations.number("canary-weight-total") ?? 0, 100),
    hasAffinity: annotations.get("affinity") === "cookie",
  };
}

function findEntry(ingress: Ingress, host: string, { path }: IngressPath): IngressPath | undefined {
  const isSame = ([one, entry]: [string, IngressPath]): boolean =>
    one === host && (entry.path || "/") === (path || "/");
  return entriesOf(ingress).find(isSame)?.[1];
}

function entriesOf({ spec: { rules = [] } }: Ingress): [host: string, entry: IngressPath][] {
  return rules.flatMap(({ host = "", http }) =>
    (http?.paths ?? []).map((entry): [string, IngressPath] => [host, entry]),
  );
}

/** The largest weight that a routing rule accepts. */
const SHARES = 1_000_000;

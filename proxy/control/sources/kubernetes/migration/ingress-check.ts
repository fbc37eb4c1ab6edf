/**
 * Finds the chart's values that a cluster's Ingresses need, and lists what still differs from
 * ingress-nginx.
 */
import { PatinaError } from "#base/errors.ts";
import { kubernetesSection } from "#proxy/config/kubernetes-section.ts";
import { entryForAuthUrl, parseAuthUrl } from "../core/auth-destinations.ts";
import { externalNameOf } from "../core/external-names.ts";
import { coveringNames } from "../core/hostnames.ts";
import { uncertifiedHosts } from "../core/ingress/ingress-certificates.ts";
import { pathsByHost } from "../core/ingress/ingress-groups.ts";
import { hasTls } from "../core/ingress/ingress-hosts.ts";
import { NO_SIGN_IN } from "../core/ingress/nginx-auth.ts";
import type { Model } from "../core/model.ts";
import { hasProtection, NGINX_PREFIX, nginxValue } from "../core/ingress/nginx-annotations.ts";
import { type Ingress, keyOf } from "../core/resources.ts";
import type { ClusterObjects } from "./cluster-objects.ts";
import { backendsOf, translateDry } from "./dry-run.ts";
import { readOldController } from "./old-controller.ts";

interface IngressFindings {
  /** `NAMESPACE/NAME`. */
  readonly ingress: string;
  /**
   * Some requests would get an error or lose a protection, or a hostname or certificate would not
   * be served.
   */
  readonly fails: boolean;
  readonly differences: readonly string[];
}

interface IngressCheck {
  /** The findings assume `values`. */
  readonly findings: readonly IngressFindings[];
  readonly values: Readonly<Record<string, unknown>>;
  /** The differences that do not belong to a particular Ingress. */
  readonly differences: readonly string[];
}

export interface CheckOptions {
  readonly class?: string;
  readonly defaultCertificate?: string;
  /** Whether ingress-nginx runs with `--enable-ssl-passthrough`, if the input lacks its arguments. */
  readonly sslPassthrough?: "on" | "off";
}

/** The name of one of the chart's values, and an entry that it must have. */
type Need = readonly [value: string, entry: string];

export function checkIngresses(objects: ClusterObjects, options: CheckOptions = {}): IngressCheck {
  const { flags, defaultAnnotations, env, service, differences, failures } = readOldController(
    objects,
    options.class,
  );
  const hasPassthrough = objects.ingresses.some((one) => hasProtection(one, "ssl-passthrough"));
  // Without this argument, ingress-nginx ignores the annotation, and the pods may not serve TLS.
  const isRelayed =
    options.sslPassthrough === undefined
      ? flags?.has("enable-ssl-passthrough")
      : options.sslPassthrough === "on";
  const ignoresPassthrough = hasPassthrough && isRelayed === false;
  const base = {
    nginxAnnotations: true,
    defaultCertificate: options.defaultCertificate ?? flags?.get("default-ssl-certificate"),
    defaultAnnotations,
    ignoredAnnotations: ignoresPassthrough ? ["ssl-passthrough"] : [],
  };
  // The destination of an auth check can depend on which namespaces share its host.
  const sharedHosts = findSharedHosts(translateWith(objects, base));
  const draft = translateWith(objects, { ...base, sharedHosts });
  const needs = new Map(
    draft.inputs.Ingress.all().map((one) => [keyOf(one.metadata), needsOf(draft, objects, one)]),
  );
  const all = [...needs.values()].flat();
  const lists = ["authDestinations", "externalNames", "externalNetworks"].map((name) => {
    const entries = all.flatMap(([value, entry]) => (value === name ? entry : []));
    return [
      name,
      [...new Set(entries)].filter((one) => configOf({ [name]: [one] }).success).sort(),
    ] as const;
  });
  const ofSource = { ...base, sharedHosts, ...Object.fromEntries(lists) };
  const model = translateWith(objects, ofSource);
  const findings = model.inputs.Ingress.all().map((ingress) => {
    const key = keyOf(ingress.metadata);
    const own = examine(model, objects, ingress);
    const faults = [...failures, ...findSecretFaults(objects, ingress)];
    if (isRelayed === undefined && hasProtection(ingress, "ssl-passthrough"))
      faults.push(PASSTHROUGH_QUESTION);
    const needed = (needs.get(key) ?? []).map(
      ([value, entry]) => `It needs ${entry} in the value ${value}`,
    );
    return {
      ingress: key,
      fails: own.fails || faults.length > 0,
      differences: [...new Set([...faults, ...own.differences, ...needed])],
    };
  });
  const values = Object.entries({
    ...ofSource,
    sslPassthrough: hasPassthrough && isRelayed === true,
    defaultClass: flags?.has("watch-ingress-without-class"),
    service,
    env,
  }).filter(([, value]) => value === true || Object.keys(value ?? {}).length > 0);
  return {
    findings,
    values: Object.fromEntries(values),
    differences: [
      ...failures,
      ...(hasPassthrough && isRelayed === undefined ? [PASSTHROUGH_QUESTION] : []),
      ...differences,
    ],
  };
}

/** Converts values of the chart to `[sources.kubernetes]`, as its templates do. */
function configOf(values: object) {
  const entries = Object.entries(values).map(([name, value]) => [
    name.replaceAll(/[A-Z]/g, "_$&").toLowerCase(),
    value,
  ]);
  return kubernetesSection.safeParse(Object.fromEntries(entries));
}

function translateWith(objects: ClusterObjects, values: object): Model {
  const { data, error } = configOf(values);
  if (error === undefined) return translateDry(objects, data);
  const lines = error.issues.map(
    ({ path, message }) => `${path.join(".")} is invalid; allowed: ${message}`,
  );
  throw new PatinaError("USAGE", lines.join("\n"));
}

/** Returns the namespaces for each host on which the Ingresses of several overlap. */
function findSharedHosts({ requests }: Model): Record<string, string[]> {
  const byHost = new Map<string, Set<string>>();
  for (const { frontend } of requests.all())
    for (const { hostname } of frontend.listeners)
      byHost.getOrInsert(hostname, new Set()).add(frontend.namespace);
  const entries = [...byHost.keys()].sort().map((host): [string, string[]] => {
    const names = host === "" ? [""] : coveringNames(host).slice(0, -1);
    return [host || "_", [...new Set(names.flatMap((one) => [...(byHost.get(one) ?? [])]))].sort()];
  });
  return Object.fromEntries(entries.filter(([, namespaces]) => namespaces.length > 1));
}

function needsOf(model: Model, objects: ClusterObjects, ingress: Ingress): Need[] {
  const needs: Need[] = [];
  const { namespace = "" } = ingress.metadata;
  const { sharedHosts, defaultCertificate } = model.settings;
  for (const host of pathsByHost(ingress).keys()) {
    if (sharedHosts.has(host || "_")) needs.push(["sharedHosts", host || "_"]);
    const url = parseAuthUrl(nginxValue(ingress, "auth-url"), host);
    const origin = url && entryForAuthUrl(model, url);
    if (origin && !origin.endsWith(`.${namespace}.svc`)) needs.push(["authDestinations", origin]);
  }
  for (const { key } of backendsOf(ingress)) {
    const service = model.inputs.Service.get(key);
    const external = service && externalNameOf(model, service);
    if (external && external.service?.namespace !== namespace)
      needs.push([external.isAddress ? "externalNetworks" : "externalNames", external.host]);
    for (const address of manualAddressesOf(objects, key) ?? [])
      needs.push(["externalNetworks", address]);
  }
  const { listeners = [] } = model.frontends.get(`Ingress ${keyOf(ingress.metadata)}`) ?? {};
  if (
    defaultCertificate &&
    listeners.some((one) => one.scheme === "https" && one.certificates.length === 0)
  )
    needs.push(["defaultCertificate", defaultCertificate]);
  return needs;
}

/** Names the Ingress's Secrets whose type the edges do not watch. ingress-nginx ignores the type. */
function findSecretFaults({ secrets }: ClusterObjects, ingress: Ingress): string[] {
  const { namespace = "" } = ingress.metadata;
  const used = [
    ...(ingress.spec.tls ?? []).map(({ secretName = "" }) => secretName),
    ...["auth-secret", "auth-tls-secret", "proxy-ssl-secret"].map((one) =>
      nginxValue(ingress, one),
    ),
  ].map((name) => (name.includes("/") ? name : keyOf({ namespace, name })));
  return secrets
    .filter(({ type }) => type !== "Opaque" && type !== "kubernetes.io/tls")
    .filter(({ metadata }) => used.includes(keyOf(metadata)))
    .map(
      ({ metadata, type }) =>
        `The edges cannot read the Secret ${keyOf(metadata)} of the type ${type}; copy it to an Opaque Secret`,
    );
}

/** Returns the endpoints of a Service that are not pods, or null if the input does not show them. */
function manualAddressesOf({ services, slices }: ClusterObjects, key: string): string[] | null {
  const spec = services.find(({ metadata }) => keyOf(metadata) === key)?.spec;
  if (!spec || spec.type === "ExternalName" || Object.keys(spec.selector).length > 0) return [];
  const own = slices.filter(
    ({ metadata: { namespace, labels } }) =>
      `${namespace}/${labels["kubernetes.io/service-name"]}` === key,
  );
  const manual = own.flatMap(({ endpoints }) => endpoints).filter(({ targetRef }) => !targetRef);
  return own.length === 0 ? null : manual.flatMap(({ addresses }) => addresses);
}

function examine(
  model: Model,
  objects: ClusterObjects,
  ingress: Ingress,
): Omit<IngressFindings, "ingress"> {
  const id = `Ingress ${keyOf(ingress.metadata)}`;
  const [frontend, report] = [model.frontends.get(id), model.reports.get(id)];
  const [entry] =
    (model.statuses.get(id)?.status as Ingress["status"])?.loadBalancer?.ingress ?? [];
  const warnings = model.warnings.get(id)?.messages ?? [];
  const hasDefault = model.settings.defaultCertificate !== undefined;
  const uncertified = frontend && !hasDefault ? uncertifiedHosts(model, ingress, frontend) : [];
  const needsHttps = (host: string): boolean =>
    hasTls(ingress, host) ||
    (host === "" && Boolean(ingress.spec.tls?.length)) ||
    /^(?:1|t|true)$/i.test(nginxValue(ingress, "force-ssl-redirect"));
  const annotations = Object.entries(ingress.metadata.annotations ?? {}).flatMap(([key, value]) =>
    key.startsWith(NGINX_PREFIX) && value !== "false"
      ? `${key.slice(NGINX_PREFIX.length)}=${value}`
      : [],
  );
  return {
    fails:
      entry === undefined ||
      entry.ports !== undefined ||
      uncertified.some(needsHttps) ||
      warnings.some((text) => text.includes(NO_SIGN_IN)),
    differences: [
      ...["frontend", "route", "status"].flatMap(
        (stage) => model.problems.get(`error in ${stage} ${id}`) ?? [],
      ),
      ...warnings,
      ...(report?.unsupported ?? []).map((text) => `Requests get an error for ${text}`),
      ...uncertified.map(
        (host) =>
          `HTTPS for ${host || "its rule without a host"} needs a default certificate; name its Secret with --default-certificate`,
      ),
      ...backendsOf(ingress)
        .filter(({ key }) => manualAddressesOf(objects, key) === null)
        .map(
          ({ key }) =>
            `The Service ${key} has no selector, so its endpoints may need externalNetworks`,
        ),
      ...DIFFERENCES.flatMap(([pattern, text]) =>
        annotations.some((one) => pattern.test(one)) ? text : [],
      ),
    ],
  };
}

const PASSTHROUGH_QUESTION =
  "Does ingress-nginx run with --enable-ssl-passthrough? Without that argument it ignores ssl-passthrough, and the pods may not serve TLS. Run the command again with --ssl-passthrough on or off";

/**
 * The differences of annotations that work, which therefore cause no Event. The patterns match
 * `NAME=VALUE`.
 */
const DIFFERENCES: readonly (readonly [RegExp, string])[] = [
  [/^auth-secret=/, "Users with DES hashes (htpasswd -d) cannot sign in"],
  [
    /^auth-tls-secret=/,
    "A rejected client gets 403 instead of 400, and the paths fail if the Secret has ca.crl",
  ],
  [
    /^\w+-snippet=.*add_header/s,
    "add_header also applies to the pods' errors, unless the header lets clients cache them",
  ],
  [
    /^limit-rp[sm]=/,
    "Rate limits respond with 429 instead of 503, and count for each Service separately",
  ],
  [
    /^affinity=/,
    "Existing sessions are assigned to a pod again, because the cookie has another format",
  ],
  [/^canary-weight=/, "A canary without ready pods responds with 503 to its share of the requests"],
  [/^enable-cors=/, "A preflight from an origin that is not allowed gets 403"],
];

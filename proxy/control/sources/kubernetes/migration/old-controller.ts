/** Converts ingress-nginx's arguments, ConfigMap and Service to values of Patina's chart. */
import { APP_SETTINGS } from "#proxy/filters/settings.ts";
import { keyOf } from "../core/resources.ts";
import type { ClusterObjects } from "./cluster-objects.ts";

export interface OldController {
  /** The arguments without their dashes, or undefined if the input lacks the controller. */
  readonly flags: ReadonlyMap<string, string> | undefined;
  readonly defaultAnnotations: Record<string, string>;
  readonly env: Record<string, unknown>;
  readonly service: Record<string, unknown>;
  /** The differences that do not belong to a particular Ingress. */
  readonly differences: string[];
  /** The settings without which no Ingress would work, or be as protected as before. */
  readonly failures: string[];
}

type Controller = ReturnType<typeof controllersIn>[number];
type Data = Readonly<Record<string, string>>;

export function readOldController(
  objects: ClusterObjects,
  className: string | undefined,
): OldController {
  const all = controllersIn(objects);
  const found = selectController(objects, all, className ?? "nginx");
  const result: OldController = {
    flags: found?.flags,
    // Pods that read only as many bytes as Content-Length announces rely on this default.
    defaultAnnotations: { "proxy-request-buffering": "on" },
    env: {},
    service: {},
    differences: [],
    failures: [],
  };
  const { differences } = result;
  const isUsual = ({ metadata }: Pick<Controller, "metadata">): boolean =>
    USUAL_NAME.test(metadata.name) &&
    (all.length < 2 || keyOf(metadata) === (found && keyOf(found.metadata)));
  const candidates = [all, objects.configMaps.filter(isUsual), objects.services.filter(isUsual)];
  // The values of a public controller would expose the Ingresses of an internal one.
  if (found === undefined && candidates.some(({ length }) => length > 1)) {
    result.failures.push(
      "The input has several controllers, so no allow list or other setting was read; use --class, and include the IngressClasses and the controllers' workloads",
    );
    return result;
  }
  if (found === undefined)
    differences.push(
      "Not checked: ingress-nginx's arguments, because the input lacks its Deployment or DaemonSet",
    );
  else if (all.length > 1)
    differences.push(
      `Only the controller ${keyOf(found.metadata)} was read; select another with --class`,
    );
  for (const name of found?.flags.keys() ?? [])
    if (!HANDLED_FLAGS.test(name)) differences.push(`The argument --${name} is not translated`);
  const dataOf = (key: string | undefined) =>
    objects.configMaps.find(({ metadata }) => keyOf(metadata) === key)?.data;
  const named = found?.flags.get("configmap");
  const data = named ? dataOf(named) : objects.configMaps.find(isUsual)?.data;
  if (data === undefined)
    differences.push("Not checked: ingress-nginx's ConfigMap, which is not in the input");
  else readConfigMap(data, dataOf, result);
  const published = found?.flags.get("publish-service");
  const service = objects.services.find(({ metadata }) =>
    published ? keyOf(metadata) === published : isUsual({ metadata }),
  );
  if (service === undefined)
    differences.push("Not checked: the source ranges and annotations of ingress-nginx's Service");
  else readService(service, result);
  return result;
}

/** Returns undefined unless the input shows which controller serves the class. */
function selectController(
  { classes }: ClusterObjects,
  all: readonly Controller[],
  className: string,
): Controller | undefined {
  const wanted = classes.find(({ metadata }) => metadata.name === className)?.spec.controller;
  const byObject = all.filter(
    ({ flags }) => (flags.get("controller-class") ?? "k8s.io/ingress-nginx") === wanted,
  );
  const byName = all.filter(({ flags }) => (flags.get("ingress-class") ?? "nginx") === className);
  // A workload and its pods have the same arguments, and are one controller.
  const idOf = ({ metadata, flags }: Controller) => JSON.stringify([metadata.namespace, ...flags]);
  return [byObject, byName, all].find((list) => new Set(list.map(idOf)).size === 1)?.[0];
}

function controllersIn({ pods }: ClusterObjects) {
  return pods.flatMap(({ metadata, spec }) =>
    spec.containers.flatMap(({ image = "", command, args }) => {
      const words = [...command, ...args].map((word) =>
        word.replace("$(POD_NAMESPACE)", metadata.namespace),
      );
      if (![image, ...words].some((word) => CONTROLLER.test(word))) return [];
      const flags = words.flatMap((word, at): [string, string][] => {
        const [, name, value] = /^--([\w-]+)(?:=(.*))?$/s.exec(word) ?? [];
        const next = words[at + 1]?.replace(/^-.*/s, "") || "true";
        return name === undefined ? [] : [[name, value ?? next]];
      });
      return { metadata, flags: new Map(flags.filter(([, value]) => isOn(value))) };
    }),
  );
}

function readConfigMap(
  data: Data,
  dataOf: (key: string) => Data | undefined,
  result: OldController,
): void {
  const { defaultAnnotations, env, differences, failures } = result;
  const setDefault = (name: string, value: unknown): boolean => {
    const isValid =
      value !== undefined &&
      !JSON.stringify(value).includes("$") &&
      APP_SETTINGS.read({ [name]: value }).problems.length === 0;
    if (isValid) env[`PATINA__PROXY__APP_DEFAULTS__${name.toUpperCase()}`] = value;
    return isValid;
  };
  const translate = (key: string, value: string): boolean => {
    if (key === "block-cidrs") return setDefault("ip_deny", listOf(value));
    if (key === "add-headers") return setDefault("response_headers", dataOf(value));
    if (key === "proxy-set-headers") return setDefault("request_headers", dataOf(value));
    if (key === "use-gzip" || key === "enable-brotli")
      return !isOn(value) || setDefault("compression", true);
    if (key === "ssl-protocols" && value === "TLSv1.3")
      env["PATINA__PROXY__TLS__MIN_VERSION"] = '"1.3"';
    else if (AS_ANNOTATION.test(key)) defaultAnnotations[key.replace("global-", "")] = value;
    else return HANDLED_KEYS.test(key);
    return true;
  };
  for (const [key, written] of Object.entries(data)) {
    const value = written.trim();
    if (value === "" || translate(key, value)) continue;
    if (!PROTECTION.test(key)) differences.push(`The ConfigMap's ${key} is not translated`);
    else if (isOn(value))
      failures.push(
        `The ConfigMap's ${key} may restrict access, but is not translated, so requests would pass without it`,
      );
  }
  if (isOn(data["hsts"] ?? "true")) {
    const seconds = /^\d+$/.exec(data["hsts-max-age"] ?? "")?.[0];
    env["PATINA__PROXY__TLS__HSTS_MAX_AGE_SECS"] = Number(seconds ?? HSTS_SECONDS);
    differences.push("The HSTS header has neither includeSubDomains nor preload");
  }
  readProxies(data, result);
}

/** ingress-nginx trusts every client by default, which would let any client choose its address. */
function readProxies(data: Data, { env, failures }: OldController): void {
  const networks = listOf(data["proxy-real-ip-cidr"] ?? "").filter((one) => !one.endsWith("/0"));
  for (const [key, variable] of Object.entries(PROXY_VARIABLES)) {
    if (!isOn(data[key] ?? "")) continue;
    if (networks.length > 0) env[variable] = networks;
    else
      failures.push(
        `The ConfigMap's ${key} trusts every client; list the load balancer's networks in proxy-real-ip-cidr, or in env.${variable}`,
      );
  }
  const header = data["forwarded-for-header"];
  if (header && !/^x-forwarded-for$/i.test(header) && PROXY_VARIABLES["enable-real-ip"] in env)
    env["PATINA__PROXY__CLIENT_ADDRESS_HEADER"] = header;
}

function readService(
  { metadata, spec }: ClusterObjects["services"][number],
  { service, differences }: OldController,
): void {
  for (const key of ["type", "loadBalancerSourceRanges", "loadBalancerClass"])
    if (spec[key] !== undefined) service[key] = spec[key];
  const annotations = Object.entries(metadata.annotations).filter(
    ([key]) => !BOOKKEEPING.test(key),
  );
  if (annotations.length > 0) service["annotations"] = Object.fromEntries(annotations);
  const target = spec.ports.find(({ name }) => name === "https")?.["targetPort"];
  if (target === "http" || target === 80) service["targetPorts"] = { https: "http" };
  differences.push(
    `The Service ${keyOf(metadata)} keeps its addresses and node ports until you delete it; then set them under service to reuse them`,
  );
}

function isOn(value: string): boolean {
  return !/^(?:0|f|false|)$/i.test(value.trim());
}

function listOf(value: string): string[] {
  return value.split(/[\s,]+/).filter(Boolean);
}

const CONTROLLER =
  /\/nginx-ingress-controller(?:$|:)|ingress-nginx\/controller|^--default-ssl-certificate/;
const USUAL_NAME = /(?:ingress-nginx|nginx-ingress)(?:-[\w-]+)?-controller$|^nginx-configuration$/;
const HANDLED_FLAGS =
  /^(?:configmap|default-ssl-certificate|enable-ssl-passthrough|watch-ingress-without-class|publish-service|election-id|(?:controller|ingress)-class|validating-webhook.*|v)$/;
const AS_ANNOTATION =
  /^(?:(?:white|deny)list-source-range|(?:force-)?ssl-redirect|proxy-(?:body-size|request-buffering|(?:read|send)-timeout)|global-auth-(?:url|method|signin(?:-redirect-param)?|response-headers|snippet))$/;
const HANDLED_KEYS =
  /^(?:hsts(?:-max-age)?|use-(?:proxy-protocol|forwarded-headers)|enable-real-ip|proxy-real-ip-cidr|forwarded-for-header|allow-snippet-annotations|annotations-risk-level)$/;
const PROTECTION =
  /^(?:block-|enable-(?:modsecurity|owasp)|(?:http|server|location)-snippet$|plugins$)/;
const PROXY_VARIABLES = {
  "use-proxy-protocol": "PATINA__PROXY__PROXY_PROTOCOL_FROM",
  "use-forwarded-headers": "PATINA__PROXY__TRUSTED_PROXIES",
  "enable-real-ip": "PATINA__PROXY__TRUSTED_PROXIES",
};
/** Matches the annotations that tie a Service to its release, its load balancer or its DNS records. */
const BOOKKEEPING = /helm\.sh\/|^kubectl\.|^argocd\.|^external-dns\.|load-balancer-(?:id|name)$/;
/** The default of ingress-nginx, which is one year. */
const HSTS_SECONDS = 31_536_000;

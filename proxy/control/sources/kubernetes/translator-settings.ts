/**
 * Builds the translator's settings from the config, with the validators that need Node or other
 * directories.
 */
import { hash, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { parse as parseYaml } from "yaml";
import { errorText } from "#base/errors.ts";
import { failure, type Result, success } from "#base/result.ts";
import { NetworkSet } from "#base/net/network-set.ts";
import { DEFAULT_CERTIFICATE_SUFFIX } from "#model/rows/kubernetes-ids.ts";
import { locateProblem } from "#model/settings/setting-shapes.ts";
import { isObject } from "#model/settings/setting-values.ts";
import { keyOfMatch } from "#routing/rules/rule-index.ts";
import { RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { internalObstacleOf } from "../../../certificates/certificate-obstacles.ts";
import type { KubernetesConfig } from "../../../config/kubernetes-section.ts";
import { APP_SETTINGS, selectSettings } from "../../../filters/settings.ts";
import type { TlsCertificate } from "../../../sockets/types.ts";
import { namesOf } from "../../../tls/certificate-files.ts";
import type { Rule, TranslatorSettings } from "./core/model.ts";
import { type ConfigMap, type Secret, SETTINGS_KEY } from "./core/resources.ts";

/** The facts about the host that affect the translation. */
export interface HostFacts {
  readonly node: string;
  readonly region: string;
  readonly address: string;
  readonly servesHttps: boolean;
  /** The value of `proxy.tcp.sni`. */
  readonly hasPassthrough?: boolean;
  /** The value of `certificates.internal_zones`, if `sources.internal_tls` is on. */
  readonly internalZones?: readonly string[] | undefined;
}

export function createTranslatorSettings(
  config: KubernetesConfig,
  host: HostFacts,
): TranslatorSettings {
  const external = new NetworkSet(config.external_networks);
  const secrets = new WeakMap<Secret, ReturnType<typeof readSecret>>();
  const parsed = new WeakMap<ConfigMap, ReturnType<typeof parseSettings>>();
  return {
    controllerName: config.controller_name,
    region: host.region,
    operatorNamespace: config.lease.slice(0, config.lease.indexOf("/")),
    domains: config.domains,
    ports: { http: config.http_port, https: host.servesHttps ? config.https_port : null },
    // The host's own address would change with the holder of the Lease, so it is only a last resort.
    addresses: config.addresses ?? (config.service === undefined ? [host.address] : []),
    service: config.service,
    addressPool: config.address_pool,
    hasNginxAnnotations: config.nginx_annotations,
    bodyBytesMax: config.body_bytes_max,
    authDestinations: config.auth_destinations.map((url) => new URL(url).origin),
    externalNames: config.external_names,
    defaultCertificate: config.default_certificate,
    sharedHosts: new Map(Object.entries(config.shared_hosts)),
    defaultAnnotations: config.default_annotations,
    ignoredAnnotations: config.ignored_annotations,
    hasPassthrough: host.hasPassthrough === true,
    usesInternalCa: (hostname) =>
      host.internalZones !== undefined && internalObstacleOf(hostname, host.internalZones) === null,
    readSettings,
    namespaceSettings: new Set(selectSettings(({ writers }) => writers.includes("namespace"))),
    parseSettings: (object) => parsed.getOrInsertComputed(object, parseSettings),
    syntaxWarningsOf: (settings) => APP_SETTINGS.syntaxWarnings(settings),
    isExternalAddress: (ip) => external.has(ip) && !LOCAL_NETWORKS.has(ip),
    readRule,
    pathKeyOf: (match) => keyOfMatch(match as Parameters<typeof keyOfMatch>[0]),
    readSecret: (secret) => secrets.getOrInsertComputed(secret, readSecret),
    digest: (text) => hash("sha256", text).slice(0, 32),
  };
}

/** Decodes the `data` of a TLS Secret. */
export function certificateOf(data: Secret["data"] = {}): TlsCertificate {
  const decode = (name: string): string => Buffer.from(data[name] ?? "", "base64").toString();
  return { chain: decode("tls.crt"), key: decode("tls.key") };
}

function readRule(rule: Rule): Result<Rule, string> {
  const written: unknown = JSON.parse(JSON.stringify([rule]));
  const [read] = RULE_SETTINGS.routes.read(written) ?? [];
  if (read !== undefined) return success(read as Rule);
  const { path, allowed } = locateProblem(RULE_SETTINGS.routes, written);
  return failure(`${path.slice(1).join(".") || "the rule"} is invalid; allowed: ${allowed}`);
}

function readSettings(written: object): ReturnType<TranslatorSettings["readSettings"]> {
  const { settings, problems } = APP_SETTINGS.read(JSON.parse(JSON.stringify(written)));
  const [problem] = problems;
  if (problem === undefined) return success(settings);
  const place = [problem.name || "the settings", ...(problem.path ?? [])].join(".");
  return failure(`${place} is invalid; allowed: ${problem.allowed}`);
}

function parseSettings({ data }: ConfigMap): ReturnType<TranslatorSettings["parseSettings"]> {
  const text = data?.[SETTINGS_KEY] ?? "";
  if (text.length > SETTINGS_LENGTH_MAX)
    return failure(`${SETTINGS_KEY} has more than ${SETTINGS_LENGTH_MAX} characters`);
  try {
    // Aliases could expand a short text to gigabytes.
    const value: unknown = parseYaml(text, { maxAliasCount: 0, logLevel: "error" });
    if (isObject(value)) return success(value);
    return failure(`${SETTINGS_KEY} must contain one YAML mapping`);
  } catch (error) {
    return failure(`${SETTINGS_KEY} is not valid YAML: ${errorText(error).replace(/:?\n.*/s, "")}`);
  }
}

/** The result is cached, so the period of validity is checked only when the certificate is stored. */
function readSecret({ data }: Secret): Result<readonly string[], string> {
  const certificate = certificateOf(data);
  try {
    const names = namesOf(new X509Certificate(certificate.chain));
    if (certificate.key === "") return failure("tls.key is empty");
    createSecureContext({ cert: certificate.chain, key: certificate.key });
    return success(
      names
        .filter((name) => HOSTNAME.test(name))
        // A namespace must not choose the certificate for unknown names, or for clients without SNI.
        .filter((name) => !name.endsWith(DEFAULT_CERTIFICATE_SUFFIX) && !IPV4_ENDING.test(name))
        .slice(0, NAMES_MAX),
    );
  } catch (error) {
    return failure(errorText(error));
  }
}

/** Parsing delays the changes of all namespaces. */
const SETTINGS_LENGTH_MAX = 32_768;
const HOSTNAME = /^(?:\*\.)?[a-z0-9][a-z0-9.-]{0,252}$/;
/** Matches an IPv4 address, and a wildcard such as `*.0.2.1` that would seem to cover one. */
const IPV4_ENDING = /\.\d+$/;
/** Public CAs allow at most 250 names, and each becomes a replicated row. */
const NAMES_MAX = 250;
/** Loopback and link-local addresses, which lead to the edge itself or to a cloud's metadata service. */
const LOCAL_NETWORKS = new NetworkSet([
  "127.0.0.0/8",
  "::1",
  "169.254.0.0/16",
  "fe80::/10",
  "fd00:ec2::/32",
]);

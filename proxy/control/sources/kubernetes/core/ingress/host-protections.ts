/**
 * Reads the annotations that ingress-nginx applies to all Ingresses for a host. If one cannot be
 * honoured, the paths of its namespace respond with an error, and those of other namespaces are
 * unaffected.
 *
 * ingress-nginx skips canaries when it reads snippets and passthrough (`createServers`), but not
 * when it reads the two certificate settings (`getBackendServers`).
 */
import { failure, type Result, success } from "#base/result.ts";
import { findTlsSecret } from "../gateways.ts";
import type { CertificateRule, HostProtections } from "./host-facts.ts";
import { coveringNames } from "../hostnames.ts";
import { pathsByHost } from "./ingress-groups.ts";
import type { Model } from "../model.ts";
import {
  Annotations,
  hasProtection,
  isCanary,
  nginxValue,
  protectionOf,
} from "./nginx-annotations.ts";
import { isAcmePath } from "./nginx-locations.ts";
import { parseSnippet } from "./nginx-snippets.ts";
import { mayRefer } from "../permissions.ts";
import { type Ingress, keyOf } from "../resources.ts";

/** The annotations that this module either applies or refuses. */
export const HOST_ANNOTATIONS = ["server-snippet", "ssl-passthrough", "proxy-ssl-verify"].concat(
  ["secret", "verify-client", "error-page", "pass-certificate-to-upstream"].map(
    (name) => `auth-tls-${name}`,
  ),
);

/** Returns a function that finds the protections of one of `members`, which must be ordered by age. */
export function readHostProtections(
  model: Model,
  host: string,
  members: readonly Ingress[],
): (ingress: Ingress) => HostProtections {
  const faults: { owner: Ingress; name: string; reason: string }[] = [];
  const collect = <Value>(
    name: string,
    owners: readonly Ingress[],
    read: (owner: Ingress) => Result<Value, string>,
  ) =>
    owners.flatMap((owner) => {
      const result = read(owner);
      if (!result.ok) faults.push({ owner, name, reason: result.error });
      return result.ok ? [{ owner, value: result.value }] : [];
    });
  const mains = members.filter((one) => !isCanary(one));
  const withSnippet = mains.filter((one) => nginxValue(one, "server-snippet"));
  const snippets = collect("server-snippet", withSnippet, (one) =>
    parseSnippet(nginxValue(one, "server-snippet")),
  );
  const withSecret = members.filter((one) => nginxValue(one, "auth-tls-secret"));
  const withCa = withSecret.filter((one) => nginxValue(one, "auth-tls-verify-client") !== "off");
  const rules = collect("auth-tls-secret", withCa, (one) => readCertificateRule(model, one));
  const [oldest] = rules;
  for (const { owner } of rules.filter(({ value }) => value.ca !== oldest?.value.ca))
    faults.push({ owner, name: "auth-tls-secret", reason: "an older Ingress has other CAs" });
  const withRelay = mains.filter((one) => hasProtection(one, "ssl-passthrough"));
  let target: Result<string, string> | undefined;
  const [relay] = collect(
    "ssl-passthrough",
    withRelay,
    () => (target ??= findPassthrough(model, host, mains, withCa.length > 0)),
  );
  const verifying = members.filter((one) => hasProtection(one, "proxy-ssl-verify"));
  const trusts = collect("proxy-ssl-verify", verifying, (one) => readUpstreamTls(model, one));

  return (ingress) => {
    const isOwn = ({ owner }: { owner: Ingress }): boolean => owner === ingress;
    const isSibling = ({ owner }: { owner: Ingress }): boolean =>
      owner.metadata.namespace === ingress.metadata.namespace;
    const hasBackendTls = /^(?:https|grpcs)$/i.test(nginxValue(ingress, "backend-protocol"));
    const fault =
      faults.find(isOwn) ??
      faults.find((one) => isSibling(one) && (hasBackendTls || one.name !== "proxy-ssl-verify"));
    const origin =
      fault && !isOwn(fault)
        ? ` of the Ingress ${fault.owner.metadata.name} applies to the entire host, but`
        : "";
    // nginx uses the oldest rule. A later one can only make the certificate mandatory for its namespace.
    const stricter =
      oldest?.value.optional === true
        ? rules.find((one) => isSibling(one) && !one.value.optional)
        : undefined;
    return {
      obstacle:
        fault && `the annotation ${fault.name}${origin} cannot be applied, because ${fault.reason}`,
      certificateRule: oldest && { ...(stricter ?? oldest).value, ca: oldest.value.ca },
      hasClientCa: withSecret.length > 0,
      upstreamTls: hasBackendTls
        ? (trusts.find(isOwn) ?? trusts.find(isSibling))?.value
        : undefined,
      directives: snippets.find(isSibling)?.value ?? [],
      passthrough: relay?.value,
    };
  };
}

/** Returns the CA certificates in the Secret that an annotation names. */
function readCas(model: Model, ingress: Ingress, annotation: string): Result<string, string> {
  const { namespace: own = "" } = ingress.metadata;
  const [name = "", namespace = own] = nginxValue(ingress, annotation).split("/").reverse();
  const key = keyOf({ namespace, name });
  if (!mayRefer(model, { kind: "Ingress", namespace: own }, { kind: "Secret", namespace, name }))
    return failure(`no ReferenceGrant permits the use of the Secret ${key}`);
  const { data = {} } = findTlsSecret(model.inputs, key) ?? {};
  if (!data["ca.crt"]) return failure(`there is no Secret ${key} with the key ca.crt`);
  if ("ca.crl" in data) return failure("the revocation list in ca.crl is not supported");
  return success(atob(data["ca.crt"]));
}

function readUpstreamTls(model: Model, ingress: Ingress): Result<object, string> {
  const name = nginxValue(ingress, "proxy-ssl-name");
  if (!name || !nginxValue(ingress, "proxy-ssl-secret"))
    return failure("it needs proxy-ssl-secret and proxy-ssl-name");
  const ca = readCas(model, ingress, "proxy-ssl-secret");
  if (!ca.ok) return ca;
  const read = model.settings.readSettings({ upstream_tls: { server_name: name, ca: ca.value } });
  return read.ok ? success(read.value["upstream_tls"] as object) : read;
}

function readCertificateRule(model: Model, ingress: Ingress): Result<CertificateRule, string> {
  const annotations = new Annotations(ingress, true);
  const ca = readCas(model, ingress, "auth-tls-secret");
  if (!ca.ok) return ca;
  const mode = annotations.get("auth-tls-verify-client") ?? "on";
  if (mode !== "on" && mode !== "optional")
    return failure("auth-tls-verify-client is not on, off or optional");
  if (annotations.get("auth-tls-match-cn")) return failure("auth-tls-match-cn is not supported");
  const rule = {
    ca: ca.value,
    optional: mode === "optional",
    error_url: /^https?:\/\/[!-#%-~]+$/.exec(annotations.get("auth-tls-error-page") ?? "")?.[0],
    nginx_headers: annotations.flag("auth-tls-pass-certificate-to-upstream")
      ? "certificate"
      : "names",
  };
  const read = model.settings.readSettings({ client_certificates: [rule] });
  return read.ok ? success((read.value["client_certificates"] as [CertificateRule])[0]) : read;
}

/** Returns the name of the Ingress with the path `/`. The edge cannot see the requests in its connections. */
function findPassthrough(
  model: Model,
  host: string,
  members: readonly Ingress[],
  needsCertificates: boolean,
): Result<string, string> {
  if (!model.settings.hasPassthrough)
    return failure("the chart's value sslPassthrough, or proxy.tcp.sni, is off");
  if (host === "" || host.startsWith("*")) return failure("it needs an exact host");
  const pathsOf = (one: Ingress) => pathsByHost(one).get(host) ?? [];
  const root = members.find((one) => pathsOf(one).some(({ path }) => (path || "/") === "/"));
  if (root === undefined) return failure("the host has no path /");
  const isShared = coveringNames(host)
    .flatMap((name) => model.listeners.group(name))
    .some(({ isIngress, hostname, namespace, scheme }) =>
      isIngress ? hostname === host && namespace !== root.metadata.namespace : scheme === "https",
    );
  if (isShared) return failure("a Gateway or another namespace also serves the host");
  const isBypassed = (one: Ingress): boolean =>
    one === root
      ? ["auth-url", "auth-type"].some((name) => hasProtection(one, name))
      : protectionOf(one) > 0 && !pathsOf(one).every(isAcmePath);
  if (needsCertificates || members.some(isBypassed))
    return failure("connections would bypass authentication, or the protection of another Ingress");
  return success(root.metadata.name);
}

/** Chooses the certificates of an Ingress's hosts and the default one, and reports those that are missing. */
import { defaultCertificateName } from "#model/rows/kubernetes-ids.ts";
import { findTlsSecret, readCertificate } from "../gateways.ts";
import { certificateNamesFor, covers } from "../hostnames.ts";
import { hasTls, hostFactsKey } from "./ingress-hosts.ts";
import type { Frontend, Listener, Model, Output } from "../model.ts";
import { type Ingress, keyOf } from "../resources.ts";

/**
 * Reads the Secrets for a hostname that is derived from the host `source`. As in ingress-nginx, an entry that
 * names the host comes first, and then any other whose certificate is valid for it.
 */
export function readSecrets(
  model: Model,
  ingress: Ingress,
  hostname: string,
  source: string,
): Pick<Listener, "certificates" | "secretFault"> {
  const { namespace } = ingress.metadata;
  const isNamed = ({ hosts }: { readonly hosts?: readonly string[] }) =>
    Number(hosts?.includes(hostname) === true);
  const entries = (ingress.spec.tls ?? []).toSorted((one, other) => isNamed(other) - isNamed(one));
  const secrets = entries.flatMap(({ hosts, secretName: name }) => {
    if (!name) return [];
    const read = (one: string) => readCertificate(model, keyOf({ namespace, name }), one);
    const listed = hosts?.length ? hosts : [""];
    if (hostname === "") return listed.map(read);
    const secret = read(hostname);
    const isListed = listed.some((host) => covers(host, hostname) || covers(host, source));
    return isListed || (secret.ok && model.settings.hasNginxAnnotations) ? [secret] : [];
  });
  return {
    secretFault: secrets.find((secret) => !secret.ok)?.error ?? null,
    certificates: secrets.flatMap((secret) => (secret.ok ? secret.value : [])),
  };
}

/** Returns whether a Secret, which may be the default one, has a certificate that is valid for a name. */
export function hasCertificate(model: Model, hostname: string): boolean {
  const isCertified = (name: string): boolean => model.certifiedNames.get(name) !== undefined;
  return certificateNamesFor(hostname).some(isCertified) || isCoveredByDefault(model, hostname);
}

export function isCoveredByDefault(model: Model, hostname: string): boolean {
  const { defaultCertificate: key } = model.settings;
  const read = key === undefined ? undefined : readCertificate(model, key, hostname);
  return read?.ok === true && read.value.some(({ name }) => name === hostname);
}

export function translateDefaultCertificate(model: Model): {
  outputs: Output[];
  problems: string[];
} {
  const { defaultCertificate: key, region } = model.settings;
  if (key === undefined) return { outputs: [], problems: [] };
  const read = readCertificate(model, key, "");
  if (!read.ok) return { outputs: [], problems: [`${SETTING}: ${read.error.message}`] };
  const body = findTlsSecret(model.inputs, key)?.data ?? {};
  return {
    outputs: [{ kind: "certificates", id: defaultCertificateName(region), body }],
    problems: [],
  };
}

/** Returns the hostnames for which the edges terminate TLS without a valid certificate from a Secret. */
export function uncertifiedHosts(model: Model, ingress: Ingress, frontend: Frontend): string[] {
  return frontend.listeners
    .filter((one) => one.scheme === "https" && (one.rejection ?? one.secretFault) === null)
    .filter(({ certificates, isReservation }) => certificates.length === 0 && !isReservation)
    .map(({ hostname }) => hostname)
    .filter((name) => !hasCertificate(model, name))
    .filter((name) => model.hostFacts.get(hostFactsKey(ingress, name))?.passthrough === undefined);
}

export function describeCertificates(model: Model, ingress: Ingress, frontend: Frontend): string[] {
  const effect =
    model.settings.defaultCertificate === undefined
      ? `HTTPS fails unless the edges have another; name one in tls.secretName, or set ${SETTING}`
      : "clients get the default certificate, which is not valid for that name";
  const missing = uncertifiedHosts(model, ingress, frontend).filter((name) =>
    hasTls(ingress, name),
  );
  const isFallback = frontend.listeners.some(
    (one) => one.hostname === "" && one.rejection === null,
  );
  return [
    ...missing.map((name) => `No Secret has a certificate for ${name}, so ${effect}`),
    ...(isFallback ? namesHeldElsewhere(model, ingress, frontend) : []).map(
      (name) =>
        `Another namespace receives requests for ${name}, because a rule without a host reserves only the unclaimed, exact names in tls.hosts`,
    ),
  ];
}

/** Returns the names in the Ingress's certificates that overlap with the hostname of another namespace. */
function namesHeldElsewhere(model: Model, ingress: Ingress, frontend: Frontend): string[] {
  const { namespace, address } = frontend;
  const names = (ingress.spec.tls ?? []).flatMap(({ hosts, secretName: name }) => {
    if (!name) return [];
    const listed = hosts?.length ? hosts : [""];
    const secrets = listed.map((one) => readCertificate(model, keyOf({ namespace, name }), one));
    return secrets.flatMap((secret) => (secret.ok ? secret.value.map((one) => one.name) : []));
  });
  if (names.length === 0) return [];
  const others = model.listeners
    .all()
    .filter((one) => one.namespace !== namespace && one.address === address && one.hostname !== "");
  const exact = new Set(others.map(({ hostname }) => hostname));
  const wider = new Set(others.flatMap(({ hostname }) => certificateNamesFor(hostname)));
  return names.filter(
    (name) => wider.has(name) || certificateNamesFor(name).some((one) => exact.has(one)),
  );
}

const SETTING = "sources.kubernetes.default_certificate";

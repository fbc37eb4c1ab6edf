/** Runs the real translator on a cluster's Ingresses, with stand-ins for the objects that the input lacks. */
import { rootCertificates } from "node:tls";
import { success } from "#base/result.ts";
import type { KubernetesConfig } from "#proxy/config/kubernetes-section.ts";
import { reduceObject } from "../api-paths.ts";
import { parseAuthUrl, serviceOf } from "../core/auth-destinations.ts";
import { externalNameOf } from "../core/external-names.ts";
import { pathsByHost } from "../core/ingress/ingress-groups.ts";
import type { Model } from "../core/model.ts";
import { nginxValue } from "../core/ingress/nginx-annotations.ts";
import { type Ingress, keyOf, type Kind, type KubeObject, type Port } from "../core/resources.ts";
import { Translator } from "../core/translator.ts";
import { createTranslatorSettings } from "../translator-settings.ts";
import type { ClusterObjects } from "./cluster-objects.ts";

/** A stand-in for a TLS Secret has the names of its certificate as keys with an empty value. */
export function translateDry(objects: ClusterObjects, config: KubernetesConfig): Model {
  const host = {
    node: "",
    region: "check",
    address: "192.0.2.1",
    servesHttps: true,
    hasPassthrough: true,
  };
  const translator = new Translator({
    ...createTranslatorSettings(config, host),
    readSecret: ({ data = {} }) => success(Object.keys(data).filter((key) => data[key] === "")),
  });
  const put = (kind: Kind, key: string, fields: object): void =>
    translator.put(kind, { metadata: metadataOf(key), ...fields });
  put("IngressClass", "/patina", { spec: { controller: config.controller_name } });
  for (const { metadata, spec } of objects.ingresses) {
    const own: Ingress = { metadata, spec: { ...spec, ingressClassName: "patina" } };
    translator.put("Ingress", reduceObject("Ingress", own));
  }
  const { model } = translator;
  const ingresses = model.inputs.Ingress.all();
  const opaque = opaqueSecretsOf(ingresses);
  // A TLS Secret can also contain the CA for client certificates.
  const putTls = (key: string, names: object): void =>
    put("Secret", key, { data: { ...opaque.get(key), ...names } });
  for (const [key, data] of opaque) put("PasswordSecret", key, { data });
  for (const [key, names] of hostsBySecret(ingresses)) putTls(key, names);
  if (config.default_certificate !== undefined) {
    const hosts = ingresses.flatMap((one) => [...pathsByHost(one).keys()]).filter(Boolean);
    putTls(config.default_certificate, Object.fromEntries(hosts.map((one) => [one, ""])));
  }
  translator.replace("ReferenceGrant", objects.grants);
  translator.replace("Service", objects.services);
  const listed = new Set(objects.services.map(({ metadata }) => metadata.namespace));
  for (const [key, ports] of portsByService(model))
    if (!listed.has(metadataOf(key).namespace ?? "")) put("Service", key, { spec: { ports } });
  translator.flush({ nowMs: 0, timestamp: "" });
  return model;
}

/** Returns the keys of an Ingress's Services, each with the port that a path names. */
export function backendsOf(ingress: Ingress) {
  return [...pathsByHost(ingress).values()]
    .flat()
    .flatMap(({ backend: { service } }) =>
      service
        ? { key: keyOf({ ...ingress.metadata, name: service.name }), port: service.port }
        : [],
    );
}

function opaqueSecretsOf(ingresses: readonly Ingress[]): Map<string, Record<string, string>> {
  const byKey = new Map<string, Record<string, string>>();
  for (const ingress of ingresses) {
    const dataOf = (annotation: string): Record<string, string> => {
      const [name = "", namespace = ingress.metadata.namespace] = nginxValue(ingress, annotation)
        .split("/")
        .reverse();
      return byKey.getOrInsert(keyOf({ namespace, name }), {});
    };
    const user = nginxValue(ingress, "auth-secret-type") === "auth-map" ? "" : "user:";
    dataOf("auth-secret")["auth"] = `${user}$2y$05$${".".repeat(53)}`;
    for (const name of ["auth-tls-secret", "proxy-ssl-secret"])
      dataOf(name)["ca.crt"] = btoa(rootCertificates[0] ?? "");
  }
  return byKey;
}

function portsByService(model: Model): Map<string, Port[]> {
  const byKey = new Map<string, Port[]>();
  const ingresses = model.inputs.Ingress.all();
  const namespaces = new Set(ingresses.map(({ metadata }) => metadata.namespace));
  for (const ingress of ingresses) {
    for (const { key, port } of backendsOf(ingress)) {
      const known = model.inputs.Service.get(key);
      const target = known && externalNameOf(model, known)?.service;
      const ports = byKey.getOrInsert(target ? keyOf(target) : key, []);
      ports.push(...(known?.spec.ports ?? []), {
        name: port.name ?? "",
        port: port.number ?? ports.length + 1,
      });
    }
    const url = parseAuthUrl(nginxValue(ingress, "auth-url"), "");
    const auth = url && serviceOf(url);
    if (auth && (url.hostname.includes(".svc") || namespaces.has(auth.namespace)))
      byKey.getOrInsert(keyOf(auth), []).push({ port: auth.port });
  }
  return byKey;
}

function hostsBySecret(ingresses: readonly Ingress[]): Map<string, Record<string, string>> {
  const byKey = new Map<string, Record<string, string>>();
  for (const { metadata, spec } of ingresses) {
    const all = (spec.rules ?? []).flatMap(({ host }) => host ?? []);
    for (const { hosts = all, secretName: name = "" } of spec.tls ?? []) {
      const data = byKey.getOrInsert(keyOf({ ...metadata, name }), {});
      for (const host of hosts) data[host] = "";
    }
  }
  return byKey;
}

function metadataOf(key: string): KubeObject["metadata"] {
  const [namespace, name = ""] = key.split("/");
  return { namespace, name };
}

/**
 * Test fixture: a translator with builders for its inputs, and Patina's own rule engine to check
 * its outputs.
 */
import { success } from "#base/result.ts";
import { patternsCovering } from "#base/net/hostname-patterns.ts";
import { AppRules, type RuleOutcome } from "#routing/rules/app-rules.ts";
import { RuleRequest } from "#routing/rules/rule-request.ts";
import { RULE_SETTINGS } from "#routing/rules/rule-settings.ts";
import { kubernetesSection } from "../../../config/kubernetes-section.ts";
import { APP_SETTINGS } from "../../../filters/settings.ts";
import { readDeclaration } from "../declaration.ts";
import { reduceObject } from "./api-paths.ts";
import { NGINX_PREFIX } from "./core/ingress/nginx-annotations.ts";
import type { Output, Scheme, TranslatorSettings } from "./core/model.ts";
import {
  type Condition,
  GATEWAY_GROUP,
  type Kind,
  type KubeObject,
  type Secret,
  splitId,
} from "./core/resources.ts";
import { type Changes, Translator } from "./core/translator.ts";
import { createTranslatorSettings } from "./translator-settings.ts";

export const CONTROLLER = "patina.internal/controller";

type Stored = KubeObject & { readonly status?: object };

interface RequestOptions {
  readonly address?: string;
  readonly headers?: Readonly<Record<string, string>>;
}

export function settingsOf(config: object = {}): TranslatorSettings {
  const host = { node: "edge", region: "ams", address: "192.0.2.1", servesHttps: true };
  const settings = createTranslatorSettings(kubernetesSection.parse(config), host);
  // A Secret lists its certificate's names in plain text.
  return { ...settings, readSecret: ({ data }) => success(data?.["names"]?.split(" ") ?? []) };
}

export class TranslatorFixture {
  readonly outputs = new Map<string, Output>();
  /** The cluster's objects by `KIND KEY`, with the statuses that the translator has written. */
  readonly objects = new Map<string, Stored>();
  translator: Translator;
  nowMs = 0;
  readonly #settings: TranslatorSettings;
  readonly #compiled = new WeakMap<object, AppRules>();
  #clock = 0;

  constructor(settings = settingsOf()) {
    this.#settings = settings;
    this.translator = new Translator(settings);
    this.put("GatewayClass patina", { spec: { controllerName: CONTROLLER } });
    this.put("IngressClass patina", { spec: { controller: CONTROLLER } });
  }

  /** Creates an object, or replaces all of it except its status and age. */
  put(id: string, fields: { readonly metadata?: object; readonly [field: string]: unknown }): this {
    const [kind, key] = splitId(id);
    const [name = "", namespace] = key.split("/").reverse();
    const before = this.objects.get(id);
    const metadata = {
      name,
      namespace,
      creationTimestamp:
        before?.metadata.creationTimestamp ?? String((this.#clock += 1)).padStart(6, "0"),
      generation: (before?.metadata.generation ?? 0) + 1,
      ...fields.metadata,
    };
    this.#store(kind, id, {
      ...(before?.status && { status: before.status }),
      ...fields,
      metadata,
    });
    return this;
  }

  delete(id: string): this {
    const object = this.objects.get(id);
    if (object !== undefined) this.translator.delete(splitId(id)[0], object);
    this.objects.delete(id);
    return this;
  }

  /** Each listener defaults to HTTP, or to HTTPS if it has a `secret`, and admits all namespaces. */
  gateway(
    key: string,
    listeners: readonly Record<string, unknown>[] = [{}],
    spec: object = {},
  ): this {
    const complete = listeners.map(({ secret, from = "All", ...listener }, at) => ({
      name: `l${at}`,
      ...(secret === undefined
        ? { protocol: "HTTP", port: 80 }
        : { protocol: "HTTPS", port: 443, tls: { certificateRefs: [secret] } }),
      allowedRoutes: { namespaces: { from } },
      ...listener,
    }));
    return this.put(`Gateway ${key}`, {
      spec: { gatewayClassName: "patina", listeners: complete, ...spec },
    });
  }

  route(
    key: string,
    hostnames: readonly string[],
    rules: readonly object[],
    parent = "infra/main",
  ): this {
    const [namespace, name, sectionName] = parent.split("/");
    return this.put(`HTTPRoute ${key}`, {
      spec: { parentRefs: [{ namespace, name, sectionName }], hostnames, rules },
    });
  }

  ingress(key: string, host: string | undefined, { spec = {}, annotations = {} } = {}): this {
    const paths = [
      {
        path: "/",
        pathType: "Prefix",
        backend: { service: { name: "web", port: { number: 80 } } },
      },
    ];
    const rules = [{ host, http: { paths } }];
    return this.put(`Ingress ${key}`, {
      metadata: { annotations },
      spec: { ingressClassName: "patina", rules, ...spec },
    });
  }

  /** Adds an Opaque Secret as a watch delivers it. The values of `data` are plain text. */
  passwords(key: string, data: Readonly<Record<string, string>>): this {
    const encoded = Object.fromEntries(
      Object.entries(data).map(([name, text]) => [name, btoa(text)]),
    );
    const secret: Secret = { metadata: { name: "" }, data: encoded };
    return this.put(`PasswordSecret ${key}`, {
      data: (reduceObject("PasswordSecret", secret) as Secret).data,
    });
  }

  /** Adds an Ingress whose annotations omit nginx's prefix. Each path is `PATH SERVICE [TYPE] [PORT]`. */
  nginx(
    key: string,
    host: string,
    paths: readonly string[],
    written: object = {},
    spec = {},
  ): this {
    const entries = paths.map((text) => {
      const [path, name, pathType = "Prefix", port = "80"] = text.split(" ");
      return { path, pathType, backend: { service: { name, port: { number: Number(port) } } } };
    });
    const annotations = Object.fromEntries(
      Object.entries(written).map(([name, value]) => [
        name.includes("/") ? name : NGINX_PREFIX + name,
        value,
      ]),
    );
    const rules = [{ host: host || undefined, http: { paths: entries } }];
    return this.ingress(key, host, { annotations, spec: { rules, ...spec } });
  }

  services(...keys: readonly string[]): this {
    for (const key of keys) this.put(`Service ${key}`, { spec: { ports: [{ port: 80 }] } });
    return this;
  }

  /** Sets a Service's endpoints. An address that ends with "!" is terminating, but still serving. */
  endpoints(key: string, addresses: readonly string[], { createsPods = true } = {}): this {
    const [namespace, name] = key.split("/");
    const endpoints = addresses.map((address) => {
      const ip = address.replace("!", "");
      if (createsPods) this.put(`Pod ${namespace}/${ip}`, { status: { podIPs: [{ ip }] } });
      return { addresses: [ip], conditions: { ready: ip === address, serving: true } };
    });
    const metadata = { labels: { "kubernetes.io/service-name": name } };
    return this.put(`EndpointSlice ${key}`, {
      metadata,
      addressType: "IPv4",
      ports: [{ port: 3000 }],
      endpoints,
    });
  }

  /**
   * Translates and writes the statuses back, which must cause no further change. Returns the first
   * changes.
   */
  settle(): Changes {
    const changes = this.#flush();
    for (const [id, update] of changes.statuses) {
      const object = this.objects.get(id);
      if (!update || !object) continue;
      const status = { ...object.status, ...update.status };
      this.#store(splitId(id)[0], id, { ...object, status });
    }
    const { outputs, statuses } = this.#flush();
    if (outputs.size > 0 || statuses.values().some(Boolean))
      throw new Error("writing a status caused a change");
    return changes;
  }

  /** Starts again from the cluster's objects, as a new process does. */
  restart({ hasSavedClaims = false } = {}): this {
    const claims = hasSavedClaims ? this.translator.heldClaims : new Set<string>();
    this.translator = new Translator(this.#settings);
    const apps = this.outputs.values().filter(({ kind }) => kind === "apps");
    this.translator.restore(
      new Map(apps.map(({ id, body }) => [id, String(body["name"])])),
      claims,
    );
    this.outputs.clear();
    for (const [id, object] of this.objects) this.translator.put(splitId(id)[0], object);
    return this;
  }

  /**
   * Returns the Service that receives a request, as `NAMESPACE.NAME`, or the status of the edge's
   * response.
   */
  request(url: string, options: RequestOptions = {}): string | number {
    const outcome = this.outcome(url, options);
    if (outcome === null) return 404;
    if (outcome.kind !== "forward") return outcome.kind === "respond" ? outcome.status : 400;
    return (
      outcome.split?.destinations
        .map((one) => one.app.replace(/^k8s:service:|\.80(?::.*)?$/g, ""))
        .join() ?? 503
    );
  }

  /** Returns the settings of the first app to which a request is sent. */
  settingsAt(url: string): Record<string, unknown> | undefined {
    const outcome = this.outcome(url);
    const app = outcome?.kind === "forward" ? outcome.split?.destinations[0]?.app : "";
    return this.outputs.get(`apps/${app}`)?.body["settings"] as Record<string, unknown> | undefined;
  }

  /** Returns the result of the routing rules, or null if the hostname is not published. */
  outcome(
    url: string,
    { address = "192.0.2.1", headers = {} }: RequestOptions = {},
  ): RuleOutcome | null {
    this.settle();
    const { hostname: host, pathname, search, protocol } = new URL(url);
    const names = [host, ...patternsCovering(host), "*"];
    const app = names.map((name) => this.outputs.get(`hostnames/${name}`)).find(Boolean)?.body[
      "app"
    ];
    if (typeof app !== "string") return null;
    const { routes } = (this.outputs.get(`apps/${app}`) as Output).body["settings"] as {
      routes: object;
    };
    const scheme = protocol.slice(0, -1) as Scheme;
    const compile = () =>
      new AppRules(RULE_SETTINGS.routes.read(JSON.parse(JSON.stringify(routes))) ?? []);
    return this.#compiled.getOrInsertComputed(routes, compile).apply(
      new RuleRequest({
        method: "GET",
        host,
        target: pathname + search,
        scheme,
        clientAddress: "203.0.113.1",
        arrival: { scheme, address, port: 0 },
        headerValues: (name) => [headers[name] ?? []].flat(),
      }),
    );
  }

  /** Returns the IP addresses of all machines, or the IDs of another kind of output. */
  published(kind: Output["kind"] = "machines"): string[] {
    this.settle();
    const ids = [...this.outputs.values()].filter((one) => one.kind === kind).map(({ id }) => id);
    return ids.map((id) => (kind === "machines" ? (id.split(":")[1] ?? "") : id)).sort();
  }

  /** Returns `TYPE=STATUS/REASON` for each condition anywhere in an object's status. */
  conditions(id: string): string[] {
    this.settle();
    const found: string[] = [];
    JSON.stringify(this.objects.get(id)?.status, (_key, value: Partial<Condition> | null) => {
      if (value?.reason !== undefined) found.push(`${value.type}=${value.status}/${value.reason}`);
      return value;
    });
    return found;
  }

  #store(kind: Kind, id: string, object: Stored): void {
    this.objects.set(id, object);
    this.translator.put(kind, object);
  }

  #flush(): Changes {
    const changes = this.translator.flush({
      nowMs: this.nowMs,
      timestamp: String((this.#clock += 1)),
    });
    for (const [key, output] of changes.outputs) {
      if (output === null) this.outputs.delete(key);
      else this.outputs.set(key, output);
      if (output === null || output.kind === "certificates") continue;
      const declared = readDeclaration({ ...output, kind: output.kind }, APP_SETTINGS);
      if (!declared.ok) throw new Error(`${key} is invalid: ${declared.error.join("; ")}`);
    }
    const failure = this.translator
      .problems()
      .find((text) => text.includes("could not be translated"));
    if (failure !== undefined) throw new Error(failure);
    return changes;
  }
}

/** Returns a rule that sends a path prefix to port 80 of a Service, given as `NAME` or `NAMESPACE/NAME`. */
export function ruleTo(service: string, prefix = "/", fields: object = {}): object {
  const [name, namespace] = service.split("/").reverse();
  return {
    matches: [{ path: { value: prefix } }],
    backendRefs: [{ name, namespace, port: 80 }],
    ...fields,
  };
}

export function grant(from: string, namespace: string, to: string): { spec: object } {
  return {
    spec: {
      from: [{ group: GATEWAY_GROUP, kind: from, namespace }],
      to: [{ group: "", kind: to }],
    },
  };
}

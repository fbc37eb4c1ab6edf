/** Decides with which app settings and headers an Ingress's paths reach their Services. */
import type { HostProtections } from "./host-facts.ts";
import type { Model } from "../model.ts";
import type { Annotations } from "./nginx-annotations.ts";
import { readIdentityHeaders } from "./nginx-auth.ts";
import {
  CERTIFICATE_HEADERS,
  CLIENT_HOST,
  expandConstants,
  translateHeaders,
} from "./nginx-headers.ts";
import { isAcmePath } from "./nginx-locations.ts";
import { readNginxSettings, readProtocol } from "./nginx-settings.ts";
import { type HeaderDirective, parseSnippet, variablesIn } from "./nginx-snippets.ts";
import type { AttachedSettings, ExtendedRule, Ingress, IngressPath } from "../resources.ts";

interface PathContext extends HostProtections {
  /** The app setting `forward_auth`. */
  readonly auth: { readonly app: string } | undefined;
  /** The value of `X-Forwarded-Prefix`. */
  readonly prefix: string | undefined;
}

/** There is one instance for each translation. */
export class IngressBackends {
  readonly #model: Model;
  readonly #ingress: Ingress;
  readonly #annotations: Annotations;
  readonly #owner: string;
  readonly #settings: AttachedSettings["settings"];
  readonly #protocol: string | undefined;
  readonly #upstreamHost: string | undefined;
  readonly #directives: readonly HeaderDirective[];

  constructor(model: Model, ingress: Ingress, annotations: Annotations) {
    const { namespace = "", name } = ingress.metadata;
    this.#model = model;
    this.#ingress = ingress;
    this.#annotations = annotations;
    this.#owner = `ingress.${namespace}.${name}`;
    this.#settings = readNginxSettings({ model, namespace, annotations });
    this.#protocol = readProtocol(annotations);
    this.#upstreamHost = annotations.get("upstream-vhost")?.replace(CLIENT_HOST, "") || undefined;
    const snippet = parseSnippet(annotations.get("configuration-snippet") ?? "");
    if (!snippet.ok) annotations.refuse("configuration-snippet", snippet.error);
    this.#directives = snippet.ok ? snippet.value : [];
  }

  describe(entry: IngressPath, context: PathContext): Pick<ExtendedRule, "attached" | "fields"> {
    const { auth, certificateRule, hasClientCa, upstreamTls } = context;
    const { digest, hasNginxAnnotations } = this.#model.settings;
    const suffixOf = (variant: string): string => variant && `:${digest(variant).slice(0, 16)}`;
    const trust = upstreamTls && this.#describeTrust(upstreamTls);
    if (isAcmePath(entry)) {
      const suffix = `:acme${suffixOf(trust ? JSON.stringify(trust) : "")}`;
      const attached = this.#attach(suffix, { ...this.#select(/^ip_/), ...trust });
      return { attached, ...(hasClientCa && { fields: { request_headers: NO_CERTIFICATE } }) };
    }
    const headers = this.#headersOf(entry, context);
    const variables = certificateRule && variablesIn([...context.directives, ...this.#directives]);
    const extent = variables?.includes("ssl_client_escaped_cert") && {
      nginx_headers: "certificate",
    };
    const varying = {
      ...headers?.settings,
      ...trust,
      ...(certificateRule && { client_certificates: [{ ...certificateRule, ...extent }] }),
    };
    const settings: Record<string, unknown> = {
      ...this.#settings,
      ...(auth && { forward_auth: auth }),
      ...varying,
    };
    const attributes = settings["sticky_cookie_attributes"];
    if (typeof attributes === "string" && !attributes.startsWith("Path="))
      settings["sticky_cookie_attributes"] = `Path=${this.#cookiePath(entry)}; ${attributes}`;
    // Settings that can differ between hosts or paths need separate apps, as `$host` in `auth-url` does.
    const variant =
      (auth && this.#annotations.get("auth-url")?.includes("$") ? auth.app : "") +
      (Object.keys(varying).length > 0 ? JSON.stringify(varying) : "");
    const ofRequest = {
      ...(hasNginxAnnotations && REMOVED_HEADERS),
      ...(hasClientCa && certificateRule === undefined && NO_CERTIFICATE),
      ...headers?.fields["request_headers"],
    };
    // The name of a port is not valid in `Host`.
    const written = entry.backend.service?.port.name
      ? this.#upstreamHost?.replace(/:\$\{?service_port\}?$/, "")
      : this.#upstreamHost;
    const host = written && expandConstants(written, this.#ingress, entry);
    return {
      attached: this.#attach(suffixOf(variant), settings),
      fields: {
        ...headers?.fields,
        upstream_host: headers?.host ?? host,
        request_headers: Object.keys(ofRequest).length > 0 ? ofRequest : undefined,
      },
    };
  }

  /** Describes the app that relays the TLS connections for a host. */
  describeRelay(host: string): AttachedSettings {
    const owner = `${this.#owner}:tls.${this.#model.settings.digest(host).slice(0, 16)}`;
    const settings = this.#select(/^(?:ip_|rate_limits|tunnel_)/);
    return { owner, settings, protocol: "tcp", relayedHost: host };
  }

  #describeTrust(upstreamTls: object): AttachedSettings["settings"] {
    this.#annotations.skip(["proxy-ssl-secret", "proxy-ssl-name", "proxy-ssl-server-name"]);
    this.#annotations.notes.add(
      "The pods are verified with proxy-ssl-secret, but requests fail if they require its client certificate",
    );
    return { upstream_tls: upstreamTls };
  }

  #attach(suffix: string, settings: AttachedSettings["settings"]): AttachedSettings | undefined {
    if (Object.keys(settings).length === 0 && this.#protocol === undefined) return undefined;
    const protocol =
      "upstream_tls" in settings ? this.#protocol?.replace("-unverified", "") : this.#protocol;
    return { owner: this.#owner + suffix, settings, protocol };
  }

  #select(names: RegExp): AttachedSettings["settings"] {
    return Object.fromEntries(Object.entries(this.#settings).filter(([key]) => names.test(key)));
  }

  #headersOf(
    entry: IngressPath,
    { directives: ofServer, prefix, auth, certificateRule }: PathContext,
  ) {
    // A location inherits a core directive only if it lacks it, and every location has proxy_set_header.
    const replaced = new Set(["proxy_set_header", ...this.#directives.map((one) => one.directive)]);
    const inherited = ofServer.filter(
      ({ directive }) => directive.startsWith("more_") || !replaced.has(directive),
    );
    const all = [...inherited, ...this.#directives].map((one) => ({
      ...one,
      value: expandConstants(one.value, this.#ingress, entry),
    }));
    if (prefix !== undefined)
      all.push({
        directive: "proxy_set_header",
        side: "request",
        name: "x-forwarded-prefix",
        value: prefix,
      });
    if (all.length === 0) return undefined;
    const name = this.#directives.length > 0 ? "configuration-snippet" : "server-snippet";
    const hasAuth = auth !== undefined || "basic_auth" in this.#settings;
    const identityHeaders = auth ? readIdentityHeaders(this.#annotations) : [];
    const verified = [...identityHeaders, ...(certificateRule ? CERTIFICATE_HEADERS.values() : [])];
    const headers = translateHeaders(all, hasAuth ? { identityHeaders } : undefined, verified);
    if (!headers.ok) return this.#annotations.refuse(name, headers.error);
    for (const note of headers.value.notes) this.#annotations.notes.add(note);
    const read = this.#model.settings.readSettings(headers.value.settings);
    return read.ok ? headers.value : this.#annotations.refuse(name, read.error);
  }

  /** Returns a Service's only path, so that the cookies of one host's Services do not replace each other. */
  #cookiePath({ backend }: IngressPath): string {
    const paths = (this.#ingress.spec.rules ?? [])
      .flatMap(({ http }) => http?.paths ?? [])
      .filter((one) => one.backend.service?.name === backend.service?.name)
      .map(({ path = "" }) => /^(\/[\w./-]{1,128}?)\/?(?:\(\/\|\$\).*)?$/.exec(path)?.[1] ?? "/");
    return new Set(paths).size === 1 ? (paths[0] ?? "/") : "/";
  }
}

/** On a host with a CA for clients, ingress-nginx replaces these headers even if it verifies nothing. */
const NO_CERTIFICATE = {
  ...Object.fromEntries(CERTIFICATE_HEADERS.values().map((name) => [name, null])),
  "ssl-client-verify": "NONE",
};
/** ingress-nginx never forwards a client's values. CGI programs read `Proxy` as `HTTP_PROXY` (httpoxy). */
const REMOVED_HEADERS = {
  proxy: null,
  "x-scheme": null,
  "x-original-forwarded-for": null,
  "x-original-forwarded-host": null,
};

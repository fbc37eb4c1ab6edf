/** Converts the paths and annotations of one Ingress to routing rules. */
import { assert } from "#base/errors.ts";
import { resolveBackend } from "../backends.ts";
import type { HostFacts } from "./host-facts.ts";
import { HOST_ANNOTATIONS } from "./host-protections.ts";
import { AMBIGUOUS_PATH, HTTPS_REDIRECT } from "../host-rules.ts";
import { IngressBackends } from "./ingress-backends.ts";
import { hasCertificate } from "./ingress-certificates.ts";
import { hasTls, hostFactsKey } from "./ingress-hosts.ts";
import type { AttachedRules, Model, Rule } from "../model.ts";
import type { Annotations } from "./nginx-annotations.ts";
import { readForwardAuth } from "./nginx-auth.ts";
import { applyCanary } from "./nginx-canaries.ts";
import { isAcmePath, looksLikeRegex, type PathFacts } from "./nginx-locations.ts";
import { PathTranslator, referenceOf } from "./nginx-paths.ts";
import type { ExtendedRule, Ingress, IngressPath } from "../resources.ts";
import { RuleConverter } from "../rules.ts";

/** A hostname that an Ingress serves. */
export interface Site {
  readonly paths: readonly IngressPath[];
  /** The host in the Ingress's rules from which the site is derived. */
  readonly source: string;
  /** Every request is redirected to `source`. */
  readonly isRedirect?: boolean;
}

/** The rules for one match. The last one has no conditions other than the path. */
interface Planned {
  readonly rules: readonly ExtendedRule[];
  readonly label: string;
  /** `disabled` marks a regular expression that must fail, because the translation is off. */
  readonly kind: "usual" | "acme" | "disabled";
  readonly location?: string | undefined;
  /** A request is rejected if only some readings of its path match. See `AMBIGUOUS_PATH`. */
  readonly isStrict?: boolean;
}

/** There is one instance for each translation. Call `plan` for all sites before `convert`. */
export class IngressRules {
  readonly converter: RuleConverter;
  readonly #model: Model;
  readonly #ingress: Ingress;
  readonly #annotations: Annotations;
  readonly #paths: PathTranslator;
  readonly #backends: IngressBackends;
  readonly #redirects: "always" | "with TLS" | "never";

  constructor(model: Model, ingress: Ingress, annotations: Annotations) {
    const { namespace = "" } = ingress.metadata;
    const { hasNginxAnnotations } = model.settings;
    this.converter = new RuleConverter(model, { kind: "Ingress", namespace });
    this.#model = model;
    this.#ingress = ingress;
    this.#annotations = annotations;
    this.#paths = new PathTranslator(annotations, hasNginxAnnotations);
    this.#backends = new IngressBackends(model, ingress, annotations);
    annotations.skip(HOST_ANNOTATIONS);
    const foreign = annotations.foreignRedirects();
    const hasRedirect =
      annotations.flag("ssl-redirect") ?? (hasNginxAnnotations || foreign.length > 0);
    const isForced =
      annotations.flag("force-ssl-redirect") ?? foreign.some((key) => key.includes("/force-"));
    this.#redirects = isForced ? "always" : hasRedirect ? "with TLS" : "never";
  }

  plan(host: string, { paths, source, isRedirect = false }: Site): Planned[] {
    const model = this.#model;
    const main = this.#ingress;
    const annotations = this.#annotations;
    if (isRedirect) {
      const rules = [{ fields: { redirect: { host: source, status: 308 } } }];
      return [{ rules, label: host, kind: "usual" }];
    }
    const { namespace = "" } = main.metadata;
    const auth = readForwardAuth(
      { model, namespace, annotations, converter: this.converter },
      source,
    );
    const ofHost = this.#factsOf(source);
    const planned = paths.flatMap((entry, at): Planned[] => {
      const label = `${host}${entry.path ?? "/"}`;
      const facts = ofHost.paths[at] as PathFacts;
      const { replacedBy: other } = facts;
      // An alias does not have the paths of other namespaces.
      if (other && (host === source || other.namespace === namespace)) {
        const name =
          other.namespace === namespace ? other.name : `${other.namespace}/${other.name}`;
        if (other.isReported)
          annotations.notes.add(
            `The rule for ${label} has no effect, because the older Ingress ${name} has that host and path`,
          );
        return [];
      }
      const isDisabled = !model.settings.hasNginxAnnotations && looksLikeRegex(entry);
      const kind = isDisabled ? "disabled" : isAcmePath(entry) ? "acme" : "usual";
      const { rules, location, prefix } = this.#paths.translate(entry, facts);
      const { attached, fields } = this.#backends.describe(entry, { ...ofHost, auth, prefix });
      const isPattern = facts.protection > 0 && facts.hasRegex && /[^\w/-]/.test(entry.path ?? "");
      const isStrict =
        (entry.path || "/") !== "/"
          ? facts.isInProtectedPath || isPattern
          : facts.isInProtectedPath && entry.pathType === "Exact";
      return rules.map((rule) => {
        if (!rule.backendRefs?.length)
          return { rules: [withResponseHeaders(rule, fields)], label, kind, location };
        const complete = { ...rule, attached, fields: { ...fields, ...rule.fields } };
        const all = applyCanary(model, { main, host: source, entry }, complete);
        return { rules: all, label, kind, location, isStrict };
      });
    });
    return [{ rules: this.#paths.rootRules(), label: host, kind: "usual" }, ...planned];
  }

  /** `redirects` are the rules that send plain HTTP requests for the same paths to HTTPS. */
  convert(
    host: string,
    site: Site,
    planned: readonly Planned[],
  ): Omit<AttachedRules, "bindings"> & { redirects: Rule[] } {
    const facts = this.#factsOf(site.source);
    const own = this.#annotations.obstacle;
    const obstacles = { usual: own ?? facts.obstacle, acme: own, disabled: NEEDS_SETTING };
    const rules: Rule[] = [];
    const widened: Rule[] = [];
    const redirected: Rule[] = [];
    for (const { rules: written, label, kind, location, isStrict = false } of planned) {
      const converted = this.converter.convert(written, () => label, obstacles[kind]);
      const located = converted.rules.map((rule) => ({ ...rule, location }));
      rules.push(...located);
      widened.push(...converted.widened.map((rule) => ({ ...rule, location })));
      if (kind === "usual") redirected.push(...located);
      const last = converted.rules.at(-1);
      if (isStrict && last?.["to"] !== undefined)
        rules.push({ name: AMBIGUOUS_PATH, match: last.match, respond: { status: 400 }, location });
    }
    const { ports, hasNginxAnnotations } = this.#model.settings;
    if (facts.ownsRest && hasNginxAnnotations && host === site.source)
      redirected.push({ match: [{ path_prefix: "/" }] });
    const port = ports.https === 443 ? undefined : (ports.https ?? undefined);
    const redirect = { scheme: "https", port, status: 308 };
    const redirects = (this.#redirectsToHttps(host, site) ? redirected : []).map(
      ({ match, location }) => ({ name: HTTPS_REDIRECT, match, redirect, location }),
    );
    const { ca, error_url } = (site.isRedirect === true ? undefined : facts.certificateRule) ?? {};
    const hostSettings = {
      ...(hasNginxAnnotations && { real_ip_header: true }),
      // The Services' apps require the certificate, so redirects and ACME challenges work without one.
      ...(ca && { client_certificates: [{ ca, error_url, optional: true }] }),
    };
    const relay =
      obstacles.usual === undefined && host === site.source ? this.#relayOf(site) : undefined;
    return { rules, widened, redirects, hostSettings, relay };
  }

  /** Returns the app that receives the host's TLS connections, if this Ingress provides it. */
  #relayOf({ source, paths }: Site): string | undefined {
    const { passthrough } = this.#factsOf(source);
    if (passthrough === undefined) return undefined;
    const { name, namespace = "" } = this.#ingress.metadata;
    const root = name === passthrough ? paths.find(({ path }) => (path || "/") === "/") : undefined;
    if (paths.some((one) => one !== root && !isAcmePath(one)))
      this.#annotations.notes.add(
        `Because of ssl-passthrough, the path / of the Ingress ${passthrough} receives all HTTPS requests for ${source}`,
      );
    if (root === undefined) return undefined;
    const attached = this.#backends.describeRelay(source);
    const key = resolveBackend(
      this.#model,
      { kind: "Ingress", namespace },
      referenceOf(root),
      attached,
    );
    if (!key.ok) this.converter.backendFault ??= key.error;
    return key.ok ? this.converter.use(key.value, attached) : undefined;
  }

  #factsOf(host: string): HostFacts {
    const facts = this.#model.hostFacts.get(hostFactsKey(this.#ingress, host));
    assert(facts !== undefined, "the Ingresses of a host are compared before they are translated");
    return facts;
  }

  /** As in ingress-nginx, the `tls` entry may be in another Ingress for the same host. */
  #redirectsToHttps(host: string, { source, isRedirect = false }: Site): boolean {
    if (this.#redirects !== "with TLS") return this.#redirects === "always";
    const model = this.#model;
    const ingress = this.#ingress;
    const { ports, hasNginxAnnotations, defaultCertificate } = model.settings;
    if (ports.https === null) return false;
    if (hasTls(ingress, host)) return true;
    if (host === "")
      return this.#annotations.flag("ssl-redirect") === true && Boolean(ingress.spec.tls?.length);
    const { tls } = this.#factsOf(source);
    if (host !== source) {
      if (model.requests.group(`${ingress.metadata.namespace} ${host}`).length > 0) return true;
      return !isRedirect && tls === "listed" && hasCertificate(model, host);
    }
    if (tls !== "implied" || !hasNginxAnnotations) return tls === "listed";
    if (defaultCertificate !== undefined || hasCertificate(model, host)) return true;
    this.#annotations.notes.add(
      `Unlike in nginx, ${host} is not redirected to HTTPS, because no Secret has a certificate for it`,
    );
    return false;
  }
}

/** Adds the response headers of a path's snippets to its redirect, as nginx does. */
function withResponseHeaders(rule: ExtendedRule, fields: ExtendedRule["fields"]): ExtendedRule {
  const headers = Object.entries(fields ?? {}).filter(([key]) => key.endsWith("response_headers"));
  return { ...rule, fields: { ...Object.fromEntries(headers), ...rule.fields } };
}

const NEEDS_SETTING = "regular expressions need sources.kubernetes.nginx_annotations";

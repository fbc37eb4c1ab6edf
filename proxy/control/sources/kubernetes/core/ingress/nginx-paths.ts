/** Translates an Ingress's paths to rules, with ingress-nginx's expressions, rewrites and redirects. */
import { REDIRECTED_ROOT } from "./ingress-groups.ts";
import { outlineOf } from "#base/text/regex-outline.ts";
import type { Annotations } from "./nginx-annotations.ts";
import { isAcmePath, locate, type PathFacts } from "./nginx-locations.ts";
import { withoutLookahead } from "./nginx-lookaheads.ts";
import type { BackendReference, ExtendedRule, IngressPath } from "../resources.ts";

interface TranslatedPath {
  readonly rules: readonly ExtendedRule[];
  /** The path by which the host orders the rules, if it does. */
  readonly location?: string | undefined;
  /** The value of `X-Forwarded-Prefix`. */
  readonly prefix?: string | undefined;
}

/** There is one instance for each translation of an Ingress. */
export class PathTranslator {
  readonly #annotations: Annotations;
  readonly #isEnabled: boolean;
  readonly #target: string | undefined;
  readonly #usesRegex: boolean;
  readonly #redirect: { readonly name: string; url: string; status: number } | undefined;

  constructor(annotations: Annotations, isEnabled: boolean) {
    this.#annotations = annotations;
    this.#isEnabled = isEnabled;
    this.#target = annotations.get("rewrite-target");
    this.#usesRegex = annotations.flag("use-regex") === true;
    const name = annotations.get("temporal-redirect") ? "temporal-redirect" : "permanent-redirect";
    const url = annotations.get(name);
    if (url === undefined) return;
    const status = annotations.number(`${name}-code`) ?? 0;
    const usual = name === "temporal-redirect" ? 302 : 301;
    this.#redirect = { name, url, status: status >= 300 && status <= 308 ? status : usual };
  }

  translate(entry: IngressPath, facts: PathFacts): TranslatedPath {
    const path = entry.path || "/";
    const isAcme = isAcmePath(entry);
    const target = isAcme || this.#target === path ? undefined : this.#target;
    const { matches, isOrdered, redirected, note } = locate(entry, {
      ...facts,
      isEnabled: this.#isEnabled,
      isExpression: this.#usesRegex || target !== undefined,
      isRewritten: target !== undefined,
    });
    if (note !== undefined) this.#annotations.notes.add(`The path ${path} ${note}`);
    const redirects = this.#redirect !== undefined && !isAcme;
    const fields = redirects
      ? this.#redirectFields()
      : target === undefined
        ? {}
        : this.#rewriteFields(path, target);
    const hasBackend = !redirects && !("redirect" in fields) && entry !== REDIRECTED_ROOT;
    const backendRefs = hasBackend ? [referenceOf(entry)] : [];
    const prefix = target !== undefined && hasBackend ? this.#readPrefix() : undefined;
    const rules: ExtendedRule[] = matches.map((one) => ({ matches: [one], backendRefs, fields }));
    if (redirected)
      rules.push({ matches: [redirected], fields: { redirect: { path, status: 301 } } });
    return { rules, location: isOrdered === true ? path : undefined, prefix };
  }

  /** Returns the rule for `app-root`, if there is one. */
  rootRules(): ExtendedRule[] {
    const root = this.#annotations.get("app-root");
    if (root === undefined) return [];
    if (!/^\/(?!\/)[!-#%-~]+$/.test(root))
      return this.#annotations.ignore("app-root", "it is not a path below /") ?? [];
    const respond = { status: 302, headers: { location: root } };
    return [{ matches: [{ path: { type: "Exact", value: "/" } }], fields: { respond } }];
  }

  #readPrefix(): string | undefined {
    const prefix = this.#annotations.get("x-forwarded-prefix");
    if (prefix === undefined || /^[\w./~-]{1,1024}$/.test(prefix)) return prefix;
    return this.#annotations.ignore("x-forwarded-prefix", "it is not a fixed path");
  }

  #rewriteFields(path: string, target: string): Record<string, unknown> {
    const { groups } = outlineOf(withoutLookahead(path));
    const [, origin, written = ""] = /^(https?:\/\/[^/$]+)?(.*)/s.exec(target) ?? [];
    if (/^\/?\$(?:request_)?uri$/.test(written))
      return origin === undefined ? {} : { redirect: redirectTo(origin, 302) };
    const rewritten = written
      // The query is always kept.
      .replace(/(?:\$is_args|\?)\$args$/, "")
      .replaceAll(/\$\{([1-9])\}|\$([1-9])/g, (_all, braced?: string, plain?: string) =>
        Number(braced ?? plain) <= groups ? `$${braced ?? plain}` : "",
      );
    if (/\?|\$(?![1-9])/.test(rewritten))
      this.#annotations.refuse(
        "rewrite-target",
        "it has a query or a variable other than $1 to $9",
      );
    const fields = { rewrite_path: rewritten.replace(/^\/?/, "/") };
    return origin === undefined ? fields : { ...fields, redirect: redirectTo(origin, 302) };
  }

  /** nginx sends the URL as it is, without the request's path and query. */
  #redirectFields(): Record<string, unknown> {
    const { name = "", url = "", status = 0 } = this.#redirect ?? {};
    if (!url.includes("$")) return { respond: { status, headers: { location: url } } };
    const origin = /^((?:https?|\$scheme):\/\/(?:\$host|[^/$]+))\/?\$request_uri$/.exec(url)?.[1];
    if (origin !== undefined) return { redirect: redirectTo(origin, status) };
    this.#annotations.refuse(name, "only $request_uri directly after the host is supported");
    return {};
  }
}

export function referenceOf({ backend: { service } }: IngressPath): BackendReference {
  return service === undefined
    ? { kind: "Resource", name: "" }
    : { name: service.name, port: service.port.name ?? service.port.number };
}

function redirectTo(origin: string, status: number): object {
  const [, scheme, host, port] = /^(?:(https?)|\$scheme):\/\/(.*?)(?::(\d+))?$/.exec(origin) ?? [];
  return { scheme, host: host === "$host" ? undefined : host, port, status };
}

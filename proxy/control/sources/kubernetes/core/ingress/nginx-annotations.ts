/**
 * Reads the annotations of one Ingress, and records what cannot be honoured. See
 * docs/reference/ingress-annotations.md.
 *
 * An annotation is either ignored or refused. Refusing makes the Ingress's paths respond with 500, and
 * applies whenever ignoring could admit more clients or send data in plain text.
 */
import { parseSnippet } from "./nginx-snippets.ts";
import type { Ingress, IngressPath } from "../resources.ts";

export const NGINX_PREFIX = "nginx.ingress.kubernetes.io/";

/** There is one instance for each translation. Names omit `NGINX_PREFIX`. */
export class Annotations {
  readonly notes = new Set<string>();
  /** The reason why the Ingress must not forward any request. */
  obstacle: string | undefined;
  readonly #all: Readonly<Record<string, string>>;
  readonly #isEnabled: boolean;
  readonly #read = new Set<string>();

  /** Without `isEnabled`, only the annotations for TLS and access have values. */
  constructor({ metadata }: Ingress, isEnabled: boolean) {
    this.#all = metadata.annotations ?? {};
    this.#isEnabled = isEnabled;
  }

  /** Returns undefined for an empty value, which templates often produce. */
  get(name: string): string | undefined {
    if (!this.#isEnabled && !ALWAYS_APPLIED.test(name)) return undefined;
    this.#read.add(name);
    return this.#all[NGINX_PREFIX + name]?.trim() || undefined;
  }

  /** Records that the annotations are handled for the entire host. See `host-protections.ts`. */
  skip(names: readonly string[]): void {
    for (const name of names) this.#read.add(name);
  }

  /** Returns the items of a list with commas. */
  list(name: string): string[] | undefined {
    const items = this.get(name)?.split(",");
    return items?.map((item) => item.trim()).filter(Boolean);
  }

  flag(name: string): boolean | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    if (TRUE.test(text) || FALSE.test(text)) return TRUE.test(text);
    return this.reject(name, 'its value is neither "true" nor "false"');
  }

  number(name: string): number | undefined {
    const text = this.get(name);
    if (text === undefined) return undefined;
    return /^\d{1,9}$/.test(text) ? Number(text) : this.reject(name, "it is not a whole number");
  }

  /** Refuses an unusable annotation for TLS or access, and ignores any other. */
  reject(name: string, reason: string): undefined {
    return ALWAYS_APPLIED.test(name) ? this.refuse(name, reason) : this.ignore(name, reason);
  }

  ignore(name: string, reason: string): undefined {
    this.notes.add(`The annotation ${name} has no effect, because ${reason}`);
    return undefined;
  }

  refuse(name: string, reason: string): undefined {
    this.obstacle ??= `the annotation ${name} cannot be applied, because ${reason}`;
    return undefined;
  }

  /** Returns the keys of other controllers' annotations that require HTTPS. */
  foreignRedirects(): string[] {
    return Object.keys(this.#all).filter((key) => isForeignRedirect(key, this.#all[key] ?? ""));
  }

  /** Ignores or refuses each annotation of an ingress controller that has not been read. */
  rejectUnread(): void {
    // An Ingress that is written for two controllers has each protection in both forms.
    const hasOwnProtection =
      this.#isEnabled &&
      OWN_PROTECTIONS.some((name) => restrictsInNginx(name, this.get(name) ?? ""));
    for (const [key, written] of Object.entries(this.#all)) {
      const isNginx = key.startsWith(NGINX_PREFIX);
      const value = written.trim();
      const name = isNginx ? key.slice(NGINX_PREFIX.length) : key;
      if (!CONTROLLER_ANNOTATION.test(key) || value === "" || isForeignRedirect(key, value))
        continue;
      if (isNginx && this.#read.has(name)) continue;
      if (isUnusedCheckOption(key, this.#all)) this.ignore(name, "auth-url is not set");
      else if (
        isNginx
          ? restrictsInNginx(name, value)
          : !hasOwnProtection && restrictsElsewhere(key, value)
      )
        this.refuse(name, "it is not supported and may restrict access");
      else if (!this.#all[`${NGINX_PREFIX}backend-protocol`] && needsBackendTls(key, value))
        this.refuse(name, "it is not supported and requires TLS; use backend-protocol");
      else if (!isNginx) this.ignore(name, "it belongs to another controller");
      else if (name === "proxy-buffer-size")
        this.ignore(name, "proxy.head_bytes_max limits response headers, to 32 KiB by default");
      else if (this.#isEnabled || ALWAYS_APPLIED.test(name))
        this.ignore(name, "it is not supported, or depends on an annotation that is not set");
      else this.ignore(name, "sources.kubernetes.nginx_annotations is off");
    }
  }
}

/** Returns the value of one of ingress-nginx's annotations, or "". */
export function nginxValue({ metadata }: Ingress, name: string): string {
  return metadata.annotations?.[NGINX_PREFIX + name]?.trim() ?? "";
}

/** A canary repeats the paths of another Ingress, and receives some of their requests. */
export function isCanary(ingress: Ingress): boolean {
  return TRUE.test(nginxValue(ingress, "canary"));
}

/** Returns whether annotations turn the paths into expressions. A rewrite to the same path does not. */
export function usesRegex(ingress: Ingress, paths: readonly IngressPath[]): boolean {
  const target = nginxValue(ingress, "rewrite-target");
  const isRewritten = target !== "" && paths.some(({ path }) => (path || "/") !== target);
  return TRUE.test(nginxValue(ingress, "use-regex")) || isRewritten;
}

/** Returns 2 if an Ingress may restrict access, 1 if it only has a rate limit or verifies its pods, and otherwise 0. */
export function protectionOf(ingress: Ingress): number {
  const { annotations = {} } = ingress.metadata;
  const restricts = Object.entries(annotations).some(([key, value]) =>
    key.startsWith(NGINX_PREFIX)
      ? key !== `${NGINX_PREFIX}proxy-ssl-verify` &&
        !isUnusedCheckOption(key, annotations) &&
        restrictsInNginx(key.slice(NGINX_PREFIX.length), value.trim())
      : CONTROLLER_ANNOTATION.test(key) && restrictsElsewhere(key, value),
  );
  const hasLimit = ["limit-rps", "limit-rpm"].some((one) => nginxValue(ingress, one));
  return restricts ? 2 : Number(hasLimit || hasProtection(ingress, "proxy-ssl-verify"));
}

/** Returns whether an Ingress has a protecting annotation that is not switched off. */
export function hasProtection(ingress: Ingress, name: string): boolean {
  return restrictsInNginx(name, nginxValue(ingress, name));
}

/** Returns whether an annotation, given by its complete key, may concern access or TLS to pods. */
export function isProtection(key: string): boolean {
  if (!CONTROLLER_ANNOTATION.test(key) || key.endsWith("/ssl-redirect")) return false;
  return ACCESS.test(key) || ALWAYS_APPLIED.test(key.slice(key.indexOf("/") + 1));
}

/** ingress-nginx reads these two annotations only for the check of `auth-url`. */
function isUnusedCheckOption(key: string, all: Readonly<Record<string, string>>): boolean {
  const isOption = ["auth-snippet", "auth-proxy-set-headers"].some(
    (name) => key === NGINX_PREFIX + name,
  );
  return isOption && !all[`${NGINX_PREFIX}auth-url`]?.trim();
}

function restrictsInNginx(name: string, value: string): boolean {
  if (FALSE.test(value) || value === "off" || value === "" || OPTION.test(name)) return false;
  if (/^(?:configuration|server|auth)-snippet$/.test(name)) return !parseSnippet(value).ok;
  if (allowsAll(name, value)) return false;
  return ACCESS.test(name) || /^(?:ssl-passthrough|proxy-ssl-verify|enable-owasp)/.test(name);
}

/** A value of "false" can restrict too, as in `allow_public_unauthenticated_access`. */
function restrictsElsewhere(key: string, value: string): boolean {
  if (allowsAll(key, value)) return false;
  return ACCESS.test(key) || (/passthrough/.test(key) && !FALSE.test(value));
}

function allowsAll(key: string, value: string): boolean {
  const networks = value.split(",").map((one) => one.trim());
  const isAllowList = /(?:white|allow)-?list|inbound-cidrs/.test(key);
  return isAllowList && networks.includes("0.0.0.0/0") && networks.includes("::/0");
}

function isForeignRedirect(key: string, value: string): boolean {
  if (key.startsWith(NGINX_PREFIX) || !CONTROLLER_ANNOTATION.test(key)) return false;
  return (
    /\/(?:(?:force-)?ssl-redirect|redirect-to-https)$/.test(key) && /^(?:true|443)$/i.test(value)
  );
}

function needsBackendTls(key: string, value: string): boolean {
  if (key.endsWith("/backend-protocol")) return /https|grpcs|ssl/i.test(value);
  return /\/(?:secure-backends|server-ssl|ssl-services)$/.test(key) && !FALSE.test(value);
}

/** The spellings that Go's `strconv.ParseBool` accepts. */
const TRUE = /^(?:1|t|true)$/i;
const FALSE = /^(?:0|f|false)$/i;
const ALWAYS_APPLIED =
  /^(?:auth-|(?:force-)?ssl-redirect$|backend-protocol$|configuration-snippet$|satisfy$|limit-(?:rp[sm]|burst-multiplier)$|\w+-source-range$)/;
const OWN_PROTECTIONS = [
  "auth-url",
  "auth-type",
  "allowlist-source-range",
  "whitelist-source-range",
];
const CONTROLLER_ANNOTATION =
  /(?:ingress\.kubernetes\.io|nginx\.(?:org|com)|haproxy\.(?:org|com)|haproxy-ingress\.github\.io|pomerium\.io|konghq\.com|apisix\.apache\.org)\//;
const ACCESS =
  /auth|jwt|(?:white|black|allow|deny|block)-?list|cidrs|pomerium|snippet|middlewares|plugins|security/;
/** Matches the names that resemble access rules, but only tune or relax one. */
const OPTION =
  /^(?:auth-(?:cache-|keepalive|signin|realm|method|response-headers|request-redirect|always-set-cookie|secret-type|tls-(?:verify-|error-page|pass-))|limit-(?:white|allow)list|modsecurity-transaction-id|proxy-ssl-verify-depth)/;

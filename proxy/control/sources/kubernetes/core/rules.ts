/**
 * Converts the rules of one route or Ingress to Patina's routing rules.
 *
 * A rule that cannot be honoured is not omitted, because its requests would then reach a broader
 * rule, without the filter that was meant to protect them. It responds with an error instead. If a
 * condition cannot be evaluated, the error applies to all requests that the condition might match.
 */
import { isProxyHeader } from "#model/settings/setting-values.ts";
import { backendAppId, resolveBackend } from "./backends.ts";
import { convertMatch, firstValues, withLowerName } from "./matches.ts";
import type { ConvertedRules, Fault, Model, Rule } from "./model.ts";
import type {
  AttachedSettings,
  ExtendedRule,
  HeaderModifier,
  RouteFilter,
  RouteRule,
} from "./resources.ts";

/** There is one instance for each translation of an object, which collects what its rules use and lack. */
export class RuleConverter {
  readonly backends = new Set<string>();
  /** The keys of the Services that the object is allowed to name, even if they cannot be used. */
  readonly services = new Set<string>();
  readonly appSettings: Record<string, AttachedSettings> = {};
  readonly unsupported: string[] = [];
  backendFault: Fault | null = null;
  readonly #model: Model;
  readonly #from: { readonly kind: string; readonly namespace: string };

  constructor(model: Model, from: { readonly kind: string; readonly namespace: string }) {
    this.#model = model;
    this.#from = from;
  }

  /**
   * `labelOf` names a rule in messages. With `obstacle`, every rule responds with an error for that
   * reason.
   */
  convert(
    rules: readonly ExtendedRule[],
    labelOf: (at: number) => string,
    obstacle?: string,
  ): ConvertedRules {
    const widened: Rule[] = [];
    const others: Rule[] = [];
    for (const [at, rule] of rules.entries()) {
      const matches = (rule.matches?.length ? rule.matches : [{}]).map((one) =>
        convertMatch(this.#model, one),
      );
      const match = matches.map(({ value }) => value);
      const inexact = matches.find(({ problem }) => problem !== null)?.problem;
      const action = this.#action(rule);
      const read = this.#model.settings.readRule({ match, ...action });
      const problem =
        obstacle ??
        rule.obstacle ??
        inexact ??
        findUnsupported(rule) ??
        (read.ok ? null : read.error);
      if (problem === null && read.ok) {
        others.push(read.value);
        continue;
      }
      this.unsupported.push(`${labelOf(at)}: ${problem}`.slice(0, MESSAGE_LENGTH_MAX));
      (inexact === undefined ? others : widened).push({ match, ...this.#error });
    }
    return { rules: others, widened };
  }

  /** Records that the object uses a backend, and returns the ID of its app. */
  use(key: string, attached: AttachedSettings | undefined): string {
    this.backends.add(key);
    if (attached !== undefined) this.appSettings[key] = attached;
    return backendAppId(this.#model, key);
  }

  /** gRPC clients read 503 as `UNAVAILABLE`, which the specification requires. */
  get #error(): Rule {
    return { respond: { status: this.#from.kind === "GRPCRoute" ? 503 : 500 } };
  }

  #action({ filters = [], backendRefs = [], timeouts, attached, ...rule }: ExtendedRule): Rule {
    const fields: Rule = Object.assign({}, ...filters.map(filterFields), rule.fields);
    if (fields["respond"] !== undefined) return fields;
    const shares = backendRefs.flatMap((reference) => {
      const backend = resolveBackend(this.#model, this.#from, reference, attached);
      const { weight = 1 } = reference;
      if (backend.ok || backend.error.reason === "UnsupportedProtocol")
        this.services.add(`${reference.namespace ?? this.#from.namespace}/${reference.name}`);
      if (!backend.ok) this.backendFault ??= backend.error;
      const target = backend.ok ? { app: this.use(backend.value, attached) } : this.#error;
      return weight === 0
        ? []
        : [{ ...target, weight: backendRefs.length > 1 ? weight : undefined }];
    });
    if (fields.redirect !== undefined) {
      const { request_headers: _set, add_request_headers: _added, ...ofResponse } = fields;
      return ofResponse;
    }
    if (!shares.some((share) => "app" in share)) return this.#error;
    const limits = [timeouts?.request, timeouts?.backendRequest].flatMap((one) => one ?? []);
    const timeoutMs = limits.length === 0 ? undefined : Math.min(...limits.map(readTimeoutMs));
    return { ...fields, to: shares, response_timeout_ms: timeoutMs };
  }
}

function findUnsupported(rule: RouteRule): string | null {
  const filter = rule.filters?.find((one) => filterFields(one) === null);
  if (filter !== undefined) return `the filter ${filter.type} is not supported`;
  const header = rule.filters?.flatMap(changedHeaders).find(isProxyHeader);
  if (header === "host") return "a header filter cannot change Host; use a URLRewrite filter";
  if (header !== undefined)
    return `the header ${header} cannot be changed, because Patina manages it`;
  if (rule.backendRefs?.some(({ filters = [] }) => filters.length > 0) === true)
    return "filters of a backend are not supported";
  return rule.sessionPersistence === undefined ? null : "sessionPersistence is not supported";
}

/** Returns the lower-case names of the headers that a filter sets, adds or removes. */
function changedHeaders(filter: RouteFilter): string[] {
  const modifier = filter.requestHeaderModifier ?? filter.responseHeaderModifier;
  const { set = [], add = [], remove = [] } = modifier ?? {};
  const names = [...set, ...add].map(({ name }) => name);
  return [...names, ...remove].map((name) => name.toLowerCase());
}

/** Returns null for a filter that Patina does not implement. */
function filterFields(filter: RouteFilter): Rule | null {
  switch (filter.type) {
    case "RequestHeaderModifier":
      return headerFields("request_headers", filter.requestHeaderModifier);
    case "ResponseHeaderModifier":
      return headerFields("response_headers", filter.responseHeaderModifier);
    case "URLRewrite": {
      const { hostname, path } = filter.urlRewrite ?? {};
      return {
        upstream_host: hostname,
        replace_path: asPath(path?.replaceFullPath),
        replace_prefix: asPath(path?.replacePrefixMatch),
      };
    }
    case "RequestRedirect": {
      const {
        scheme,
        hostname: host,
        port,
        path,
        statusCode: status,
      } = filter.requestRedirect ?? {};
      return {
        redirect: { scheme, host, port, path: asPath(path?.replaceFullPath), status },
        replace_prefix: asPath(path?.replacePrefixMatch),
      };
    }
    default:
      return null;
  }
}

function headerFields(
  name: string,
  { set = [], add = [], remove = [] }: HeaderModifier = {},
): Rule {
  const removed = remove.map((header) => ({ name: header, value: null }));
  return {
    [name]: firstValues([...set, ...removed].map(withLowerName)),
    [`add_${name}`]: firstValues(add.map(withLowerName)),
  };
}

function asPath(path: string | undefined): string | undefined {
  return path === "" ? "/" : path;
}

/** Reads a duration such as `1m30s`. Zero disables a timeout, which Patina expresses as a long one. */
function readTimeoutMs(duration: string): number {
  let totalMs = 0;
  for (const [, count, unit] of duration.matchAll(/(\d+)(ms|s|m|h)/g))
    totalMs += Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS];
  return Math.min(Math.max(totalMs || Infinity, TIMEOUT_MIN_MS), TIMEOUT_MAX_MS);
}

const UNIT_MS = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000 };
const TIMEOUT_MIN_MS = 100;
const TIMEOUT_MAX_MS = 86_400_000;
/** Keeps the messages of all 16 rules within the size limit of a status condition. */
const MESSAGE_LENGTH_MAX = 400;

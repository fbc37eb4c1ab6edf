/**
 * The part that both kinds of authentication share: the choice of paths, exempt networks, identity
 * headers, and authenticating a request exactly once per app.
 *
 * The first edge authenticates, and records that in a header. The edge of another region authenticates only
 * if the record is missing, which happens when the first edge has not received the app's settings yet.
 */
import type { NetworkSet } from "#base/net/network-set.ts";
import { ruleRequestOf } from "#routing/rules/rule-request.ts";
import { PROXY_ERRORS } from "../../exchange/errors.ts";
import {
  CONTINUE,
  type Filter,
  type Header,
  type LocalReply,
  type RequestSlot,
  type RequestView,
  type Verdict,
} from "../../exchange/filter.ts";
import { markPrivate } from "../../http/cache-restrictions.ts";
import { AUTHENTICATED_HEADER } from "../../http/core/header-names.ts";
import type { ProxyError } from "../../http/proxy-error.ts";
import { PREPARE_MS_MAX, prepareRules } from "../../http/rule-preparation.ts";
import { AUTH_ERRORS } from "./errors.ts";
import type { ProtectedPaths } from "./protected-paths.ts";
import { isPublic, isPublicAsWritten, normalizeTarget } from "./public-paths.ts";

export type Decision =
  | Grant
  | { readonly reply: LocalReply }
  | { readonly error: ProxyError; readonly hint?: string; readonly lines?: readonly string[] };

interface Grant {
  /** The headers that identify the user to the upstream. */
  readonly identity: readonly Header[];
  /** The request header with the credentials, which the upstream must not receive. */
  readonly consumedHeader?: string;
  /** `Set-Cookie` values for the client. */
  readonly cookies?: readonly string[];
}

interface Authenticator {
  readonly kind: "basic" | "forward";
  /** The headers that are removed from every request, because the upstream trusts them. */
  readonly identityHeaders: readonly string[];
  /** The only paths that need authentication, or null if all of them do. */
  readonly protectedPaths: ProtectedPaths | null;
  readonly publicPaths: readonly string[] | undefined;
  /** The client addresses that need no authentication, or null if there are none. */
  readonly skippedNetworks: NetworkSet | null;
  readonly timeoutMs: number;
  /** Describes what a client needs, for `patina explain`. */
  readonly demand: string;
  /** A returned promise must not be rejected. */
  decide(request: RequestView): Decision | Promise<Decision>;
}

export function authGate(authenticator: Authenticator): Filter {
  return {
    onRequest(request) {
      const key = `${authenticator.kind};${encodeURIComponent(request.app)}`;
      const awaited = request.get(AWAITED) ?? key;
      request.set(AWAITED, null);
      // The hostname has left the app during the check, so these settings no longer apply to the request.
      if (awaited !== key) return request.route("", "");
      if (request.peer.isEdge === true && request.headerValues(AUTHENTICATED_HEADER).includes(key))
        return CONTINUE;
      // `isFirstVisit` is not enough: an app may become protected while its pause holds the request.
      const visits = request.get(VISITS) ?? new Map<string, Visit>();
      request.set(VISITS, visits);
      let visit = visits.get(key);
      // A request outside `auth_paths` is checked on every visit, because a replay can change its path.
      if (visit === undefined || visit.decision === UNPROTECTED) {
        const rules = authenticator.protectedPaths?.rewrites;
        const prepared = rules && prepareRules(request, rules, ruleRequestOf(request));
        if (prepared) return request.wait(prepared, PREPARE_MS_MAX, PROXY_ERRORS.PROXY_OVERLOAD);
        const decision = decide(request, authenticator);
        if (decision instanceof Promise) {
          const event = decision.then((one) =>
            visits.set(key, { key, decision: one, isNew: true }),
          );
          request.set(AWAITED, key);
          return request.wait(event, authenticator.timeoutMs, AUTH_ERRORS.AUTH_TIMEOUT);
        }
        visit = { key, decision, isNew: decision !== visit?.decision };
        visits.set(key, visit);
      }
      return enforce(request, visit, authenticator);
    },
  };
}

/** Makes the upstream receive the normalized target, so that it serves the path that was checked. */
export function forwardNormalized(request: RequestView): void {
  const { upstreamTarget } = request;
  const normal = normalizeTarget(upstreamTarget);
  if (normal !== null && normal !== upstreamTarget) request.setTarget(normal);
}

interface Visit {
  readonly key: string;
  readonly decision: Decision;
  isNew: boolean;
}

function decide(request: RequestView, authenticator: Authenticator): Decision | Promise<Decision> {
  const { kind, protectedPaths, publicPaths, skippedNetworks } = authenticator;
  const { dryRun } = request;
  // A browser that has signed in from another network keeps sending its password.
  if (skippedNetworks?.has(request.clientAddress) === true) {
    dryRun?.note(`${request.clientAddress} is in auth_skip_networks`);
    dryRun?.assume("client_address", SKIPPED);
    return kind === "basic" ? { identity: [], consumedHeader: "authorization" } : { identity: [] };
  }
  if (protectedPaths !== null && !isCovered(request, protectedPaths)) {
    dryRun?.note("the path is not in auth_paths");
    return UNPROTECTED;
  }
  // Another app's rule may have rewritten the path, and a replay can restore it.
  if (!isPublic(publicPaths, request.target) || !isPublic(publicPaths, request.upstreamTarget)) {
    dryRun?.note(authenticator.demand);
    if (skippedNetworks !== null) dryRun?.assume("client_address", SKIPPED);
    return authenticator.decide(request);
  }
  dryRun?.note("the path is public");
  if (!isPublicAsWritten(publicPaths, request.upstreamTarget)) forwardNormalized(request);
  return PUBLIC;
}

function isCovered(request: RequestView, paths: ProtectedPaths): boolean {
  const { target, upstreamTarget } = request;
  if (paths.covers(target) || (upstreamTarget !== target && paths.covers(upstreamTarget)))
    return true;
  return paths.rewrites !== null && paths.coversRewrite(ruleRequestOf(request));
}

function enforce(request: RequestView, visit: Visit, { identityHeaders }: Authenticator): Verdict {
  const { decision } = visit;
  if ("reply" in decision) return request.reply(decision.reply);
  if ("error" in decision) return request.fail(decision.error, decision.hint, decision.lines);
  // This is repeated on every visit, because an app in between may have set its own identity.
  for (const name of identityHeaders) request.removeHeader(name);
  for (const [name, value] of decision.identity) request.pinHeader(name, value);
  if (decision === UNPROTECTED) for (const name of PATH_HEADERS) request.removeHeader(name);
  if (!visit.isNew) return CONTINUE;
  visit.isNew = false;
  if (decision !== PUBLIC && decision !== UNPROTECTED) {
    request.isAuthenticated = true;
    // The first edge has other settings, so its cache would treat the client as anonymous.
    if (request.peer.isEdge === true && !request.isSubrequest) request.pinResponseEdit(markPrivate);
  }
  request.pinHeader(AUTHENTICATED_HEADER, visit.key);
  if (decision.consumedHeader !== undefined) request.removeHeader(decision.consumedHeader);
  for (const cookie of decision.cookies ?? []) request.pinResponseHeader("set-cookie", cookie);
  return CONTINUE;
}

/** Admits any client to a public path. */
const PUBLIC: Grant = { identity: [] };
/** Admits any client to a path outside `auth_paths`. */
const UNPROTECTED: Grant = { identity: [] };
/** Some frameworks serve the path in these headers instead of the request's. */
const PATH_HEADERS = ["x-original-url", "x-rewrite-url"];
const SKIPPED = "the addresses in auth_skip_networks need no authentication";
const AWAITED: RequestSlot<string | null> = { name: "authentication in progress" };
const VISITS: RequestSlot<Map<string, Visit>> = { name: "authentication by app" };

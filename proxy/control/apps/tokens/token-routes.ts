/**
 * Routes that manage host tokens and cluster tokens. Only admin tokens reach them, and a cluster token manages only
 * cluster tokens, so that its requests have the same result on every member.
 *
 * | Request | Response |
 * |---|---|
 * | `POST /v1/tokens` | 200 with the token's fields and its secret in `token`; or 403, 409, 422, 503 |
 * | `GET /v1/tokens` | 200 `{"tokens": [...]}`, without secrets |
 * | `DELETE /v1/tokens/{name}` | 200, with the members that have not confirmed it and the tokens that it created; or 404 |
 * | `GET /v1/tokens/{name}/history` | 200 with the token's requests and changes |
 * | `POST /v1/tokens/-/confirm` | 200 with the number of cluster tokens that have become valid; or 503 |
 */
import { PatinaError } from "#base/errors.ts";
import { didYouMean } from "#base/text/did-you-mean.ts";
import { type ApiTokens, loadTokenDocuments } from "./api-tokens.ts";
import { pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { scopeError } from "#replica/api/server/route-access.ts";
import { hostname, syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import type { QueryEdge } from "../../../table-builder/edge-query.ts";
import type { Members } from "../../member-api.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import { keyOf, type TokenInfo } from "../../token-info.ts";
import type { AppDeletions } from "./app-deletions.ts";
import type { ClusterTokens } from "./cluster/cluster-tokens.ts";
import type { KeySource } from "./cluster/token-rows.ts";
import { listCreatedBy } from "./created-tokens.ts";
import type { TokenHistory } from "./history/token-history.ts";
import { matches, pageOf, readFlag } from "../../list-pages.ts";

export interface TokenState {
  /** The tokens that only this host accepts. Null if the API requires no authentication. */
  readonly tokens: ApiTokens | null;
  /** Null unless this host is a member of a cluster with mutual TLS. */
  readonly cluster?: ClusterTokens | null;
  readonly history?: TokenHistory;
  readonly deletions?: Pick<AppDeletions, "listPast" | "revokeEnded" | "startOf">;
  /** Returns the names of the members, including those that are down. */
  readonly listHosts?: () => Promise<readonly string[]>;
  readonly queryEdge?: QueryEdge;
  /** Receives the CA keys on a signer, whose service starts later. */
  readonly setKeySource?: (source: KeySource) => void;
}

const COLLECTION = { path: "/v1/tokens", needsRows: false, acceptsTrailingSlash: true } as const;

export const TOKEN_ROUTES: readonly ServiceRoute<TokenState>[] = [
  { method: "GET", ...COLLECTION, handle: list },
  { method: "POST", ...COLLECTION, forwardTo: findSigner, handle: create },
  { method: "DELETE", path: "/v1/tokens/{name}", needsRows: false, handle: revoke },
  {
    method: "GET",
    path: "/v1/tokens/{name}/history",
    needsRows: false,
    async handle(request, state) {
      const { history, queryEdge, cluster } = state;
      if (history === undefined) throw new HttpProblem(404, "");
      const { sendTokenHistory } = await import("./history/history-route.ts");
      const listTokens = () => [
        ...(cluster?.list() ?? []),
        ...(state.tokens ? listOwn(request, state) : []),
      ];
      await sendTokenHistory(request, { history, queryEdge, listTokens });
    },
  },
  { method: "POST", path: "/v1/tokens/-/confirm", needsRows: false, handle: confirm },
];

/** Prefers a signer that is up. If none is, the error of forwarding names one. */
async function findSigner(
  _request: ServiceRequest,
  { cluster }: TokenState,
  members: Members,
): Promise<string | null> {
  if (!cluster || cluster.isSigner) return null;
  const names = cluster.listSigners();
  const signers = (await members.list()).filter(({ name }) => names.includes(name));
  return (signers.find(({ isUp }) => isUp) ?? signers[0])?.name ?? null;
}

function tokensOf({ tokens }: TokenState): ApiTokens {
  if (tokens !== null) return tokens;
  const text =
    "this API accepts every request, so a scoped token would restrict nothing; remove" +
    " api.authz.required = false first";
  throw new PatinaError("TOKEN_CONFLICT", text);
}

/** Returns the host's own tokens, which a cluster token does not see. */
function listOwn({ token }: ServiceRequest, state: TokenState): TokenInfo[] {
  return token?.cluster === true ? [] : tokensOf(state).list();
}

async function list(request: ServiceRequest, state: TokenState): Promise<void> {
  const { searchParams } = request.url;
  const shared = state.cluster?.list().map(({ sha256: _sha256, ...info }) => info) ?? [];
  // A cluster token can have the name of a host token, or of one from another signer.
  const positionOf = (one: TokenInfo): string => (one.cluster ? keyOf(one) : one.name);
  const all = [...listOwn(request, state), ...shared]
    .filter((one) => matches(searchParams, "app", one.scope === "app" && one.app))
    .toSorted((one, other) => (positionOf(one) < positionOf(other) ? -1 : 1));
  const { items, next } = pageOf(all, searchParams, { keyOf: positionOf });
  const { times, unreachable = [] } = (await state.history?.readUses(items)) ?? {};
  const tokens = items.map((one) => {
    const time = times?.get(keyOf(one));
    return { ...one, last_used_at: time === undefined ? null : Math.floor(time) };
  });
  sendJson(request.response, 200, { tokens, next, ...(unreachable.length > 0 && { unreachable }) });
}

async function revoke(request: ServiceRequest, state: TokenState): Promise<void> {
  const { response, url, token } = request;
  const name = pathParameter(request, "name", "the name");
  const isOfCluster = token?.cluster ?? readFlag(url.searchParams, "cluster") ?? false;
  const createdAmong = (tokens: readonly TokenInfo[]) => {
    const created = listCreatedBy(name, tokens, Date.now());
    return created.length > 0 && { created_tokens: created };
  };
  if (!isOfCluster && (await tokensOf(state).revoke(name))) {
    const hasNamesake = state.cluster?.list().some((one) => one.name === name) === true;
    const warning = `the cluster token ${name} is still valid; repeat the request to revoke it too`;
    return sendJson(response, 200, {
      ...(hasNamesake && { warnings: [warning] }),
      ...createdAmong(listOwn(request, state)),
    });
  }
  const { revoked = [], ...confirmations } = (await state.cluster?.revoke(name)) ?? {};
  if (revoked.length > 0)
    return sendJson(response, 200, {
      ...confirmations,
      ...createdAmong(state.cluster?.list() ?? []),
    });
  sendJson(response, 404, { error: `${name} was not found in tokens` });
}

async function confirm({ response, token }: ServiceRequest, state: TokenState): Promise<void> {
  if (token !== null) throw scopeError("only the host's admin token can confirm cluster tokens");
  const isNew = (await state.cluster?.confirm()) === true;
  sendJson(response, 200, { confirmed: isNew ? state.cluster?.list().length : 0 });
}

async function create(request: ServiceRequest, state: TokenState): Promise<void> {
  const { message, response, bodies, token: creator } = request;
  const tokens = tokensOf(state);
  const { value } = await bodies.read(message, { kind: "json" });
  const read = (await loadTokenDocuments()).readTokenRequest(value, Date.now(), creator);
  if (!read.ok) {
    return sendJson(response, 422, { error: "the token is invalid", places: read.error });
  }
  const info = read.value;
  const cluster = info.cluster ? signerFor(creator, state) : null;
  // Each store rejects the names of its own tokens.
  const others = cluster === null ? state.cluster?.list() : listOwn(request, state);
  if (others?.some(({ name }) => name === info.name)) {
    const text = `a token named ${info.name} exists; choose another name`;
    throw new PatinaError("TOKEN_CONFLICT", text);
  }
  const app = info.scope === "app" ? info.app : null;
  const past = (app === null ? null : await state.deletions?.listPast(app)) ?? [];
  const { secret: token, ...confirmations } = cluster
    ? await cluster.create(info, past)
    : { secret: await tokens.create(info, past) };
  state.history?.describeRequest(message, `created the ${info.scope} token ${info.name}`);
  // A deletion may have arrived while the token was being stored.
  if (app !== null) await state.deletions?.revokeEnded([app]);
  response.setHeader("cache-control", "no-store");
  const warnings = syntaxWarnings({ hostnames: hostname }, info).map(
    ({ keys, warning }) => `${keys.join(".")}: ${warning}`,
  );
  warnings.push(...(await describeUnknownHosts(info, state)));
  const body = { ...info, token, ...confirmations, ...(warnings.length > 0 && { warnings }) };
  sendJson(response, 200, body);
}

/** An unknown host is not an error, because it may join later. */
async function describeUnknownHosts(info: TokenInfo, { listHosts }: TokenState): Promise<string[]> {
  if (info.scope !== "app" || !info.hosts?.length || listHosts === undefined) return [];
  const known = await listHosts();
  return info.hosts
    .filter((host) => !known.includes(host))
    .map((host) => `hosts: no member is named ${host}${didYouMean(host, known)}`);
}

/** A host token is confined to its host, so it must not obtain a token for the others. */
function signerFor(creator: TokenInfo | null, { cluster }: TokenState): ClusterTokens {
  if (creator !== null && creator.cluster !== true)
    throw scopeError("only a cluster token or a signer's admin token can create a cluster token");
  if (!cluster)
    throw new PatinaError(
      "TOKEN_SIGNER",
      "cluster tokens need a member of a cluster with a signer",
    );
  cluster.assertSigner();
  return cluster;
}

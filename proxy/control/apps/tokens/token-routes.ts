/**
 * Routes that manage scoped tokens. Only admin tokens reach them.
 *
 * | Request | Response |
 * |---|---|
 * | `POST /v1/tokens` | 200 with the token's fields and its secret in `token`; or 409, 422, 503 |
 * | `GET /v1/tokens` | 200 `{"tokens": [...]}`, without secrets |
 * | `DELETE /v1/tokens/{name}` | 200 `{}`; or 404 |
 */
import { PatinaError } from "#base/errors.ts";
import { type ApiTokens, loadTokenDocuments } from "./api-tokens.ts";
import { pathParameter, sendJson, type ApiRequest } from "#replica/api/server/api-request.ts";
import { hostname, syntaxWarnings } from "#model/settings/foreign-syntax.ts";
import type { ServiceRoute } from "../../service.ts";
import type { AppDeletions } from "./app-deletions.ts";
import { matches, pageOf } from "../../list-pages.ts";

export interface TokenState {
  /** Null if the API requires no authentication. */
  readonly tokens: ApiTokens | null;
  readonly deletions?: Pick<AppDeletions, "listPast" | "revokeEnded">;
}

export const TOKEN_ROUTES: readonly ServiceRoute<TokenState>[] = [
  {
    method: "GET",
    path: "/v1/tokens",
    needsRows: false,
    acceptsTrailingSlash: true,
    handle: (request, state) => list(request, tokensOf(state)),
  },
  {
    method: "POST",
    path: "/v1/tokens",
    needsRows: false,
    acceptsTrailingSlash: true,
    handle: (request, state) => create(request, state),
  },
  {
    method: "DELETE",
    path: "/v1/tokens/{name}",
    needsRows: false,
    handle: (request, state) => revoke(request, tokensOf(state)),
  },
];

function tokensOf({ tokens }: TokenState): ApiTokens {
  if (tokens !== null) return tokens;
  const text =
    "this API accepts every request, so a scoped token would restrict nothing; remove" +
    " api.authz.required = false first";
  throw new PatinaError("TOKEN_CONFLICT", text);
}

function list({ response, url: { searchParams } }: ApiRequest, tokens: ApiTokens): void {
  const all = tokens
    .list()
    .filter((one) => matches(searchParams, "app", one.scope === "app" && one.app));
  const { items, next } = pageOf(all, searchParams, { keyOf: ({ name }) => name });
  sendJson(response, 200, { tokens: items, next });
}

async function revoke(request: ApiRequest, tokens: ApiTokens): Promise<void> {
  const name = pathParameter(request, "name", "the name");
  if (await tokens.revoke(name)) return sendJson(request.response, 200, {});
  sendJson(request.response, 404, { error: `${name} was not found in tokens` });
}

async function create({ message, response, bodies }: ApiRequest, state: TokenState): Promise<void> {
  const tokens = tokensOf(state);
  const { value } = await bodies.read(message, { kind: "json" });
  const read = (await loadTokenDocuments()).readTokenRequest(value, Date.now());
  if (!read.ok) {
    return sendJson(response, 422, { error: "the token is invalid", places: read.error });
  }
  const app = read.value.scope === "app" ? read.value.app : null;
  const past = app === null ? [] : await state.deletions?.listPast(app);
  const token = await tokens.create(read.value, past);
  // A deletion may have arrived while the token was being stored.
  if (app !== null) await state.deletions?.revokeEnded([app]);
  response.setHeader("cache-control", "no-store");
  const warnings = syntaxWarnings({ hostnames: hostname }, read.value).map(
    ({ keys, warning }) => `${keys.join(".")}: ${warning}`,
  );
  sendJson(response, 200, { ...read.value, token, ...(warnings.length > 0 && { warnings }) });
}

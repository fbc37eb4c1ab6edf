/**
 * Routes that manage scoped tokens. Only admin tokens reach them.
 *
 * | Request | Response |
 * |---|---|
 * | `POST /v1/tokens` | 200 with the token's fields and its secret in `token`; or 409, 422 |
 * | `GET /v1/tokens` | 200 `{"tokens": [...]}`, without secrets |
 * | `DELETE /v1/tokens/{name}` | 200 `{}`; or 404 |
 */
import { PatinaError } from "#base/errors.ts";
import { type ApiTokens, loadTokenDocuments } from "./api-tokens.ts";
import {
  decodePart,
  requireMethod,
  sendJson,
  type ApiRequest,
} from "../../../replica/api/server/api-request.ts";

/** `tokens` is null if the API requires no authentication. */
export async function handleTokens(request: ApiRequest, tokens: ApiTokens | null): Promise<void> {
  const { message, response, url, bodies } = request;
  if (tokens === null) {
    const text =
      "this API accepts every request, so a scoped token would restrict nothing; set" +
      " api.authz.bearer-token first";
    throw new PatinaError("TOKEN_CONFLICT", text);
  }
  const name = decodePart(url.pathname.split("/")[3] ?? "", "the name");
  if (name !== "") {
    requireMethod(request, "DELETE");
    if (await tokens.revoke(name)) return sendJson(response, 200, {});
    return sendJson(response, 404, { error: `${name} was not found in tokens` });
  }
  if (requireMethod(request, "GET", "POST") === "GET") {
    return sendJson(response, 200, { tokens: tokens.list() });
  }
  const { value } = await bodies.read(message, { kind: "token" });
  const read = (await loadTokenDocuments()).readTokenRequest(value, Date.now());
  if (!read.ok) {
    return sendJson(response, 422, { error: "the token is invalid", places: read.error });
  }
  const token = await tokens.create(read.value);
  response.setHeader("cache-control", "no-store");
  sendJson(response, 200, { ...read.value, token });
}

/** Attributes the transactions of the API's backends to a request's token. */
import type { ApiRequest } from "#replica/api/server/api-request.ts";
import type { TokenInfo } from "../../../token-info.ts";
import type { ObjectBackend, ObjectWriteResult } from "../../objects/object-backend.ts";
import type { TokenHistory } from "./token-history.ts";

/** Returns a request whose SQL transactions are recorded. */
export function traceRequest(
  request: ApiRequest & { readonly token: TokenInfo | null },
  history: TokenHistory,
): ApiRequest {
  const { token, backend, via, message } = request;
  if (via.length > 0) history.markForwarded(message);
  if (token?.scope !== "admin") return request;
  const transact: typeof backend.transact = async (...transaction) => {
    const outcome = await backend.transact(...transaction);
    if (outcome.commit !== null) history.recordWrite(token, outcome.commit.version);
    return outcome;
  };
  return { ...request, backend: { ...backend, transact } };
}

export function recordingWrites(
  backend: ObjectBackend,
  token: TokenInfo | null,
  history: Pick<TokenHistory, "recordWrite"> | undefined,
): ObjectBackend {
  if (token === null || history === undefined) return backend;
  const record = (result: ObjectWriteResult): ObjectWriteResult => {
    if (result.version !== null) history.recordWrite(token, result.version);
    return result;
  };
  return {
    ...backend,
    put: (...put) => backend.put(...put).then(record),
    patchApp: (...patch) => backend.patchApp(...patch).then(record),
    remove: (...removal) => backend.remove(...removal).then(record),
    act: (...action) => backend.act(...action).then(record),
  };
}

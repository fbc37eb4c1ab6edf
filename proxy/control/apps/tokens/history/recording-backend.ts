/** Attributes the transactions of an object backend to a request's token. */
import type { TokenInfo } from "../../../token-info.ts";
import type { ObjectBackend, ObjectWriteResult } from "../../objects/object-backend.ts";
import type { TokenHistory } from "./token-history.ts";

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

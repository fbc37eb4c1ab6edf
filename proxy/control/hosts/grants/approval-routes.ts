/**
 * Routes that store the records of `patina grants approve`. They need an admin token, because the digest of a
 * short secret reveals it. Only the command interprets the records.
 */
import { APPROVAL_PREFIX, approvalRowId } from "#model/rows/approvals.ts";
import { OBJECT_ID } from "#model/rows/object-id.ts";
import { SETTINGS_LENGTH_MAX } from "#model/settings/settings-schema.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { type ApiRequest, pathParameter, sendJson } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { parse } from "../../apps/objects/documents/validation.ts";
import type { ServiceRoute } from "../../service.ts";
import { type Approval, approvalDocument, parseApproval } from "./approval-documents.ts";
import type { GrantsState } from "./grant-routes.ts";

const PATH = "/v1/grants/hosts/{name}/approvals/{app}";

export const APPROVAL_ROUTES: readonly ServiceRoute<GrantsState>[] = [
  { method: "GET", path: "/v1/grants/approvals", handle: list },
  { method: "PUT", path: PATH, handle: put },
  { method: "DELETE", path: PATH, handle: (request, state) => write(request, state, null) },
];

async function list({ url, response }: ApiRequest, { grants }: GrantsState): Promise<void> {
  const [app, host] = ["app", "host"].map((name) => {
    const value = url.searchParams.get(name);
    return value === null ? null : checkId(name, value);
  });
  const prefix = app ? `${APPROVAL_PREFIX}${app}/` : APPROVAL_PREFIX;
  const pattern = approvalRowId({ app: app ?? "*", host: host ?? "*" });
  const approvals: Approval[] = [];
  for (let after: unknown = prefix; typeof after === "string";) {
    const page = await grants.replica.store.select(PAGE, [after, `${prefix}~`, pattern]);
    approvals.push(...page.flatMap(([id, column]) => parseApproval(String(id), column) ?? []));
    after = page[PAGE_ROWS - 1]?.[0];
  }
  sendJson(response, 200, { approvals });
}

async function put(request: ApiRequest, state: GrantsState): Promise<void> {
  const { value } = await request.bodies.read(request.message, {
    kind: "json",
    bytesMax: BYTES_MAX,
  });
  const read = parse(approvalDocument, value);
  if (read.ok) return await write(request, state, JSON.stringify(read.value));
  sendJson(request.response, 422, { error: "the record is invalid", places: read.error });
}

async function write(request: ApiRequest, { grants }: GrantsState, column: string | null) {
  const idOf = (name: string) => checkId(name, pathParameter(request, name, `the ${name}`));
  const version = await grants.writeApproval({ app: idOf("app"), host: idOf("name") }, column);
  sendJson(
    request.response,
    200,
    { version },
    { [VERSION_HEADER]: versionHeader(request, version) },
  );
}

function checkId(name: string, value: string): string {
  if (OBJECT_ID.test(value)) return value;
  throw new HttpProblem(400, `${name}: allowed: 1 to 128 letters, digits, . _ : -`);
}

/** Twice the largest record, so that validation explains the limit. */
const BYTES_MAX = 2 * SETTINGS_LENGTH_MAX;
const PAGE_ROWS = 50;
const PAGE = `SELECT id, name FROM patina_apps WHERE id > ? AND id < ? AND id GLOB ?
  ORDER BY id LIMIT ${PAGE_ROWS}`;

/**
 * Routes that read, write, delete and list objects under `/v1/{nodes,apps,hostnames,machines}`.
 *
 * | Request | Response |
 * |---|---|
 * | `PUT /v1/machines/{id}` | 200 `{"version": n, "warnings": [...]}`; `n` is null if unchanged |
 * | `GET /v1/machines/{id}` | 200 with the document plus `id`, `node`, `updated_at`; or 404 |
 * | `DELETE /v1/machines/{id}` | 200 `{"version": n}`; or 404 |
 * | `PATCH /v1/apps/{id}` | 200 `{"version": n}`; or 404 |
 * | `GET /v1/machines?after=&limit=&app=` | 200 `{"machines": [...], "next": id or null}` |
 *
 * An invalid document gets 422 with a list of all errors. A write to a row that another node owns
 * gets 409, unless it has `?take_over=true`.
 */
import { lazyImport } from "#base/lazy-import.ts";
import type {
  ObjectKind,
  StoredObject,
  AppDocument,
} from "../../../replica/store/write/objects.ts";
import {
  decodePart,
  requireMethod,
  sendJson,
  writeText,
  type ApiRequest,
} from "../../../replica/api/server/api-request.ts";
import { HttpProblem } from "../../../replica/api/server/http-problem.ts";
import { readHostname } from "./documents/hostname.ts";
import { serviceWarnings } from "./documents/service-warnings.ts";
import { handleAction, takeOverParameter } from "./action-routes.ts";
import { VERSION_HEADER, versionHeader } from "../../../replica/api/routes/wait-route.ts";
import { success, type Result } from "#base/machine.ts";
import type { ReadDocument } from "./documents/documents.ts";

/** Loaded on first use, because the document schemas make up a fifth of the thread's heap. */
const loadDocuments = lazyImport(() => import("./documents/documents.ts"));
const loadAppSettings = lazyImport(() => import("./documents/app-settings.ts"));

/** Object kinds, as they appear in API paths. */
export const OBJECT_KINDS: readonly ObjectKind[] = ["nodes", "apps", "hostnames", "machines"];

export async function handleObject(request: ApiRequest, kind: ObjectKind): Promise<void> {
  const parts = request.url.pathname.split("/").slice(3);
  if (parts.length === 0 || (parts.length === 1 && parts[0] === "")) return list(request, kind);
  if (parts.length > 2) throw new HttpProblem(404, "");
  const id = idOf(kind, parts[0] ?? "");
  if (parts[1] !== undefined) return handleAction(request, { kind, id, name: parts[1] });
  switch (requireMethod(request, "GET", "PUT", "DELETE", ...(kind === "apps" ? ["PATCH"] : []))) {
    case "PATCH":
      return patchApp(request, id);
    case "PUT":
      return put(request, kind, id);
    case "DELETE":
      return remove(request, kind, id);
    default:
      return get(request, kind, id);
  }
}

async function put(request: ApiRequest, kind: ObjectKind, id: string): Promise<void> {
  const strict = request.url.searchParams.get("strict") ?? "false";
  if (!["", "true", "false"].includes(strict))
    throw new HttpProblem(400, `strict: found ${strict}; allowed: true, false`);
  const task = { kind: "document", objectKind: kind, id, isStrict: strict !== "false" } as const;
  const parsed = await request.bodies.read(request.message, task);
  const read = parsed.ok && kind === "apps" ? await withSettings(request, parsed.value) : parsed;
  if (!read.ok) {
    return sendJson(request.response, 422, {
      error: "the document is invalid",
      places: read.error,
    });
  }
  const { document, warnings } = read.value;
  const conditions = await takeOverParameter(request, kind, id);
  const [{ version }, ofServices] = await Promise.all([
    request.backend.put(kind, document, conditions),
    serviceWarnings(request.backend, kind, document),
  ]);
  request.response.setHeader(VERSION_HEADER, versionHeader(request, version));
  sendJson(request.response, 200, { version, warnings: [...warnings, ...ofServices] });
}

async function withSettings(
  { backend }: ApiRequest,
  { document, warnings }: ReadDocument<ObjectKind>,
): Promise<Result<ReadDocument<ObjectKind>, readonly string[]>> {
  const { checkApp } = await loadAppSettings();
  const checked = checkApp(backend.settings, document as AppDocument);
  return checked.ok ? success({ document: checked.value, warnings }) : checked;
}

async function patchApp(request: ApiRequest, id: string): Promise<void> {
  const parsed = await request.bodies.read(request.message, { kind: "patch" });
  const { checkPatch } = await loadAppSettings();
  const read = parsed.ok ? checkPatch(request.backend.settings, parsed.value) : parsed;
  if (!read.ok) {
    return sendJson(request.response, 422, { error: "the patch is invalid", places: read.error });
  }
  const { version, existed } = await request.backend.patchApp(id, read.value);
  if (!existed) return notFound(request, "apps", id);
  sendJson(request.response, 200, { version });
}

async function get(request: ApiRequest, kind: ObjectKind, id: string): Promise<void> {
  const stored = await request.backend.get(kind, id);
  if (stored === null) return notFound(request, kind, id);
  const { printObject } = await loadDocuments();
  sendJson(request.response, 200, printObject(kind, stored, request.backend.settings));
}

async function remove(request: ApiRequest, kind: ObjectKind, id: string): Promise<void> {
  const conditions = await takeOverParameter(request, kind, id);
  const { version, existed } = await request.backend.remove(kind, id, conditions);
  request.response.setHeader(VERSION_HEADER, versionHeader(request, version));
  if (!existed) return notFound(request, kind, id);
  sendJson(request.response, 200, { version });
}

/**
 * Responds with one page of objects. The page is read and serialized in slices, because reading
 * 10,000 machines in one step would block writes to the store and other API requests.
 */
async function list(request: ApiRequest, kind: ObjectKind): Promise<void> {
  requireMethod(request, "GET");
  const { backend, response, url } = request;
  const limitText = url.searchParams.get("limit") ?? String(LIST_DEFAULT);
  if (!/^\d{1,6}$/.test(limitText) || Number(limitText) < 1 || Number(limitText) > LIST_MAX) {
    throw new HttpProblem(400, `limit: found ${limitText}; allowed: 1 to ${LIST_MAX}`);
  }
  const appId = url.searchParams.get("app");
  if (appId !== null && kind !== "machines" && kind !== "hostnames") {
    throw new HttpProblem(400, "app: applies only to machines and hostnames");
  }
  const filter = appId === null ? {} : { appId, isPaged: true };
  const { printObject } = await loadDocuments();
  let next: string | null = url.searchParams.get("after") ?? "";
  let left = Number(limitText);
  let sliceMax = SLICE_FIRST;
  while (left > 0 && next !== null && !response.destroyed) {
    const limit = Math.min(left, sliceMax);
    const found: readonly StoredObject[] = await backend.list(kind, {
      after: next,
      limit,
      ...filter,
    });
    const text = found
      .map((stored) => JSON.stringify(printObject(kind, stored, backend.settings)))
      .join(",");
    if (response.headersSent) {
      if (text !== "") await writeText(request, `,${text}`);
    } else {
      response.writeHead(200, { "content-type": "application/json" });
      await writeText(request, `{"${kind}":[${text}`);
    }
    next = found.length === limit ? (found.at(-1)?.id ?? null) : null;
    left -= found.length;
    const fitting = Math.floor((limit * SLICE_LENGTH) / Math.max(text.length, 1));
    sliceMax = Math.min(Math.max(fitting, 1), SLICE_MAX);
  }
  response.end(`],"next":${JSON.stringify(next)}}`);
}

function notFound(request: ApiRequest, kind: ObjectKind, id: string): void {
  sendJson(request.response, 404, { error: `${id} was not found in ${kind}` });
}

/** Decodes an object ID from the path. A hostname is normalized to its stored form. */
function idOf(kind: ObjectKind, part: string): string {
  const id = decodePart(part, "the id");
  return kind === "hostnames" ? (readHostname(id) ?? id) : id;
}

const LIST_DEFAULT = 1_000;
const LIST_MAX = 10_000;
/**
 * Number of objects in the first batch that is read for a list. It is small because the size of the
 * objects is still unknown, and a machine can have 1,000 checks.
 */
const SLICE_FIRST = 16;
/** Maximum number of objects per batch of a list, even if the previous objects were small. */
const SLICE_MAX = 500;
/**
 * Target size of one batch of a list in characters, which takes the store a few milliseconds to
 * read.
 */
const SLICE_LENGTH = 64 * 1024;

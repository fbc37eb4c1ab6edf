/**
 * Routes that read, write, delete and list objects under `/v1/{nodes,apps,hostnames,machines}`.
 *
 * | Request | Response |
 * |---|---|
 * | `PUT /v1/machines/{id}` | 200 `{"version": n, "warnings": [...]}`; `n` is null if unchanged |
 * | `GET /v1/machines/{id}` | 200 with the document plus `id`, `node`, `updated_at`; or 404 |
 * | `DELETE /v1/machines/{id}` | 200 `{"version": n}`; or 404 |
 * | `PATCH /v1/apps/{id}` | 200 `{"version": n}`, with `warnings` if there are any; or 404 |
 * | `GET /v1/machines?after=&limit=&app=&node=` | 200 `{"machines": [...], "next": id or null}` |
 *
 * An invalid document gets 422 with a list of all errors. A write to a row that another node owns
 * gets 409, unless it has `?take_over=true`.
 */
import type {
  ListRequest,
  ObjectKind,
  StoredObject,
  AppDocument,
  HostnameDocument,
} from "#replica/store/write/objects.ts";
import { sendJson, sendJsonText, writeText } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { kubernetesWarnings } from "./documents/kubernetes-warnings.ts";
import { readHostnameOrPort } from "./documents/hostname.ts";
import { printShort } from "#base/text/print-short.ts";
import { printObject } from "./documents/print-object.ts";
import { ReadPacer } from "../tokens/read-pacer.ts";
import { unusedRuleWarnings } from "./documents/rule-warnings.ts";
import { cacheEnabledByOption } from "./documents/setting-effects.ts";
import { serviceWarnings } from "./documents/service-warnings.ts";
import { CLOSED_FIELDS } from "./closed-objects.ts";
import { checkAppDeletion } from "./offline-apps.ts";
import { takeOverParameter } from "./action-routes.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { failure, success, type Result } from "#base/result.ts";
import { guardedRulesOf } from "#model/rows/route-guards.ts";
import type { AppSettings } from "#model/settings/settings-schema.ts";
import type { ReadDocument } from "./documents/documents.ts";
import { allowAnyToken } from "#replica/api/server/route-table.ts";
import { type ObjectBody, readObjectBody, type ValueByKind } from "./object-bodies.ts";
import { objectIdOf, type ObjectRequest, type ObjectRoute } from "./object-request.ts";
import { isLong, runSettingsTask, SETTINGS_PACER } from "./settings-runner.ts";
import {
  describeOrphanedOptions,
  hasOnlyPublicPaths,
  listOrphanedOptions,
  ONLY_PUBLIC_PATHS,
} from "../../../filters/auth-mistakes.ts";
import { limitOf } from "../../list-pages.ts";

export const OBJECT_ROUTES: readonly ObjectRoute[] = [
  ...routesOf("nodes", {
    list: { read: ["after", "limit", "node"] },
    get: { read: ["after", "limit"] },
  }),
  ...routesOf("apps", {
    list: allowAnyToken("after", "limit", "app", "node"),
    get: allowAnyToken(),
    put: { app: ["strict"] },
  }),
  {
    method: "PATCH",
    path: "/v1/apps/{id}",
    needsRows: "apps",
    allow: { app: [] },
    handle: (request) => patchApp(request, objectIdOf(request, "apps")),
  },
  ...(["hostnames", "machines"] as const).flatMap((kind) =>
    routesOf(kind, {
      list: allowAnyToken("after", "limit", "app", "node"),
      get: allowAnyToken(),
      put: { app: ["strict"] },
      remove: { app: [] },
    }),
  ),
];

/** Returns the four routes that every kind has. An operation without `allow` needs an admin token. */
function routesOf(
  kind: ObjectKind,
  allow: Partial<Record<"list" | "get" | "put" | "remove", ObjectRoute["allow"]>>,
): ObjectRoute[] {
  const ofObject = { path: `/v1/${kind}/{id}`, needsRows: kind };
  const withId = (handle: typeof get) => (request: ObjectRequest) =>
    handle(request, kind, objectIdOf(request, kind));
  return [
    {
      method: "GET",
      path: `/v1/${kind}`,
      acceptsTrailingSlash: true,
      allow: allow.list ?? {},
      handle: (request) => list(request, kind),
    },
    { method: "GET", ...ofObject, allow: allow.get ?? {}, handle: withId(get) },
    { method: "PUT", ...ofObject, allow: allow.put ?? {}, handle: withId(put) },
    { method: "DELETE", ...ofObject, allow: allow.remove ?? {}, handle: withId(remove) },
  ];
}

async function put(request: ObjectRequest, kind: ObjectKind, id: string): Promise<void> {
  const strict = request.url.searchParams.get("strict") ?? "false";
  if (!["", "true", "false"].includes(strict))
    throw new HttpProblem(400, `strict: found ${strict}; allowed: true, false`);
  const task = { kind: "document", objectKind: kind, id, isStrict: strict !== "false" } as const;
  const parsed = await readObjectBody(request, task);
  if (!parsed.ok || kind !== "apps") return await writeDocument(request, { kind, id }, parsed);
  await paceSettings(request, async () => {
    await writeDocument(request, { kind, id }, await withSettings(request, parsed.value));
  });
}

/** Runs the validation and the write of settings. An app token may have to wait first. */
function paceSettings(
  { token, response }: ObjectRequest,
  write: () => Promise<void>,
): Promise<void> {
  if (token?.scope !== "app") return write();
  return SETTINGS_PACER.run(token.app, async () => {
    // The write of a client that has given up could overwrite a later change.
    if (!response.destroyed) await write();
  });
}

async function writeDocument(
  request: ObjectRequest,
  { kind, id }: { readonly kind: ObjectKind; readonly id: string },
  read: ObjectBody<"document">,
): Promise<void> {
  if (!read.ok) {
    const isOfApp = request.token?.scope === "app";
    const isBadName = isOfApp && kind === "hostnames" && readHostnameOrPort(id) === null;
    const reason = isBadName ? describeBadName(id) : { error: "the document is invalid" };
    return sendJson(request.response, 422, { ...reason, places: read.error });
  }
  const { document, warnings } = read.value;
  const conditions = await takeOverParameter(request, kind, id);
  const written = await request.backend.put(kind, document, conditions);
  const { version } = written;
  const ofServices = await serviceWarnings(request.backend, kind, document, written);
  const appId = kind === "apps" ? id : kind === "hostnames" && (document as HostnameDocument).appId;
  const ofRules = appId === false ? [] : await unusedRuleWarnings(request.backend, appId);
  const headers = { [VERSION_HEADER]: versionHeader(request, version) };
  const all = [warnings, written.warnings ?? [], ofServices, ofRules, kubernetesWarnings(document)];
  const normalized = kind === "hostnames" && { id: document.id };
  sendJson(request.response, 200, { ...normalized, version, warnings: all.flat() }, headers);
}

/** A SaaS shows this message to its customers, who often paste a URL. */
function describeBadName(written: string) {
  const hint = "enter only a domain name, without a scheme, port, path or spaces";
  return { error: `${printShort(written)} is invalid; ${hint}`, code: "HOSTNAME_INVALID" };
}

async function withSettings(
  request: ObjectRequest,
  { document, warnings, errorsIfProtected = [] }: ValueByKind["document"],
): Promise<Result<ReadDocument<ObjectKind>, readonly string[]>> {
  const app = document as AppDocument;
  const { write, payer } = await describeWrite(request, app.id);
  if (errorsIfProtected.length > 0 && guardedRulesOf(write.before).length > 0)
    return failure(errorsIfProtected);
  const texts = [write.before, app.settings];
  const checked = await runSettingsTask(
    "validateApp",
    { ...write, document: app },
    { texts, payer },
  );
  if (!checked.ok) return checked;
  const { orphaned, ...valid } = checked.value;
  // An app token cannot change these settings, which the write reports.
  if (orphaned.length > 0 && !write.isOfCustomer && !(await request.hasDefaultAuth()))
    return failure([describeOrphanedOptions(orphaned)]);
  return success({ ...valid, warnings: [...warnings, ...valid.warnings] });
}

async function describeWrite({ backend, token }: ObjectRequest, id: string) {
  const before = (await backend.get("apps", id))?.settings ?? null;
  const payer = token?.scope === "app" ? token.app : undefined;
  return { write: { before, isOfCustomer: payer !== undefined }, payer };
}

async function patchApp(request: ObjectRequest, id: string): Promise<void> {
  const parsed = await readObjectBody(request, { kind: "patch" });
  await paceSettings(request, () => writePatch(request, id, parsed));
}

async function writePatch(
  request: ObjectRequest,
  id: string,
  parsed: ObjectBody<"patch">,
): Promise<void> {
  const reject = (places: readonly string[]): void =>
    sendJson(request.response, 422, { error: "the patch is invalid", places });
  if (!parsed.ok) return reject(parsed.error);
  const { write, payer } = await describeWrite(request, id);
  const texts = [write.before, parsed.value.set, JSON.stringify(parsed.value.unset)];
  const input = { ...write, patch: parsed.value };
  const read = await runSettingsTask("validatePatch", input, { texts, payer });
  if (!read.ok) return reject(read.error);
  const { backend } = request;
  const readStored = async () =>
    backend.settings.decodeColumn((await backend.get("apps", id))?.settings ?? "").stored;
  const hasCacheOption = read.value.patch.partial?.includes("cache") === true;
  const ofCache = hasCacheOption ? cacheEnabledByOption(await readStored()) : [];
  const { version, existed } = await backend.patchApp(id, read.value.patch);
  if (!existed) return notFound(request, "apps", id);
  const { set, unset } = read.value.patch;
  const names = [...Object.keys(set), ...unset.map(({ name }) => name)];
  const changesAuth = names.some((name) => name.includes("auth"));
  const all = [
    ...(changesAuth ? await authWarnings(request, (await readStored()) ?? {}) : []),
    ...ofCache,
    ...read.value.warnings,
    ...(await unusedRuleWarnings(request.backend, id)),
    ...kubernetesWarnings({ id }),
  ];
  const warnings = [...new Set(all)];
  request.response.setHeader(VERSION_HEADER, versionHeader(request, version));
  sendJson(request.response, 200, warnings.length === 0 ? { version } : { version, warnings });
}

/** These are not errors, because the next patch may complete the change. */
async function authWarnings(request: ObjectRequest, stored: AppSettings): Promise<string[]> {
  const orphaned = listOrphanedOptions(stored);
  if (orphaned.length > 0 && !(await request.hasDefaultAuth()))
    return [describeOrphanedOptions(orphaned)];
  return hasOnlyPublicPaths(stored) ? [`settings.auth_public_paths: ${ONLY_PUBLIC_PATHS}`] : [];
}

async function get(request: ObjectRequest, kind: ObjectKind, id: string): Promise<void> {
  await paceRead(request, async () => {
    const stored = await request.backend.get(kind, id);
    if (stored === null) return notFound(request, kind, id);
    sendJsonText(request.response, 200, await printAll(request, kind, [stored]));
  });
}

/** Returns the objects as JSON, separated by commas. */
export async function printAll(
  { backend, listClosed }: ObjectRequest,
  kind: ObjectKind,
  found: readonly StoredObject[],
): Promise<string> {
  const isClosable = kind === "apps" || kind === "nodes";
  const closed = isClosable
    ? await listClosed?.(
        kind,
        found.map(({ id }) => id),
      )
    : undefined;
  const texts: string[] = [];
  for (const stored of found) {
    const text = await printJson(backend, kind, stored);
    const isClosed = isClosable && closed?.has(stored.id) === true;
    // Long settings are serialized on another thread, so the field is appended to the text.
    texts.push(isClosed ? `${text.slice(0, -1)},"${CLOSED_FIELDS[kind]}":true}` : text);
  }
  return texts.join(",");
}

async function printJson(
  backend: ObjectRequest["backend"],
  kind: ObjectKind,
  stored: StoredObject,
): Promise<string> {
  return "settings" in stored && isLong(stored.settings)
    ? await runSettingsTask("print", stored, { texts: [stored.settings] })
    : JSON.stringify(printObject(kind, stored, backend.settings));
}

/** Runs one step of a read. An app token may have to wait first. */
export function paceRead<Value>(
  { token }: Pick<ObjectRequest, "token">,
  read: () => Promise<Value>,
): Promise<Value> {
  return token?.scope === "app" ? READ_PACER.run(token.app, read) : read();
}

async function remove(request: ObjectRequest, kind: ObjectKind, id: string): Promise<void> {
  const conditions = await takeOverParameter(request, kind, id);
  const ofApp = kind === "apps" ? await checkAppDeletion(request.backend, id) : undefined;
  const { version, existed, warnings = ofApp } = await request.backend.remove(kind, id, conditions);
  request.response.setHeader(VERSION_HEADER, versionHeader(request, version));
  if (!existed) return notFound(request, kind, id);
  sendJson(request.response, 200, { version, warnings });
}

/**
 * Responds with one page of objects. The page is read and serialized in slices, because reading
 * 10,000 machines in one step would block writes to the store and other API requests.
 */
async function list(request: ObjectRequest, kind: ObjectKind): Promise<void> {
  const { response, url } = request;
  let left = limitOf(url.searchParams, LIST_DEFAULT, LIST_MAX);
  const appId = url.searchParams.get("app");
  if (appId !== null && kind !== "machines" && kind !== "hostnames") {
    throw new HttpProblem(400, "app: applies only to machines and hostnames");
  }
  const nodeId = url.searchParams.get("node");
  const filter = {
    ...(appId !== null && { appId, isPaged: true }),
    ...(nodeId !== null && { nodeId }),
  };
  let next: string | null = url.searchParams.get("after") ?? "";
  let sliceMax = SLICE_FIRST;
  while (left > 0 && next !== null && !response.destroyed) {
    const limit = Math.min(left, sliceMax);
    const slice: ListRequest = { after: next, limit, ...filter };
    const { found, text } = await paceRead(request, () => readSlice(request, kind, slice));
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

async function readSlice(request: ObjectRequest, kind: ObjectKind, slice: ListRequest) {
  const found: readonly StoredObject[] = await request.backend.list(kind, slice);
  return { found, text: await printAll(request, kind, found) };
}

function notFound(request: ObjectRequest, kind: ObjectKind, id: string): void {
  sendJson(request.response, 404, { error: `${id} was not found in ${kind}` });
}

/** Default and maximum number of objects per page. */
export const LIST_DEFAULT = 1_000;
export const LIST_MAX = 10_000;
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

const READ_PACER = new ReadPacer();

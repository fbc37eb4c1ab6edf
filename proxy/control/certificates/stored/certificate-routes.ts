/**
 * Routes under `/v1/certificates`. They validate the request and leave the rest to a backend that the
 * process supplies.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/certificates?after=&limit=&app=&state=` | 200 `{"certificates": [...], "next": hostname or null}` |
 * | `GET /v1/certificates/{hostname}` | 200 with a `HostnameView`; or 404 |
 * | `PUT /v1/certificates/{hostname}` | 200 `{"changed": true, "warnings": [...]}` |
 * | `DELETE /v1/certificates/{hostname}?source=` | 200 `{}`; or 404 |
 * | `POST /v1/certificates/{hostname}/renew` | 200 `{}`; or 404, 429 |
 * | `GET /v1/certificates/-/root` | 200 `{"certificate", "zones"}`; or 404 |
 * | `POST /v1/certificates/-/reseal?after=&discard=` | 200 `{"resealed", "unreadable", "next"}` |
 */
import { limitOf } from "../../list-pages.ts";
import { isObject } from "#model/settings/setting-values.ts";
import type { CertificateBackend, Upload } from "../../../certificates/certificate-types.ts";
import { HOSTNAME_FORM, readHostname } from "../../apps/objects/documents/hostname.ts";
import { VERSION_HEADER, versionHeader } from "#replica/api/routes/wait-route.ts";
import { pathParameter, sendJson, type ApiRequest } from "#replica/api/server/api-request.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import { toCoordinator as forwardTo } from "../../members/service.ts";
import type { ServiceRequest, ServiceRoute } from "../../service.ts";
import type { HostnameViews } from "../domains/hostname-views.ts";

export const CERTIFICATE_ROUTES: readonly ServiceRoute<CertificateState>[] = [
  {
    method: "GET",
    path: "/v1/certificates",
    acceptsTrailingSlash: true,
    allow: { read: ["after", "limit", "app", "state"], app: ["after", "limit", "app", "state"] },
    handle: list,
  },
  {
    method: "GET",
    path: "/v1/certificates/{hostname}",
    allow: { read: ["after", "limit"], app: [] },
    handle: get,
  },
  { method: "PUT", path: "/v1/certificates/{hostname}", forwardTo, handle: withBackend(put) },
  { method: "DELETE", path: "/v1/certificates/{hostname}", forwardTo, handle: withBackend(remove) },
  {
    method: "POST",
    path: "/v1/certificates/{hostname}/renew",
    allow: { app: [] },
    forwardTo,
    handle: renew,
  },
  {
    method: "GET",
    path: "/v1/certificates/-/root",
    allow: { read: [] },
    handle: withBackend(root),
  },
  { method: "POST", path: "/v1/certificates/-/reseal", forwardTo, handle: withBackend(reseal) },
];

export interface CertificateState {
  /** Returns the backend, and loads its code on first use. */
  backend(): Promise<CertificateBackend>;
  views(): Promise<HostnameViews>;
  readonly completeness: { readonly isComplete: boolean; awaitComplete(): Promise<void> };
}

function withBackend(
  handle: (
    request: ApiRequest,
    backend: CertificateBackend,
    state: CertificateState,
  ) => Promise<void>,
): ServiceRoute<CertificateState>["handle"] {
  return async (request, state) => await handle(request, await state.backend(), state);
}

function hostnameOf(request: ApiRequest): string {
  const hostname = readHostname(pathParameter(request, "hostname", "the hostname"));
  if (hostname === null) throw new HttpProblem(400, `the hostname must be ${HOSTNAME_FORM}`);
  return hostname;
}

/** Returns the app to which the request's token is confined. */
function ownerOf({ token }: ServiceRequest): string | undefined {
  return token?.scope === "app" ? token.app : undefined;
}

async function root({ response }: ApiRequest, backend: CertificateBackend): Promise<void> {
  const view = await backend.root();
  if (view !== null) return sendJson(response, 200, view);
  const error =
    "the internal CA does not exist yet; an edge creates it for the first hostname with tls: internal." +
    " With a cluster per region, only the edges' global replicas have it";
  sendJson(response, 404, { error });
}

async function reseal({ response, url }: ApiRequest, backend: CertificateBackend): Promise<void> {
  const after = url.searchParams.get("after") ?? "";
  const discards = url.searchParams.get("discard") === "true";
  sendJson(response, 200, await backend.reseal({ after, discards }));
}

async function put(request: ApiRequest, backend: CertificateBackend): Promise<void> {
  const hostname = hostnameOf(request);
  const { value } = await request.bodies.read(request.message, { kind: "json" });
  sendWritten(request, await backend.put(hostname, readUpload(value)));
}

function sendWritten(request: ApiRequest, body: object): void {
  sendJson(request.response, 200, body, { [VERSION_HEADER]: versionHeader(request, null) });
}

async function get(request: ServiceRequest, state: CertificateState): Promise<void> {
  const { response } = request;
  const hostname = hostnameOf(request);
  const view = await (await state.views()).get(hostname, ownerOf(request));
  if (view !== null) return sendJson(response, 200, view);
  const error = `${hostname} has no stored certificate; to order one, publish the hostname with tls: auto`;
  sendJson(response, 404, { error });
}

async function list(request: ServiceRequest, service: CertificateState): Promise<void> {
  const after = request.url.searchParams.get("after") ?? "";
  const limit = limitOf(request.url.searchParams, LIST_MAX, LIST_MAX);
  const app = request.url.searchParams.get("app") ?? undefined;
  const state = request.url.searchParams.get("state") ?? undefined;
  if (state !== undefined && !STATES.some((one) => one === state))
    throw new HttpProblem(400, `state: found ${state}; allowed: ${STATES.join(", ")}`);
  const views = await service.views();
  sendJson(request.response, 200, await views.list({ after, limit, app, state }, ownerOf(request)));
}

async function remove(
  request: ApiRequest,
  backend: CertificateBackend,
  { completeness }: CertificateState,
): Promise<void> {
  const { response, url } = request;
  const hostname = hostnameOf(request);
  const source = url.searchParams.get("source") ?? "uploaded";
  if (source !== "uploaded" && source !== "acme") {
    throw new HttpProblem(400, `source: found ${source}; allowed: uploaded or acme`);
  }
  const wasComplete = completeness.isComplete;
  if (await backend.remove(hostname, source)) return sendWritten(request, {});
  // A host that has not synced since its startup may be an old copy that lacks the certificate.
  if (!wasComplete) {
    await completeness.awaitComplete();
    if (await backend.remove(hostname, source)) return sendWritten(request, {});
  }
  sendJson(response, 404, { error: `${hostname} has no ${source} certificate` });
}

async function renew(request: ServiceRequest, state: CertificateState): Promise<void> {
  const { token } = request;
  const hostname = hostnameOf(request);
  const views = await state.views();
  const view = await views.get(hostname, ownerOf(request));
  if (
    view === null ||
    (!view.status && view.certificates.every(({ source }) => source !== "acme"))
  ) {
    const error = `ACME does not manage ${hostname}; to renew an uploaded certificate, add its successor`;
    return sendJson(request.response, 404, { error });
  }
  if (token?.scope !== "app" || views.renewals.admit(token, view, performance.now()))
    await (await state.backend()).renew(hostname);
  sendJson(request.response, 200, {});
}

/** Reads `{"certificate", "key", "password"}`, where the first two are PEM text or base64. */
function readUpload(body: unknown): Upload {
  const { certificate, key, password, ...others } = isObject(body) ? body : {};
  const isValid = isOptionalText(key) && isOptionalText(password);
  if (typeof certificate !== "string" || !isValid || Object.keys(others).length > 0) {
    throw new HttpProblem(422, "expected the string certificate, and optionally key and password");
  }
  const files = Object.entries({ certificate, key }).flatMap(([field, text]) => {
    if (text === undefined) return [];
    const bytes = Buffer.from(text, text.includes("-----BEGIN") ? "utf8" : "base64");
    return [{ name: `the field "${field}"`, base64: bytes.toString("base64") }];
  });
  return { files, password };
}

function isOptionalText(value: unknown): value is string | undefined {
  return value === undefined || typeof value === "string";
}

export const STATES = [
  "pending",
  "waiting-for-dns",
  "ordering",
  "active",
  "moved",
  "rate-limited",
  "failed",
] as const;
/** Each entry requires parsing a certificate, so a page blocks the replica thread for about 20 ms. */
export const LIST_MAX = 100;

/**
 * Routes under `/v1/certificates`. They validate the request and leave the rest to a backend that the
 * process supplies.
 *
 * | Request | Response |
 * |---|---|
 * | `GET /v1/certificates?after=&limit=` | 200 `{"certificates": [...], "next": hostname or null}` |
 * | `GET /v1/certificates/{hostname}` | 200 with a `HostnameView`; or 404 |
 * | `PUT /v1/certificates/{hostname}` | 200 `{"changed": true, "warnings": [...]}` |
 * | `DELETE /v1/certificates/{hostname}?source=` | 200 `{}`; or 404 |
 * | `POST /v1/certificates/{hostname}/renew` | 200 `{}`; or 404 |
 * | `POST /v1/certificates/-/reseal?after=&discard=` | 200 `{"resealed", "unreadable", "next"}` |
 */
import { isObject } from "#base/setting-values.ts";
import type { CertificateBackend, Upload } from "../../certificates/certificate-types.ts";
import { HOSTNAME_FORM, readHostname } from "../objects/documents/hostname.ts";
import {
  decodePart,
  requireMethod,
  sendJson,
  type ApiRequest,
} from "../../../replica/api/server/api-request.ts";
import { HttpProblem } from "../../../replica/api/server/http-problem.ts";

export async function handleCertificates(
  request: ApiRequest,
  backend: CertificateBackend,
): Promise<void> {
  const { response, url } = request;
  const [part = "", action, ...rest] = url.pathname.split("/").slice(3);
  const after = url.searchParams.get("after") ?? "";
  if (rest.length > 0) throw new HttpProblem(404, "");
  if (part === "" && action === undefined) return list(request, backend, after);
  if (part === "-" && action === "reseal") {
    requireMethod(request, "POST");
    const discards = url.searchParams.get("discard") === "true";
    return sendJson(response, 200, await backend.reseal({ after, discards }));
  }
  const hostname = readHostname(decodePart(part, "the hostname"));
  if (hostname === null) throw new HttpProblem(400, `the hostname must be ${HOSTNAME_FORM}`);
  if (action === "renew") return renew(request, backend, hostname);
  if (action !== undefined) throw new HttpProblem(404, "");
  const method = requireMethod(request, "GET", "PUT", "DELETE");
  if (method === "DELETE") return remove(request, backend, hostname);
  if (method === "PUT") {
    const { value } = await request.bodies.read(request.message, { kind: "certificate" });
    return sendJson(response, 200, await backend.put(hostname, readUpload(value)));
  }
  const view = await backend.get(hostname);
  if (view.certificates.length > 0 || view.status !== null) return sendJson(response, 200, view);
  sendJson(response, 404, { error: `${hostname} has no stored certificate` });
}

async function list(
  request: ApiRequest,
  backend: CertificateBackend,
  after: string,
): Promise<void> {
  requireMethod(request, "GET");
  const text = request.url.searchParams.get("limit") ?? String(LIST_MAX);
  const limit = Number(text);
  if (!/^\d+$/.test(text) || limit < 1 || limit > LIST_MAX) {
    throw new HttpProblem(400, `limit: found ${text}; allowed: 1 to ${LIST_MAX}`);
  }
  const certificates = await backend.list({ after, limit });
  const next = certificates.length === limit ? certificates.at(-1)?.hostname : null;
  sendJson(request.response, 200, { certificates, next });
}

async function remove(
  { response, url }: ApiRequest,
  backend: CertificateBackend,
  hostname: string,
): Promise<void> {
  const source = url.searchParams.get("source") ?? "uploaded";
  if (source !== "uploaded" && source !== "acme") {
    throw new HttpProblem(400, `source: found ${source}; allowed: uploaded or acme`);
  }
  if (await backend.remove(hostname, source)) return sendJson(response, 200, {});
  sendJson(response, 404, { error: `${hostname} has no ${source} certificate` });
}

async function renew(
  request: ApiRequest,
  backend: CertificateBackend,
  hostname: string,
): Promise<void> {
  requireMethod(request, "POST");
  const { status, certificates } = await backend.get(hostname);
  if (status === null && !certificates.some(({ source }) => source === "acme")) {
    const error = `ACME does not manage ${hostname}; to renew an uploaded certificate, add its successor`;
    return sendJson(request.response, 404, { error });
  }
  await backend.renew(hostname);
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

/** Each entry requires parsing a certificate, so a page blocks the replica thread for about 20 ms. */
const LIST_MAX = 100;

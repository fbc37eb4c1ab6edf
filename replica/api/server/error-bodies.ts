/** Gives every error of Patina's routes the form `{"error", "code"}`. Corrosion's routes keep their own forms. */
import { API_ERRORS } from "../errors.ts";
import type { ApiMessage } from "./http-exchange.ts";
import type { HttpProblem } from "./http-problem.ts";

/** Returns whether a path belongs to Corrosion's API. */
export function isCorrosionPath(path: string): boolean {
  return CORROSION_PATHS.test(path);
}

/** Adds the status's general code to an error that has no specific one. */
export function withErrorCode(message: ApiMessage, status: number, body: unknown): unknown {
  if (status < 400 || typeof body !== "object" || isForCorrosion(message)) return body;
  return { ...body, code: (body as { code?: string }).code ?? generalCodeOf(status) };
}

/** Returns the body of a rejection, and its content type if it has one. */
export function printProblem(
  message: ApiMessage,
  { status, message: text, code }: HttpProblem,
): { readonly body: string; readonly type?: string } {
  if (code === undefined && isForCorrosion(message))
    return text === "" ? { body: "" } : { body: text, type: "text/plain; charset=utf-8" };
  // A 404 for a missing object has a message, and one for a missing route has none.
  const general = status === 404 && text === "" ? "API_NO_ROUTE" : generalCodeOf(status);
  const error = text || API_ERRORS[general].meaning;
  return { body: JSON.stringify({ error, code: code ?? general }), type: "application/json" };
}

/** Returns whether an error code adds nothing to the response's status. */
export function isGeneralCode(code: string): boolean {
  return [...Object.values(CODE_BY_STATUS), "API_BAD_REQUEST", "API_INTERNAL"].includes(code);
}

function isForCorrosion({ url = "" }: ApiMessage): boolean {
  return isCorrosionPath(URL.parse(url, "http://localhost")?.pathname ?? "");
}

function generalCodeOf(status: number): keyof typeof API_ERRORS {
  return CODE_BY_STATUS[status] ?? (status < 500 ? "API_BAD_REQUEST" : "API_INTERNAL");
}

const CODE_BY_STATUS: Readonly<Record<number, keyof typeof API_ERRORS>> = {
  401: "API_UNAUTHORIZED",
  404: "API_NOT_FOUND",
  405: "API_METHOD",
  413: "API_BODY_SIZE",
  415: "API_CONTENT_TYPE",
  421: "API_MISDIRECTED",
  422: "API_INVALID_BODY",
  503: "API_BUSY",
};
const CORROSION_PATHS =
  /^\/v1\/(?:transactions|queries|subscriptions|updates|health|table_stats|migrations)(?:\/|$)/;

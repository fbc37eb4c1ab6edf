/** Rejects the input that a route would ignore. A misspelled `dry_run` must not delete a customer. */
import { printShort } from "#base/text/print-short.ts";
import { HttpProblem } from "#replica/api/server/http-problem.ts";
import type { ServiceRequest } from "../service.ts";

/** Throws unless the request has only these query parameters, and no body apart from `{}`. */
export async function assertOnlyParameters(
  { url, bodies, message }: ServiceRequest,
  names: readonly string[],
): Promise<void> {
  const allowed = `allowed query parameters: ${names.join(", ") || "none"}`;
  const unknown = url.searchParams.keys().find((name) => !names.includes(name));
  if (unknown !== undefined)
    throw new HttpProblem(400, `unknown parameter ${printShort(unknown)}; ${allowed}`);
  const body = (await bodies.buffer(message)).toString().trim();
  if (body !== "" && body !== "{}")
    throw new HttpProblem(400, `this route has no body; ${allowed}`);
}

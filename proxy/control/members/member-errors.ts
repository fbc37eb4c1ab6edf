/** The errors of a request to another member. Each names the host, and states whether a write may have happened. */
import { PatinaError } from "#base/errors.ts";
import { printShort } from "#base/text/print-short.ts";
import type { ConnectFailure } from "#replica/driver/api-streams.ts";

export function notSentError(node: string, method: string, cause: ConnectFailure): PatinaError {
  const effect = method === "GET" ? "" : "; nothing was changed";
  if (cause.kind === "unsupported") {
    const text =
      `the host ${node} must serve this request, but runs Corrosion or Patina 0.8 or earlier${effect};` +
      " upgrade it, or send the request to its own API with one of its tokens";
    return new PatinaError("MEMBER_OUTDATED", text, { details: { node } });
  }
  const text = `the host ${node} must serve this request, but cannot be reached: ${cause.reason}${effect}`;
  return new PatinaError("MEMBER_UNREACHABLE", text, { details: { node, retryAfterSeconds: 1 } });
}

export function noResponseError(node: string, method: string): PatinaError {
  const text =
    method === "GET"
      ? `the host ${node} did not respond`
      : `the request was sent to the host ${node}, which did not finish its response;` +
        " the write may have happened, so read the object before you repeat it";
  return new PatinaError("MEMBER_NO_RESPONSE", text, { details: { node } });
}

export function unknownHostError(node: string): PatinaError {
  const text = `this cluster has no host named ${printShort(node)}`;
  return new PatinaError("MEMBER_UNKNOWN", text, { details: { node } });
}

/** `command` has the same effect as the request, if it is run on that host. */
export function restrictedError(node: string, command?: string): PatinaError {
  const fix =
    command === undefined ? "send the request to its own API" : `run this there: ${command}`;
  const text = `${node} is a restricted host, whose machines no other host can change; ${fix}`;
  return new PatinaError("MEMBER_RESTRICTED", text, { details: { node } });
}

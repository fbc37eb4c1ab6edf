/** Decides whether an HTTP service without an HTTP check is ready for a deploy, from one request to its app. */
import { type CheckProbe, type ProbeFunction, statusIn } from "./check-probe.ts";
import { probeServer } from "./probe-server.ts";

/**
 * Returns null for any response other than a server error, and otherwise the reason. 501 and 505 only mean that
 * the server does not support the request (RFC 9110 section 15.6).
 */
export async function probeResponse(
  probe: CheckProbe,
  signal: AbortSignal,
  probeHttp: ProbeFunction,
): Promise<string | null> {
  // The app may still have the `upstream_host` of the previous origin.
  const headers: Record<string, string> = probe.serverName ? { host: probe.serverName } : {};
  const send = (method: string) => {
    const definition = { ...probe.definition, type: "http", method, path: "/", headers } as const;
    return probeHttp({ ...probe, definition }, signal);
  };
  const isUnanswered = (result: string | null): boolean =>
    result !== null && statusIn(result) === null && !signal.aborted;
  let failure = await send("OPTIONS");
  // Some servers close the connection after a request that they do not support.
  if (isUnanswered(failure)) failure = await send("HEAD");
  // A worker host may lack the CA or the client certificate that the edges use.
  if (isUnanswered(failure) && probe.isTls)
    return await probeServer(probe, signal, probe.definition.timeoutMs);
  const status = statusIn(failure);
  return status !== null && (status < 500 || status === 501 || status === 505) ? null : failure;
}

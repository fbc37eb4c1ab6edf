/** Finds out why a machine that accepts connections does not serve requests. It sends no request. */
import { upstreamTlsOf } from "../../../tls/upstream-tls.ts";
import { isOwnAddress } from "./entrance-probe.ts";
import { findListeningProcess } from "./local-listeners.ts";
import { recentFailures } from "./request-failures.ts";
import type { ExplainedCandidate, ExplainedRoute } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, failed, type Step, suspected } from "./steps.ts";
import { testConnection } from "./test-connection.ts";

/** Returns null, without connecting, unless the app's traffic suggests a wrong protocol. */
export async function probeProtocol(
  edge: DiagnosedEdge,
  { owner, service }: ExplainedRoute,
  { machine, address, isTls }: ExplainedCandidate,
): Promise<Step | null> {
  if (owner === null || service?.tcp !== undefined) return null;
  const symptom = recentFailures(edge, owner.app)
    .filter(({ attempts }) => attempts.at(-1)?.machine === machine)
    .map(({ error }) => SYMPTOMS[error ?? ""])
    .find(Boolean);
  // nginx and Go respond with 400 to plain HTTP on a TLS port.
  if (symptom === undefined && !edge.hasOnlyRejected(owner.app)) return null;
  const [needsTls, listener] = await Promise.all([
    !isTls && speaksTls(address),
    symptom !== undefined && isOwnAddress(address.host) ? findListeningProcess(address) : null,
  ]);
  if (needsTls)
    return failed(
      "machine",
      "the app expects TLS, but the edge sends plain HTTP",
      'Set the protocol of the service to "https", or publish the app\'s plain HTTP port',
    );
  if (symptom === undefined) return null;
  return (edge.isFailing(owner.app) ? failed : suspected)(
    "machine",
    listener === null ? symptom : `${symptom}; the port belongs to ${listener}`,
    `If ${listener ?? "the process on this port"} is not the app, correct the published port. Otherwise, read the app's log, and check the service's protocol`,
  );
}

async function speaksTls(address: ExplainedCandidate["address"]): Promise<boolean> {
  const failure = await testConnection(address, { ...upstreamTlsOf({}), skipsVerification: true });
  // A TLS server that requires a server name or a client certificate sends an alert.
  return failure === null || /\balert\b|unrecognized name/.test(failure.text);
}

const SYMPTOMS: Readonly<Record<string, string>> = {
  UPSTREAM_RESET: "the app closed the connection without a response, or does not speak HTTP",
  UPSTREAM_RESPONSE: "the app sent an invalid response, or does not speak HTTP",
};

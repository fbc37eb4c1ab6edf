/** Tests the path to a machine on another host: first that host's relay, and then the service behind it. */
import type { Duplex } from "node:stream";
import { placeText } from "#model/rows/service-via.ts";
import type { Via } from "#routing/types.ts";
import { HOST_FAILURES, SERVICE_FAILURES } from "../../../relay/failures.ts";
import { listHostSessions } from "../../../relay/outbound/hub-client.ts";
import { RelayPeers } from "../../../relay/relay-peers.ts";
import { probeRelay } from "../../../relay/edge/relay-probe.ts";
import type { UpstreamTls } from "../../../tls/upstream-tls.ts";
import type { ExplainedCandidate } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, failed, ok, type Step } from "./steps.ts";
import { testConnection, tlsRemedyOf } from "./test-connection.ts";

export async function probeThroughRelay(
  { config, stateFolder, log }: DiagnosedEdge,
  { machine, service = "", address }: ExplainedCandidate,
  { name, relay, app }: Via & { readonly app: string },
  tls: UpstreamTls | null,
): Promise<Step[]> {
  const peers = relay && config.renewal && new RelayPeers(config, stateFolder, log);
  const named = { ...address, machineId: machine, appId: app, serviceName: service };
  let handshake: ReturnType<typeof testConnection> | undefined;
  const inspect = (stream: Duplex) => (handshake = testConnection(address, tls, stream));
  let code: string | null = "RELAY_NO_CERTIFICATE";
  if (relay === undefined) {
    const { probeOutbound } = await import("../../../relay/outbound/outbound-probe.ts");
    code = await probeOutbound({ stateFolder, name }, named, inspect);
  } else if (peers) code = await probeRelay({ peers, name, relay }, named, inspect);
  peers?.close();
  const host = relay ? `${name} at ${placeText(relay)}` : await describeSession(stateFolder, name);
  const place = `${machine} at ${placeText(address)}`;
  const ofHost = HOST_FAILURES[code ?? ""];
  const ofService = SERVICE_FAILURES[code ?? ""];
  if (ofHost) return [failed("relay", `the relay of ${host} ${ofHost[0]}`, ofHost[1])];
  const failure = await handshake;
  const problem = failure ? ([failure.text, tlsRemedyOf(failure)] as const) : ofService;
  return [
    ok("relay", `${host} has proved its identity, and accepts this edge`),
    problem
      ? failed("machine", `${place}: ${problem[0]}`, problem[1])
      : ok("machine", `${place} accepts connections`),
  ];
}

async function describeSession(stateFolder: string, name: string): Promise<string> {
  const session = (await listHostSessions(stateFolder)).find(({ host }) => host === name);
  return session ? `${name} (session from ${session.ip}, ${session.rttMs.toFixed(1)} ms)` : name;
}

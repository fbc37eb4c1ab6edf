/**
 * Tests connections to the first machines and gateways of a route. Their addresses come from the routing
 * table's candidates, so the routing guards, the grants and the app's region settings apply.
 */
import { errorText } from "#base/errors.ts";
import { isLoopbackHost, joinHostPort } from "#base/net/host-port.ts";
import { restrictedHostOf } from "#model/rows/grants.ts";
import { isSocketPlace, placeText } from "#model/rows/service-via.ts";
import { gatewaysBehindOf, gatewaysOf } from "#routing/regions/global-rows.ts";
import { loadGatewayTls } from "../../../tls/reloading-tls.ts";
import {
  type AppTls,
  type UpstreamTls,
  upstreamTlsOf,
  upstreamTlsOfApp,
  withServerName,
} from "../../../tls/upstream-tls.ts";
import { isOwnAddress } from "./entrance-probe.ts";
import { findLoopbackListener } from "./local-listeners.ts";
import { probeProtocol } from "./protocol-probe.ts";
import type { ExplainedCandidate, ExplainedRoute } from "../../../table-builder/route-views.ts";
import { type DiagnosedEdge, failed, note, ok, type Step } from "./steps.ts";
import { type ConnectionFailure, testConnection, tlsRemedyOf } from "./test-connection.ts";
import { probeThroughRelay } from "./relay-steps.ts";
import { LocalTargets } from "../../../relay/host/local-targets.ts";
import { SERVICE_FAILURES } from "../../../relay/failures.ts";

export async function probeUpstreams(edge: DiagnosedEdge, route: ExplainedRoute): Promise<Step[]> {
  const probes = route.candidates.slice(0, PROBED_MAX).map(async (one) => {
    try {
      return one.isRegion
        ? await probeRegion(edge, one.region)
        : [await probeMachine(edge, route, one)].flat();
    } catch (error) {
      return [
        note(
          one.isRegion ? "gateway" : "machine",
          `${one.machine} was not tested: ${errorText(error)}`,
        ),
      ];
    }
  });
  const more = route.candidates.length - probes.length;
  return [
    ...(await Promise.all(probes)).flat(),
    ...(more > 0 ? [note("machine", `${more} more were not tested`)] : []),
  ];
}

async function probeMachine(
  edge: DiagnosedEdge,
  route: ExplainedRoute,
  candidate: ExplainedCandidate,
): Promise<Step | Step[]> {
  const { node, avoidedFor, via } = candidate;
  const place = placeOf(candidate);
  if (avoidedFor === "denied")
    return failed(
      "machine",
      `${place} is disabled by a quarantined change`,
      "Run `patina quarantine list`",
    );
  // The address of a host that is down may belong to another host by now.
  if (avoidedFor === "hostDown")
    return failed(
      "machine",
      `${place}: its host ${node} is down`,
      restrictedHostOf(candidate.machine) === node
        ? `Start Patina on ${node}, and run \`patina status\` there`
        : `Start Patina on ${node}, and allow UDP to its gossip address`,
    );
  const tls = machineTls(edge, route, candidate);
  const tlsFor = (host: string) =>
    tls && withServerName(tls, { host, serverName: candidate.serverName });
  if (via !== undefined && via.name !== edge.config.replica.node)
    return await probeThroughRelay(edge, candidate, via, tlsFor(candidate.address.host));
  const address = via
    ? new LocalTargets(edge.config, edge.stateFolder).resolve(candidate.address)
    : candidate.address;
  if (address === null) {
    const [text, remedy] = SERVICE_FAILURES["RELAY_FORBIDDEN"] as [string, string];
    return failed("machine", `${place}: ${text}`, remedy);
  }
  const failure = await testConnection(address, tlsFor(address.host));
  if (failure === null) {
    const step = await probeProtocol(edge, route, { ...candidate, address });
    return step
      ? { ...step, message: `${place}: ${step.message}` }
      : ok("machine", `${place} accepts connections`);
  }
  if (failure.kind === "tls")
    return failed("machine", `${place}: ${failure.text}`, tlsRemedyOf(failure));
  if (isSocketPlace(address))
    return failed(
      "machine",
      `${place}: ${failure.text}`,
      "Start the app, and give Patina's user write access to its socket",
    );
  const bound =
    failure.kind === "refused" && isOwnAddress(address.host)
      ? await findLoopbackListener(address.port)
      : null;
  if (bound !== null && bound !== address.host)
    return failed(
      "machine",
      `${place}: ${failure.text}, but a process listens on ${joinHostPort(bound, address.port)}`,
      `If that process is the app, make it listen on ${address.host}, or correct the published address`,
    );
  const isMisplaced =
    failure.kind === "refused" && isLoopbackHost(address.host) && node !== edge.config.replica.node;
  const hint = isMisplaced ? `. A loopback address works only if ${node} is this computer` : "";
  return failed("machine", `${place}: ${failure.text}`, MACHINE_REMEDIES[failure.kind] + hint);
}

/** Mirrors the choice of `UpstreamPool`. */
function machineTls(
  { config }: DiagnosedEdge,
  { settings }: ExplainedRoute,
  candidate: ExplainedCandidate,
): UpstreamTls | null {
  if (!candidate.isTls) return null;
  const ofApp = settings.find(({ name }) => name === "upstream_tls")?.value as AppTls | undefined;
  if (ofApp !== undefined) return upstreamTlsOfApp(ofApp);
  if (candidate.skipsVerification) return { ...upstreamTlsOf({}), skipsVerification: true };
  return upstreamTlsOf(config.proxy.upstream_tls);
}

async function probeRegion({ config, routeOf }: DiagnosedEdge, region: string): Promise<Step[]> {
  const groups = await Promise.all([gatewaysOf(region), gatewaysBehindOf(region)].map(routeOf));
  const gateways = groups
    .flatMap((group) => group?.candidates ?? [])
    .filter(({ avoidedFor }) => avoidedFor !== "denied")
    .slice(0, PROBED_MAX);
  if (gateways.length === 0)
    return [
      failed(
        "gateway",
        `the region ${region} has no gateway in service`,
        `Start an edge in ${region}, and run \`patina status\` there`,
      ),
    ];
  const tls = loadGatewayTls(config.global?.gossip.tls);
  return await Promise.all(
    gateways.map(async (gateway) => {
      const failure = await testConnection(gateway.address, tls);
      if (failure !== null)
        return failed(
          "gateway",
          `${placeOf(gateway)}: ${failure.text}`,
          GATEWAY_REMEDIES[failure.kind],
        );
      return ok(
        "gateway",
        `${placeOf(gateway)} accepts connections; repeat this command there to test the machines in ${region}`,
      );
    }),
  );
}

function placeOf({ machine, address }: ExplainedCandidate): string {
  return `${machine} at ${placeText(address)}`;
}

const PROBED_MAX = 5;
const MACHINE_REMEDIES = {
  refused: "Start the app, and check that it listens on this address and port",
  unreachable: "Check the published address, and allow TCP from this edge to it in every firewall",
};
const GATEWAY_REMEDIES: Readonly<Record<ConnectionFailure["kind"], string>> = {
  refused: "Start that edge, and check its `global.gateway.external_addr` and its firewall",
  unreachable:
    "Allow TCP from this edge to that address in every firewall, or correct `global.gateway.external_addr` there",
  tls: "Check that both edges have certificates from the same CA in `global.gossip.tls`, with the gateway's address",
};

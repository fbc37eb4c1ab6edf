/** Derives the target and protocol of a health check probe from the stored check and service. */
import { HTTP_PROTOCOLS } from "#model/rows/http-protocols.ts";
import { joinHostPort, splitHostPort } from "#base/net/host-port.ts";
import { isSocketPlace, socketPathOf, splitVia } from "#model/rows/service-via.ts";
import { CHECK_TYPES, type CheckDefinition } from "#replica/store/write/check-definition.ts";
import { isOpenToChecks } from "../objects/documents/machine-address.ts";
import type { AppUpstream } from "./app-upstreams.ts";
import type { DefinedCheck } from "#replica/store/write/check-definitions.ts";

export interface CheckProbe {
  readonly host: string;
  readonly port: number;
  /** Set for a Unix socket and for a relayed service. */
  readonly isLocal?: true;
  readonly isTls: boolean;
  /** Whether edges also connect to this port with TLS. */
  readonly isUpstreamTls: boolean;
  /** For HTTP checks, whether the service uses HTTP/2. */
  readonly isHttp2: boolean;
  readonly definition: CheckDefinition;
  /** The app whose settings apply. Undefined for a check on a separate port, which gets no requests. */
  readonly appId?: string | undefined;
  /** Replaces the stored settings of that app. */
  readonly upstream?: AppUpstream | undefined;
  /** The DNS name under which a TLS service was published. */
  readonly serverName?: string | undefined;
  readonly skipsVerification?: true | undefined;
}

/**
 * Runs a probe and returns the reason for its failure, or null if it passed. Resolves no later than
 * when `signal` aborts.
 */
export type ProbeFunction = (question: CheckProbe, signal: AbortSignal) => Promise<string | null>;

/**
 * Returns the probe for a check, or null if it cannot run: the service was deleted, its address is
 * not allowed for checks, or the check has a type from a newer Patina version.
 */
export function probeOf({
  definition,
  address,
  protocol,
  appId,
  serverName,
}: Pick<DefinedCheck, "definition" | "address" | "protocol"> &
  Partial<DefinedCheck>): CheckProbe | null {
  if (address === null || !CHECK_TYPES.includes(definition.type)) return null;
  const { address: final, via } = splitVia(address);
  const path = definition.port === null ? socketPathOf(final) : null;
  const { host, port } = path === null ? splitHostPort(final) : { host: path, port: 0 };
  const target = joinHostPort(host, definition.port ?? port);
  // Validate again, because SQL can write any address and this host can reach more than edges can.
  if (path === null && !isOpenToChecks(target)) return null;
  // If the check has its own port, the service's protocol does not apply to it.
  const spoken = definition.port === null ? (protocol ?? "") : "";
  const known = HTTP_PROTOCOLS.get(spoken);
  const isTls = definition.tls ?? (known?.isTls === true || spoken === "tls");
  const isHttp2 = known?.isHttp2 === true;
  const isUpstreamTls = known?.isTls === true;
  const ofService = known && { appId, serverName, skipsVerification: known.skipsVerification };
  return {
    host,
    port: definition.port ?? port,
    isTls,
    isUpstreamTls,
    isHttp2,
    definition,
    ...ofService,
    ...((via ?? path) !== null && { isLocal: true }),
  };
}

/** Returns the reason for the failure of an HTTP check whose response has this status. */
export function statusFailure(status: number): string {
  return `${STATUS_PREFIX}${status}`;
}

/** Reverses `statusFailure`. Returns null for any other result of a probe. */
export function statusIn(failure: string | null): number | null {
  return failure?.startsWith(STATUS_PREFIX) ? Number(failure.slice(STATUS_PREFIX.length)) : null;
}

/** Returns the default `Host` header of a probe. */
export function authorityOf(probe: CheckProbe): string {
  return isSocketPlace(probe)
    ? "localhost"
    : joinHostPort(probe.serverName ?? probe.host, probe.port);
}

const STATUS_PREFIX = "status ";

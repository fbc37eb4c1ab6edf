/**
 * Tests whether a replica accepts a set of certificates, without changing any state on it.
 *
 * The probe performs a handshake and then starts a sync session with a foreign cluster ID, which
 * the replica rejects. That rejection proves that the certificates were accepted. The handshake
 * alone does not, because in TLS 1.3 it completes on the client before the server has verified the
 * client's certificate.
 */
import { errorText } from "#base/errors.ts";
import { splitHostPort } from "#base/net/host-port.ts";
import { encodeSyncStart } from "../../core/wire/sync-messages.ts";
import type { ActorId, Address } from "../../types.ts";
import type { BackendOptions } from "../quic/options.ts";
import { QuicTransport } from "../quic/quic-transport.ts";
import type { TransportCertificates } from "./certificate-check.ts";

/** The identity that the probe presents. */
interface ProbeOptions extends BackendOptions {
  readonly certificates: TransportCertificates;
  readonly actorId: ActorId;
  /** Any cluster ID other than the real one. */
  readonly foreignClusterId: number;
}

/**
 * Probes the replica at `target`. Returns null if both sides accept each other's certificates, and
 * otherwise the reason for the failure. Never rejects.
 */
export async function probeHandshake(
  target: Address,
  { certificates, actorId, foreignClusterId, ...backend }: ProbeOptions,
): Promise<string | null> {
  const isIpv6 = splitHostPort(target).host.includes(":");
  const ignore = (): void => undefined;
  const events = { datagram: ignore, uniFrames: ignore, rtt: ignore, connection: ignore };
  const transport = await QuicTransport.open(
    { local: isIpv6 ? "[::]:0" : "0.0.0.0:0", certificates, ...backend },
    { ...events, biStream: (stream) => stream.abort() },
  );
  try {
    const stream = await transport.openBi(target);
    const { promise, resolve } = Promise.withResolvers<string | null>();
    stream.onFrame((frame) => resolve(frame === null ? "closed without a response" : null));
    stream.onBroken((error) => resolve(errorText(error)));
    const deadline = setTimeout(() => resolve("no response"), RESPONSE_TIMEOUT_MS);
    await stream.send(
      encodeSyncStart({
        actorId,
        traceparent: null,
        tracestate: null,
        clusterId: foreignClusterId,
        supportsCompression: false,
      }),
    );
    const answer = await promise;
    clearTimeout(deadline);
    return answer;
  } catch (error) {
    return errorText(error);
  } finally {
    await transport.close();
  }
}

/** Response timeout, the same as the connect timeout. */
const RESPONSE_TIMEOUT_MS = 5_000;

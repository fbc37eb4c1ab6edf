/** Opens a replica's QUIC transport from its config, and watches the transport's certificates. */
import type { Logger } from "#base/logger.ts";
import type { GossipConfig } from "./config.ts";
import {
  type CertificateWatch,
  watchCertificates,
} from "./driver/certificates/certificate-watch.ts";
import { transportProtection } from "./driver/certificates/transport-certificates.ts";
import type { LateEvents } from "./driver/late-events.ts";
import type { FaultInjection } from "./driver/quic/options.ts";
import { QuicTransport } from "./driver/quic/quic-transport.ts";
import { allowsUnauthenticatedPeers, logAuthenticationWarnings } from "./gossip-options.ts";
import type { ActorId } from "./types.ts";

export interface GossipTransportOptions {
  readonly gossip: GossipConfig;
  /** Path of the addon that contains the ngtcp2 backend. */
  readonly quicAddonPath?: string | undefined;
  /** Network fault injection, for demos and tests only. */
  readonly faults?: FaultInjection;
  readonly log: Logger;
}

type QuicOptions = Parameters<typeof QuicTransport.open>[0];

interface TransportParts extends Required<Pick<QuicOptions, "mayBe" | "isRevoked">> {
  readonly actorId: ActorId;
  /** Receives the transport's events. */
  readonly late: LateEvents;
}

/** Rejects with `TRANSPORT_BIND`, `TRANSPORT_TLS` or `CERTIFICATE_UNREADABLE`. */
export async function openTransport(
  { gossip, quicAddonPath, faults, log }: GossipTransportOptions,
  { actorId, late, mayBe, isRevoked }: TransportParts,
): Promise<{ transport: QuicTransport; certificates: CertificateWatch | null }> {
  const certificates = transportProtection(gossip, actorId);
  logAuthenticationWarnings(gossip, log);
  const transport = await QuicTransport.open(
    {
      local: gossip.addr,
      certificates,
      backend: gossip.quic_backend,
      addonPath: quicAddonPath,
      log,
      idleTimeoutMs: gossip.idle_timeout_secs * 1000,
      maxUdpPayload: gossip.max_mtu,
      mayBe,
      isRevoked,
      // Limit the memory that an unauthenticated peer can make this replica use.
      ...(allowsUnauthenticatedPeers(gossip) ? { limits: { uniStreamsMax: 256 } } : {}),
      ...(faults ? { faults } : {}),
    },
    late.handlers,
  );
  const rejoin = (): unknown => late.driver?.run({ kind: "rejoin" });
  const parts = { gossip, log, rejoin, transport };
  return { transport, certificates: watchCertificates(parts, certificates) };
}

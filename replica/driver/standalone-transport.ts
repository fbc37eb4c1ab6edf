/** The transport of a standalone replica. It opens no socket, so it cannot reach any peer. */
import { PatinaError } from "#base/errors.ts";
import { STANDALONE_ADDRESS, type Transport } from "../types.ts";
import { TRANSPORT_CONNECT } from "./quic/errors.ts";
import type { QuicTransport } from "./quic/quic-transport.ts";
import { createStats } from "./quic/stats.ts";

/** A transport with the counters that the replica's metrics report. */
export type MeteredTransport = Transport &
  Pick<QuicTransport, "stats" | "dialledCount"> &
  Partial<Pick<QuicTransport, "backend">>;

export function createStandaloneTransport(): MeteredTransport {
  const stats = createStats();
  return {
    local: STANDALONE_ADDRESS,
    stats,
    dialledCount: 0,
    sendDatagram: () => void (stats.datagramsDropped += 1),
    sendUni: async () => false,
    openBi: async (target) => {
      throw new PatinaError(TRANSPORT_CONNECT, `a standalone replica cannot connect to ${target}`);
    },
    forget: () => undefined,
    close: async () => undefined,
  };
}

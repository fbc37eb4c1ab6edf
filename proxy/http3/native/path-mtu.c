/*
 * Lowers the packet size when a path's MTU shrinks (RFC 8899 section 4.3). ngtcp2 only ever raises it, and has
 * no function to lower it, so this file depends on the internals of the pinned ngtcp2.
 *
 * A path can drop large packets without any error, so every episode of loss restarts the discovery from 1,200
 * bytes. If the cause was congestion, the old size is confirmed again after two round trips.
 */
#include "quic.h"
#include <ngtcp2_conn.h>

/* Acknowledgements of small packets reset the count of timeouts, so lost packets are counted as well. */
constexpr int LOST_PACKETS_MIN = 3;
constexpr int PROBE_TIMEOUTS_MIN = 2;
constexpr int RESTART_INTERVAL_MS = 1000;

/* Returns 0 or an error of ngtcp2. */
int path_mtu_check(Connection *c, ngtcp2_tstamp now) {
  ngtcp2_conn *quic = c->quic;
  ngtcp2_dcid *path = &quic->dcid.current;
  if (path->max_udp_payload_size == NGTCP2_MAX_UDP_PAYLOAD_SIZE) {
    c->explained_losses = quic->cstat.pkt_lost;
    return 0;
  }
  bool is_losing = quic->cstat.pkt_lost - c->explained_losses >= LOST_PACKETS_MIN ||
                   quic->cstat.pto_count >= PROBE_TIMEOUTS_MIN;
  if (!is_losing || now < c->mtu_kept_until) return 0;
  c->explained_losses = quic->cstat.pkt_lost;
  c->mtu_kept_until = now + RESTART_INTERVAL_MS * NGTCP2_MILLISECONDS;
  path->max_udp_payload_size = quic->cstat.max_tx_udp_payload_size = NGTCP2_MAX_UDP_PAYLOAD_SIZE;
  ngtcp2_conn_stop_pmtud(quic);
  // While ngtcp2 validates a new path, it asserts that no discovery is running, and it starts one afterwards.
  bool is_migrating = quic->pv != nullptr && (quic->pv->flags & NGTCP2_PV_FLAG_FALLBACK_PRESENT);
  return is_migrating ? 0 : ngtcp2_conn_start_pmtud(quic);
}

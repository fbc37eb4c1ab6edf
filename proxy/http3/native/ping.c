/*
 * Reports when a client has read the packets that were sent so far. ngtcp2 has no function that sends a PING or
 * reports its acknowledgement, so this file depends on the internals of the pinned ngtcp2.
 */
#include "quic.h"
#include <ngtcp2_conn.h>

/* Requests a PING_ACKNOWLEDGED event for the next packet or a later one. */
void ping_begin(Connection *c) {
  c->is_pinging = true;
  c->ping_after = c->quic->pktns.tx.last_pkt_num;
}

/* Call this before writing. A packet in flight is acknowledged or times out, and either leads to another write. */
void ping_check(Connection *c) {
  if (!c->is_pinging) return;
  ngtcp2_rtb *sent = &c->quic->pktns.rtb;
  if (sent->largest_acked_tx_pkt_num > c->ping_after) {
    c->is_pinging = false;
    emit(c, PING_ACKNOWLEDGED, 0, 0, nullptr, 0);
  } else if (sent->num_pto_eliciting == 0) sent->probe_pkt_left = 1;
}

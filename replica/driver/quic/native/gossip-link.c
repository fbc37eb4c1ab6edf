/* Opens, drives and closes one gossip connection. */
#include "gossip.h"
#include <ngtcp2_conn.h>
#include <openssl/hmac.h>

/* A backstop for what ngtcp2 allocates for one connection, in addition to the flow control window. */
constexpr int LIBRARY_BYTES_MAX = 32 << 20;

/* Connections never migrate, so every packet has the same placeholder path. */
static const ngtcp2_sockaddr_in PLACEHOLDER = {.sin_family = NGTCP2_AF_INET};
static const ngtcp2_path PATH = {{(ngtcp2_sockaddr *)&PLACEHOLDER, sizeof PLACEHOLDER},
                                 {(ngtcp2_sockaddr *)&PLACEHOLDER, sizeof PLACEHOLDER}};

void link_emit(Link *link, int kind, uint64_t value, const void *bytes, size_t length) {
  struct {
    int32_t kind, length;
    double value;
  } header = {kind, (int32_t)length, (double)value};
  buffer_append(&link->events, &header, sizeof header);
  buffer_append(&link->events, bytes, length);
}

/* Computes the same token as `resetToken` in `../stateless.ts`. */
static bool derive_reset_token(const Link *link, const ngtcp2_cid *id, uint8_t *token) {
  uint8_t digest[32];
  if (HMAC(EVP_sha256(), link->role.reset_secret, RESET_SECRET_BYTES, id->data, id->datalen, digest, nullptr) == nullptr) {
    return false;
  }
  memcpy(token, digest, NGTCP2_STATELESS_RESET_TOKENLEN);
  return true;
}

static int issue_id(ngtcp2_conn *quic, ngtcp2_cid *id, ngtcp2_stateless_reset_token *token, size_t length, void *self) {
  random_bytes(id->data, id->datalen = length);
  link_emit(self, ID_ISSUED, 0, id->data, length);
  return derive_reset_token(self, id, token->data) ? 0 : NGTCP2_ERR_CALLBACK_FAILURE;
}

static int retire_id(ngtcp2_conn *quic, const ngtcp2_cid *id, void *self) {
  link_emit(self, ID_RETIRED, 0, id->data, id->datalen);
  return 0;
}

static int note_reset(ngtcp2_conn *quic, const ngtcp2_pkt_stateless_reset2 *reset, void *self) {
  link_emit(self, DROPPED, 0, nullptr, 0);
  ((Link *)self)->has_ended = true;
  return 0;
}

/* `original` is the destination ID of the client's first packet. Only a server uses `peer`. */
bool link_open(Link *link, const ngtcp2_cid *id, const ngtcp2_cid *original, const ngtcp2_cid *peer, bool offers_alpn) {
  Role *role = &link->role;
  ngtcp2_callbacks callbacks = {
      .get_new_connection_id2 = issue_id, .remove_connection_id = retire_id, .recv_stateless_reset2 = note_reset};
  protection_callbacks(&callbacks);
  gossip_tls_callbacks(&callbacks);
  gossip_stream_callbacks(&callbacks);
  link->memory = (ngtcp2_mem){&link->library_bytes, count_malloc, count_free, count_calloc, count_realloc};
  link->next_ids[0] = role->is_server;
  link->next_ids[1] = 2 + role->is_server;
  role->settings.initial_ts = uv_hrtime();
  ngtcp2_conn *quic;
  int error;
  if (role->is_server) {
    role->parameters.original_dcid = *original;
    role->parameters.original_dcid_present = role->parameters.stateless_reset_token_present = 1;
    if (!derive_reset_token(link, id, role->parameters.stateless_reset_token)) return false;
    error = ngtcp2_conn_server_new(&quic, peer, id, &PATH, NGTCP2_PROTO_VER_V1, &callbacks, &role->settings,
                                   &role->parameters, &link->memory, link);
  } else {
    error = ngtcp2_conn_client_new(&quic, original, id, &PATH, NGTCP2_PROTO_VER_V1, &callbacks, &role->settings,
                                   &role->parameters, &link->memory, link);
  }
  if (error != 0) return false;
  link->quic = quic;
  return gossip_tls_begin(link, offers_alpn);
}

/* Reports an error of ngtcp2, after which the connection is unusable. */
static void end_with(Link *link, int error) {
  if (link->has_ended) return;
  link->has_ended = true;
  if (error == NGTCP2_ERR_IDLE_CLOSE) return link_emit(link, TIMED_OUT, 0, nullptr, 0);
  if (error == NGTCP2_ERR_DROP_CONN || error == NGTCP2_ERR_RETRY) return link_emit(link, DROPPED, 0, nullptr, 0);
  if (error == NGTCP2_ERR_DRAINING) {
    const ngtcp2_ccerr *peer = ngtcp2_conn_get_ccerr2(link->quic);
    int kind = peer->type == NGTCP2_CCERR_TYPE_APPLICATION ? PEER_APP_CLOSED : PEER_CLOSED;
    return link_emit(link, kind, peer->error_code, peer->reason, peer->reasonlen);
  }
  uint64_t code = ngtcp2_err_infer_quic_transport_error_code(error);
  const char *reason = ngtcp2_strerror(error);
  if (error == NGTCP2_ERR_CRYPTO) {
    long verified = link->tls.ssl == nullptr ? X509_V_OK : SSL_get_verify_result(link->tls.ssl);
    code = NGTCP2_CRYPTO_ERROR | ngtcp2_conn_get_tls_alert2(link->quic);
    reason = verified == X509_V_OK ? "" : X509_verify_cert_error_string(verified);
  }
  link_emit(link, FAILED, code, reason, strlen(reason));
}

void link_receive(Link *link, Bytes packet) {
  int error = ngtcp2_conn_read_pkt(link->quic, &PATH, nullptr, packet.at, packet.length, uv_hrtime());
  bool is_too_large = link->library_bytes > link->role.parameters.initial_max_data + LIBRARY_BYTES_MAX;
  if (error != 0 || is_too_large) return end_with(link, error != 0 ? error : NGTCP2_ERR_NOMEM);
  // `../delayed-ack.ts` decides when to acknowledge. ngtcp2 would wait for only an eighth of the RTT, and has no
  // setting for that, so these flags of the pinned version stop its timer and add the ACK to the next packet.
  ngtcp2_acktr *acks = &link->quic->pktns.acktr;
  if (acks->first_unacked_ts != UINT64_MAX) {
    acks->flags |= NGTCP2_ACKTR_FLAG_CANCEL_TIMER | NGTCP2_ACKTR_FLAG_IMMEDIATE_ACK;
  }
}

/*
 * ngtcp2 adds a PING to an ACK once it has sent only ACKs for one round trip, which on a LAN causes a quarter more
 * packets. This extends that time to a second, through a field of the pinned version.
 */
static ngtcp2_ssize write_with_fewer_pings(Link *link, Bytes into) {
  ngtcp2_tstamp now = uv_hrtime(), *field = &link->quic->pktns.tx.non_ack_pkt_start_ts, since = *field;
  bool is_recent = since != UINT64_MAX && now - since < NGTCP2_SECONDS;
  if (is_recent) *field = now;
  ngtcp2_ssize length = link_write_packet(link, into, now);
  if (is_recent && *field == now) *field = since;
  return length;
}

/*
 * Writes one UDP payload and returns its length, or 0. Packets are not paced, because Node's timers are too
 * coarse: ngtcp2 paces only after `ngtcp2_conn_update_pkt_tx_time`.
 */
size_t link_send(Link *link, Bytes into) {
  // Initial packets are padded to the size of the buffer.
  if (!ngtcp2_conn_get_handshake_completed2(link->quic)) into.length = NGTCP2_MAX_UDP_PAYLOAD_SIZE;
  // ngtcp2 sends a PING on request only if its keep-alive timer has expired.
  if (link->wants_ping) ngtcp2_conn_set_keep_alive_timeout(link->quic, 1);
  ngtcp2_ssize length = write_with_fewer_pings(link, into);
  ngtcp2_conn_set_keep_alive_timeout(link->quic, UINT64_MAX);
  link->wants_ping = false;
  if (length < 0) end_with(link, (int)length);
  return length < 0 ? 0 : (size_t)length;
}

void link_expire(Link *link) {
  int error = ngtcp2_conn_handle_expiry(link->quic, uv_hrtime());
  if (error != 0) end_with(link, error);
}

/* Writes CONNECTION_CLOSE and returns its length, or 0 if the connection cannot send it. */
size_t link_write_close(Link *link, const ngtcp2_ccerr *error, Bytes into) {
  link->has_ended = true;
  ngtcp2_ssize length =
      ngtcp2_conn_write_connection_close(link->quic, nullptr, nullptr, into.at, into.length, error, uv_hrtime());
  return length < 0 ? 0 : (size_t)length;
}

/* Frees everything but the struct, which lives until JavaScript's handle is garbage-collected. */
void link_release(Link *link) {
  bridge_free(&link->tls);
  ngtcp2_conn_del(link->quic);
  link->quic = nullptr;
  link->has_ended = true;
  link_free_queues(link);
  buffer_free(&link->events);
}

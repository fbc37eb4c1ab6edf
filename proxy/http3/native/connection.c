/* Opens, drives and closes one QUIC connection. */
#include "quic.h"
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>

/*
 * Credit for the connection is returned on receipt, so its window limits only the bytes that wait for a
 * lost packet. ngtcp2 enlarges it for fast uploads.
 */
constexpr int WINDOW_BYTES = 1 << 20;
constexpr int WINDOW_BYTES_MAX = 8 << 20;
/* A backstop for all that the libraries allocate for one connection, including that window. */
constexpr int LIBRARY_BYTES_MAX = 20 << 20;
constexpr int LIBRARY_BYTES_PER_STREAM = 32 << 10;
/* HTTP/3 needs three. Clients may open a few more of reserved types. */
constexpr int UNIDIRECTIONAL_STREAMS_MAX = 16;
/* Number of sends after which other connections and sockets get their turn. */
constexpr int SENDS_PER_FLUSH = 8;
/* Time for which the ACK of a request waits, so that it can share the packet of a fast response. */
constexpr int ACK_WAIT_MS = 2;

static int issue_cid(ngtcp2_conn *quic, ngtcp2_cid *cid, ngtcp2_stateless_reset_token *token, size_t length,
                     void *self) {
  Connection *c = self;
  new_cid(c->endpoint, cid);
  return reset_token_of(c->endpoint, cid, token->data) && route_add(c, cid) ? 0 : NGTCP2_ERR_CALLBACK_FAILURE;
}

static int retire_cid(ngtcp2_conn *quic, const ngtcp2_cid *cid, void *self) {
  route_remove(self, cid);
  return 0;
}

/* Returns the position of a client's address and port in `c->validated`, or -1. */
static int find_validated(Connection *c, const ngtcp2_addr *remote) {
  for (int at = 0; at < c->validated_count; at++) {
    if (memcmp(&c->validated[at], remote->addr, remote->addrlen) == 0) return at;
  }
  return -1;
}

static void remove_validated(Connection *c, int at) {
  if (at < 0) return;
  c->validated_count -= 1;
  memmove(&c->validated[at], &c->validated[at + 1], (size_t)(c->validated_count - at) * sizeof *c->validated);
}

/* Makes an address the newest entry of `c->validated`. The oldest is dropped if there is no space. */
static void add_validated(Connection *c, const ngtcp2_addr *remote) {
  remove_validated(c, find_validated(c, remote));
  if (c->validated_count == VALIDATED_PATHS_MAX) remove_validated(c, 0);
  memcpy(&c->validated[c->validated_count++], remote->addr, remote->addrlen);
}

/*
 * ngtcp2 validates a path again once its proof is ten minutes old, and that proof then no longer counts here.
 * A validation without a fallback concerns the previous path, and not the current one.
 */
static int begin_validation(ngtcp2_conn *quic, uint32_t flags, const ngtcp2_path *path, const ngtcp2_path *fallback,
                            void *self) {
  if (fallback != nullptr) remove_validated(self, find_validated(self, &path->remote));
  return 0;
}

/* After an aborted validation, ngtcp2 can stay on the unvalidated path, so its current path proves nothing. */
static int end_validation(ngtcp2_conn *quic, uint32_t flags, const ngtcp2_path *path, const ngtcp2_path *fallback,
                          ngtcp2_path_validation_result result, void *self) {
  if (result == NGTCP2_PATH_VALIDATION_RESULT_SUCCESS) add_validated(self, &path->remote);
  return 0;
}

static void emit_path(Connection *c, int kind, const ngtcp2_path *path) {
  char remote[INET6_ADDRSTRLEN] = "", local[INET6_ADDRSTRLEN] = "", both[2 * INET6_ADDRSTRLEN];
  inet_ntop(path->remote.addr->sa_family, host_of(path->remote.addr).at, remote, sizeof remote);
  inet_ntop(path->local.addr->sa_family, host_of(path->local.addr).at, local, sizeof local);
  memcpy(&c->reported, path->remote.addr, path->remote.addrlen);
  emit(c, kind, 0, !c->is_unvalidated, both, (size_t)snprintf(both, sizeof both, "%s %s", remote, local));
}

static ngtcp2_transport_params parameters_of(const Settings *settings) {
  ngtcp2_transport_params parameters;
  ngtcp2_transport_params_default(&parameters);
  parameters.initial_max_streams_bidi = (uint64_t)settings->streams_max;
  parameters.initial_max_streams_uni = UNIDIRECTIONAL_STREAMS_MAX;
  parameters.initial_max_stream_data_bidi_remote = (uint64_t)settings->window_bytes;
  parameters.initial_max_stream_data_uni = (uint64_t)settings->window_bytes;
  parameters.initial_max_data = WINDOW_BYTES;
  parameters.max_idle_timeout = settings->idle_ms * NGTCP2_MILLISECONDS;
  parameters.max_udp_payload_size = DATAGRAM_BYTES_MAX;
  parameters.active_connection_id_limit = 4;
  parameters.original_dcid_present = parameters.stateless_reset_token_present = 1;
  return parameters;
}

/* `original` is the connection ID from a valid Retry token, or NULL. Call `connection_close` after a failure. */
bool connection_open(Connection *c, const Datagram *datagram, const ngtcp2_pkt_hd *initial,
                     const ngtcp2_cid *original) {
  Endpoint *endpoint = c->endpoint;
  if ((c->handshake = handshake_new()) == nullptr) return false;
  c->start_due = UINT64_MAX;
  c->is_unvalidated = original == nullptr;
  endpoint->handshake_count += 1;
  endpoint->unvalidated_count += c->is_unvalidated;
  c->quic_memory = (ngtcp2_mem){&c->library_bytes, count_malloc, count_free, count_calloc, count_realloc};
  c->http_memory = (nghttp3_mem){&c->library_bytes, count_malloc, count_free, count_calloc, count_realloc};
  ngtcp2_callbacks callbacks = {.get_new_connection_id2 = issue_cid,
                                .remove_connection_id = retire_cid,
                                .begin_path_validation = begin_validation,
                                .path_validation = end_validation};
  protection_callbacks(&callbacks);
  handshake_callbacks(&callbacks);
  stream_callbacks(&callbacks);
  ngtcp2_settings settings;
  ngtcp2_settings_default(&settings);
  settings.initial_ts = uv_hrtime();
  settings.handshake_timeout = endpoint->settings.handshake_ms * NGTCP2_MILLISECONDS;
  settings.max_window = WINDOW_BYTES_MAX;
  ngtcp2_transport_params parameters = parameters_of(&endpoint->settings);
  parameters.original_dcid = original == nullptr ? initial->dcid : *original;
  if (original != nullptr) {
    // The token lifts ngtcp2's limit of three times the received bytes.
    settings.token = initial->token;
    settings.tokenlen = initial->tokenlen;
    settings.token_type = NGTCP2_TOKEN_TYPE_RETRY;
    parameters.retry_scid = initial->dcid;
    parameters.retry_scid_present = 1;
  }
  ngtcp2_cid cid;
  ngtcp2_conn *quic;
  new_cid(endpoint, &cid);
  if (!reset_token_of(endpoint, &cid, parameters.stateless_reset_token) || !route_add(c, &cid) ||
      !route_add(c, &initial->dcid) ||
      ngtcp2_conn_server_new(&quic, &initial->scid, &cid, &datagram->path.path, initial->version, &callbacks,
                             &settings, &parameters, &c->quic_memory, c) != 0) {
    return false;
  }
  c->quic = quic;
  // The handshake validates the first path, and ngtcp2 does not migrate before it has completed.
  add_validated(c, &datagram->path.path.remote);
  emit_path(c, OPENED, &datagram->path.path);
  return true;
}

static bool is_reported(Connection *c, const ngtcp2_addr *remote) {
  Bytes host = host_of(remote->addr);
  return memcmp(host.at, host_of(&c->reported.sa).at, host.length) == 0;
}

static bool is_proved(Connection *c, const ngtcp2_addr *remote) {
  return is_reported(c, remote) || find_validated(c, remote) >= 0;
}

/*
 * Returns 0, or an error of ngtcp2 after which the connection has been closed.
 *
 * IP rules can use neither a new address, which may be forged, nor the previous one, which the client may have left.
 * Requests from a new address therefore wait until the client has proved it, or has returned to a proved one.
 */
int connection_read(Connection *c, const Datagram *datagram) {
  ngtcp2_tstamp now = uv_hrtime();
  bool was_established = c->http != nullptr;
  c->expects_response = false;
  c->is_delaying |= !is_reported(c, &datagram->path.path.remote);
  int error = ngtcp2_conn_read_pkt(c->quic, &datagram->path.path, nullptr, datagram->bytes, datagram->length, now);
  size_t bytes_max = LIBRARY_BYTES_MAX + (size_t)c->endpoint->settings.streams_max * LIBRARY_BYTES_PER_STREAM;
  if (error == 0 && c->library_bytes + c->delayed.bytes.capacity > bytes_max) {
    c->http_error = NGHTTP3_ERR_H3_EXCESSIVE_LOAD;
    error = NGTCP2_ERR_CALLBACK_FAILURE;
  }
  if (error != 0) {
    connection_fail(c, error);
    return error;
  }
  const ngtcp2_path *path = ngtcp2_conn_get_path2(c->quic);
  if (!is_reported(c, &path->remote) && find_validated(c, &path->remote) >= 0) {
    add_validated(c, &path->remote);
    emit_path(c, MOVED, path);
  }
  if (is_reported(c, &path->remote) && is_proved(c, &datagram->path.path.remote)) events_release_delayed(c);
  ngtcp2_tstamp due = was_established && c->expects_response ? now + ACK_WAIT_MS * NGTCP2_MILLISECONDS : 0;
  if (due < c->due) schedule(c, due);
  return 0;
}

/* Closes a connection whose path cannot carry QUIC's minimum packet size, so that the client can use TCP. */
static void abandon_path(Connection *c) {
  ngtcp2_ccerr error;
  ngtcp2_ccerr_set_transport_error(&error, NGTCP2_NO_VIABLE_PATH, nullptr, 0);
  connection_close(c, &error, CLOSED_NORMALLY);
}

/* Handles expired timers, sends what congestion control allows, and schedules the next visit. */
void connection_write(Connection *c) {
  Endpoint *endpoint = c->endpoint;
  ngtcp2_tstamp now = uv_hrtime();
  int error = ngtcp2_conn_get_expiry2(c->quic) <= now ? ngtcp2_conn_handle_expiry(c->quic, now) : 0;
  if (error == 0) error = path_mtu_check(c, now);
  if (error != 0) return connection_fail(c, error);
  if (c->start_due <= now) http_start_overdue(c, now);
  ping_check(c);
  for (int sends = 0; sends < SENDS_PER_FLUSH; sends++, now = uv_hrtime()) {
    ngtcp2_path_storage path;
    size_t segment_bytes;
    ngtcp2_path_storage_zero(&path);
    ngtcp2_ssize length = ngtcp2_conn_write_aggregate_pkt(c->quic, &path.path, nullptr, endpoint->output,
                                                          SEND_BYTES_MAX, &segment_bytes, http_write_packet, now);
    if (length < 0) return connection_fail(c, (int)length);
    if (length == 0) {
      ngtcp2_tstamp expiry = ngtcp2_conn_get_expiry2(c->quic);
      if (c->start_due < expiry) expiry = c->start_due;
      return schedule(c, expiry > now ? expiry : now + 1);
    }
    bool is_too_large = udp_send(endpoint, &path.path, (size_t)length, segment_bytes) == EMSGSIZE;
    if (is_too_large && segment_bytes <= NGTCP2_MAX_UDP_PAYLOAD_SIZE) return abandon_path(c);
  }
  schedule(c, now + 1);
}

void connection_fail_http(Connection *c, int http_error) {
  c->http_error = http_error;
  connection_fail(c, NGTCP2_ERR_CALLBACK_FAILURE);
}

void connection_fail(Connection *c, int quic_error) {
  ngtcp2_ccerr error;
  ngtcp2_ccerr_default(&error);
  switch (quic_error) {
    case NGTCP2_ERR_DRAINING:
    case NGTCP2_ERR_DROP_CONN:
    case NGTCP2_ERR_RETRY:
    case NGTCP2_ERR_IDLE_CLOSE:
    case NGTCP2_ERR_HANDSHAKE_TIMEOUT: return connection_close(c, nullptr, CLOSED_NORMALLY);
    case NGTCP2_ERR_CRYPTO: ngtcp2_ccerr_set_tls_alert(&error, ngtcp2_conn_get_tls_alert2(c->quic), nullptr, 0); break;
    default: ngtcp2_ccerr_set_liberr(&error, quic_error, nullptr, 0);
  }
  if (c->http_error != 0) {
    ngtcp2_ccerr_set_application_error(&error, nghttp3_err_infer_quic_app_error_code(c->http_error), nullptr, 0);
  }
  connection_close(c, &error, c->http_error == NGHTTP3_ERR_H3_EXCESSIVE_LOAD ? CLOSED_FOR_LOAD : CLOSED_FOR_SYNTAX);
}

/*
 * Sends `error` unless it is NULL, and frees everything but the struct. There is no closing period: if the
 * frame is lost, the client's packets get stateless resets after a second.
 */
void connection_close(Connection *c, const ngtcp2_ccerr *error, int cause) {
  if (error != nullptr) {
    ngtcp2_path_storage path;
    ngtcp2_path_storage_zero(&path);
    ngtcp2_ssize length = ngtcp2_conn_write_connection_close(c->quic, &path.path, nullptr, c->endpoint->output,
                                                             NGTCP2_MAX_UDP_PAYLOAD_SIZE, error, uv_hrtime());
    if (length > 0) udp_send(c->endpoint, &path.path, (size_t)length, (size_t)length);
  }
  handshake_free(c);
  ngtcp2_conn_del(c->quic);
  c->quic = nullptr;
  http_free(c);
  buffer_free(&c->delayed.bytes);
  endpoint_detach(c);
  emit(c, CLOSED, 0, cause, nullptr, 0);
}

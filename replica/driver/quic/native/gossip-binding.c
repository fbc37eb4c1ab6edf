/* The functions of the gossip backend that JavaScript calls. `../ngtcp2-binding.ts` describes them. */
#include "gossip.h"
#include <openssl/err.h>

static const napi_type_tag ROLE_TAG = {0x7061746e61676f73, 0x726f6c6500000001};
static const napi_type_tag LINK_TAG = {0x7061746e61676f73, 0x6c696e6b00000001};

/* See `STAT` in `../ngtcp2-binding.ts`. */
enum { PACKETS_ACCEPTED, TIMEOUT_MS, PROBE_TIMEOUT_MS, MIN_RTT_MS, BIDI_LEFT, UNI_LEFT, DATAGRAMS_QUEUED, DATAGRAM_BYTES_MAX };
/* An event queue that has grown beyond this size is freed once it has been read. */
constexpr int RETAINED_BYTES_MAX = 4096;

static napi_value property(Call *call, const char *name) {
  napi_value value = nullptr;
  require(call, napi_get_named_property(call->env, call->args[0], name, &value) == napi_ok, "expected options");
  return value;
}

static uint64_t number_of(Call *call, napi_value value) {
  int64_t number = -1;
  napi_get_value_int64(call->env, value, &number);
  require(call, number >= 0 && (uint64_t)number <= NGTCP2_MAX_VARINT, "expected a non-negative integer");
  return (uint64_t)number;
}

static bool flag_of(Call *call, napi_value value) {
  bool flag = false;
  require(call, napi_get_value_bool(call->env, value, &flag) == napi_ok, "expected a boolean");
  return flag;
}

static ngtcp2_cid id_at(Call *call, int index) {
  Bytes bytes = bytes_of(call, call->args[index]);
  ngtcp2_cid id = {0};
  require(call, bytes.length <= NGTCP2_MAX_CIDLEN, "a connection ID is too long");
  if (call->is_ok) ngtcp2_cid_init(&id, bytes.at, bytes.length);
  return id;
}

static napi_value number_result(Call *call, double value) {
  napi_value result = nullptr;
  napi_create_double(call->env, value, &result);
  return result;
}

static napi_value bytes_result(Call *call, const void *bytes, size_t length) {
  napi_value result = nullptr;
  napi_create_buffer_copy(call->env, length, bytes, nullptr, &result);
  return result;
}

static napi_value handle_result(Call *call, void *pointer, napi_finalize finalize, const napi_type_tag *tag) {
  napi_value handle = nullptr;
  if (napi_create_external(call->env, pointer, finalize, nullptr, &handle) != napi_ok) {
    finalize(call->env, pointer, nullptr);
  } else {
    napi_type_tag_object(call->env, handle, tag);
  }
  return handle;
}

/* Throws the newest error in OpenSSL's queue, and empties the queue. */
static napi_value throw_tls_error(Call *call) {
  const char *reason = ERR_reason_error_string(ERR_peek_last_error());
  napi_throw_error(call->env, nullptr, reason == nullptr ? "out of memory" : reason);
  ERR_clear_error();
  return nullptr;
}

static void read_limits(Call *call, Role *role) {
  ngtcp2_settings *settings = &role->settings;
  ngtcp2_transport_params *parameters = &role->parameters;
  ngtcp2_settings_default(settings);
  ngtcp2_transport_params_default(parameters);
#define NUMBER(name) number_of(call, property(call, name))
  settings->max_tx_udp_payload_size = NUMBER("maxUdpPayload");
  settings->no_pmtud = settings->no_tx_udp_payload_size_shaping = 1;
  settings->max_stream_window = NUMBER("streamWindowMax");
  parameters->initial_max_data = NUMBER("connectionWindow");
  parameters->initial_max_stream_data_bidi_local = parameters->initial_max_stream_data_bidi_remote =
      parameters->initial_max_stream_data_uni = NUMBER("streamWindow");
  parameters->initial_max_streams_bidi = NUMBER("streamsBidi");
  parameters->initial_max_streams_uni = NUMBER("streamsUni");
  parameters->max_idle_timeout = NUMBER("idleTimeoutMs") * NGTCP2_MILLISECONDS;
  parameters->max_ack_delay = NUMBER("maxAckDelayMs") * NGTCP2_MILLISECONDS;
#undef NUMBER
  parameters->max_datagram_frame_size = UINT16_MAX;
  parameters->disable_active_migration = 1;
  // Below 16,384 bytes, the length of a frame takes at most two bytes.
  size_t payload = settings->max_tx_udp_payload_size;
  require(call, payload >= NGTCP2_MAX_UDP_PAYLOAD_SIZE && payload < 16384, "the packet size is out of range");
}

static void free_role(napi_env env, void *role, void *unused) {
  SSL_CTX_free(((Role *)role)->context);
  free(role);
}

static napi_value create_role(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Role role = {.is_server = flag_of(&call, property(&call, "isServer")),
               .is_corrosion = flag_of(&call, property(&call, "isCorrosion"))};
  read_limits(&call, &role);
  bool checks_peer = flag_of(&call, property(&call, "checksPeer"));
#define BYTES(name) bytes_of(&call, property(&call, name))
  Bytes authorities = BYTES("authoritiesPem"), chain = BYTES("certificatePem"), key = BYTES("keyPem");
  Bytes secret = BYTES("resetSecret"), protocols = BYTES("protocols");
#undef BYTES
  require(&call, secret.length == RESET_SECRET_BYTES, "expected a secret of 32 bytes");
  require(&call, protocols.length > 0 && protocols.length <= PROTOCOLS_BYTES_MAX, "expected ALPN protocols");
  if (!call.is_ok) return nullptr;
  memcpy(role.reset_secret, secret.at, secret.length);
  memcpy(role.protocols, protocols.at, role.protocols_bytes = protocols.length);
  role.context = gossip_context(role.is_server, checks_peer, authorities, chain, key);
  if (role.context == nullptr) return throw_tls_error(&call);
  // Reading a PEM file to its end leaves an error in the queue.
  ERR_clear_error();
  Role *copy = malloc(sizeof role);
  if (copy == nullptr) abort();
  *copy = role;
  return handle_result(&call, copy, free_role, &ROLE_TAG);
}

static void free_link(napi_env env, void *link, void *unused) {
  link_release(link);
  free(link);
}

static napi_value open_link(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 5);
  const Role *role = external_of(&call, call.args[0], &ROLE_TAG);
  ngtcp2_cid id = id_at(&call, 1), original = id_at(&call, 2), peer = id_at(&call, 3);
  bool offers_alpn = flag_of(&call, call.args[4]);
  if (!call.is_ok) return nullptr;
  Link *link = calloc(1, sizeof *link);
  if (link == nullptr) abort();
  link->role = *role;
  if (link_open(link, &id, &original, &peer, offers_alpn)) return handle_result(&call, link, free_link, &LINK_TAG);
  free_link(env, link, nullptr);
  return throw_tls_error(&call);
}

/* Returns the link in the first argument. Returns NULL if it has ended, or if an argument that was read is invalid. */
static Link *live_link(Call *call) {
  Link *link = external_of(call, call->args[0], &LINK_TAG);
  return call->is_ok && !link->has_ended ? link : nullptr;
}

static napi_value receive(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  Bytes packet = bytes_of(&call, call.args[1]);
  Link *link = live_link(&call);
  if (link != nullptr && packet.length > 0) link_receive(link, packet);
  return nullptr;
}

static napi_value send_packet(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  Bytes into = bytes_of(&call, call.args[1]);
  Link *link = live_link(&call);
  require(&call, link == nullptr || into.length >= link->role.settings.max_tx_udp_payload_size, "the buffer is too small");
  return int_result(&call, link == nullptr || !call.is_ok ? 0 : (int64_t)link_send(link, into));
}

static napi_value expire(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Link *link = live_link(&call);
  if (link != nullptr) link_expire(link);
  return nullptr;
}

static napi_value take_events(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Link *link = external_of(&call, call.args[0], &LINK_TAG);
  if (!call.is_ok || link->events.length == 0) return nullptr;
  napi_value events = bytes_result(&call, link->events.at, link->events.length);
  link->events.length = 0;
  if (link->events.capacity > RETAINED_BYTES_MAX) buffer_free(&link->events);
  return events;
}

static double milliseconds(ngtcp2_duration duration) { return (double)duration / NGTCP2_MILLISECONDS; }

static double stat_of(Link *link, int which) {
  ngtcp2_conn_info path;
  ngtcp2_tstamp now, expiry;
  switch (which) {
    case TIMEOUT_MS:
      now = uv_hrtime();
      expiry = ngtcp2_conn_get_expiry2(link->quic);
      return expiry == UINT64_MAX ? -1 : milliseconds(expiry > now ? expiry - now : 0);
    case PROBE_TIMEOUT_MS: return milliseconds(ngtcp2_conn_get_pto2(link->quic));
    case BIDI_LEFT: return (double)ngtcp2_conn_get_streams_bidi_left2(link->quic);
    case UNI_LEFT: return (double)ngtcp2_conn_get_streams_uni_left2(link->quic);
    case DATAGRAMS_QUEUED: return (double)link->datagram_count;
    case DATAGRAM_BYTES_MAX: return (double)link_datagram_bytes_max(link);
  }
  ngtcp2_conn_get_conn_info2(link->quic, &path);
  if (which == PACKETS_ACCEPTED) return (double)path.pkt_recv;
  return path.min_rtt == UINT64_MAX ? -1 : milliseconds(path.min_rtt);
}

static napi_value read_stat(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int32_t which = int_at(&call, 1);
  Link *link = external_of(&call, call.args[0], &LINK_TAG);
  return number_result(&call, call.is_ok && link->quic != nullptr ? stat_of(link, which) : 0);
}

static napi_value ping(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Link *link = live_link(&call);
  if (link != nullptr) link->wants_ping = true;
  return nullptr;
}

static napi_value update_keys(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Link *link = live_link(&call);
  bool is_open = link != nullptr && ngtcp2_conn_get_handshake_completed2(link->quic);
  return int_result(&call, is_open && ngtcp2_conn_initiate_key_update(link->quic, uv_hrtime()) == 0);
}

static napi_value send_on_stream(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  int64_t id = (int64_t)number_of(&call, call.args[1]);
  Bytes bytes = bytes_of(&call, call.args[2]);
  bool is_last = flag_of(&call, call.args[3]);
  Link *link = live_link(&call);
  return number_result(&call, link == nullptr ? STREAM_BROKEN : (double)link_stream_send(link, id, bytes, is_last));
}

static napi_value stream_prioritize(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int64_t id = (int64_t)number_of(&call, call.args[1]);
  bool is_urgent = flag_of(&call, call.args[2]);
  Link *link = live_link(&call);
  if (link != nullptr) link_stream_prioritize(link, id, is_urgent);
  return nullptr;
}

static napi_value stream_abort(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  int64_t id = (int64_t)number_of(&call, call.args[1]);
  bool is_writing = flag_of(&call, call.args[2]);
  uint64_t code = number_of(&call, call.args[3]);
  Link *link = live_link(&call);
  if (link != nullptr) link_stream_abort(link, id, is_writing, code);
  return nullptr;
}

static napi_value stream_consume(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int64_t id = (int64_t)number_of(&call, call.args[1]);
  uint64_t length = number_of(&call, call.args[2]);
  Link *link = live_link(&call);
  if (link == nullptr) return nullptr;
  if (ngtcp2_conn_extend_max_stream_offset(link->quic, id, length) == NGTCP2_ERR_NOMEM) abort();
  ngtcp2_conn_extend_max_offset(link->quic, length);
  return nullptr;
}

static napi_value datagram_send(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  Bytes bytes = bytes_of(&call, call.args[1]);
  Link *link = live_link(&call);
  if (link != nullptr) link_datagram_send(link, bytes);
  return nullptr;
}

static napi_value write_close(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  bool is_app = flag_of(&call, call.args[1]);
  uint64_t code = number_of(&call, call.args[2]);
  Bytes reason = bytes_of(&call, call.args[3]);
  Link *link = external_of(&call, call.args[0], &LINK_TAG);
  if (!call.is_ok || link->quic == nullptr) return nullptr;
  ngtcp2_ccerr error;
  (is_app ? ngtcp2_ccerr_set_application_error : ngtcp2_ccerr_set_transport_error)(&error, code, reason.at, reason.length);
  uint8_t packet[NGTCP2_MAX_UDP_PAYLOAD_SIZE];
  size_t length = link_write_close(link, &error, (Bytes){packet, sizeof packet});
  return length == 0 ? nullptr : bytes_result(&call, packet, length);
}

static napi_value release(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Link *link = external_of(&call, call.args[0], &LINK_TAG);
  if (call.is_ok) link_release(link);
  return nullptr;
}

napi_value gossip_binding(napi_env env) {
  static const Function functions[] = {
      {"createRole", create_role},     {"open", open_link},
      {"receive", receive},            {"send", send_packet},
      {"expire", expire},              {"takeEvents", take_events},
      {"stat", read_stat},             {"ping", ping},
      {"updateKeys", update_keys},     {"streamSend", send_on_stream},
      {"streamAbort", stream_abort},   {"streamPrioritize", stream_prioritize},
      {"streamConsume", stream_consume}, {"datagramSend", datagram_send},
      {"writeClose", write_close},     {"release", release},
      {0},
  };
  return object_of(env, functions, nullptr);
}

/* The Node addon for HTTP/3. `../binding.ts` declares and describes its functions. */
#include "quic.h"
#include <errno.h>
#include <linux/filter.h>
#include <openssl/err.h>
#include <unistd.h>

/* Must match `BINDING_VERSION` in `../binding.ts`. */
constexpr int BINDING_VERSION = 4;

/* Connects an endpoint to the event loop. It lives until the thread ends, because its functions refer to it. */
typedef struct {
  Endpoint *endpoint; /* NULL after `close`. */
  uv_poll_t poll;
  uv_timer_t timer;
  int open_handles;
  bool is_thread_ending;
  napi_env env;
  napi_ref on_events;
  napi_async_context context;
  napi_async_cleanup_hook_handle cleanup;
} Driver;

static bool has_events(const Driver *driver) {
  return driver->endpoint != nullptr && driver->endpoint->events.bytes.length > 0;
}

static void notify(Driver *driver) {
  napi_env env = driver->env;
  napi_handle_scope scope;
  napi_value function, error;
  bool has_thrown = false;
  napi_open_handle_scope(env, &scope);
  napi_get_reference_value(env, driver->on_events, &function);
  if (napi_make_callback(env, driver->context, function, function, 0, nullptr, nullptr) != napi_ok) {
    // No exception is pending if the call failed because the thread is being terminated.
    napi_is_exception_pending(env, &has_thrown);
    if (has_thrown && napi_get_and_clear_last_exception(env, &error) == napi_ok) napi_fatal_exception(env, error);
  }
  napi_close_handle_scope(env, scope);
}

static void on_timer(uv_timer_t *timer);

static void flush_and_rearm(Driver *driver) {
  ngtcp2_tstamp due = endpoint_flush(driver->endpoint), now = uv_hrtime();
  if (due == UINT64_MAX) uv_timer_stop(&driver->timer);
  else uv_timer_start(&driver->timer, on_timer, due > now ? (due - now - 1) / NGTCP2_MILLISECONDS + 1 : 0, 0);
}

/* JavaScript flushes after it has handled events, so that its responses share packets with the ACKs. */
static void advance(Driver *driver) {
  if (!has_events(driver)) flush_and_rearm(driver);
  if (has_events(driver)) notify(driver);
}

static void on_timer(uv_timer_t *timer) { advance(timer->data); }

static void on_readable(uv_poll_t *poll, int status, int flags) {
  Driver *driver = poll->data;
  // libuv stops polling after a socket error, which the next read clears.
  if (status < 0) uv_poll_start(poll, UV_READABLE, on_readable);
  endpoint_receive(driver->endpoint);
  advance(driver);
}

/* Returns the connection whose number is the first argument, even if it is closed, or NULL. */
static Connection *any_connection_of(Call *call) {
  Endpoint *endpoint = ((Driver *)call->self)->endpoint;
  int32_t id = int_at(call, 0);
  return call->is_ok && endpoint != nullptr && (size_t)id < endpoint->id_count ? endpoint->connections[id] : nullptr;
}

/* Returns the connection if it is open and all arguments so far are valid, and schedules its next flush. */
static Connection *connection_of(Call *call) {
  Connection *c = any_connection_of(call);
  if (c == nullptr || c->quic == nullptr) return nullptr;
  schedule(c, 0);
  return c;
}

/* Returns the open stream whose number is the second argument, or NULL. */
static Stream *stream_of(Call *call, Connection *c) {
  int32_t number = int_at(call, 1);
  return c != nullptr && number >= 0 ? ngtcp2_conn_get_stream_user_data2(c->quic, (int64_t)number * 4) : nullptr;
}

static napi_value check(Connection *c, int http_error) {
  if (http_error != 0) connection_fail_http(c, http_error);
  return nullptr;
}

static napi_value take_events(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Endpoint *endpoint = ((Driver *)call.self)->endpoint;
  Bytes into = bytes_of(&call, call.args[0]);
  if (!call.is_ok || endpoint == nullptr) return int_result(&call, 0);
  size_t length = events_take(&endpoint->events, into);
  require(&call, length > 0 || !has_events(call.self), "an event does not fit into the buffer");
  return int_result(&call, (int64_t)length);
}

static napi_value flush(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 0);
  if (((Driver *)call.self)->endpoint != nullptr) flush_and_rearm(call.self);
  return int_result(&call, has_events(call.self));
}

static napi_value start_tls(napi_env env, napi_callback_info info) {
  enum { CREDENTIALS_MAX = 8 };
  Call call = call_of(env, info, 4);
  SSL_CTX *context = external_of(&call, call.args[1], &CONTEXT_TAG);
  Bytes scope = bytes_of(&call, call.args[2]);
  Credential *credentials[CREDENTIALS_MAX];
  uint32_t count = 0;
  require(&call, scope.length <= SSL_MAX_SID_CTX_LENGTH, "the resumption scope is too long");
  require(&call, napi_get_array_length(env, call.args[3], &count) == napi_ok && count <= CREDENTIALS_MAX,
          "expected up to 8 credentials");
  for (uint32_t at = 0; call.is_ok && at < count; at++) {
    napi_value one = nullptr;
    napi_get_element(env, call.args[3], at, &one);
    credentials[at] = external_of(&call, one, &CREDENTIAL_TAG);
    require(&call, credentials[at] != nullptr && credentials[at]->key != nullptr, "the credential was released");
  }
  Connection *c = connection_of(&call);
  if (c == nullptr) return nullptr;
  SSL *ssl = handshake_begin(c, context, scope);
  // If OpenSSL rejects a credential, the handshake fails because the connection has no certificate.
  for (uint32_t at = 0; ssl != nullptr && at < count; at++) {
    SSL_use_cert_and_key(ssl, credentials[at]->leaf, credentials[at]->key, credentials[at]->chain, 1);
  }
  ERR_clear_error();
  int error = ssl == nullptr ? NGTCP2_ERR_INTERNAL : ngtcp2_conn_continue_handshake(c->quic, uv_hrtime());
  if (error != 0) connection_fail(c, error);
  return nullptr;
}

static napi_value send_fields(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 7);
  int32_t section = int_at(&call, 2), status = int_at(&call, 3), count = int_at(&call, 6);
  Bytes bytes = bytes_of(&call, call.args[4]), offsets = bytes_of(&call, call.args[5]);
  require(&call, section >= INTERIM_HEAD && section <= TRAILER_SECTION && status >= 0 && status <= 999,
          "expected a section and a status");
  require(&call, (size_t)count <= offsets.length / (4 * sizeof(uint32_t)), "a count is out of range");
  Connection *c = connection_of(&call);
  Stream *stream = stream_of(&call, c);
  if (stream == nullptr) return nullptr;
  nghttp3_nv *fields = malloc(((size_t)count + 1) * sizeof *fields);
  if (fields == nullptr) return check(c, NGHTTP3_ERR_NOMEM);
  uint8_t digits[] = {'0' + status / 100, '0' + status / 10 % 10, '0' + status % 10};
  fields[0] = (nghttp3_nv){(const uint8_t *)":status", digits, 7, sizeof digits, NGHTTP3_NV_FLAG_NONE};
  for (int32_t at = 0; call.is_ok && at < count; at++) {
    uint32_t ends[4];
    memcpy(ends, offsets.at + at * sizeof ends, sizeof ends);
    require(&call, ends[0] < ends[1] && ends[1] <= ends[2] && ends[2] <= ends[3] && ends[3] <= bytes.length,
            "a field is out of range");
    if (!call.is_ok) break;
    fields[at + 1] = (nghttp3_nv){bytes.at + ends[0], bytes.at + ends[2], ends[1] - ends[0], ends[3] - ends[2],
                                  NGHTTP3_NV_FLAG_NONE};
  }
  int skipped = section == TRAILER_SECTION;
  if (call.is_ok) check(c, stream_send_fields(c, stream, fields + skipped, (size_t)count + 1 - skipped, section));
  free(fields);
  return nullptr;
}

static napi_value send_body(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 7);
  Bytes bytes = first_bytes_at(&call, 2);
  int32_t start = int_at(&call, 4), is_last = int_at(&call, 5), limit = int_at(&call, 6);
  require(&call, (size_t)start <= bytes.length && limit >= 0, "an offset is out of range");
  Connection *c = connection_of(&call);
  Stream *stream = stream_of(&call, c);
  if (stream == nullptr) return int_result(&call, (int64_t)bytes.length);
  Bytes rest = {start == 0 ? bytes.at : bytes.at + start, bytes.length - (size_t)start};
  check(c, stream_send(c, stream, &rest, is_last == 1, (size_t)limit));
  return int_result(&call, (int64_t)(bytes.length - rest.length));
}

static napi_value return_credit(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int32_t bytes = int_at(&call, 2);
  require(&call, bytes >= 0, "expected a size");
  Connection *c = connection_of(&call);
  if (stream_of(&call, c) == nullptr) return nullptr;
  int error = ngtcp2_conn_extend_max_stream_offset(c->quic, (int64_t)int_at(&call, 1) * 4, (uint64_t)bytes);
  if (error != 0) connection_fail(c, error);
  return nullptr;
}

static napi_value reset(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  uint32_t code = (uint32_t)int_at(&call, 2);
  Connection *c = connection_of(&call);
  Stream *stream = stream_of(&call, c);
  return stream == nullptr ? nullptr : check(c, stream_reset(c, stream, code));
}

static napi_value retained_bytes(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  Stream *stream = stream_of(&call, connection_of(&call));
  return int_result(&call, stream == nullptr ? 0 : (int64_t)stream_retained_bytes(stream));
}

static napi_value round_trip_micros(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Connection *c = connection_of(&call);
  ngtcp2_conn_info facts = {.min_rtt = UINT64_MAX};
  if (c != nullptr) ngtcp2_conn_get_conn_info2(c->quic, &facts);
  return int_result(&call, facts.min_rtt > 60 * NGTCP2_SECONDS ? 0 : (int64_t)(facts.min_rtt / NGTCP2_MICROSECONDS));
}

static napi_value ping(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Connection *c = connection_of(&call);
  if (c != nullptr && c->http != nullptr) ping_begin(c);
  return nullptr;
}

static napi_value hold_requests(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Connection *c = connection_of(&call);
  if (c != nullptr) http_hold_requests(c);
  return nullptr;
}

static napi_value go_away(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int stage = int_at(&call, 1) == 1 ? 2 : 1;
  Connection *c = connection_of(&call);
  if (c == nullptr) return int_result(&call, 0);
  bool is_first_goaway = stage > c->goaways_sent && c->surplus_id > 0;
  check(c, http_go_away(c, stage));
  return int_result(&call, is_first_goaway);
}

static napi_value close_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  uint32_t code = (uint32_t)int_at(&call, 1);
  bool is_transport = int_at(&call, 2) == 1;
  Connection *c = connection_of(&call);
  // Send what is queued first, which includes the last GOAWAY.
  if (c != nullptr && c->http != nullptr) connection_write(c);
  if (c == nullptr || c->quic == nullptr) return nullptr;
  ngtcp2_ccerr error;
  (is_transport ? ngtcp2_ccerr_set_transport_error : ngtcp2_ccerr_set_application_error)(&error, code, nullptr, 0);
  connection_close(c, &error, CLOSED_NORMALLY);
  return nullptr;
}

static napi_value release(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  Connection *c = any_connection_of(&call);
  require(&call, c == nullptr || c->quic == nullptr, "the connection is still open");
  if (call.is_ok && c != nullptr) endpoint_release(c);
  return nullptr;
}

static napi_value stop_accepting(napi_env env, napi_callback_info info) {
  Endpoint *endpoint = ((Driver *)call_of(env, info, 0).self)->endpoint;
  if (endpoint != nullptr) endpoint->is_stopped = true;
  return nullptr;
}

static void free_if_unused(Driver *driver) {
  if (driver->open_handles > 0 || !driver->is_thread_ending) return;
  napi_remove_async_cleanup_hook(driver->cleanup);
  free(driver);
}

static void on_handle_closed(uv_handle_t *handle) {
  ((Driver *)handle->data)->open_handles -= 1;
  free_if_unused(handle->data);
}

static void stop(Driver *driver) {
  if (driver->endpoint == nullptr) return;
  uv_close((uv_handle_t *)&driver->poll, on_handle_closed);
  uv_close((uv_handle_t *)&driver->timer, on_handle_closed);
  endpoint_close(driver->endpoint);
  close(driver->endpoint->fd);
  free(driver->endpoint);
  driver->endpoint = nullptr;
}

static napi_value close_endpoint(napi_env env, napi_callback_info info) {
  Driver *driver = call_of(env, info, 0).self;
  // Release the callback, which refers to the listener and its engine.
  if (driver->endpoint != nullptr) napi_reference_unref(env, driver->on_events, nullptr);
  stop(driver);
  return nullptr;
}

static void on_thread_end(napi_async_cleanup_hook_handle hook, void *self) {
  Driver *driver = self;
  driver->is_thread_ending = true;
  stop(driver);
  free_if_unused(driver);
}

static int32_t option(Call *call, const char *name) {
  napi_value value = nullptr;
  int32_t number = -1;
  napi_get_named_property(call->env, call->args[0], name, &value);
  require(call, napi_get_value_int32(call->env, value, &number) == napi_ok && number >= 0, name);
  return number;
}

static napi_value open_endpoint(napi_env env, napi_callback_info info) {
  static const Function functions[] = {
      {"takeEvents", take_events},       {"flush", flush},
      {"startTls", start_tls},           {"sendFields", send_fields},
      {"send", send_body},               {"returnCredit", return_credit},
      {"reset", reset},                  {"retainedBytes", retained_bytes},
      {"goAway", go_away},               {"roundTripMicros", round_trip_micros},
      {"closeConnection", close_connection}, {"release", release},
      {"close", close_endpoint},         {"stopAccepting", stop_accepting},
      {"holdRequests", hold_requests},   {"ping", ping},
      {0},
  };
  Call call = call_of(env, info, 4);
  Settings settings = {.steering_byte = option(&call, "steeringByte"),
                       .streams_max = option(&call, "streamsMax"),
                       .head_bytes_max = option(&call, "headBytesMax"),
                       .window_bytes = option(&call, "windowBytes"),
                       .handshake_ms = option(&call, "handshakeMs"),
                       .idle_ms = option(&call, "idleMs"),
                       .unvalidated_max = option(&call, "unvalidatedMax"),
                       .handshakes_max = option(&call, "handshakesMax"),
                       .reset_delay_ms = option(&call, "resetDelayMs")};
  int fd = option(&call, "fd");
  Bytes secret = bytes_of(&call, call.args[1]), counters = kept_bytes_at(&call, 2);
  require(&call, secret.length == SECRET_BYTES && settings.steering_byte <= 255, "expected a secret and a byte");
  require(&call, counters.length == COUNTERS * sizeof(int32_t), "expected the counters");
  if (!call.is_ok) return nullptr;
  uv_loop_t *loop;
  napi_get_uv_event_loop(env, &loop);
  Driver *driver = calloc(1, sizeof *driver);
  Endpoint *endpoint = calloc(1, sizeof *endpoint);
  int error = driver == nullptr || endpoint == nullptr ? UV_ENOMEM : udp_open(endpoint, fd);
  if (error == 0 && (error = uv_poll_init(loop, &driver->poll, endpoint->fd)) != 0) close(endpoint->fd);
  if (error != 0) {
    free(driver);
    free(endpoint);
    napi_throw_error(env, uv_err_name(error), uv_strerror(error));
    return nullptr;
  }
  endpoint->settings = settings;
  memcpy(endpoint->settings.secret, secret.at, SECRET_BYTES);
  endpoint->counters = (int32_t *)counters.at;
  uv_timer_init(loop, &driver->timer);
  driver->endpoint = endpoint;
  driver->env = env;
  driver->open_handles = 2;
  driver->poll.data = driver->timer.data = driver;
  napi_value name;
  napi_create_string_latin1(env, "PATINA_HTTP3", NAPI_AUTO_LENGTH, &name);
  napi_create_reference(env, call.args[3], 1, &driver->on_events);
  napi_async_init(env, call.args[3], name, &driver->context);
  napi_add_async_cleanup_hook(env, on_thread_end, driver, &driver->cleanup);
  uv_poll_start(&driver->poll, UV_READABLE, on_readable);
  return object_of(env, functions, driver);
}

static napi_value attach_steering(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = int_at(&call, 0);
  Bytes code = bytes_of(&call, call.args[1]);
  size_t count = code.length / sizeof(struct sock_filter);
  require(&call, count <= BPF_MAXINSNS && code.length % sizeof(struct sock_filter) == 0, "expected a BPF program");
  if (!call.is_ok) return nullptr;
  struct sock_fprog program = {(unsigned short)count, (struct sock_filter *)code.at};
  bool is_ok = setsockopt(fd, SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, &program, sizeof program) == 0;
  return int_result(&call, is_ok ? 0 : -errno);
}

NAPI_MODULE_INIT() {
  static const Function functions[] = {{"openEndpoint", open_endpoint}, {"attachSteering", attach_steering}, {0}};
  if (!check_openssl_version(env)) return nullptr;
  napi_value addon = object_of(env, functions, nullptr), version;
  napi_create_int32(env, BINDING_VERSION, &version);
  napi_set_named_property(env, addon, "version", version);
  napi_set_named_property(env, addon, "gossip", gossip_binding(env));
  return addon;
}

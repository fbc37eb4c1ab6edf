/*
 * TLS connections for one thread, using Node's bundled OpenSSL on memory buffers. This file does no
 * socket I/O and no parsing of its own.
 *
 * JavaScript identifies a connection by an integer that it chooses, so an invalid ID cannot reach
 * freed memory.
 */
#include "tls.h"
#include "tls-context.h"
#include <openssl/err.h>

static const napi_type_tag TLS_TAG = {0x7061746e61746c73, 0x7468726561643031};

/* Fields of the state that each call writes. See `TLS_STATE` in `../binding.ts`. */
enum { OUTPUT_LENGTH, FLAGS, STATE_FIELDS };

struct Tls {
  BIO_METHOD *method;
  Bytes input; /* Ciphertext that the current call has not consumed yet. */
  Bytes output;
  int32_t *state;
  SSL **connections;
  size_t connection_count;
  unsigned long error; /* OpenSSL's error code for the last failed read. */
};

static int read_input(BIO *bio, char *into, int room) {
  Bytes *input = &((Tls *)BIO_get_data(bio))->input;
  BIO_clear_retry_flags(bio);
  if (input->length == 0) {
    BIO_set_retry_read(bio);
    return -1;
  }
  size_t length = input->length < (size_t)room ? input->length : (size_t)room;
  memcpy(into, input->at, length);
  input->at += length;
  input->length -= length;
  return (int)length;
}

static int write_output(BIO *bio, const char *bytes, int length) {
  Tls *tls = BIO_get_data(bio);
  size_t at = (size_t)tls->state[OUTPUT_LENGTH];
  BIO_clear_retry_flags(bio);
  if (at > tls->output.length || (size_t)length > tls->output.length - at) return -1;
  memcpy(tls->output.at + at, bytes, length);
  tls->state[OUTPUT_LENGTH] += length;
  return length;
}

static long control(BIO *, int command, long, void *) {
  return command == BIO_CTRL_FLUSH;
}

/*
 * Opens a connection with the ID and context in the first two arguments. Returns NULL if out of
 * memory or if an exception was thrown.
 */
static SSL *open_connection(Call *call) {
  Tls *tls = call->self;
  int id = int_at(call, 0);
  require(call, id >= 0, "expected a connection ID");
  SSL_CTX *context = context_at(call, 1);
  if (!call->is_ok || !make_room(&tls->connections, &tls->connection_count, sizeof(SSL *), id)) {
    return nullptr;
  }
  require(call, tls->connections[id] == nullptr, "the connection ID is in use");
  if (!call->is_ok) return nullptr;
  SSL *ssl = SSL_new(context);
  BIO *bio = ssl == nullptr ? nullptr : BIO_new(tls->method);
  if (bio == nullptr) {
    SSL_free(ssl);
    ERR_clear_error();
    return nullptr;
  }
  BIO_set_data(bio, tls);
  BIO_set_init(bio, 1);
  SSL_set_bio(ssl, bio, bio);
  return tls->connections[id] = ssl;
}

static napi_value open_as_server(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  Bytes scope = bytes_of(&call, call.args[2]);
  require(&call, scope.length <= SSL_MAX_SID_CTX_LENGTH, "the resumption scope is too long");
  bool is_challenge = int_at(&call, 3) == 1;
  SSL *ssl = open_connection(&call);
  if (ssl == nullptr) return call.is_ok ? int_result(&call, 0) : nullptr;
  SSL_set_accept_state(ssl);
  if (is_challenge) SSL_set_app_data(ssl, ALPN_ACME);
  set_resumption_scope(ssl, scope);
  return int_result(&call, 1);
}

static napi_value open_as_client(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  char name[TLSEXT_MAXLEN_host_name + 2] = "";
  napi_status status = napi_get_value_string_utf8(env, call.args[2], name, sizeof name, nullptr);
  require(&call, status == napi_ok, "expected a name");
  const char *protocol = int_at(&call, 3) == 1 ? ALPN_HTTP2 : ALPN_HTTP1;
  SSL *ssl = open_connection(&call);
  if (ssl == nullptr) return call.is_ok ? int_result(&call, 0) : nullptr;
  SSL_set_connect_state(ssl);
  bool is_ok = (name[0] == '\0' || SSL_set_tlsext_host_name(ssl, name) == 1) &&
               SSL_set_alpn_protos(ssl, (const unsigned char *)protocol, strlen(protocol)) == 0;
  if (!is_ok) {
    SSL_free(ssl);
    ((Tls *)call.self)->connections[int_at(&call, 0)] = nullptr;
    ERR_clear_error();
  }
  return int_result(&call, is_ok);
}

/* Resets the call state and returns a connection, or NULL if it is not open. */
static SSL *select_connection(Tls *tls, int id) {
  tls->state[OUTPUT_LENGTH] = tls->state[FLAGS] = 0;
  return id >= 0 && (size_t)id < tls->connection_count ? tls->connections[id] : nullptr;
}

/* Selects the connection whose ID is the first argument. Throws if it is not open. */
static SSL **begin(Call *call) {
  Tls *tls = call->self;
  int id = int_at(call, 0);
  bool is_open = call->is_ok && select_connection(tls, id) != nullptr;
  require(call, is_open, "expected an open connection");
  return is_open ? &tls->connections[id] : nullptr;
}

/*
 * Returns the flags for a read that produced no bytes. Clears OpenSSL's error queue, which Node
 * shares.
 */
static int32_t flags_of_failure(Tls *tls, SSL *ssl) {
  int error = SSL_get_error(ssl, -1);
  if (error == SSL_ERROR_WANT_READ) return 0;
  tls->error = ERR_peek_error();
  ERR_clear_error();
  return error == SSL_ERROR_ZERO_RETURN ? PEER_ENDED : FAILED;
}

static int32_t flags_of_handshake(SSL *ssl) {
  const unsigned char *protocol;
  unsigned int length;
  SSL_get0_alpn_selected(ssl, &protocol, &length);
  bool is_http2 = length == 2 && memcmp(protocol, "h2", 2) == 0;
  return SECURE | (SSL_session_reused(ssl) ? RESUMED : 0) | (is_http2 ? HTTP2 : 0) |
         (SSL_get_verify_result(ssl) == X509_V_OK ? 0 : UNVERIFIED);
}

static TlsResult finish(Tls *tls, int32_t flags, size_t plain_length) {
  tls->state[FLAGS] = flags;
  return (TlsResult){flags, plain_length, {tls->output.at, (size_t)tls->state[OUTPUT_LENGTH]}};
}

TlsResult tls_decrypt(Tls *tls, int id, Bytes input, Bytes into) {
  SSL *ssl = select_connection(tls, id);
  if (ssl == nullptr) return finish(tls, FAILED, 0);
  if (ERR_peek_error() != 0) ERR_clear_error();
  tls->input = input;
  int32_t flags = 0;
  size_t length = 0, more;
  bool goes_on = true;
  if (!SSL_is_init_finished(ssl)) {
    goes_on = SSL_do_handshake(ssl) == 1;
    flags = goes_on ? flags_of_handshake(ssl) : flags_of_failure(tls, ssl);
  }
  while (goes_on && (tls->input.length > 0 || SSL_has_pending(ssl))) {
    goes_on = length < into.length && SSL_read_ex(ssl, into.at + length, into.length - length, &more);
    if (goes_on) length += more;
    else flags |= length < into.length ? flags_of_failure(tls, ssl) : FAILED;
  }
  tls->input = (Bytes){0};
  return finish(tls, flags, length);
}

TlsResult tls_encrypt(Tls *tls, int id, Bytes plain) {
  SSL *ssl = select_connection(tls, id);
  size_t written;
  if (ssl != nullptr && SSL_write_ex(ssl, plain.at, plain.length, &written) == 1) return finish(tls, 0, 0);
  ERR_clear_error();
  return finish(tls, FAILED, 0);
}

static napi_value decrypt(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  begin(&call);
  Bytes input = first_bytes_at(&call, 1), into = bytes_of(&call, call.args[3]);
  if (!call.is_ok) return nullptr;
  return int_result(&call, tls_decrypt(call.self, int_at(&call, 0), input, into).plain_length);
}

static napi_value encrypt(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  SSL **connection = begin(&call);
  Bytes bytes = bytes_of(&call, call.args[1]);
  bool is_last = int_at(&call, 2) == 1;
  if (!call.is_ok || tls_encrypt(call.self, int_at(&call, 0), bytes).flags != 0) return nullptr;
  if (is_last && SSL_shutdown(*connection) < 0) ERR_clear_error();
  return nullptr;
}

/* Encrypts two buffers into the same records as if they were one. Only the first record is copied. */
static napi_value encrypt_pair(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  SSL **connection = begin(&call);
  Bytes first = bytes_of(&call, call.args[1]), second = bytes_of(&call, call.args[2]);
  unsigned char record[SSL3_RT_MAX_PLAIN_LENGTH];
  require(&call, first.length <= sizeof record, "the first buffer must fit into one record");
  if (!call.is_ok) return nullptr;
  size_t room = sizeof record - first.length, written;
  size_t joined = second.length < room ? second.length : room;
  if (first.length > 0) memcpy(record, first.at, first.length);
  if (joined > 0) memcpy(record + first.length, second.at, joined);
  bool is_ok = SSL_write_ex(*connection, record, first.length + joined, &written) == 1;
  if (is_ok && joined < second.length) {
    is_ok = SSL_write_ex(*connection, second.at + joined, second.length - joined, &written) == 1;
  }
  if (!is_ok) ERR_clear_error();
  finish(call.self, is_ok ? 0 : FAILED, 0);
  return nullptr;
}

static napi_value use_credential(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  SSL **connection = begin(&call);
  Credential *one = credential_at(&call, 1);
  if (!call.is_ok) return nullptr;
  // If OpenSSL rejects it, the handshake fails because the connection has no certificate.
  if (SSL_use_cert_and_key(*connection, one->leaf, one->key, one->chain, 1) != 1) ERR_clear_error();
  return nullptr;
}

static napi_value peer_certificate(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  X509 *certificate = call.is_ok ? SSL_get0_peer_certificate(*connection) : nullptr;
  unsigned char *der = nullptr;
  int length = certificate == nullptr ? -1 : i2d_X509(certificate, &der);
  napi_value result = nullptr;
  if (length > 0) napi_create_buffer_copy(env, (size_t)length, der, nullptr, &result);
  OPENSSL_free(der);
  return result;
}

static napi_value failure_of(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  if (!call.is_ok) return nullptr;
  long verify_result = SSL_get_verify_result(*connection);
  const char *text = verify_result == X509_V_OK ? ERR_reason_error_string(((Tls *)call.self)->error)
                                                : name_of_refusal(verify_result);
  napi_value result = nullptr;
  if (text != nullptr) napi_create_string_latin1(env, text, NAPI_AUTO_LENGTH, &result);
  return result;
}

static napi_value end_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  if (!call.is_ok || (SSL_get_shutdown(*connection) & SSL_SENT_SHUTDOWN)) return nullptr;
  if (SSL_shutdown(*connection) < 0) ERR_clear_error();
  return nullptr;
}

static napi_value close_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  if (!call.is_ok) return nullptr;
  SSL_free(*connection);
  *connection = nullptr;
  return nullptr;
}

static void on_thread_end(void *self) {
  Tls *tls = self;
  for (size_t id = 0; id < tls->connection_count; id++) SSL_free(tls->connections[id]);
  BIO_meth_free(tls->method);
  free(tls->connections);
  free(tls);
}

napi_value open_tls(napi_env env, napi_callback_info info) {
  static const Function functions[] = {
      {"createServerContext", create_server_context},
      {"createClientContext", create_client_context},
      {"setTicketKeys", set_ticket_keys},
      {"parseIntermediate", parse_intermediate},
      {"createCredential", create_credential},
      {"releaseCredential", release_credential},
      {"openAsServer", open_as_server},
      {"useCredential", use_credential},
      {"openAsClient", open_as_client},
      {"decrypt", decrypt},
      {"encrypt", encrypt},
      {"encryptPair", encrypt_pair},
      {"peerCertificate", peer_certificate},
      {"failureOf", failure_of},
      {"end", end_connection},
      {"close", close_connection},
      {0},
  };
  Call call = call_of(env, info, 2);
  Bytes state = kept_bytes_at(&call, 0), output = kept_bytes_at(&call, 1);
  require(&call, state.length == STATE_FIELDS * sizeof(int32_t), "expected two state fields");
  if (!call.is_ok) return nullptr;
  Tls *tls = calloc(1, sizeof *tls);
  BIO_METHOD *method = tls == nullptr ? nullptr : BIO_meth_new(BIO_TYPE_SOURCE_SINK, "patina");
  if (method == nullptr) {
    free(tls);
    napi_throw_error(env, "ENOMEM", "not enough memory");
    return nullptr;
  }
  BIO_meth_set_read(method, read_input);
  BIO_meth_set_write(method, write_output);
  BIO_meth_set_ctrl(method, control);
  *tls = (Tls){.method = method, .output = output, .state = (int32_t *)state.at};
  napi_add_env_cleanup_hook(env, on_thread_end, tls);
  napi_value calls = object_of(env, functions, tls);
  napi_wrap(env, calls, tls, nullptr, nullptr, nullptr);
  napi_type_tag_object(env, calls, &TLS_TAG);
  return calls;
}

Tls *tls_at(Call *call, int index) {
  napi_valuetype type = napi_undefined;
  bool is_tagged = false;
  void *tls = nullptr;
  napi_typeof(call->env, call->args[index], &type);
  if (type == napi_object) napi_check_object_type_tag(call->env, call->args[index], &TLS_TAG, &is_tagged);
  require(call, is_tagged || type == napi_null, "expected TLS functions or null");
  if (is_tagged) napi_unwrap(call->env, call->args[index], &tls);
  return tls;
}

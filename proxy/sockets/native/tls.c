/*
 * The server's side of TLS for one thread, by the OpenSSL that is in Node: bytes in, bytes out. It knows
 * no socket, and has no parser of its own.
 *
 * JavaScript names a connection by a number that it chooses, so a wrong one cannot lead to freed memory.
 */
#include "addon.h"
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>

/* Fields of the state that each call leaves, and its flags; see `../binding.ts`. */
enum { OUTPUT_LENGTH, FLAGS, STATE_FIELDS };
enum { SECURE = 1, RESUMED = 2, HTTP2 = 4, PEER_ENDED = 8, FAILED = 16 };

typedef struct {
  BIO_METHOD *method;
  Bytes input; /* what the call at hand has left to read */
  Bytes output;
  int32_t *state;
  SSL **connections;
  size_t connection_count;
} Tls;

static const napi_type_tag CONTEXT_TAG = {0x7061746e61746c73, 0x636f6e7465787431};
/* In the wire format of ALPN, preferred first. */
static const unsigned char PROTOCOLS[] = "\x02h2\x08http/1.1";
#define H2_BYTES 3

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

static long control(BIO *bio, int command, long number, void *pointer) {
  (void)bio, (void)number, (void)pointer;
  return command == BIO_CTRL_FLUSH;
}

static int choose_protocol(SSL *ssl, const unsigned char **chosen, unsigned char *chosen_length,
                           const unsigned char *offered, unsigned int length, void *ours) {
  (void)ssl;
  unsigned int ours_length = (unsigned int)strlen(ours);
  int result = SSL_select_next_proto((unsigned char **)chosen, chosen_length, ours, ours_length,
                                     offered, length);
  return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
}

/* Whether reading PEM has stopped because there was no more. */
static bool is_at_end(void) { return ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE; }

/* `pem` has a key, its certificate, and those that vouch for it. */
static bool add_certificate(SSL_CTX *context, Bytes pem) {
  BIO *bio = BIO_new_mem_buf(pem.at, (int)pem.length);
  EVP_PKEY *key = bio == NULL ? NULL : PEM_read_bio_PrivateKey(bio, NULL, NULL, "");
  X509 *one = key == NULL ? NULL : PEM_read_bio_X509(bio, NULL, NULL, "");
  bool is_ok = one != NULL && SSL_CTX_use_cert_and_key(context, one, key, NULL, 1) == 1;
  X509_free(one);
  while (is_ok && (one = PEM_read_bio_X509(bio, NULL, NULL, "")) != NULL) {
    is_ok = SSL_CTX_add1_chain_cert(context, one) == 1;
    X509_free(one);
  }
  EVP_PKEY_free(key);
  BIO_free(bio);
  return is_ok && is_at_end();
}

static bool require_clients_from(SSL_CTX *context, Bytes pem) {
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
  BIO *bio = BIO_new_mem_buf(pem.at, (int)pem.length);
  bool is_ok = bio != NULL;
  for (X509 *one; is_ok && (one = PEM_read_bio_X509_AUX(bio, NULL, NULL, "")) != NULL;) {
    is_ok = X509_STORE_add_cert(SSL_CTX_get_cert_store(context), one) == 1 &&
            SSL_CTX_add_client_CA(context, one) == 1;
    X509_free(one);
  }
  BIO_free(bio);
  return is_ok && is_at_end();
}

static napi_value option(Call *call, const char *name) {
  napi_value value = NULL;
  napi_status status = napi_get_named_property(call->env, call->args[0], name, &value);
  require(call, status == napi_ok, "options are needed");
  return value;
}

static bool flag_option(Call *call, const char *name) {
  bool value = false;
  require(call, napi_get_value_bool(call->env, option(call, name), &value) == napi_ok, name);
  return value;
}

static bool set_ciphers(Call *call, SSL_CTX *context, const char *name,
                        int (*set)(SSL_CTX *, const char *)) {
  char list[4096] = "";
  size_t length = 0;
  napi_value value = option(call, name);
  napi_status status = napi_get_value_string_latin1(call->env, value, list, sizeof list, &length);
  require(call, status == napi_ok && length < sizeof list - 1, name);
  return call->is_ok && (length == 0 || set(context, list) == 1);
}

static bool configure(Call *call, SSL_CTX *context) {
  SSL_CTX_set_options(context, SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_NO_RENEGOTIATION |
                                   SSL_OP_NO_COMPRESSION);
  // An idle connection keeps no buffers.
  SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  SSL_CTX_set_read_ahead(context, 1);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  const unsigned char *protocols = PROTOCOLS + (flag_option(call, "speaksHttp2") ? 0 : H2_BYTES);
  SSL_CTX_set_alpn_select_cb(context, choose_protocol, (void *)protocols);
  int version = flag_option(call, "speaksTls12") ? TLS1_2_VERSION : TLS1_3_VERSION;
  Bytes keys = bytes_of(call, option(call, "ticketKeys"));
  bool is_ok = call->is_ok && SSL_CTX_set_min_proto_version(context, version) == 1 &&
               SSL_CTX_set_session_id_context(context, (const unsigned char *)"patina", 6) == 1 &&
               SSL_CTX_set_tlsext_ticket_keys(context, keys.at, (long)keys.length) == 1 &&
               set_ciphers(call, context, "ciphers", SSL_CTX_set_cipher_list) &&
               set_ciphers(call, context, "cipherSuites", SSL_CTX_set_ciphersuites);
  napi_value certificates = option(call, "certificates"), one;
  uint32_t count = 0;
  require(call, napi_get_array_length(call->env, certificates, &count) == napi_ok, "certificates");
  for (uint32_t at = 0; is_ok && call->is_ok && at < count; at++) {
    napi_get_element(call->env, certificates, at, &one);
    Bytes pem = bytes_of(call, one);
    is_ok = call->is_ok && add_certificate(context, pem);
  }
  if (!is_ok || !flag_option(call, "verifiesClients")) return is_ok && call->is_ok;
  Bytes authorities = bytes_of(call, option(call, "clientAuthorities"));
  return call->is_ok && require_clients_from(context, authorities);
}

static void free_context(napi_env env, void *context, void *hint) {
  (void)env, (void)hint;
  SSL_CTX_free(context);
}

static napi_value create_context(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  ERR_clear_error();
  SSL_CTX *context = SSL_CTX_new(TLS_server_method());
  napi_value result = NULL;
  if (context != NULL && configure(&call, context)) {
    napi_create_external(env, context, free_context, NULL, &result);
    napi_type_tag_object(env, result, &CONTEXT_TAG);
  } else {
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    if (call.is_ok) napi_throw_error(env, NULL, reason == NULL ? "OpenSSL refuses it" : reason);
    SSL_CTX_free(context);
  }
  ERR_clear_error();
  return result;
}

static napi_value open_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  Tls *tls = call.self;
  int id = int_at(&call, 0);
  bool is_context = false;
  void *context = NULL;
  napi_check_object_type_tag(env, call.args[1], &CONTEXT_TAG, &is_context);
  require(&call, is_context && id >= 0, "a number and a context are needed");
  if (!call.is_ok) return NULL;
  napi_get_value_external(env, call.args[1], &context);
  if (!make_room(&tls->connections, &tls->connection_count, sizeof(SSL *), id)) {
    return int_result(&call, 0);
  }
  require(&call, tls->connections[id] == NULL, "the number is in use");
  if (!call.is_ok) return NULL;
  SSL *ssl = SSL_new(context);
  BIO *bio = ssl == NULL ? NULL : BIO_new(tls->method);
  if (bio == NULL) {
    SSL_free(ssl);
    ERR_clear_error();
    return int_result(&call, 0);
  }
  BIO_set_data(bio, tls);
  BIO_set_init(bio, 1);
  SSL_set_bio(ssl, bio, bio);
  SSL_set_accept_state(ssl);
  tls->connections[id] = ssl;
  return int_result(&call, 1);
}

/* Begins a call for the connection that its first argument names. */
static SSL **begin(Call *call) {
  Tls *tls = call->self;
  int id = int_at(call, 0);
  bool is_open = call->is_ok && id >= 0 && (size_t)id < tls->connection_count && tls->connections[id];
  require(call, is_open, "an open connection is needed");
  if (!is_open) return NULL;
  tls->state[OUTPUT_LENGTH] = tls->state[FLAGS] = 0;
  return &tls->connections[id];
}

/* What a read that gave nothing means. Node shares the queue of errors, which is left empty. */
static int32_t flags_of_failure(SSL *ssl) {
  int error = SSL_get_error(ssl, -1);
  if (error == SSL_ERROR_WANT_READ) return 0;
  ERR_clear_error();
  return error == SSL_ERROR_ZERO_RETURN ? PEER_ENDED : FAILED;
}

static int32_t flags_of_handshake(SSL *ssl) {
  const unsigned char *protocol;
  unsigned int length;
  SSL_get0_alpn_selected(ssl, &protocol, &length);
  return SECURE | (SSL_session_reused(ssl) ? RESUMED : 0) | (length == H2_BYTES - 1 ? HTTP2 : 0);
}

static napi_value decrypt(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 4);
  SSL **connection = begin(&call);
  Bytes input = first_bytes_at(&call, 1), into = bytes_of(&call, call.args[3]);
  if (!call.is_ok) return NULL;
  Tls *tls = call.self;
  SSL *ssl = *connection;
  if (ERR_peek_error() != 0) ERR_clear_error();
  tls->input = input;
  int32_t flags = 0;
  size_t length = 0, more;
  bool goes_on = true;
  if (!SSL_is_init_finished(ssl)) {
    goes_on = SSL_do_handshake(ssl) == 1;
    flags = goes_on ? flags_of_handshake(ssl) : flags_of_failure(ssl);
  }
  while (goes_on && (tls->input.length > 0 || SSL_has_pending(ssl))) {
    goes_on = length < into.length && SSL_read_ex(ssl, into.at + length, into.length - length, &more);
    if (goes_on) length += more;
    else flags |= length < into.length ? flags_of_failure(ssl) : FAILED;
  }
  tls->input = (Bytes){0};
  tls->state[FLAGS] = flags;
  return int_result(&call, length);
}

static napi_value encrypt(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  SSL **connection = begin(&call);
  Bytes bytes = bytes_of(&call, call.args[1]);
  if (!call.is_ok) return NULL;
  size_t written;
  if (SSL_write_ex(*connection, bytes.at, bytes.length, &written) == 1) return NULL;
  ERR_clear_error();
  ((Tls *)call.self)->state[FLAGS] = FAILED;
  return NULL;
}

static napi_value end_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  if (call.is_ok && SSL_shutdown(*connection) < 0) ERR_clear_error();
  return NULL;
}

static napi_value close_connection(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  SSL **connection = begin(&call);
  if (!call.is_ok) return NULL;
  SSL_free(*connection);
  *connection = NULL;
  return NULL;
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
      {"createContext", create_context}, {"open", open_connection},
      {"decrypt", decrypt},              {"encrypt", encrypt},
      {"end", end_connection},           {"close", close_connection},
      {0},
  };
  Call call = call_of(env, info, 2);
  Bytes state = kept_bytes_at(&call, 0), output = kept_bytes_at(&call, 1);
  require(&call, state.length == STATE_FIELDS * sizeof(int32_t), "the state has two fields");
  if (!call.is_ok) return NULL;
  Tls *tls = calloc(1, sizeof *tls);
  BIO_METHOD *method = tls == NULL ? NULL : BIO_meth_new(BIO_TYPE_SOURCE_SINK, "patina");
  if (method == NULL) {
    free(tls);
    napi_throw_error(env, "ENOMEM", "not enough memory");
    return NULL;
  }
  BIO_meth_set_read(method, read_input);
  BIO_meth_set_write(method, write_output);
  BIO_meth_set_ctrl(method, control);
  *tls = (Tls){.method = method, .output = output, .state = (int32_t *)state.at};
  napi_add_env_cleanup_hook(env, on_thread_end, tls);
  return object_of(env, functions, tls);
}

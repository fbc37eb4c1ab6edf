/*
 * Runs a connection's TLS handshake through OpenSSL's interface for external QUIC stacks.
 *
 * The ClientHello is first collected and passed to JavaScript, which selects a context and certificates as it
 * does for TCP. OpenSSL's state exists only from then until the handshake completes.
 */
#include "quic.h"
#include <openssl/core_dispatch.h>
#include <openssl/err.h>

#define ALPN_HTTP3 "\x02h3"

struct Handshake {
  SSL *ssl;
  Buffer input;
  size_t lent_bytes; /* Bytes of `input` that OpenSSL still refers to. The buffer must not move meanwhile. */
  ngtcp2_encryption_level read_level, write_level;
  bool has_hello, has_parameters;
  uint8_t parameters[256]; /* The local transport parameters. OpenSSL does not copy them. */
};

Handshake *handshake_new(void) { return calloc(1, sizeof(Handshake)); }

void handshake_free(Connection *c) {
  if (c->handshake == NULL) return;
  SSL_free(c->handshake->ssl);
  buffer_free(&c->handshake->input);
  free(c->handshake);
  c->handshake = NULL;
  c->endpoint->handshake_count -= 1;
  if (c->is_unvalidated) c->endpoint->unvalidated_count -= 1;
  c->is_unvalidated = false;
}

/* Records the first alert, because OpenSSL follows a failed callback with a less specific one. Returns 0. */
static int fail_with(Connection *c, uint8_t alert) {
  if (ngtcp2_conn_get_tls_alert2(c->quic) == 0) ngtcp2_conn_set_tls_alert(c->quic, alert);
  return 0;
}

static int send_bytes(SSL *ssl, const unsigned char *bytes, size_t length, size_t *consumed, void *self) {
  Connection *c = self;
  *consumed = length;
  return ngtcp2_conn_submit_crypto_data(c->quic, c->handshake->write_level, bytes, length) == 0;
}

/* Lends all input as one record, so that OpenSSL rejects bytes that follow the last message of a level. */
static int lend_input(SSL *ssl, const unsigned char **bytes, size_t *length, void *self) {
  Handshake *handshake = ((Connection *)self)->handshake;
  *bytes = handshake->input.at;
  *length = handshake->input.length;
  handshake->lent_bytes += handshake->input.length;
  handshake->input.length = 0;
  return 1;
}

static int release_input(SSL *ssl, size_t length, void *self) {
  Handshake *handshake = ((Connection *)self)->handshake;
  if (length > handshake->lent_bytes) return 0;
  handshake->lent_bytes -= length;
  return 1;
}

static int install(ngtcp2_conn *quic, Keys *keys, bool is_handshake, bool is_sending, Bytes secret) {
  if (is_handshake) {
    return (is_sending ? ngtcp2_conn_install_tx_handshake_key : ngtcp2_conn_install_rx_handshake_key)(
        quic, &keys->aead, keys->iv, sizeof keys->iv, &keys->header);
  }
  return (is_sending ? ngtcp2_conn_install_tx_key : ngtcp2_conn_install_rx_key)(
      quic, secret.at, secret.length, &keys->aead, keys->iv, sizeof keys->iv, &keys->header);
}

static int use_secret(SSL *ssl, uint32_t tls_level, int is_sending, const unsigned char *secret, size_t length,
                      void *self) {
  Connection *c = self;
  Handshake *handshake = c->handshake;
  bool is_handshake = tls_level == OSSL_RECORD_PROTECTION_LEVEL_HANDSHAKE;
  if (!is_handshake && tls_level != OSSL_RECORD_PROTECTION_LEVEL_APPLICATION) return 0;
  const unsigned char *protocol;
  unsigned int protocol_bytes;
  SSL_get0_alpn_selected(ssl, &protocol, &protocol_bytes);
  // RFC 9001 sections 8.1 and 8.2 require both extensions.
  if (protocol_bytes == 0) return fail_with(c, SSL_AD_NO_APPLICATION_PROTOCOL);
  if (!handshake->has_parameters) return fail_with(c, SSL_AD_MISSING_EXTENSION);
  ngtcp2_crypto_ctx suite;
  const SSL_CIPHER *cipher = SSL_get_current_cipher(ssl);
  if (cipher == NULL || !suite_of(SSL_CIPHER_get_id(cipher), &suite)) return fail_with(c, SSL_AD_HANDSHAKE_FAILURE);
  if (length != (size_t)EVP_MD_get_size(suite.md.native_handle)) return 0;
  ngtcp2_conn_set_crypto_ctx(c->quic, &suite);
  Keys keys;
  if (!keys_derive(&keys, &suite, secret, is_sending) ||
      install(c->quic, &keys, is_handshake, is_sending, (Bytes){(unsigned char *)secret, length}) != 0) {
    keys_free(&keys);
    return 0;
  }
  *(is_sending ? &handshake->write_level : &handshake->read_level) =
      is_handshake ? NGTCP2_ENCRYPTION_LEVEL_HANDSHAKE : NGTCP2_ENCRYPTION_LEVEL_1RTT;
  if (!is_handshake || !is_sending) return 1;
  // ngtcp2 has completed the local transport parameters while installing this key.
  ngtcp2_ssize encoded =
      ngtcp2_conn_encode_local_transport_params2(c->quic, handshake->parameters, sizeof handshake->parameters);
  return encoded > 0 && SSL_set_quic_tls_transport_params(ssl, handshake->parameters, (size_t)encoded) == 1;
}

static int use_parameters(SSL *ssl, const unsigned char *bytes, size_t length, void *self) {
  Connection *c = self;
  int error = ngtcp2_conn_decode_and_set_remote_transport_params(c->quic, bytes, length);
  if (error != 0) ngtcp2_conn_set_tls_error(c->quic, error);
  return c->handshake->has_parameters = error == 0;
}

static int note_alert(SSL *ssl, unsigned char alert, void *self) {
  fail_with(self, alert);
  return 1;
}

/* Creates OpenSSL's state. Returns NULL on failure, or unless the connection is waiting for this call. */
SSL *handshake_begin(Connection *c, SSL_CTX *context, Bytes scope) {
  static const OSSL_DISPATCH CALLBACKS[] = {
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_SEND, (void (*)(void))send_bytes},
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_RECV_RCD, (void (*)(void))lend_input},
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_RELEASE_RCD, (void (*)(void))release_input},
      {OSSL_FUNC_SSL_QUIC_TLS_YIELD_SECRET, (void (*)(void))use_secret},
      {OSSL_FUNC_SSL_QUIC_TLS_GOT_TRANSPORT_PARAMS, (void (*)(void))use_parameters},
      {OSSL_FUNC_SSL_QUIC_TLS_ALERT, (void (*)(void))note_alert},
      OSSL_DISPATCH_END,
  };
  Handshake *handshake = c->handshake;
  if (handshake == NULL || !handshake->has_hello || handshake->ssl != NULL) return NULL;
  SSL *ssl = handshake->ssl = SSL_new(context);
  if (ssl == NULL) return NULL;
  SSL_set_accept_state(ssl);
  // The context's ALPN callback reads the protocols from the application data.
  SSL_set_app_data(ssl, ALPN_HTTP3);
  set_resumption_scope(ssl, scope);
  return SSL_set_quic_tls_cbs(ssl, CALLBACKS, c) == 1 ? ssl : NULL;
}

static int collect_hello(Connection *c) {
  Handshake *handshake = c->handshake;
  const unsigned char *bytes = handshake->input.at;
  size_t length = handshake->input.length;
  if (length > CHUNK_BYTES_MAX) return NGTCP2_ERR_PROTO;
  if (handshake->has_hello || length < 4) return 0;
  handshake->has_hello = length >= 4 + (size_t)(bytes[1] << 16 | bytes[2] << 8 | bytes[3]);
  if (handshake->has_hello) emit(c, HELLO, 0, 0, bytes, length);
  return 0;
}

/* `ngtcp2_conn_continue_handshake` also calls this, with no bytes. */
static int receive_bytes(ngtcp2_conn *quic, ngtcp2_encryption_level level, uint64_t offset, const uint8_t *bytes,
                         size_t length, void *self) {
  Connection *c = self;
  Handshake *handshake = c->handshake;
  // A client sends no TLS message after the handshake, because QUIC has its own key updates.
  if (handshake == NULL || level != handshake->read_level || level == NGTCP2_ENCRYPTION_LEVEL_1RTT ||
      handshake->lent_bytes > 0) {
    fail_with(c, SSL_AD_UNEXPECTED_MESSAGE);
    return NGTCP2_ERR_CRYPTO;
  }
  buffer_append(&handshake->input, bytes, length);
  if (handshake->ssl == NULL) return collect_hello(c);
  // OpenSSL's error queue is shared with Node, and `SSL_get_error` inspects it.
  ERR_clear_error();
  int result = SSL_do_handshake(handshake->ssl);
  if (result == 1) ngtcp2_conn_tls_handshake_completed(quic);
  if (result == 1 || SSL_get_error(handshake->ssl, result) == SSL_ERROR_WANT_READ) return 0;
  ERR_clear_error();
  fail_with(c, SSL_AD_INTERNAL_ERROR);
  return ngtcp2_conn_get_tls_error2(quic) != 0 ? ngtcp2_conn_get_tls_error2(quic) : NGTCP2_ERR_CRYPTO;
}

static int complete(ngtcp2_conn *quic, void *self) {
  Connection *c = self;
  SSL *ssl = c->handshake->ssl;
  X509 *certificate = SSL_get0_peer_certificate(ssl);
  Buffer client = {0};
  if (certificate != NULL) {
    long verified = SSL_get_verify_result(ssl);
    const char *problem = verified == X509_V_OK ? "" : name_of_refusal(verified);
    unsigned char *der = NULL;
    int length = i2d_X509(certificate, &der);
    if (length <= 0) return NGTCP2_ERR_CALLBACK_FAILURE;
    buffer_append(&client, problem, strlen(problem) + 1);
    buffer_append(&client, der, (size_t)length);
    OPENSSL_free(der);
  }
  c->http_error = client.length > CERTIFICATE_BYTES_MAX ? NGHTTP3_ERR_H3_EXCESSIVE_LOAD : http_begin(c);
  if (c->http_error == 0) emit(c, ESTABLISHED, 0, SSL_session_reused(ssl), client.at, client.length);
  buffer_free(&client);
  handshake_free(c);
  return c->http_error == 0 ? 0 : NGTCP2_ERR_CALLBACK_FAILURE;
}

void handshake_callbacks(ngtcp2_callbacks *callbacks) {
  callbacks->recv_crypto_data = receive_bytes;
  callbacks->handshake_completed = complete;
}

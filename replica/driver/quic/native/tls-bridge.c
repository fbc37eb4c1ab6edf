/* Runs the TLS handshake of an ngtcp2 connection, in either role, through OpenSSL's interface for external QUIC stacks. */
#include "quic-common.h"
#include <openssl/core_dispatch.h>
#include <openssl/err.h>

/* Records the first alert, because OpenSSL follows a failed callback with a less specific one. Returns 0. */
static int fail_with(ngtcp2_conn *quic, uint8_t alert) {
  if (ngtcp2_conn_get_tls_alert2(quic) == 0) ngtcp2_conn_set_tls_alert(quic, alert);
  return 0;
}

static int send_bytes(SSL *ssl, const unsigned char *bytes, size_t length, size_t *consumed, void *self) {
  TlsBridge *bridge = self;
  *consumed = length;
  return ngtcp2_conn_submit_crypto_data(bridge->quic, bridge->write_level, bytes, length) == 0;
}

/* Lends all input as one record, so that OpenSSL rejects bytes that follow the last message of a level. */
static int lend_input(SSL *ssl, const unsigned char **bytes, size_t *length, void *self) {
  TlsBridge *bridge = self;
  *bytes = bridge->input.at;
  *length = bridge->input.length;
  bridge->lent_bytes += bridge->input.length;
  bridge->input.length = 0;
  return 1;
}

static int release_input(SSL *ssl, size_t length, void *self) {
  TlsBridge *bridge = self;
  if (length > bridge->lent_bytes) return 0;
  bridge->lent_bytes -= length;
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

static bool offer_parameters(TlsBridge *bridge) {
  ngtcp2_ssize length =
      ngtcp2_conn_encode_local_transport_params2(bridge->quic, bridge->parameters, sizeof bridge->parameters);
  return length > 0 && SSL_set_quic_tls_transport_params(bridge->ssl, bridge->parameters, (size_t)length) == 1;
}

/* Checks the extensions of RFC 9001 sections 8.1 and 8.2. Returns 0 after a failure. */
static int check_extensions(TlsBridge *bridge) {
  const unsigned char *protocol;
  unsigned int length;
  SSL_get0_alpn_selected(bridge->ssl, &protocol, &length);
  if (!bridge->accepts_protocol(bridge->ssl, (Bytes){(unsigned char *)protocol, length})) {
    return fail_with(bridge->quic, SSL_AD_NO_APPLICATION_PROTOCOL);
  }
  return bridge->has_parameters ? 1 : fail_with(bridge->quic, SSL_AD_MISSING_EXTENSION);
}

static int use_secret(SSL *ssl, uint32_t tls_level, int is_sending, const unsigned char *secret, size_t length,
                      void *self) {
  TlsBridge *bridge = self;
  ngtcp2_conn *quic = bridge->quic;
  bool is_handshake = tls_level == OSSL_RECORD_PROTECTION_LEVEL_HANDSHAKE, is_server = SSL_is_server(ssl);
  if (!is_handshake && tls_level != OSSL_RECORD_PROTECTION_LEVEL_APPLICATION) return 0;
  // A client needs the handshake keys before it can read the server's extensions.
  if ((is_server || !is_handshake) && !check_extensions(bridge)) return 0;
  ngtcp2_crypto_ctx suite;
  const SSL_CIPHER *cipher = SSL_get_current_cipher(ssl);
  if (cipher == nullptr || !suite_of(SSL_CIPHER_get_id(cipher), &suite)) return fail_with(quic, SSL_AD_HANDSHAKE_FAILURE);
  if (length != (size_t)EVP_MD_get_size(suite.md.native_handle)) return 0;
  ngtcp2_conn_set_crypto_ctx(quic, &suite);
  Keys keys;
  if (!keys_derive(&keys, &suite, secret, is_sending) ||
      install(quic, &keys, is_handshake, is_sending, (Bytes){(unsigned char *)secret, length}) != 0) {
    keys_free(&keys);
    return 0;
  }
  *(is_sending ? &bridge->write_level : &bridge->read_level) =
      is_handshake ? NGTCP2_ENCRYPTION_LEVEL_HANDSHAKE : NGTCP2_ENCRYPTION_LEVEL_1RTT;
  // ngtcp2 has completed a server's transport parameters while installing this key.
  return is_server && is_handshake && is_sending ? offer_parameters(bridge) : 1;
}

static int use_parameters(SSL *ssl, const unsigned char *bytes, size_t length, void *self) {
  TlsBridge *bridge = self;
  int error = ngtcp2_conn_decode_and_set_remote_transport_params(bridge->quic, bytes, length);
  if (error != 0) ngtcp2_conn_set_tls_error(bridge->quic, error);
  return bridge->has_parameters = error == 0;
}

static int note_alert(SSL *ssl, unsigned char alert, void *self) {
  fail_with(((TlsBridge *)self)->quic, alert);
  return 1;
}

/* Creates OpenSSL's state for the role of `quic`. The caller must have set `accepts_protocol`. */
bool bridge_begin(TlsBridge *bridge, ngtcp2_conn *quic, SSL_CTX *context) {
  static const OSSL_DISPATCH CALLBACKS[] = {
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_SEND, (void (*)(void))send_bytes},
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_RECV_RCD, (void (*)(void))lend_input},
      {OSSL_FUNC_SSL_QUIC_TLS_CRYPTO_RELEASE_RCD, (void (*)(void))release_input},
      {OSSL_FUNC_SSL_QUIC_TLS_YIELD_SECRET, (void (*)(void))use_secret},
      {OSSL_FUNC_SSL_QUIC_TLS_GOT_TRANSPORT_PARAMS, (void (*)(void))use_parameters},
      {OSSL_FUNC_SSL_QUIC_TLS_ALERT, (void (*)(void))note_alert},
      OSSL_DISPATCH_END,
  };
  bridge->quic = quic;
  if ((bridge->ssl = SSL_new(context)) == nullptr) return false;
  bool is_server = ngtcp2_conn_is_server2(quic);
  (is_server ? SSL_set_accept_state : SSL_set_connect_state)(bridge->ssl);
  return SSL_set_quic_tls_cbs(bridge->ssl, CALLBACKS, bridge) == 1 && (is_server || offer_parameters(bridge));
}

/* Stores the content of CRYPTO frames. `bridge` is NULL after the handshake. Returns 0 or an error of ngtcp2. */
int bridge_append(TlsBridge *bridge, ngtcp2_conn *quic, ngtcp2_encryption_level level, Bytes bytes) {
  // A client sends no TLS message after the handshake, because QUIC has its own key updates.
  if (bridge == nullptr || level != bridge->read_level || level == NGTCP2_ENCRYPTION_LEVEL_1RTT ||
      bridge->lent_bytes > 0) {
    fail_with(quic, SSL_AD_UNEXPECTED_MESSAGE);
    return NGTCP2_ERR_CRYPTO;
  }
  buffer_append(&bridge->input, bytes.at, bytes.length);
  return 0;
}

/* Passes the stored input to OpenSSL. Returns 0 or an error of ngtcp2. */
int bridge_continue(TlsBridge *bridge) {
  ngtcp2_conn *quic = bridge->quic;
  // OpenSSL's error queue is shared with Node, and `SSL_get_error` inspects it.
  ERR_clear_error();
  int result = SSL_do_handshake(bridge->ssl);
  // OpenSSL also returns 1 when it pauses an incomplete handshake for early data.
  if (result == 1 && SSL_is_init_finished(bridge->ssl)) ngtcp2_conn_tls_handshake_completed(quic);
  if (result == 1 || SSL_get_error(bridge->ssl, result) == SSL_ERROR_WANT_READ) return 0;
  ERR_clear_error();
  fail_with(quic, SSL_AD_INTERNAL_ERROR);
  return ngtcp2_conn_get_tls_error2(quic) != 0 ? ngtcp2_conn_get_tls_error2(quic) : NGTCP2_ERR_CRYPTO;
}

void bridge_free(TlsBridge *bridge) {
  SSL_free(bridge->ssl);
  bridge->ssl = nullptr;
  buffer_free(&bridge->input);
}

/*
 * Runs the TLS handshake of an HTTP/3 connection.
 *
 * The ClientHello is first collected and passed to JavaScript, which selects a context and certificates as it
 * does for TCP. OpenSSL's state exists only from then until the handshake completes.
 */
#include "quic.h"

#define ALPN_HTTP3 "\x02h3"

struct Handshake {
  TlsBridge tls;
  bool has_hello;
};

Handshake *handshake_new(void) { return calloc(1, sizeof(Handshake)); }

void handshake_free(Connection *c) {
  if (c->handshake == nullptr) return;
  bridge_free(&c->handshake->tls);
  free(c->handshake);
  c->handshake = nullptr;
  c->endpoint->handshake_count -= 1;
  if (c->is_unvalidated) c->endpoint->unvalidated_count -= 1;
  c->is_unvalidated = false;
}

static bool has_protocol(SSL *ssl, Bytes protocol) { return protocol.length > 0; }

/* Creates OpenSSL's state. Returns NULL on failure, or unless the connection is waiting for this call. */
SSL *handshake_begin(Connection *c, SSL_CTX *context, Bytes scope) {
  Handshake *handshake = c->handshake;
  if (handshake == nullptr || !handshake->has_hello || handshake->tls.ssl != nullptr) return nullptr;
  handshake->tls.accepts_protocol = has_protocol;
  if (!bridge_begin(&handshake->tls, c->quic, context)) return nullptr;
  SSL *ssl = handshake->tls.ssl;
  // The context's ALPN callback reads the protocols from the application data.
  SSL_set_app_data(ssl, ALPN_HTTP3);
  set_resumption_scope(ssl, scope);
  return ssl;
}

static int collect_hello(Connection *c) {
  Handshake *handshake = c->handshake;
  const unsigned char *bytes = handshake->tls.input.at;
  size_t length = handshake->tls.input.length;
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
  TlsBridge *tls = c->handshake == nullptr ? nullptr : &c->handshake->tls;
  int error = bridge_append(tls, quic, level, (Bytes){(unsigned char *)bytes, length});
  if (error != 0) return error;
  return tls->ssl == nullptr ? collect_hello(c) : bridge_continue(tls);
}

static int complete(ngtcp2_conn *quic, void *self) {
  Connection *c = self;
  SSL *ssl = c->handshake->tls.ssl;
  X509 *certificate = SSL_get0_peer_certificate(ssl);
  Buffer client = {0};
  if (certificate != nullptr) {
    long verified = SSL_get_verify_result(ssl);
    const char *problem = verified == X509_V_OK ? "" : name_of_refusal(verified);
    unsigned char *der = nullptr;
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

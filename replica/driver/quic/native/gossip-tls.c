/*
 * The TLS contexts and handshakes of gossip connections.
 *
 * Corrosion rejects ALPN, so a client dials again without it after the alert `no_application_protocol`. That
 * alert is not authenticated. The second ClientHello therefore carries a fixed server name, which Corrosion
 * ignores and Patina rejects, so a forged alert cannot make two Patina hosts treat each other as Corrosion.
 */
#include "gossip.h"
#include <openssl/err.h>
#include <openssl/pem.h>

#define FALLBACK_NAME "without-alpn.patina.invalid"
/* Corrosion's groups and signature algorithms. A post-quantum key share would not fit into one packet. */
#define GROUPS "X25519:P-256:P-384"
#define SIGNATURE_ALGORITHMS                                                                       \
  "ecdsa_secp256r1_sha256:ecdsa_secp384r1_sha384:ed25519:rsa_pss_rsae_sha256:rsa_pss_rsae_sha384:" \
  "rsa_pss_rsae_sha512:rsa_pkcs1_sha256:rsa_pkcs1_sha384:rsa_pkcs1_sha512"
#define CIPHER_SUITES "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"

/* Keeps OpenSSL from prompting on the terminal for the password of an encrypted key. */
static int no_password(char *into, int size, int is_writing, void *unused) { return -1; }

/* Passes each certificate in `pem` to `use`. Returns false if one is rejected or if there is none. */
static bool each_certificate(SSL_CTX *context, Bytes pem, bool (*use)(SSL_CTX *, X509 *, bool is_first)) {
  BIO *input = BIO_new_mem_buf(pem.at, (int)pem.length);
  int count = 0;
  bool is_ok = input != nullptr;
  for (X509 *one; is_ok && (one = PEM_read_bio_X509(input, nullptr, no_password, nullptr)) != nullptr; X509_free(one)) {
    is_ok = use(context, one, count++ == 0);
  }
  BIO_free(input);
  return is_ok && count > 0;
}

static bool trust(SSL_CTX *context, X509 *certificate, bool is_first) {
  return X509_STORE_add_cert(SSL_CTX_get_cert_store(context), certificate) == 1;
}

static bool present(SSL_CTX *context, X509 *certificate, bool is_first) {
  return (is_first ? SSL_CTX_use_certificate(context, certificate) : SSL_CTX_add1_chain_cert(context, certificate)) == 1;
}

static bool use_key(SSL_CTX *context, Bytes pem) {
  BIO *input = BIO_new_mem_buf(pem.at, (int)pem.length);
  EVP_PKEY *key = input == nullptr ? nullptr : PEM_read_bio_PrivateKey(input, nullptr, no_password, nullptr);
  bool is_ok = key != nullptr && SSL_CTX_use_PrivateKey(context, key) == 1;
  EVP_PKEY_free(key);
  BIO_free(input);
  return is_ok;
}

/* Selects the first of the server's protocols that the client offers. Not called without an offer. */
static int select_protocol(SSL *ssl, const unsigned char **selected, unsigned char *length,
                           const unsigned char *offered, unsigned int offered_bytes, void *unused) {
  const Role *role = &((Link *)SSL_get_app_data(ssl))->role;
  bool is_found = !role->is_corrosion &&
                  SSL_select_next_proto((unsigned char **)selected, length, role->protocols,
                                        (unsigned int)role->protocols_bytes, offered, offered_bytes) == OPENSSL_NPN_NEGOTIATED;
  return is_found ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
}

/* Returns NULL on failure, with the cause in OpenSSL's error queue. `authorities` and `chain` may be empty. */
SSL_CTX *gossip_context(bool is_server, bool checks_peer, Bytes authorities, Bytes chain, Bytes key) {
  SSL_CTX *context = SSL_CTX_new(TLS_method());
  bool is_ok = context != nullptr && SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION) == 1 &&
               SSL_CTX_set_ciphersuites(context, CIPHER_SUITES) == 1 &&
               SSL_CTX_set1_groups_list(context, GROUPS) == 1 &&
               SSL_CTX_set1_sigalgs_list(context, SIGNATURE_ALGORITHMS) == 1 &&
               (authorities.length == 0 || each_certificate(context, authorities, trust)) &&
               (chain.length == 0 || (each_certificate(context, chain, present) && use_key(context, key)));
  if (!is_ok) {
    SSL_CTX_free(context);
    return nullptr;
  }
  // Sessions are never resumed, so every handshake verifies the peer's certificate.
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  SSL_CTX_set_options(context, SSL_OP_NO_TICKET);
  SSL_CTX_set_num_tickets(context, 0);
  SSL_CTX_set_mode(context, SSL_MODE_NO_AUTO_CHAIN);
  // OpenSSL would compress a client's certificate with Brotli in every handshake, which doubles its cost.
  SSL_CTX_set_options(context, SSL_OP_NO_TX_CERTIFICATE_COMPRESSION | SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
  // As in Corrosion, a trusted CA need not be a root.
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
  SSL_CTX_set_verify(context, checks_peer ? SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT : SSL_VERIFY_NONE, nullptr);
  if (is_server) SSL_CTX_set_alpn_select_cb(context, select_protocol, nullptr);
  return context;
}

static bool accepts_protocol(SSL *ssl, Bytes protocol) {
  if (protocol.length > 0 || !SSL_is_server(ssl) || ((Link *)SSL_get_app_data(ssl))->role.is_corrosion) return true;
  const char *name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);
  return name == nullptr || strcmp(name, FALLBACK_NAME) != 0;
}

bool gossip_tls_begin(Link *link, bool offers_alpn) {
  const Role *role = &link->role;
  link->tls.accepts_protocol = accepts_protocol;
  if (!bridge_begin(&link->tls, link->quic, role->context)) return false;
  SSL *ssl = link->tls.ssl;
  SSL_set_app_data(ssl, link);
  if (role->is_server || role->is_corrosion) return true;
  return offers_alpn ? SSL_set_alpn_protos(ssl, role->protocols, (unsigned int)role->protocols_bytes) == 0
                     : SSL_set_tlsext_host_name(ssl, FALLBACK_NAME) == 1;
}

static int send_hello(ngtcp2_conn *quic, void *self) {
  if (!install_retry_key(quic)) return NGTCP2_ERR_CALLBACK_FAILURE;
  int error = install_initial_keys(quic, ngtcp2_conn_get_dcid2(quic), nullptr);
  return error != 0 ? error : bridge_continue(&((Link *)self)->tls);
}

static int follow_retry(ngtcp2_conn *quic, const ngtcp2_pkt_hd *retry, void *self) {
  return install_initial_keys(quic, &retry->scid, nullptr);
}

static int receive_bytes(ngtcp2_conn *quic, ngtcp2_encryption_level level, uint64_t offset, const uint8_t *bytes,
                         size_t length, void *self) {
  Link *link = self;
  // After the handshake, a server sends only session tickets.
  if (!link->role.is_server && level == NGTCP2_ENCRYPTION_LEVEL_1RTT) return 0;
  TlsBridge *tls = link->tls.ssl == nullptr ? nullptr : &link->tls;
  int error = bridge_append(tls, quic, level, (Bytes){(unsigned char *)bytes, length});
  return error != 0 ? error : bridge_continue(tls);
}

static int complete(ngtcp2_conn *quic, void *self) {
  Link *link = self;
  X509 *certificate = SSL_get0_peer_certificate(link->tls.ssl);
  if (certificate != nullptr) {
    unsigned char *der = nullptr;
    int length = i2d_X509(certificate, &der);
    if (length <= 0) return NGTCP2_ERR_CALLBACK_FAILURE;
    link_emit(link, CERTIFICATE, 0, der, (size_t)length);
    OPENSSL_free(der);
  }
  const unsigned char *protocol;
  unsigned int length;
  SSL_get0_alpn_selected(link->tls.ssl, &protocol, &length);
  link_emit(link, ESTABLISHED, 0, protocol, length);
  bridge_free(&link->tls);
  // A failed verification that the context tolerates leaves errors in the queue, which Node also uses.
  ERR_clear_error();
  return 0;
}

void gossip_tls_callbacks(ngtcp2_callbacks *callbacks) {
  callbacks->client_initial = send_hello;
  callbacks->recv_retry = follow_retry;
  callbacks->recv_crypto_data = receive_bytes;
  callbacks->handshake_completed = complete;
}

/* Creates OpenSSL server and client contexts from the options that `../binding.ts` describes. */
#include "tls-context.h"
#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>

/* The layout and the algorithms are those of Node, so that edges without the addon share tickets. */
typedef struct {
  unsigned char name[16], hmac[16], aes[16];
} TicketKey;

/* The application data of a server context. The first key encrypts new tickets. */
typedef struct {
  TicketKey keys[16];
  size_t count;
} TicketKeys;

/* Returns 1 on success, 2 if the ticket is valid but needs renewal, and 0 if there is no key. */
static int use_ticket_key(SSL *ssl, unsigned char *name, unsigned char *iv, EVP_CIPHER_CTX *cipher,
                          EVP_MAC_CTX *mac, int is_new) {
  TicketKeys *all = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
  size_t at = 0;
  while (!is_new && at < all->count && memcmp(name, all->keys[at].name, 16) != 0) at++;
  if (at == all->count) return 0;
  TicketKey *key = &all->keys[at];
  if (is_new) memcpy(name, key->name, 16);
  OSSL_PARAM digest[] = {OSSL_PARAM_utf8_string(OSSL_MAC_PARAM_DIGEST, "SHA256", 6), OSSL_PARAM_END};
  bool is_ok = (!is_new || RAND_bytes(iv, 16) == 1) &&
               EVP_CipherInit_ex(cipher, EVP_aes_128_cbc(), nullptr, key->aes, iv, is_new) == 1 &&
               EVP_MAC_init(mac, key->hmac, 16, digest) == 1;
  // TLS 1.3 clients use each ticket only once (RFC 8446 appendix C.4), so they always need a new one.
  bool needs_renewal = !is_new && (at > 0 || SSL_version(ssl) == TLS1_3_VERSION);
  return !is_ok ? -1 : needs_renewal ? 2 : 1;
}

napi_value set_ticket_keys(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  SSL_CTX *context = context_at(&call, 0);
  Bytes keys = bytes_of(&call, call.args[1]);
  TicketKeys *all = call.is_ok ? SSL_CTX_get_app_data(context) : nullptr;
  require(&call, all != nullptr && keys.length <= sizeof all->keys, "expected up to 16 ticket keys");
  if (!call.is_ok) return nullptr;
  all->count = keys.length / sizeof(TicketKey);
  if (keys.length > 0) memcpy(all->keys, keys.at, keys.length);
  return nullptr;
}

/* A connection's application data, if it has any, replaces the context's list of protocols. */
static int choose_protocol(SSL *ssl, const unsigned char **chosen, unsigned char *chosen_length,
                           const unsigned char *offered, unsigned int length, void *ours) {
  if (SSL_get_app_data(ssl) != nullptr) ours = SSL_get_app_data(ssl);
  unsigned int ours_length = (unsigned int)strlen(ours);
  int result = SSL_select_next_proto((unsigned char **)chosen, chosen_length, ours, ours_length,
                                     offered, length);
  return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
}

/* Returns whether the last PEM read failed only because the input had ended. */
static bool is_at_end(void) { return ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE; }

/*
 * Adds a certificate. `pem` contains the private key, its certificate and the intermediates, in
 * that order.
 */
static bool add_certificate(SSL_CTX *context, Bytes pem) {
  BIO *bio = BIO_new_mem_buf(pem.at, (int)pem.length);
  EVP_PKEY *key = bio == nullptr ? nullptr : PEM_read_bio_PrivateKey(bio, nullptr, nullptr, "");
  X509 *one = key == nullptr ? nullptr : PEM_read_bio_X509(bio, nullptr, nullptr, "");
  bool is_ok = one != nullptr && SSL_CTX_use_cert_and_key(context, one, key, nullptr, 1) == 1;
  X509_free(one);
  while (is_ok && (one = PEM_read_bio_X509(bio, nullptr, nullptr, "")) != nullptr) {
    is_ok = SSL_CTX_add1_chain_cert(context, one) == 1;
    X509_free(one);
  }
  EVP_PKEY_free(key);
  BIO_free(bio);
  return is_ok && is_at_end();
}

/* Makes handshakes fail unless the peer's certificate chains to one of the CAs in `pem`. */
static bool require_peers_from(SSL_CTX *context, Bytes pem) {
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
  BIO *bio = BIO_new_mem_buf(pem.at, (int)pem.length);
  bool is_ok = bio != nullptr;
  for (X509 *one; is_ok && (one = PEM_read_bio_X509_AUX(bio, nullptr, nullptr, "")) != nullptr;) {
    is_ok = X509_STORE_add_cert(SSL_CTX_get_cert_store(context), one) == 1 &&
            SSL_CTX_add_client_CA(context, one) == 1;
    X509_free(one);
  }
  BIO_free(bio);
  return is_ok && is_at_end();
}

static napi_value option(Call *call, const char *name) {
  napi_value value = nullptr;
  napi_status status = napi_get_named_property(call->env, call->args[0], name, &value);
  require(call, status == napi_ok, "expected options");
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

static bool add_certificates(Call *call, SSL_CTX *context) {
  napi_value certificates = option(call, "certificates"), one;
  uint32_t count = 0;
  require(call, napi_get_array_length(call->env, certificates, &count) == napi_ok, "certificates");
  for (uint32_t at = 0; call->is_ok && at < count; at++) {
    napi_get_element(call->env, certificates, at, &one);
    Bytes pem = bytes_of(call, one);
    if (call->is_ok && !add_certificate(context, pem)) return false;
  }
  return call->is_ok;
}

static bool add_authorities(Call *call, SSL_CTX *context) {
  Bytes authorities = bytes_of(call, option(call, "authorities"));
  return call->is_ok && require_peers_from(context, authorities);
}

static bool configure_either(Call *call, SSL_CTX *context) {
  SSL_CTX_set_options(context, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
  // OpenSSL would compress a client's certificate with Brotli in every handshake, which doubles its cost.
  SSL_CTX_set_options(context, SSL_OP_NO_TX_CERTIFICATE_COMPRESSION | SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
  // Release the buffers of idle connections.
  SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
  SSL_CTX_set_read_ahead(context, 1);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  int version = flag_option(call, "speaksTls12") ? TLS1_2_VERSION : TLS1_3_VERSION;
  return SSL_CTX_set_min_proto_version(context, version) == 1 &&
         set_ciphers(call, context, "ciphers", SSL_CTX_set_cipher_list) &&
         set_ciphers(call, context, "cipherSuites", SSL_CTX_set_ciphersuites);
}

/* Returns true for a key that is slow to verify with, such as an RSA key with a long exponent. */
static bool is_slow_key(const EVP_PKEY *key) {
  if (key == nullptr) return false;
  if (EVP_PKEY_is_a(key, "DSA")) return true;
  if (EVP_PKEY_is_a(key, "EC")) return EVP_PKEY_get_bits(key) > 521;
  if (!EVP_PKEY_is_a(key, "RSA") && !EVP_PKEY_is_a(key, "RSA-PSS")) return false;
  BIGNUM *exponent = nullptr;
  bool is_slow = EVP_PKEY_get_bn_param(key, OSSL_PKEY_PARAM_RSA_E, &exponent) != 1 ||
                 BN_num_bits(exponent) > 32 || EVP_PKEY_get_bits(key) > 8192;
  BN_free(exponent);
  return is_slow;
}

/*
 * Lets the handshake continue after a failed verification. OpenSSL stores the error in the connection.
 * A slow key aborts the handshake, because OpenSSL would still verify the client's signature with it.
 */
static int verify_and_continue(X509_STORE_CTX *store, void *) {
  STACK_OF(X509) *chain = X509_STORE_CTX_get0_untrusted(store);
  for (int at = 0; at < sk_X509_num(chain); at += 1) {
    if (!is_slow_key(X509_get0_pubkey(sk_X509_value(chain, at)))) continue;
    X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
    return 0;
  }
  if (X509_verify_cert(store) != 1 && X509_STORE_CTX_get_error(store) == X509_V_OK) {
    X509_STORE_CTX_set_error(store, X509_V_ERR_UNSPECIFIED);
  }
  ERR_clear_error();
  return 1;
}

/* See `TlsSettings.acceptsAnyClient` and `TlsTrust.acceptsAnyServer` in `../types.ts`. */
static void accept_any_peer(SSL_CTX *context) {
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER, nullptr);
  SSL_CTX_set_cert_verify_callback(context, verify_and_continue, nullptr);
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
  // These bound the work that one handshake can cause. OpenSSL's defaults are 100 and 100 KiB.
  SSL_CTX_set_verify_depth(context, 4);
  SSL_CTX_set_max_cert_list(context, 32768);
}

static bool verify_clients(Call *call, SSL_CTX *context) {
  if (!add_authorities(call, context)) return false;
  if (flag_option(call, "acceptsAnyClient")) accept_any_peer(context);
  return true;
}

static bool configure_server(Call *call, SSL_CTX *context) {
  SSL_CTX_set_options(context, SSL_OP_CIPHER_SERVER_PREFERENCE);
  // OpenSSL's default is two TLS 1.3 tickets. One is enough, because each resumption issues another.
  SSL_CTX_set_num_tickets(context, 1);
  const char *protocols =
      flag_option(call, "speaksHttp2") ? ALPN_HTTP2 ALPN_ANY_HTTP1 : ALPN_ANY_HTTP1;
  if (flag_option(call, "speaksPostgres")) protocols = ALPN_POSTGRES;
  if (!flag_option(call, "ignoresAlpn")) {
    SSL_CTX_set_alpn_select_cb(context, choose_protocol, (void *)protocols);
  }
  TicketKeys *keys = calloc(1, sizeof *keys);
  return keys != nullptr && SSL_CTX_set_app_data(context, keys) == 1 && call->is_ok &&
         SSL_CTX_set_session_id_context(context, (const unsigned char *)"patina", 6) == 1 &&
         SSL_CTX_set_tlsext_ticket_key_evp_cb(context, use_ticket_key) == 1 &&
         (!flag_option(call, "verifiesClients") || verify_clients(call, context));
}

static bool configure_client(Call *call, SSL_CTX *context) {
  if (flag_option(call, "allowsPartialChain")) {
    X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context), X509_V_FLAG_PARTIAL_CHAIN);
  }
  if (!add_certificates(call, context) || !add_authorities(call, context)) return false;
  if (flag_option(call, "acceptsAnyServer")) accept_any_peer(context);
  return true;
}

static void free_context(napi_env, void *context, void *) {
  if (context != nullptr) free(SSL_CTX_get_app_data(context));
  SSL_CTX_free(context);
}

static napi_value create(Call call, const SSL_METHOD *method, bool (*configure)(Call *, SSL_CTX *)) {
  ERR_clear_error();
  SSL_CTX *context = SSL_CTX_new(method);
  napi_value result = nullptr;
  if (context != nullptr && configure_either(&call, context) && configure(&call, context) && call.is_ok) {
    napi_create_external(call.env, context, free_context, nullptr, &result);
    napi_type_tag_object(call.env, result, &CONTEXT_TAG);
  } else {
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());
    if (call.is_ok) napi_throw_error(call.env, nullptr, reason == nullptr ? "invalid TLS options" : reason);
    free_context(call.env, context, nullptr);
  }
  ERR_clear_error();
  return result;
}

napi_value create_server_context(napi_env env, napi_callback_info info) {
  return create(call_of(env, info, 1), TLS_server_method(), configure_server);
}

napi_value create_client_context(napi_env env, napi_callback_info info) {
  return create(call_of(env, info, 1), TLS_client_method(), configure_client);
}

SSL_CTX *context_at(Call *call, int index) { return external_of(call, call->args[index], &CONTEXT_TAG); }

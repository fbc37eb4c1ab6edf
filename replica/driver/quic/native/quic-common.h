/* The code that connects ngtcp2 to Node's OpenSSL. The gossip backend and HTTP/3 both use it. */
#pragma once
#include "../../../base/native/call.h"
#include <ngtcp2/ngtcp2.h>
#include <openssl/ssl.h>
#include <uv.h>

/* memory.c */
typedef struct {
  unsigned char *at;
  size_t length, capacity;
} Buffer;
void buffer_append(Buffer *buffer, const void *bytes, size_t length);
void buffer_free(Buffer *buffer);
/* The functions of an `ngtcp2_mem` or `nghttp3_mem` whose user data points to a `size_t` total. */
void *count_malloc(size_t size, void *total);
void *count_calloc(size_t count, size_t size, void *total);
void *count_realloc(void *memory, size_t size, void *total);
void count_free(void *memory, void *total);

/* packet-protection.c */
typedef struct {
  ngtcp2_crypto_aead_ctx aead;
  ngtcp2_crypto_cipher_ctx header;
  uint8_t iv[12];
} Keys;
void protection_callbacks(ngtcp2_callbacks *callbacks);
bool suite_of(uint32_t tls_cipher_id, ngtcp2_crypto_ctx *suite);
bool keys_derive(Keys *keys, const ngtcp2_crypto_ctx *suite, const uint8_t *secret, bool is_sending);
void keys_free(Keys *keys);
int install_initial_keys(ngtcp2_conn *quic, const ngtcp2_cid *cid, void *unused);
bool install_retry_key(ngtcp2_conn *quic);
void random_bytes(uint8_t *into, size_t length);
ngtcp2_ssize write_retry(Bytes into, const ngtcp2_pkt_hd *initial, const ngtcp2_cid *scid, Bytes token);

/* tls-bridge.c */
typedef struct {
  ngtcp2_conn *quic;
  SSL *ssl;
  /* Returns whether the handshake may continue with the selected ALPN protocol, which may be empty. */
  bool (*accepts_protocol)(SSL *ssl, Bytes protocol);
  Buffer input;
  size_t lent_bytes; /* Bytes of `input` that OpenSSL still refers to. The buffer must not move meanwhile. */
  ngtcp2_encryption_level read_level, write_level;
  bool has_parameters;
  uint8_t parameters[256]; /* The local transport parameters. OpenSSL does not copy them. */
} TlsBridge;
bool bridge_begin(TlsBridge *bridge, ngtcp2_conn *quic, SSL_CTX *context);
int bridge_append(TlsBridge *bridge, ngtcp2_conn *quic, ngtcp2_encryption_level level, Bytes bytes);
int bridge_continue(TlsBridge *bridge);
void bridge_free(TlsBridge *bridge);

/* gossip-binding.c */
napi_value gossip_binding(napi_env env);

/*
 * A TLS 1.3 client without I/O, for load generation only: it is not secure. It reuses one X25519 key and
 * verifies no signature, so a full handshake costs it a fraction of what it costs the server. OpenSSL's
 * client would need more CPU time than the proxy that it measures.
 */
#pragma once
#include "workload.h"
#include <openssl/evp.h>

enum { TLS_HEADER_BYTES = 5, TLS_OUTPUT_BYTES = 512 };

typedef struct {
  EVP_CIPHER_CTX *cipher;
  uint8_t secret[32], iv[12];
  uint64_t sequence;
} TlsDirection;

typedef struct {
  const char *hostname, *protocol;
  TlsDirection in, out;
  uint8_t handshake_secret[32], transcript[4096];
  /* Bytes in the transcript, and bytes of it that have been handled as complete messages. */
  size_t transcript_length, handled_length;
  bool is_secure;
} TlsClient;

typedef enum { TLS_NOTHING, TLS_SECURE, TLS_DATA, TLS_ALERT, TLS_INVALID } TlsEvent;

/* Starts a handshake. Writes the ClientHello to `output` and returns its length. */
size_t tls_start(TlsClient *tls, const char *hostname, const char *protocol, uint8_t *output);
/* Handles a record whose content has `*length` bytes. For `TLS_DATA`, the plaintext replaces the content. */
TlsEvent tls_receive(TlsClient *tls, uint8_t *record, size_t *length);
/* Writes the Finished message after `TLS_SECURE`, and returns its length. */
size_t tls_finish(TlsClient *tls, uint8_t *output);
/* Writes a record of application data, and returns its length. */
size_t tls_encrypt(TlsClient *tls, const void *plain, size_t length, uint8_t *output);

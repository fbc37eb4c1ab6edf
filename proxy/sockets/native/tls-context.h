#pragma once
#include "addon.h"
#include <openssl/ssl.h>
#include <stdio.h>

/* Protocols in the wire format of ALPN. */
#define ALPN_HTTP2 "\x02h2"
#define ALPN_HTTP1 "\x08http/1.1"
/* Servers also accept HTTP/1.0, which is all that `curl --http1.0` offers. */
#define ALPN_ANY_HTTP1 ALPN_HTTP1 "\x08http/1.0"
#define ALPN_POSTGRES "\x0apostgresql"
/* The protocol of TLS-ALPN-01 challenges (RFC 8737). */
#define ALPN_ACME "\x0a" "acme-tls/1"

napi_value create_server_context(napi_env env, napi_callback_info info);
napi_value create_client_context(napi_env env, napi_callback_info info);
/* Reads an argument that `create_server_context` or `create_client_context` returned. */
SSL_CTX *context_at(Call *call, int index);
napi_value set_ticket_keys(napi_env env, napi_callback_info info);

/* A certificate with its private key and intermediates. */
typedef struct {
  EVP_PKEY *key;
  X509 *leaf;
  STACK_OF(X509) *chain;
} Credential;

napi_value parse_intermediate(napi_env env, napi_callback_info info);
napi_value create_credential(napi_env env, napi_callback_info info);
napi_value release_credential(napi_env env, napi_callback_info info);
/* Reads an argument that `create_credential` returned. */
Credential *credential_at(Call *call, int index);

/* The HTTP/3 addon uses the same contexts and credentials, so it also includes the rest of this file. */

static const napi_type_tag CONTEXT_TAG = {0x7061746e61746c73, 0x636f6e7465787431};
static const napi_type_tag CREDENTIAL_TAG = {0x7061746e61746c73, 0x63726564656e7431};

/*
 * Throws unless Node has the OpenSSL version whose headers the addon was compiled with. Node does not
 * promise a stable ABI for its OpenSSL, and a mismatch could corrupt memory instead of failing cleanly.
 */
static inline bool check_openssl_version(napi_env env) {
  const char *built_for = OPENSSL_VERSION_STR;
  const char *running = OpenSSL_version(OPENSSL_VERSION_STRING);
  char message[256];
  if (strcmp(built_for, running) == 0) return true;
  snprintf(message, sizeof message,
           "the addon was built for OpenSSL %s, but this Node has OpenSSL %s; rebuild the addon with "
           "the headers of this Node",
           built_for, running);
  napi_throw_error(env, "ERR_DLOPEN_FAILED", message);
  return false;
}

static inline const char *name_of_refusal(long verify_result) {
#define NAMED(name) case X509_V_ERR_##name: return #name
  switch (verify_result) {
    NAMED(CERT_HAS_EXPIRED);
    NAMED(CERT_NOT_YET_VALID);
    NAMED(CERT_SIGNATURE_FAILURE);
    NAMED(DEPTH_ZERO_SELF_SIGNED_CERT);
    NAMED(INVALID_CA);
    NAMED(INVALID_PURPOSE);
    NAMED(PATH_LENGTH_EXCEEDED);
    NAMED(SELF_SIGNED_CERT_IN_CHAIN);
    NAMED(UNABLE_TO_GET_ISSUER_CERT);
    NAMED(UNABLE_TO_GET_ISSUER_CERT_LOCALLY);
    default: return "CERT_REJECTED";
  }
}

/* A session resumes only in the same scope, and never if the scope is empty. */
static inline void set_resumption_scope(SSL *ssl, Bytes scope) {
  if (scope.length > 0) {
    SSL_set_session_id_context(ssl, scope.at, (unsigned int)scope.length);
  } else {
    SSL_set_options(ssl, SSL_OP_NO_TICKET);
    SSL_set_num_tickets(ssl, 0);
  }
}

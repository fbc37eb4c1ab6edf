/* The functions of `tls.c` that `bridge.c` uses. */
#pragma once
#include "addon.h"

/* The TLS connections of one thread. */
typedef struct Tls Tls;

/* See `TLS_FLAG` in `../binding.ts`. */
enum { SECURE = 1, RESUMED = 2, HTTP2 = 4, PEER_ENDED = 8, FAILED = 16, UNVERIFIED = 32 };

typedef struct {
  int32_t flags;
  size_t plain_length;
  Bytes output; /* Bytes to send to the peer. They are valid until the next TLS call of the thread. */
} TlsResult;

/* Reads an argument that is null or an object that `open_tls` returned. */
Tls *tls_at(Call *call, int index);
/* See `decrypt` and `encrypt` in `../binding.ts`. Both report FAILED if the connection is not open. */
TlsResult tls_decrypt(Tls *tls, int id, Bytes input, Bytes into);
TlsResult tls_encrypt(Tls *tls, int id, Bytes plain);

/* The Node addon for sockets, TLS and memory. `../binding.ts` declares and describes its functions. */
#include "addon.h"
#include <openssl/crypto.h>
#include <stdio.h>

/* Must match `BINDING_VERSION` in `../binding.ts`. */
#define BINDING_VERSION 8

/*
 * Throws unless Node has the OpenSSL version whose headers the addon was compiled with. Node does not
 * promise a stable ABI for its OpenSSL, and a mismatch could corrupt memory instead of failing cleanly.
 */
static bool check_openssl_version(napi_env env) {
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

NAPI_MODULE_INIT() {
  (void)exports;
  if (!check_openssl_version(env)) return NULL;
  static const Function functions[] = {
      {"openPoller", open_poller},
      {"openTls", open_tls},
      {"unacknowledgedMs", unacknowledged_ms},
      {"setKeepAlive", set_keepalive},
      {"discardOnClose", discard_on_close},
      {"shrinkHeap", shrink_heap},
      {"trimAllocator", trim_allocator},
      {0},
  };
  napi_value addon = object_of(env, functions, NULL), version;
  napi_create_int32(env, BINDING_VERSION, &version);
  napi_set_named_property(env, addon, "version", version);
  return addon;
}

/* The Node addon for sockets and TLS. `../binding.ts` declares and describes its functions. */
#include "addon.h"

NAPI_MODULE_INIT() {
  (void)exports;
  static const Function functions[] = {{"openPoller", open_poller}, {"openTls", open_tls}, {0}};
  return object_of(env, functions, NULL);
}

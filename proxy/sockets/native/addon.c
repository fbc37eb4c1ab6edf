/* The Node addon for sockets, TLS and memory. `../binding.ts` declares and describes its functions. */
#include "addon.h"

NAPI_MODULE_INIT() {
  (void)exports;
  static const Function functions[] = {
      {"openPoller", open_poller},
      {"openTls", open_tls},
      {"shrinkHeap", shrink_heap},
      {"trimAllocator", trim_allocator},
      {0},
  };
  return object_of(env, functions, NULL);
}

/* The Node addon for sockets, TLS, memory and scheduling. `../binding.ts` declares and describes its functions. */
#include "tls-context.h"

/* Must match `BINDING_VERSION` in `../binding.ts`. */
constexpr int BINDING_VERSION = 15;

NAPI_MODULE_INIT() {
  (void)exports;
  if (!check_openssl_version(env)) return nullptr;
  static const Function functions[] = {
      {"openPoller", open_poller},
      {"duplicateFd", duplicate_fd},
      {"openTls", open_tls},
      {"unacknowledgedMs", unacknowledged_ms},
      {"setKeepAlive", set_keepalive},
      {"discardOnClose", discard_on_close},
      {"limitUnsent", limit_unsent},
      {"unsentBytes", unsent_bytes},
      {"reservePort", reserve_port},
      {"dropHandshakes", drop_handshakes},
      {"shutDownListener", shut_down_listener},
      {"shrinkHeap", shrink_heap},
      {"trimAllocator", trim_allocator},
      {"setTimeSlice", set_time_slice},
      {"openMailbox", open_mailbox},
      {"sendSocket", send_socket},
      {"receiveSocket", receive_socket},
      {0},
  };
  napi_value addon = object_of(env, functions, nullptr), version;
  napi_create_int32(env, BINDING_VERSION, &version);
  napi_set_named_property(env, addon, "version", version);
  return addon;
}

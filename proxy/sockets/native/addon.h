/* The functions that the sockets addon exports. */
#pragma once
#include "../../../replica/base/native/call.h"

napi_value open_poller(napi_env env, napi_callback_info info);
napi_value duplicate_fd(napi_env env, napi_callback_info info);
napi_value open_tls(napi_env env, napi_callback_info info);
napi_value unacknowledged_ms(napi_env env, napi_callback_info info);
napi_value set_keepalive(napi_env env, napi_callback_info info);
napi_value discard_on_close(napi_env env, napi_callback_info info);
napi_value limit_unsent(napi_env env, napi_callback_info info);
napi_value unsent_bytes(napi_env env, napi_callback_info info);
napi_value reserve_port(napi_env env, napi_callback_info info);
napi_value drop_handshakes(napi_env env, napi_callback_info info);
napi_value shut_down_listener(napi_env env, napi_callback_info info);
napi_value shrink_heap(napi_env env, napi_callback_info info);
napi_value trim_allocator(napi_env env, napi_callback_info info);
napi_value set_time_slice(napi_env env, napi_callback_info info);
napi_value open_mailbox(napi_env env, napi_callback_info info);
napi_value send_socket(napi_env env, napi_callback_info info);
napi_value receive_socket(napi_env env, napi_callback_info info);

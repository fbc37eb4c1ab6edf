/*
 * Reports whether the peer of a TCP connection acknowledges the data sent to it. These functions
 * only read state and set options, so they also accept the descriptors of Node's own sockets.
 */
#include "addon.h"
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

/*
 * The largest probe count that Linux allows, so that the caller decides when a connection is dead,
 * not the kernel.
 */
constexpr int KEEPALIVE_PROBES = 127;

napi_value unacknowledged_ms(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0);
  if (!call.is_ok) return nullptr;
  struct tcp_info state;
  socklen_t length = sizeof state;
  if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &state, &length) != 0) return int_result(&call, -1);
  // A peer with a full buffer acknowledges a retransmission without accepting its data. No ACK is
  // then outstanding.
  bool owes_ack = state.tcpi_unacked > 0 && state.tcpi_last_data_sent < state.tcpi_last_ack_recv;
  // Probes with a backoff are zero-window probes. They are too infrequent to distinguish a dead
  // host from one lost packet.
  bool owes_keepalive = state.tcpi_probes > 0 && state.tcpi_backoff == 0;
  bool is_outstanding = owes_ack || owes_keepalive;
  return int_result(&call, is_outstanding ? (int64_t)state.tcpi_last_ack_recv : -1);
}

napi_value set_keepalive(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = int_at(&call, 0), idle_seconds = int_at(&call, 1);
  int is_on = idle_seconds > 0, interval_seconds = (idle_seconds + 4) / 5, probes = KEEPALIVE_PROBES;
  if (!call.is_ok) return nullptr;
  if (is_on) {
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_seconds, sizeof idle_seconds);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_seconds, sizeof interval_seconds);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
  }
  setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &is_on, sizeof is_on);
  return nullptr;
}

napi_value discard_on_close(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0);
  struct linger immediately = {.l_onoff = 1, .l_linger = 0};
  if (call.is_ok) setsockopt(fd, SOL_SOCKET, SO_LINGER, &immediately, sizeof immediately);
  return nullptr;
}

napi_value limit_unsent(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = int_at(&call, 0), bytes = int_at(&call, 1);
  if (call.is_ok) setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &bytes, sizeof bytes);
  return nullptr;
}

napi_value unsent_bytes(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0), bytes = 0;
  if (!call.is_ok) return nullptr;
  return int_result(&call, ioctl(fd, SIOCOUTQNSD, &bytes) == 0 ? bytes : 0);
}

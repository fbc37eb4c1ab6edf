/* Changes the state of listening sockets, which applies to every process that has a descriptor for them. */
#include "addon.h"
#include <linux/filter.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

napi_value reserve_port(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = int_at(&call, 0), allows_reuse = !int_at(&call, 1), is_listening = 1;
  socklen_t length = sizeof is_listening;
  if (!call.is_ok) return nullptr;
  getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &is_listening, &length);
  // SO_REUSEADDR lets another server listen on the port until this socket does.
  if (!is_listening) setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &allows_reuse, sizeof allows_reuse);
  return nullptr;
}

napi_value drop_handshakes(napi_env env, napi_callback_info info) {
  // The program sees the TCP header, whose byte 13 has the flags.
  static struct sock_filter drop_syn[] = {
      BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 13),
      BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, TH_SYN, 0, 1),
      BPF_STMT(BPF_RET | BPF_K, 0),
      BPF_STMT(BPF_RET | BPF_K, UINT32_MAX),
  };
  struct sock_fprog program = {sizeof drop_syn / sizeof *drop_syn, drop_syn};
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0);
  if (!call.is_ok) return nullptr;
  return int_result(&call, setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program) == 0);
}

napi_value shut_down_listener(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0);
  // The call fails only if another thread has already shut down a shared socket.
  if (call.is_ok) shutdown(fd, SHUT_RD);
  return nullptr;
}

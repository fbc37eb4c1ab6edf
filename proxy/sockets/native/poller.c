/*
 * TCP sockets for one thread: thin wrappers around system calls, and an epoll instance in Node's
 * event loop that reports all ready sockets in one callback. Buffering and policy are left to
 * JavaScript. Events of bridged sockets go to `bridge.c` first.
 *
 * File descriptors are shared by the whole process, so a poller only operates on those that it
 * opened. It closes them when its thread exits, even if the thread is forcibly terminated.
 */
#include "poller.h"
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

constexpr int EVENTS_MAX = 1024;
/* Size of the accept queue, as in `../../listeners/http-listener.ts`. */
constexpr int BACKLOG = 4096;
/* Capacity of the splice pipe, equal to the largest read. */
constexpr int PIPE_BYTES = 262144;
/* Edge-triggered, so that a socket does not have to be modified when it pauses or resumes. */
constexpr uint32_t SOCKET_EVENTS = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET;

static bool is_own(Poller *poller, int fd) {
  return fd >= 0 && (size_t)fd < poller->serial_count && poller->serials[fd] != 0;
}

int own_at(Call *call, int index) {
  int fd = int_at(call, index);
  require(call, call->is_ok && is_own(call->self, fd), "expected an open socket");
  return fd;
}

/*
 * Registers a new descriptor with epoll. `fd` may be the -1 of a failed call. Returns the
 * descriptor or a negative errno.
 */
static int watch(Poller *poller, int fd, uint32_t events) {
  if (fd < 0) return -errno;
  if (++poller->last_serial == 0) poller->last_serial = 1;
  struct epoll_event event = {events, {.u64 = (uint64_t)poller->last_serial << 32 | (uint32_t)fd}};
  bool has_room = make_room(&poller->serials, &poller->serial_count, sizeof(uint32_t), fd);
  if (!has_room || epoll_ctl(poller->epoll, EPOLL_CTL_ADD, fd, &event) != 0) {
    int error = has_room ? errno : ENOMEM;
    close(fd);
    return -error;
  }
  poller->serials[fd] = poller->last_serial;
  if (poller->open_count++ == 0) uv_ref((uv_handle_t *)&poller->poll);
  return fd;
}

bool poll_again(Poller *poller, int fd) {
  struct epoll_event event = {SOCKET_EVENTS, {.u64 = (uint64_t)poller->serials[fd] << 32 | (uint32_t)fd}};
  return epoll_ctl(poller->epoll, EPOLL_CTL_MOD, fd, &event) == 0;
}

static void release(Poller *poller, int fd) {
  drop_bridge(poller, fd);
  poller->serials[fd] = 0;
  close(fd);
  if (--poller->open_count == 0) uv_unref((uv_handle_t *)&poller->poll);
}

static void on_ready(uv_poll_t *poll, int, int) {
  Poller *poller = poll->data;
  struct epoll_event ready[EVENTS_MAX];
  int ready_count = epoll_wait(poller->epoll, ready, poller->events_max, 0), count = 0;
  for (int at = 0; at < ready_count; at++) {
    int fd = (int)(uint32_t)ready[at].data.u64;
    // Skip closed sockets. A forked child holds copies of all descriptors until `exec`, which keeps
    // them registered.
    if (poller->serials[fd] != ready[at].data.u64 >> 32) continue;
    if (poller->bridges != nullptr && bridge_event(poller, fd, ready[at].events)) continue;
    poller->events[count * 2] = fd;
    poller->events[count * 2 + 1] = (int32_t)ready[at].events;
    count++;
  }
  if (count == 0) return;
  napi_env env = poller->env;
  napi_handle_scope scope;
  napi_value function, argument, error;
  napi_open_handle_scope(env, &scope);
  napi_get_reference_value(env, poller->on_events, &function);
  napi_create_int32(env, count, &argument);
  if (napi_make_callback(env, poller->context, function, function, 1, &argument, nullptr) != napi_ok) {
    // No exception is pending if the call failed because the thread is being terminated.
    bool has_thrown = false;
    napi_is_exception_pending(env, &has_thrown);
    if (has_thrown && napi_get_and_clear_last_exception(env, &error) == napi_ok) {
      napi_fatal_exception(env, error);
    }
  }
  napi_close_handle_scope(env, scope);
}

static napi_value listen_on(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = int_at(&call, 0), acks_at_once = !int_at(&call, 1), on = 1;
  if (!call.is_ok) return nullptr;
  Poller *poller = call.self;
  // The supervisor of a new edge has only bound the socket.
  if (listen(fd, BACKLOG) != 0) return int_result(&call, -errno);
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  // Accepted connections inherit this option. Always set it, because a previous process may have
  // changed it.
  setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &acks_at_once, sizeof acks_at_once);
  if (poller->spare < 0) poller->spare = open("/", O_RDONLY | O_CLOEXEC);
  return int_result(&call, watch(poller, fcntl(fd, F_DUPFD_CLOEXEC, 0), EPOLLIN));
}

napi_value duplicate_fd(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = int_at(&call, 0);
  if (!call.is_ok) return nullptr;
  int copy = fcntl(fd, F_DUPFD_CLOEXEC, 0);
  return int_result(&call, copy < 0 ? -errno : copy);
}

static napi_value stop_listening(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = own_at(&call, 0);
  if (!call.is_ok) return nullptr;
  Poller *poller = call.self;
  // The supervisor keeps the socket open, so `close` alone would leave it registered with epoll.
  epoll_ctl(poller->epoll, EPOLL_CTL_DEL, fd, nullptr);
  release(poller, fd);
  return nullptr;
}

static napi_value accept_one(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int listening = own_at(&call, 0);
  if (!call.is_ok) return nullptr;
  Poller *poller = call.self;
  socklen_t length = sizeof(Address);
  int accepted = accept4(listening, &poller->accepted.any, &length, SOCK_NONBLOCK | SOCK_CLOEXEC);
  int result = watch(poller, accepted, SOCKET_EVENTS);
  if (result == -EMFILE || result == -ENFILE) {
    // Accept and close the connection. If it stayed in the backlog, epoll would report it forever.
    if (poller->spare >= 0) close(poller->spare);
    int refused = accept4(listening, nullptr, nullptr, SOCK_CLOEXEC);
    if (refused >= 0) close(refused);
    else if (errno == EAGAIN) result = -EAGAIN;
    poller->spare = open("/", O_RDONLY | O_CLOEXEC);
  }
  return int_result(&call, result);
}

/* Leaves the port to `connect`, which can reuse one port for different destinations. */
static int bind_source(int fd, const char *source) {
  Address from;
  int on = 1, invalid = uv_ip4_addr(source, 0, &from.v4);
  if (invalid != 0) return invalid;
  setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
  return bind(fd, &from.any, sizeof from.v4) == 0 ? 0 : -errno;
}

static napi_value connect_to(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  char host[INET6_ADDRSTRLEN + 1] = "", source[INET6_ADDRSTRLEN + 1] = "";
  napi_status status = napi_get_value_string_latin1(env, call.args[0], host, sizeof host, nullptr);
  if (status == napi_ok)
    status = napi_get_value_string_latin1(env, call.args[2], source, sizeof source, nullptr);
  require(&call, status == napi_ok, "expected an address");
  int port = int_at(&call, 1), on = 1;
  if (!call.is_ok) return nullptr;
  Address to;
  bool is_v6 = strchr(host, ':') != nullptr;
  int invalid = is_v6 ? uv_ip6_addr(host, port, &to.v6) : uv_ip4_addr(host, port, &to.v4);
  if (invalid != 0) return int_result(&call, invalid);
  int fd = socket(to.any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd < 0) return int_result(&call, -errno);
  setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  int error = source[0] == '\0' ? 0 : bind_source(fd, source);
  if (error == 0 && connect(fd, &to.any, is_v6 ? sizeof to.v6 : sizeof to.v4) != 0) error = -errno;
  if (error != 0 && error != -EINPROGRESS) {
    close(fd);
    return int_result(&call, error);
  }
  return int_result(&call, watch(call.self, fd, SOCKET_EVENTS));
}

static napi_value error_of(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = own_at(&call, 0), error = 0;
  if (!call.is_ok) return nullptr;
  socklen_t length = sizeof error;
  bool is_known = getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &length) == 0;
  return int_result(&call, is_known ? -error : -errno);
}

/* Unlike glibc's `recv` and `send`, these skip two atomic operations for thread cancellation. */
static ssize_t receive_from(int fd, Bytes into) {
  return syscall(SYS_recvfrom, fd, into.at, into.length, 0, nullptr, nullptr);
}

static ssize_t send_to(int fd, Bytes bytes, int flags) {
  return syscall(SYS_sendto, fd, bytes.at, bytes.length, MSG_NOSIGNAL | flags, nullptr, 0);
}

static napi_value receive(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int fd = own_at(&call, 0);
  Bytes into = first_bytes_at(&call, 1);
  if (!call.is_ok) return nullptr;
  ssize_t count = receive_from(fd, into);
  return int_result(&call, count < 0 ? -errno : count);
}

static void close_pipe(Poller *poller) {
  if (poller->pipe[0] < 0) return;
  close(poller->pipe[0]);
  close(poller->pipe[1]);
  poller->pipe[0] = poller->pipe[1] = -1;
}

bool has_pipe(Poller *poller) {
  if (poller->pipe[0] >= 0) return true;
  if (pipe2(poller->pipe, O_NONBLOCK | O_CLOEXEC) != 0) return false;
  // This fails if the user's pipe size limit is lower. Splicing then just needs more calls.
  fcntl(poller->pipe[0], F_SETPIPE_SZ, PIPE_BYTES);
  return true;
}

ssize_t empty_pipe(Poller *poller, int target, size_t count, unsigned char *rest) {
  // An error is ignored here, because the next write to the target reports it.
  ssize_t given = splice(poller->pipe[0], nullptr, target, nullptr, count, SPLICE_F_NONBLOCK);
  ssize_t left = (ssize_t)count - (given < 0 ? 0 : given);
  if (left == 0 || read(poller->pipe[0], rest, (size_t)left) == left) return left;
  // Discard the splice pipe, so that leftover bytes cannot reach another connection.
  close_pipe(poller);
  return -EIO;
}

static napi_value splice_bytes(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 5);
  int source = own_at(&call, 0), target = own_at(&call, 1);
  Bytes into = first_bytes_at(&call, 2), passed = bytes_of(&call, call.args[4]);
  require(&call, passed.length == sizeof(int32_t), "expected a buffer of one int32");
  if (!call.is_ok) return nullptr;
  Poller *poller = call.self;
  *(int32_t *)passed.at = 0;
  ssize_t taken = 0;
  if (has_pipe(poller)) taken = splice(source, nullptr, poller->pipe[1], nullptr, into.length, SPLICE_F_NONBLOCK);
  // `splice` also returns nothing at TCP urgent data, so only `recv` can confirm that the socket is
  // drained.
  if (taken <= 0) {
    ssize_t count = receive_from(source, into);
    return int_result(&call, count < 0 ? -errno : count);
  }
  ssize_t left = empty_pipe(poller, target, (size_t)taken, into.at);
  if (left >= 0) *(int32_t *)passed.at = (int32_t)(taken - left);
  return int_result(&call, left);
}

static napi_value send_bytes(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int fd = own_at(&call, 0);
  Bytes bytes = first_bytes_at(&call, 1);
  if (!call.is_ok) return nullptr;
  ssize_t count = send_to(fd, bytes, 0);
  return int_result(&call, count < 0 ? -errno : count);
}

/* One write of `../send-queue.ts`. */
typedef struct {
  int32_t fd, length, result;
} QueuedSend;

static napi_value send_all(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  Bytes entries = bytes_of(&call, call.args[0]), bytes = bytes_of(&call, call.args[2]);
  int count = int_at(&call, 1);
  require(&call, count >= 0 && (size_t)count <= entries.length / sizeof(QueuedSend), "too many writes");
  for (int at = 0; call.is_ok && at < count; at++) {
    QueuedSend *one = (QueuedSend *)entries.at + at;
    require(&call, is_own(call.self, one->fd), "expected an open socket");
    require(&call, one->length >= 0 && (size_t)one->length <= bytes.length, "a length is out of range");
    if (!call.is_ok) break;
    ssize_t sent = send_to(one->fd, (Bytes){bytes.at, (size_t)one->length}, 0);
    one->result = sent < 0 ? -errno : (int32_t)sent;
    bytes = (Bytes){bytes.at + one->length, bytes.length - (size_t)one->length};
  }
  return nullptr;
}

static napi_value send_pair(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int fd = own_at(&call, 0);
  Bytes first = bytes_of(&call, call.args[1]), second = bytes_of(&call, call.args[2]);
  if (!call.is_ok) return nullptr;
  struct iovec parts[] = {{first.at, first.length}, {second.at, second.length}};
  ssize_t count = sendmsg(fd, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, MSG_NOSIGNAL);
  return int_result(&call, count < 0 ? -errno : count);
}

static napi_value send_last(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  int fd = own_at(&call, 0);
  Bytes bytes = first_bytes_at(&call, 1);
  if (!call.is_ok) return nullptr;
  ssize_t count = send_to(fd, bytes, MSG_MORE);
  if (count < 0) return int_result(&call, -errno);
  // Flush with `shutdown`. `close` would drop the bytes that MSG_MORE held back if there is unread
  // input.
  if ((size_t)count == bytes.length) shutdown(fd, SHUT_WR);
  return int_result(&call, count);
}

static napi_value acknowledge(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = own_at(&call, 0), on = 1;
  if (call.is_ok) setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &on, sizeof on);
  return nullptr;
}

static napi_value shut_down(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  int fd = own_at(&call, 0);
  if (!call.is_ok) return nullptr;
  return int_result(&call, shutdown(fd, SHUT_WR) == 0 ? 0 : -errno);
}

static napi_value close_socket(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = own_at(&call, 0), is_reset = int_at(&call, 1);
  if (!call.is_ok) return nullptr;
  struct linger at_once = {1, 0};
  if (is_reset) setsockopt(fd, SOL_SOCKET, SO_LINGER, &at_once, sizeof at_once);
  release(call.self, fd);
  return nullptr;
}

/*
 * Formats an IPv4 address. The library function uses `snprintf`, which costs 1% of a connection's
 * CPU time.
 */
static void write_ipv4(char *text, const unsigned char *bytes) {
  for (int at = 0; at < 4; at++) {
    if (bytes[at] >= 100) *text++ = (char)('0' + bytes[at] / 100);
    if (bytes[at] >= 10) *text++ = (char)('0' + bytes[at] / 10 % 10);
    *text++ = (char)('0' + bytes[at] % 10);
    *text++ = at < 3 ? '.' : '\0';
  }
}

static napi_value host_of(napi_env env, const Address *address) {
  char text[INET6_ADDRSTRLEN] = "";
  napi_value result = nullptr;
  if (address->any.sa_family != AF_INET) uv_ip_name(&address->any, text, sizeof text);
  else write_ipv4(text, (const unsigned char *)&address->v4.sin_addr);
  napi_create_string_latin1(env, text, NAPI_AUTO_LENGTH, &result);
  return result;
}

static napi_value accepted_host(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 0);
  return call.is_ok ? host_of(env, &((Poller *)call.self)->accepted) : nullptr;
}

static napi_value place_of(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int fd = own_at(&call, 0), is_local = int_at(&call, 1);
  if (!call.is_ok) return nullptr;
  Address address;
  socklen_t length = sizeof address;
  if ((is_local ? getsockname : getpeername)(fd, &address.any, &length) != 0) return nullptr;
  napi_value place;
  napi_create_object(env, &place);
  napi_set_named_property(env, place, "host", host_of(env, &address));
  // The port is at the same offset in IPv4 and IPv6 addresses.
  napi_set_named_property(env, place, "port", int_result(&call, ntohs(address.v4.sin_port)));
  return place;
}

static void on_closed(uv_handle_t *poll) {
  Poller *poller = poll->data;
  close(poller->epoll);
  napi_remove_async_cleanup_hook(poller->cleanup);
  free(poller->serials);
  free(poller);
}

static void on_thread_end(napi_async_cleanup_hook_handle, void *self) {
  Poller *poller = self;
  for (size_t fd = 0; fd < poller->serial_count; fd++) {
    if (poller->serials[fd] != 0) release(poller, (int)fd);
  }
  if (poller->spare >= 0) close(poller->spare);
  close_pipe(poller);
  free_bridges(poller);
  uv_close((uv_handle_t *)&poller->poll, on_closed);
}

napi_value open_poller(napi_env env, napi_callback_info info) {
  static const Function functions[] = {
      {"listen", listen_on},   {"stopListening", stop_listening},
      {"accept", accept_one},  {"acceptedHost", accepted_host},
      {"connect", connect_to}, {"errorOf", error_of},
      {"receive", receive},    {"send", send_bytes},
      {"shutdown", shut_down}, {"close", close_socket},
      {"placeOf", place_of},   {"splice", splice_bytes},
      {"sendLast", send_last}, {"acknowledge", acknowledge},
      {"startBridge", start_bridge}, {"stopBridge", stop_bridge},
      {"nextBridged", next_bridged}, {"sendPair", send_pair},
      {"sendAll", send_all},   {0},
  };
  Call call = call_of(env, info, 3);
  Bytes events = kept_bytes_at(&call, 0), is_cautious = kept_bytes_at(&call, 2);
  require(&call, is_cautious.length == sizeof(int32_t), "expected one flag");
  size_t events_max = events.length / (2 * sizeof(int32_t));
  require(&call, events_max > 0 && events_max <= EVENTS_MAX, "expected space for 1 to 1024 events");
  if (!call.is_ok) return nullptr;
  uv_loop_t *loop;
  napi_get_uv_event_loop(env, &loop);
  Poller *poller = calloc(1, sizeof *poller);
  int epoll = poller == nullptr ? -1 : epoll_create1(EPOLL_CLOEXEC);
  int error = epoll < 0 ? -errno : uv_poll_init(loop, &poller->poll, epoll);
  if (error != 0) {
    if (epoll >= 0) close(epoll);
    free(poller);
    napi_throw_error(env, uv_err_name(error), uv_strerror(error));
    return nullptr;
  }
  poller->env = env;
  poller->epoll = epoll;
  // Wrap around after a few sockets, so that every test covers what would otherwise take weeks.
  poller->last_serial = UINT32_MAX - 4;
  poller->spare = poller->pipe[0] = poller->pipe[1] = -1;
  poller->events = (int32_t *)events.at;
  poller->events_max = (int)events_max;
  poller->is_cautious = (int32_t *)is_cautious.at;
  poller->poll.data = poller;
  napi_value name;
  napi_create_string_latin1(env, "PATINA_SOCKETS", NAPI_AUTO_LENGTH, &name);
  napi_create_reference(env, call.args[1], 1, &poller->on_events);
  napi_async_init(env, call.args[1], name, &poller->context);
  napi_add_async_cleanup_hook(env, on_thread_end, poller, &poller->cleanup);
  uv_poll_start(&poller->poll, UV_READABLE, on_ready);
  uv_unref((uv_handle_t *)&poller->poll);
  return object_of(env, functions, poller);
}

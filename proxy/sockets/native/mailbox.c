/* Passes a socket to another process through a Unix datagram socket. No function waits for that process. */
#include "addon.h"
#include <errno.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

typedef union {
  struct cmsghdr header;
  char bytes[CMSG_SPACE(sizeof(int))];
} Control;

static struct sockaddr_un path_at(Call *call, int index) {
  struct sockaddr_un address = {.sun_family = AF_UNIX};
  size_t length = 0, size = sizeof address.sun_path;
  napi_status status = napi_get_value_string_utf8(call->env, call->args[index], address.sun_path, size, &length);
  require(call, status == napi_ok && length > 0 && length < size - 1, "expected a short path");
  return address;
}

/* Closes `fd`, and returns the error of the call that has just failed. */
static napi_value fail_and_close(Call *call, int fd) {
  int error = errno;
  close(fd);
  return int_result(call, -error);
}

napi_value open_mailbox(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 1);
  struct sockaddr_un address = path_at(&call, 0);
  if (!call.is_ok) return nullptr;
  int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd < 0) return int_result(&call, -errno);
  if (bind(fd, (struct sockaddr *)&address, sizeof address) != 0) return fail_and_close(&call, fd);
  return int_result(&call, fd);
}

napi_value send_socket(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 3);
  struct sockaddr_un address = path_at(&call, 0);
  int passed = int_at(&call, 1);
  Bytes note = bytes_of(&call, call.args[2]);
  if (!call.is_ok) return nullptr;
  Control control = {.bytes = {0}};
  control.header = (struct cmsghdr){.cmsg_len = CMSG_LEN(sizeof passed), .cmsg_level = SOL_SOCKET, .cmsg_type = SCM_RIGHTS};
  memcpy(CMSG_DATA(&control.header), &passed, sizeof passed);
  struct iovec part = {note.at, note.length};
  struct msghdr message = {.msg_name = &address, .msg_namelen = sizeof address, .msg_iov = &part, .msg_iovlen = 1,
                           .msg_control = &control, .msg_controllen = sizeof control};
  int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  if (fd < 0) return int_result(&call, -errno);
  if (sendmsg(fd, &message, MSG_NOSIGNAL) < 0) return fail_and_close(&call, fd);
  close(fd);
  return int_result(&call, 0);
}

napi_value receive_socket(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int mailbox = int_at(&call, 0), passed;
  Bytes note = bytes_of(&call, call.args[1]);
  if (!call.is_ok) return nullptr;
  Control control = {.bytes = {0}};
  struct iovec part = {note.at, note.length};
  // The length excludes the padding, in which the kernel would put a second descriptor.
  struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1, .msg_control = &control,
                           .msg_controllen = CMSG_LEN(sizeof passed)};
  if (recvmsg(mailbox, &message, MSG_CMSG_CLOEXEC) < 0) return int_result(&call, -errno);
  struct cmsghdr *header = CMSG_FIRSTHDR(&message);
  if (header == nullptr || header->cmsg_type != SCM_RIGHTS) return int_result(&call, -EBADMSG);
  memcpy(&passed, CMSG_DATA(header), sizeof passed);
  return int_result(&call, passed);
}

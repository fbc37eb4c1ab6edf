/*
 * Serves all machines of the platform from one socket, and prints its port. The address that a proxy
 * connects to selects the machine. The socket is bound to the loopback interface.
 */
#include "workload.h"

enum { SOCKETS_MAX = 1 << 20, EVENTS_MAX = 256 };
static const char HEAD[] = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 1024\r\n\r\n";

static struct {
  char digits[MACHINE_DIGITS + 1];
  /* The last four bytes received, which show the end of a request that arrives in parts. */
  uint32_t tail;
} connections[SOCKETS_MAX];
static char response[sizeof HEAD - 1 + BODY_BYTES];

static void watch(int epoll, int fd) {
  struct epoll_event event = {EPOLLIN, {.fd = fd}};
  require(epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &event) == 0, "epoll_ctl");
}

static void accept_one(int epoll, int listener) {
  int fd = accept(listener, NULL, NULL);
  struct sockaddr_in local;
  require(fd >= 0 && fd < SOCKETS_MAX, "accept");
  require(getsockname(fd, (struct sockaddr *)&local, &(socklen_t){sizeof local}) == 0, "getsockname");
  unsigned machine = (unsigned)machine_at(local.sin_addr) % 100000000;
  snprintf(connections[fd].digits, MACHINE_DIGITS + 1, "%08u", machine);
  connections[fd].tail = 0;
  watch(epoll, fd);
}

static void serve(int fd) {
  uint8_t input[4096];
  ssize_t count = recv(fd, input, sizeof input, 0);
  if (count <= 0) return (void)close(fd);
  for (ssize_t at = count > 4 ? count - 4 : 0; at < count; at++) {
    connections[fd].tail = connections[fd].tail << 8 | input[at];
  }
  if (connections[fd].tail != 0x0d0a0d0a) return;
  memcpy(response + sizeof HEAD - 1, connections[fd].digits, MACHINE_DIGITS);
  if (send(fd, response, sizeof response, MSG_NOSIGNAL) < 0) close(fd);
}

int main(void) {
  memset(response, 'x', sizeof response);
  memcpy(response, HEAD, sizeof HEAD - 1);
  int listener = socket(AF_INET, SOCK_STREAM, 0), epoll = epoll_create1(0);
  struct sockaddr_in address = {.sin_family = AF_INET};
  require(setsockopt(listener, SOL_SOCKET, SO_BINDTODEVICE, "lo", 3) == 0, "binding to the loopback interface");
  require(setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) == 0, "TCP_NODELAY");
  require(bind(listener, (struct sockaddr *)&address, sizeof address) == 0 && listen(listener, 4096) == 0, "listen");
  require(getsockname(listener, (struct sockaddr *)&address, &(socklen_t){sizeof address}) == 0, "getsockname");
  watch(epoll, listener);
  printf("%d\n", ntohs(address.sin_port));
  fflush(stdout);
  for (;;) {
    struct epoll_event events[EVENTS_MAX];
    int count = epoll_wait(epoll, events, EVENTS_MAX, -1);
    for (int at = 0; at < count; at++) {
      if (events[at].data.fd == listener) accept_one(epoll, listener);
      else serve(events[at].data.fd);
    }
  }
}

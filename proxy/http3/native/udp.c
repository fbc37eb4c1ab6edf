/* Receives and sends datagrams in batches. Each is sent from the local address that the client has used. */
#include "quic.h"
#include <errno.h>
#include <fcntl.h>
#include <netinet/udp.h>
#include <unistd.h>

typedef union {
  size_t alignment;
  char bytes[CMSG_SPACE(sizeof(struct in6_pktinfo)) + CMSG_SPACE(sizeof(uint16_t))];
} Control;

static bool set_option(int fd, int level, int name, int value) {
  return setsockopt(fd, level, name, &value, sizeof value) == 0;
}

/* Duplicates and configures a bound socket. Returns 0 or a negative errno. */
int udp_open(Endpoint *endpoint, int fd) {
  socklen_t length = sizeof endpoint->bound, option_length = sizeof(int);
  int option = 0;
  if (getsockname(fd, &endpoint->bound.sa, &length) != 0) return -errno;
  if (getsockopt(fd, SOL_SOCKET, SO_PROTOCOL, &option, &option_length) != 0) return -errno;
  if (option != IPPROTO_UDP) return -EPROTOTYPE;
  // QUIC forbids fragmentation. ngtcp2 probes the path's MTU itself, so forged ICMP messages have no effect.
  bool is_ok = set_option(fd, IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE);
  if (endpoint->bound.sa.sa_family == AF_INET) {
    is_ok = is_ok && set_option(fd, IPPROTO_IP, IP_PKTINFO, 1);
  } else {
    // Without IP_FREEBIND, IPv6 cannot send from an address that only a local route assigns to the host (AnyIP).
    is_ok = is_ok && set_option(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, 1) && set_option(fd, IPPROTO_IP, IP_FREEBIND, 1) &&
            set_option(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, IPV6_PMTUDISC_PROBE);
  }
  if (!is_ok) return -errno;
  endpoint->has_gso = getsockopt(fd, SOL_UDP, UDP_SEGMENT, &option, &option_length) == 0;
  endpoint->fd = fcntl(fd, F_DUPFD_CLOEXEC, 0);
  return endpoint->fd < 0 ? -errno : 0;
}

Bytes host_of(const ngtcp2_sockaddr *address) {
  ngtcp2_sockaddr_union *any = (ngtcp2_sockaddr_union *)address;
  if (address->sa_family == AF_INET) return (Bytes){(unsigned char *)&any->in.sin_addr, 4};
  return (Bytes){(unsigned char *)&any->in6.sin6_addr, 16};
}

static void read_local_address(struct msghdr *message, ngtcp2_sockaddr_union *local) {
  for (struct cmsghdr *one = CMSG_FIRSTHDR(message); one != nullptr; one = CMSG_NXTHDR(message, one)) {
    if (local->sa.sa_family == AF_INET && one->cmsg_level == IPPROTO_IP && one->cmsg_type == IP_PKTINFO) {
      local->in.sin_addr = ((struct in_pktinfo *)CMSG_DATA(one))->ipi_addr;
    } else if (one->cmsg_level == IPPROTO_IPV6 && one->cmsg_type == IPV6_PKTINFO) {
      local->in6.sin6_addr = ((struct in6_pktinfo *)CMSG_DATA(one))->ipi6_addr;
    }
  }
}

/* Fills `endpoint->received` and returns the number of datagrams. A truncated one gets the length 0. */
int udp_receive(Endpoint *endpoint) {
  struct mmsghdr messages[DATAGRAMS_PER_READ];
  struct iovec vectors[DATAGRAMS_PER_READ];
  Control controls[DATAGRAMS_PER_READ];
  for (int at = 0; at < DATAGRAMS_PER_READ; at++) {
    Datagram *datagram = &endpoint->received[at];
    vectors[at] = (struct iovec){datagram->bytes, sizeof datagram->bytes};
    messages[at].msg_hdr = (struct msghdr){
        .msg_name = &datagram->path.remote_addrbuf,
        .msg_namelen = sizeof datagram->path.remote_addrbuf,
        .msg_iov = &vectors[at],
        .msg_iovlen = 1,
        .msg_control = &controls[at],
        .msg_controllen = sizeof controls[at],
    };
  }
  int count = recvmmsg(endpoint->fd, messages, DATAGRAMS_PER_READ, MSG_DONTWAIT, nullptr);
  for (int at = 0; at < count; at++) {
    struct msghdr *message = &messages[at].msg_hdr;
    ngtcp2_path_storage *path = &endpoint->received[at].path;
    endpoint->received[at].length = message->msg_flags & MSG_TRUNC ? 0 : messages[at].msg_len;
    path->local_addrbuf = endpoint->bound;
    read_local_address(message, &path->local_addrbuf);
    path->path = (ngtcp2_path){.local = {&path->local_addrbuf.sa, message->msg_namelen},
                               .remote = {&path->remote_addrbuf.sa, message->msg_namelen}};
  }
  return count;
}

static void add_control(struct msghdr *message, int level, int type, const void *value, size_t length) {
  struct cmsghdr *header = (struct cmsghdr *)((char *)message->msg_control + message->msg_controllen);
  *header = (struct cmsghdr){.cmsg_level = level, .cmsg_type = type, .cmsg_len = CMSG_LEN(length)};
  memcpy(CMSG_DATA(header), value, length);
  message->msg_controllen += CMSG_SPACE(length);
}

/* Returns 0 or an errno. */
static int send_message(int fd, const ngtcp2_path *path, struct iovec bytes, uint16_t segment_bytes) {
  Control control = {.bytes = {0}};
  const ngtcp2_sockaddr_union *local = (const ngtcp2_sockaddr_union *)path->local.addr;
  struct msghdr message = {.msg_name = path->remote.addr, .msg_namelen = path->remote.addrlen,
                           .msg_iov = &bytes, .msg_iovlen = 1, .msg_control = &control};
  if (local->sa.sa_family == AF_INET) {
    struct in_pktinfo source = {.ipi_spec_dst = local->in.sin_addr};
    add_control(&message, IPPROTO_IP, IP_PKTINFO, &source, sizeof source);
  } else {
    struct in6_pktinfo source = {.ipi6_addr = local->in6.sin6_addr};
    add_control(&message, IPPROTO_IPV6, IPV6_PKTINFO, &source, sizeof source);
  }
  if (bytes.iov_len > segment_bytes) {
    add_control(&message, SOL_UDP, UDP_SEGMENT, &segment_bytes, sizeof segment_bytes);
  }
  return sendmsg(fd, &message, MSG_DONTWAIT) < 0 ? errno : 0;
}

/*
 * Sends the start of `endpoint->output` as datagrams of `segment_bytes`, of which the last may be shorter.
 * Datagrams that the kernel rejects are dropped. QUIC retransmits them and slows down, as after any loss.
 * Returns 0 or the last errno.
 */
int udp_send(Endpoint *endpoint, const ngtcp2_path *path, size_t length, size_t segment_bytes) {
  size_t step = endpoint->has_gso ? length : segment_bytes;
  int last_error = 0;
  for (size_t at = 0; at < length; at += step) {
    struct iovec bytes = {endpoint->output + at, length - at < step ? length - at : step};
    int error = send_message(endpoint->fd, path, bytes, (uint16_t)segment_bytes);
    if (error == EIO && bytes.iov_len > segment_bytes) {
      // The network device cannot compute the checksums that segmentation offload needs.
      endpoint->has_gso = false;
      return udp_send(endpoint, path, length, segment_bytes);
    }
    // EMSGSIZE is the expected result of an MTU probe that is too large.
    if (error != 0 && error != EMSGSIZE) endpoint->counters[SEND_FAILURES] += 1;
    if (error != 0) last_error = error;
  }
  return last_error;
}

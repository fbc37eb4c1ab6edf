/*
 * A library for LD_PRELOAD that rejects UDP segmentation offload, as Linux does for a device that cannot
 * compute checksums. It appends a line to the file RECORD for each rejected call.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <netinet/udp.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
  struct msghdr copy = *message;
  for (struct cmsghdr *one = CMSG_FIRSTHDR(&copy); one != NULL; one = CMSG_NXTHDR(&copy, one)) {
    if (one->cmsg_level != SOL_UDP || one->cmsg_type != UDP_SEGMENT) continue;
    FILE *record = fopen(RECORD, "a");
    fputs("rejected\n", record);
    fclose(record);
    errno = EIO;
    return -1;
  }
  return syscall(SYS_sendmsg, fd, message, flags);
}

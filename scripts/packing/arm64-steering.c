/*
 * Works around qemu's lack of SO_ATTACH_REUSEPORT_CBPF, without which Patina disables HTTP/3. This file
 * is compiled twice. Emulated processes preload the arm64 library, whose `setsockopt` passes the socket
 * and the BPF program to the x86-64 program HELPER. That program makes the real system call.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef HELPER

/* x86-64 child processes cannot load this library. qemu sets the variable again for emulated ones. */
__attribute__((constructor)) static void stop_preloading(void) { unsetenv("LD_PRELOAD"); }

int setsockopt(int fd, int level, int name, const void *value, socklen_t length) {
  if (level != SOL_SOCKET || name != SO_ATTACH_REUSEPORT_CBPF) {
    return (int)syscall(SYS_setsockopt, fd, level, name, value, length);
  }
  const struct sock_fprog *program = value;
  ssize_t bytes = program->len * (ssize_t)sizeof *program->filter;
  int ends[2], status = 0;
  if (pipe(ends) != 0) return -1;
  // The largest program is 32 KiB, which fits into the pipe.
  pid_t child = write(ends[1], program->filter, (size_t)bytes) == bytes ? fork() : -1;
  if (child == 0) {
    dup2(ends[0], STDIN_FILENO);
    dup2(fd, STDOUT_FILENO);
    execl(HELPER, HELPER, (char *)nullptr);
    _exit(errno);
  }
  close(ends[0]);
  close(ends[1]);
  if (child < 0) return -1;
  while (waitpid(child, &status, 0) < 0) {
    if (errno != EINTR) return -1;
  }
  errno = WIFEXITED(status) ? WEXITSTATUS(status) : EIO;
  return errno == 0 ? 0 : -1;
}

#else

/* Attaches the program on standard input to the socket on standard output. Exits with 0 or an errno. */
int main(void) {
  static struct sock_filter code[BPF_MAXINSNS];
  ssize_t bytes = read(STDIN_FILENO, code, sizeof code);
  if (bytes < 0) return errno;
  struct sock_fprog program = {(unsigned short)((size_t)bytes / sizeof *code), code};
  return setsockopt(STDOUT_FILENO, SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, &program, sizeof program) == 0 ? 0 : errno;
}

#endif

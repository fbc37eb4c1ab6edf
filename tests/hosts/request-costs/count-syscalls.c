/*
 * Runs a command and counts the system calls of its main thread: `count-syscalls COMMAND...`.
 *
 * The thread starts and ends a count by sending SIGUSR2 to its own process, and each count is printed
 * on a line. Between counts, the command runs at full speed. Tracing a child needs no privileges.
 */
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

/* With PTRACE_O_TRACESYSGOOD, the signal that reports the entry or the exit of a system call. */
#define SYSCALL_STOP (SIGTRAP | 0x80)

/*
 * Returns true at the exit of a system call that counts. libuv polls once without blocking before it
 * sleeps. Whether that poll finds nothing depends on timing, so such a poll does not count.
 */
static bool ends_counted_call(pid_t child) {
  static bool is_poll;
  struct __ptrace_syscall_info info = {0};
  ptrace(PTRACE_GET_SYSCALL_INFO, child, sizeof info, &info);
  if (info.op == PTRACE_SYSCALL_INFO_ENTRY) is_poll = info.entry.nr == SYS_epoll_pwait;
  return info.op == PTRACE_SYSCALL_INFO_EXIT && !(is_poll && info.exit.rval == 0);
}

static int fail(const char *step) {
  perror(step);
  return 1;
}

int main(int count, char **arguments) {
  if (count < 2) return 2;
  pid_t child = fork();
  if (child < 0) return fail("fork");
  if (child == 0) {
    if (ptrace(PTRACE_TRACEME, 0, NULL, NULL) != 0) return fail("ptrace");
    execv(arguments[1], arguments + 1);
    return fail("exec");
  }
  bool is_counting = false;
  long calls = 0;
  int status = 0;
  while (waitpid(child, &status, 0) == child && WIFSTOPPED(status)) {
    long signal = WSTOPSIG(status), forwarded = 0;
    if (signal == SYSCALL_STOP) calls += ends_counted_call(child);
    else if (signal == SIGTRAP) ptrace(PTRACE_SETOPTIONS, child, NULL, PTRACE_O_TRACESYSGOOD | PTRACE_O_EXITKILL);
    else if (signal != SIGUSR2) forwarded = signal;
    else {
      if (is_counting) dprintf(STDOUT_FILENO, "%ld\n", calls);
      is_counting = !is_counting;
      calls = 0;
    }
    ptrace(is_counting ? PTRACE_SYSCALL : PTRACE_CONT, child, NULL, forwarded);
  }
  return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

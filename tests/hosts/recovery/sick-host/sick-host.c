/*
 * A preloaded library that gives a process a faulty disk, clock and resolver. `sick-host.ts` controls it
 * through a shared file. The disk is every path that starts with $SICK_DISK.
 *
 * It also records each file operation and each write to standard output or error that an audited process
 * makes on its main, watchdog or data-plane threads, whether or not a fault is active.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) \
  static __typeof__(name) *real; \
  if (!real) real = dlsym(RTLD_NEXT, #name)

enum { HEALTHY, SLOW, STALLED, UNREACHABLE, FULL, READ_ONLY, SYNC_STALLED, SYNC_FAILING };

static volatile struct {
  int disk, clock_offset_secs, is_resolver_silent, audited[2], finding_count;
  char findings[16][256];
} *control;
static const char *disk;

__attribute__((constructor)) static void start(void) {
  disk = getenv("SICK_DISK");
  int fd = open(getenv("SICK_CONTROL"), O_RDWR);
  control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  close(fd);
}

static bool starts_with(const char *text, const char *prefix) {
  return strncmp(text, prefix, strlen(prefix)) == 0;
}

static void audit(const char *call, const char *path) {
  char thread[16];
  int pid = getpid();
  if (pid != control->audited[0] && pid != control->audited[1]) return;
  prctl(PR_GET_NAME, thread);
  if (gettid() != pid && !starts_with(thread, "watchdog") && !starts_with(thread, "data-plane")) return;
  int at = __atomic_fetch_add(&control->finding_count, 1, __ATOMIC_SEQ_CST);
  if (at < 16) snprintf((char *)control->findings[at], 256, "%s: %s %.200s", thread, call, path);
}

/* Waits for as long as the fault requires. Returns true, with `errno` set, if the call must fail. */
static bool fails(const char *call, const char *path, bool is_write) {
  if (!control || !path || !*path) return false;
  if (starts_with(path, "/proc/") || starts_with(path, "/sys/") || starts_with(path, "/dev/")) return false;
  audit(call, path);
  if (!starts_with(path, disk)) return false;
  while (control->disk == UNREACHABLE || (is_write && control->disk == STALLED)) usleep(20000);
  bool is_sync = strcmp(call, "fsync") == 0;
  while (is_sync && control->disk == SYNC_STALLED) usleep(20000);
  if (is_sync && control->disk == SYNC_FAILING) {
    errno = EIO;
    return true;
  }
  int fault = is_write ? control->disk : HEALTHY;
  if (fault == SLOW) usleep(100000);
  if (fault != FULL && fault != READ_ONLY) return false;
  errno = fault == FULL ? ENOSPC : EROFS;
  return true;
}

static bool fd_fails(const char *call, int fd, bool is_write) {
  struct stat file;
  char link[32], path[512] = {0};
  if (control && (fd == 1 || fd == 2)) audit(call, "the log");
  if (fstat(fd, &file) != 0 || !(S_ISREG(file.st_mode) || S_ISDIR(file.st_mode))) return false;
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, sizeof path - 1) > 0 && fails(call, path, is_write);
}

#define WRAP(type, name, parameters, arguments, check) \
  type name parameters { \
    REAL(name); \
    return check ? -1 : real arguments; \
  }

WRAP(ssize_t, write, (int fd, const void *at, size_t count), (fd, at, count), fd_fails("write", fd, true))
WRAP(ssize_t, writev, (int fd, const struct iovec *at, int count), (fd, at, count), fd_fails("write", fd, true))
WRAP(ssize_t, pwrite64, (int fd, const void *at, size_t count, off64_t offset), (fd, at, count, offset),
     fd_fails("write", fd, true))
WRAP(ssize_t, pread64, (int fd, void *at, size_t count, off64_t offset), (fd, at, count, offset),
     fd_fails("read", fd, false))
WRAP(int, fsync, (int fd), (fd), fd_fails("fsync", fd, true))
WRAP(int, fdatasync, (int fd), (fd), fd_fails("fsync", fd, true))
WRAP(int, access, (const char *path, int mode), (path, mode), fails("access", path, false))
WRAP(int, mkdir, (const char *path, mode_t mode), (path, mode), fails("mkdir", path, false))
WRAP(int, rename, (const char *path, const char *to), (path, to), fails("rename", path, false))
WRAP(int, unlink, (const char *path), (path), fails("unlink", path, false))
WRAP(int, remove, (const char *path), (path), fails("remove", path, false))
WRAP(int, scandir64,
     (const char *path, struct dirent64 ***list, int (*filter)(const struct dirent64 *),
      int (*compare)(const struct dirent64 **, const struct dirent64 **)),
     (path, list, filter, compare), fails("scandir", path, false))

int open64(const char *path, int flags, ...) {
  REAL(open64);
  va_list rest;
  va_start(rest, flags);
  int mode = va_arg(rest, int);
  va_end(rest);
  return fails("open", path, false) ? -1 : real(path, flags, mode);
}

/* libuv calls statx in this way. */
long syscall(long number, ...) {
  REAL(syscall);
  long values[6];
  va_list rest;
  va_start(rest, number);
  for (int at = 0; at < 6; at++) values[at] = va_arg(rest, long);
  va_end(rest);
  if (number == SYS_statx && fails("stat", (const char *)values[1], false)) return -1;
  return real(number, values[0], values[1], values[2], values[3], values[4], values[5]);
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  REAL(gettimeofday);
  int result = real(time, zone);
  if (control) time->tv_sec += control->clock_offset_secs;
  return result;
}

/* Resolves the names under sick.test to the loopback address. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
  REAL(getaddrinfo);
  if (!name || !strstr(name, ".sick.test")) return real(name, service, hints, found);
  for (int waits = 0; control->is_resolver_silent; waits++) {
    if (waits == 100) return EAI_AGAIN;
    usleep(20000);
  }
  return real("127.0.0.1", service, hints, found);
}

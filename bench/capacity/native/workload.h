/* The parts of `../../platform/workload.ts` that the C programs need, and their error handling. */
#pragma once
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { BODY_BYTES = 1024, MACHINE_DIGITS = 8, STRIDE = 7919 };

/* Exits with a message unless the condition holds. */
static inline void require(bool condition, const char *what) {
  if (condition) return;
  fprintf(stderr, "%s failed (errno %d)\n", what, errno);
  exit(1);
}

static inline long app_of(long machine, long apps) {
  return machine < apps ? machine : (machine - apps) * STRIDE % apps;
}

/* Returns the machine that has a loopback address. This is the inverse of `ipOf`. */
static inline long machine_at(struct in_addr address) {
  const uint8_t *bytes = (const uint8_t *)&address;
  return ((bytes[1] - 1) * 250L + bytes[2] - 1) * 250 + bytes[3] - 1;
}

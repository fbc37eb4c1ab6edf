/* The state of one thread's sockets, which `poller.c` and `bridge.c` share. */
#pragma once
#include "addon.h"
#include <arpa/inet.h>
#include <sys/epoll.h>
#include <uv.h>

typedef struct Bridges Bridges;

typedef union {
  struct sockaddr any;
  struct sockaddr_in v4;
  struct sockaddr_in6 v6;
} Address;

typedef struct {
  uv_poll_t poll;
  napi_env env;
  napi_ref on_events;
  napi_async_context context;
  napi_async_cleanup_hook_handle cleanup;
  int epoll;
  /* A reserved descriptor, freed briefly to accept and close a connection when none are left. */
  int spare;
  int pipe[2]; /* Used by `splice` and empty between calls. -1 until opened. */
  int32_t *events; /* One [descriptor, flags] pair per ready socket. */
  int events_max;
  int32_t *is_cautious; /* Nonzero while bridges must use small reads. JavaScript updates it after each batch. */
  /*
   * Serial number by descriptor, or 0 if this poller does not own it. An event with a different
   * serial belongs to a closed socket.
   */
  uint32_t *serials;
  size_t serial_count;
  uint32_t last_serial;
  size_t open_count;
  Address accepted;
  Bridges *bridges; /* NULL until the first bridge starts. */
} Poller;

/* Reads a descriptor argument. Throws unless it is an open socket of the calling poller. */
int own_at(Call *call, int index);
/* Makes epoll report a connection again if it is still ready. Returns false on failure. */
bool poll_again(Poller *poller, int fd);
/* Opens the splice pipe if necessary. Returns false if it cannot be opened. */
bool has_pipe(Poller *poller);
/*
 * Splices `count` bytes from the pipe to `target`, and reads those that the target does not accept
 * into `rest`. Returns their number, or -EIO. The pipe is empty afterwards in either case.
 */
ssize_t empty_pipe(Poller *poller, int target, size_t count, unsigned char *rest);

/* Handles an event of a bridged socket. Returns false if JavaScript must receive the event. */
bool bridge_event(Poller *poller, int fd, uint32_t events);
/* Ends the bridge of a socket, if it has one, and frees its unsent bytes. */
void drop_bridge(Poller *poller, int fd);
void free_bridges(Poller *poller);
napi_value start_bridge(napi_env env, napi_callback_info info);
napi_value stop_bridge(napi_env env, napi_callback_info info);
napi_value next_bridged(napi_env env, napi_callback_info info);

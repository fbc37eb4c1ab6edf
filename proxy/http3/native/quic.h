/*
 * The types and functions that the files of the HTTP/3 addon share. Two rules keep the addon free of
 * re-entrancy and dangling pointers:
 *
 * - A library callback never calls JavaScript and never frees a connection. It appends to the event queue,
 *   which JavaScript reads after the library has returned.
 * - JavaScript identifies connections and streams by integers. A connection's number is not reused until
 *   JavaScript has released it, and calls for a closed connection or stream do nothing.
 */
#pragma once
#include "../../../replica/driver/quic/native/quic-common.h"
#include "../../sockets/native/tls-context.h"
#include <nghttp3/nghttp3.h>

/* See `EVENT` and `CLOSE_CAUSE` in `../binding.ts`. */
enum {
  OPENED, HELLO, ESTABLISHED, MOVED, CLOSED,
  REQUEST, DATA, TRAILERS, WRITABLE, CANCELLED, FINISHED, MALFORMED, DISCARDED, PING_ACKNOWLEDGED,
};
enum { CLOSED_NORMALLY, CLOSED_FOR_SYNTAX, CLOSED_FOR_LOAD };
enum { IS_LAST = 1, IS_TOO_LARGE = 2, IS_MALFORMED = 4, IS_FROM_CHROMIUM = 8, CAN_RETRY_OVER_TCP = 16 };
/* See `COUNTER` in `../binding.ts`. */
enum { RETRIES, STATELESS_RESETS, VERSION_NEGOTIATIONS, SEND_FAILURES, COUNTERS };

constexpr int CID_BYTES = 16;
constexpr int SECRET_BYTES = 32;
/* Largest DATA event, chunk of a response body and ClientHello. */
constexpr int CHUNK_BYTES_MAX = 16384;
constexpr int CERTIFICATE_BYTES_MAX = 40000;
constexpr int DATAGRAM_BYTES_MAX = 1500;
constexpr int DATAGRAMS_PER_READ = 64;
/* One send with segmentation offload (GSO) must fit into a UDP datagram. */
constexpr int SEND_BYTES_MAX = 65000;
constexpr int RECENT_CIDS = 4096;
/* ngtcp2 returns without a validation to its fallback path and to four earlier ones. */
constexpr int VALIDATED_PATHS_MAX = 6;

typedef struct Endpoint Endpoint;
typedef struct Handshake Handshake;
typedef struct Stream Stream;
typedef struct Route Route;

/* The header of an event. `length` bytes follow, padded to a multiple of four. */
typedef struct {
  int32_t kind, connection, stream, value, length;
} Event;

typedef struct {
  Buffer bytes;
  size_t read_at;
  size_t last_at; /* Offset of the newest event, which is valid while any event is unread. */
} Events;

typedef struct {
  Endpoint *endpoint;
  int32_t id;
  ngtcp2_conn *quic;    /* NULL once the connection is closed. */
  nghttp3_conn *http;   /* NULL until the handshake has completed. */
  Handshake *handshake; /* NULL after the handshake. */
  Stream *streams;
  Route *routes;
  size_t request_count;
  /* Numbers of the client's request streams that were opened, closed, and replaced by new credit. */
  size_t opened_streams, closed_streams, replaced_streams;
  int64_t surplus_id; /* The first stream that is not served, or 0. See `release_queued_requests`. */
  ngtcp2_mem quic_memory;
  nghttp3_mem http_memory;
  size_t library_bytes;
  size_t field_bytes; /* Memory of the header sections that are not complete yet. */
  ngtcp2_tstamp due; /* Time at which `endpoint_flush` must next visit the connection. */
  size_t heap_at;
  ngtcp2_tstamp start_due; /* Earliest time at which a request stops waiting for its body, or UINT64_MAX. */
  /* See `path_mtu_check`. */
  uint64_t explained_losses;
  ngtcp2_tstamp mtu_kept_until;
  /* See `ping_begin`. */
  int64_t ping_after;
  bool is_pinging;
  ngtcp2_sockaddr_union reported; /* The client address that JavaScript knows. */
  /* The addresses and ports that the client has proved to own, oldest first. */
  ngtcp2_sockaddr_union validated[VALIDATED_PATHS_MAX];
  int validated_count;
  Events delayed; /* Events of streams that wait for the validation of an address. See `connection_read`. */
  int http_error;                 /* The nghttp3 error that made a callback fail, or 0. */
  int goaways_sent;
  bool is_goaway_acknowledged; /* Set only if there is a `surplus_id`. */
  bool is_unvalidated;   /* The handshake began without a Retry token and has not completed. */
  bool is_delaying;      /* Events of streams go to `delayed`. */
  bool may_have_queue;   /* The client is a browser that has come close to its stream limit. */
  bool expects_response; /* The current datagram has completed a request. */
  bool has_body_run_dry; /* The last call to nghttp3 selected a stream that had nothing to send. */
} Connection;

/* See `EndpointOptions` in `../binding.ts`. */
typedef struct {
  int32_t steering_byte, streams_max, head_bytes_max, window_bytes, handshake_ms, idle_ms;
  int32_t unvalidated_max, handshakes_max, reset_delay_ms;
  unsigned char secret[SECRET_BYTES];
} Settings;

typedef struct {
  ngtcp2_path_storage path;
  size_t length;
  unsigned char bytes[DATAGRAM_BYTES_MAX];
} Datagram;

struct Endpoint {
  Settings settings;
  int fd;
  ngtcp2_sockaddr_union bound;
  bool has_gso, is_stopped;
  int32_t *counters;
  Events events;
  void *routes; /* A search tree of connection IDs. Clients choose some IDs, so a hash could be flooded. */
  Connection **connections, **heap;
  int32_t *free_ids;
  size_t connections_capacity, heap_capacity, free_capacity;
  size_t id_count, heap_count, free_count;
  int32_t handshake_count, unvalidated_count;
  /* A lossy cache of the IDs of connections that have just closed. See `delay_stateless_reset`. */
  struct {
    uint64_t cid_end;
    ngtcp2_tstamp until;
  } recent[RECENT_CIDS];
  Datagram received[DATAGRAMS_PER_READ];
  unsigned char output[SEND_BYTES_MAX];
};

/* events.c */
void emit(Connection *c, int kind, int64_t stream_id, int32_t value, const void *bytes, size_t length);
void emit_data(Connection *c, int64_t stream_id, const uint8_t *bytes, size_t length, bool is_last);
void events_release_delayed(Connection *c);
size_t events_take(Events *events, Bytes into);

/* udp.c */
int udp_open(Endpoint *endpoint, int fd);
int udp_receive(Endpoint *endpoint);
int udp_send(Endpoint *endpoint, const ngtcp2_path *path, size_t length, size_t segment_bytes);
Bytes host_of(const ngtcp2_sockaddr *address);

/* path-mtu.c */
int path_mtu_check(Connection *c, ngtcp2_tstamp now);

/* ping.c */
void ping_begin(Connection *c);
void ping_check(Connection *c);

/* qpack.c */
nghttp3_ssize qpack_read_stream(Connection *c, int64_t id, const uint8_t *bytes, size_t length, bool is_last);

/* stateless.c */
void new_cid(const Endpoint *endpoint, ngtcp2_cid *cid);
bool reset_token_of(const Endpoint *endpoint, const ngtcp2_cid *cid, uint8_t *token);
void delay_stateless_reset(Endpoint *endpoint, const ngtcp2_cid *cid);
void send_stateless_reset(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_cid *cid);
void send_version_negotiation(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_version_cid *ids);
void send_retry(Endpoint *endpoint, const Datagram *datagram, const ngtcp2_pkt_hd *initial);
bool read_retry_token(const Endpoint *endpoint, const Datagram *datagram, const ngtcp2_pkt_hd *initial,
                      ngtcp2_cid *original);

/* handshake.c */
Handshake *handshake_new(void);
void handshake_callbacks(ngtcp2_callbacks *callbacks);
SSL *handshake_begin(Connection *c, SSL_CTX *context, Bytes scope);
void handshake_free(Connection *c);

/* streams.c */
void stream_callbacks(ngtcp2_callbacks *callbacks);
int http_begin(Connection *c);
void http_free(Connection *c);
void http_start_overdue(Connection *c, ngtcp2_tstamp now);
ngtcp2_ssize http_write_packet(ngtcp2_conn *quic, ngtcp2_path *path, ngtcp2_pkt_info *info, uint8_t *into,
                               size_t room, ngtcp2_tstamp now, void *self);
void http_hold_requests(Connection *c);
int http_go_away(Connection *c, int stage);
int stream_send_fields(Connection *c, Stream *stream, const nghttp3_nv *fields, size_t count, int section);
int stream_send(Connection *c, Stream *stream, Bytes *bytes, bool is_last, size_t limit);
int stream_reset(Connection *c, Stream *stream, uint64_t code);
size_t stream_retained_bytes(const Stream *stream);
/* See `SECTION` in `../binding.ts`. */
enum { INTERIM_HEAD, FINAL_HEAD, ONLY_HEAD, TRAILER_SECTION };

/* connection.c */
bool connection_open(Connection *c, const Datagram *datagram, const ngtcp2_pkt_hd *initial,
                     const ngtcp2_cid *original);
int connection_read(Connection *c, const Datagram *datagram);
void connection_write(Connection *c);
void connection_fail(Connection *c, int quic_error);
void connection_fail_http(Connection *c, int http_error);
void connection_close(Connection *c, const ngtcp2_ccerr *error, int cause);

/* endpoint.c */
bool route_add(Connection *c, const ngtcp2_cid *cid);
void route_remove(Connection *c, const ngtcp2_cid *cid);
void schedule(Connection *c, ngtcp2_tstamp due);
void endpoint_detach(Connection *c);
void endpoint_release(Connection *c);
void endpoint_receive(Endpoint *endpoint);
ngtcp2_tstamp endpoint_flush(Endpoint *endpoint);
void endpoint_close(Endpoint *endpoint);

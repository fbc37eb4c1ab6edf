/*
 * The ngtcp2 backend for gossip. A connection performs no I/O and knows no addresses: JavaScript passes
 * packets in and out. Library callbacks never call JavaScript. They append events, which JavaScript reads
 * after the call has returned.
 */
#pragma once
#include "quic-common.h"

/* See `EVENT` in `../ngtcp2-binding.ts`. */
enum {
  STREAM_DATA, STREAM_END, STREAM_RESET, DATAGRAM, ID_ISSUED, ID_RETIRED, CERTIFICATE, ESTABLISHED,
  PEER_CLOSED, PEER_APP_CLOSED, FAILED, TIMED_OUT, DROPPED,
};
constexpr int RESET_SECRET_BYTES = 32;
constexpr int PROTOCOLS_BYTES_MAX = 64;
/* See `streamSend` in `../ngtcp2-binding.ts`. */
constexpr int STREAM_BROKEN = -1;

/* See `RoleOptions` in `../ngtcp2-binding.ts`. There is one instance for each role. */
typedef struct {
  SSL_CTX *context;
  bool is_server, is_corrosion;
  ngtcp2_settings settings;
  ngtcp2_transport_params parameters;
  uint8_t reset_secret[RESET_SECRET_BYTES];
  uint8_t protocols[PROTOCOLS_BYTES_MAX];
  size_t protocols_bytes;
} Role;

/* A datagram, or a part of a stream. */
typedef struct Chunk {
  struct Chunk *next;
  size_t length;
  uint8_t bytes[];
} Chunk;

typedef struct {
  Chunk *first, *last;
} Chunks;

typedef struct Stream Stream;

typedef struct {
  Role role;         /* A copy. Its `context` is valid only until the handshake has begun. */
  ngtcp2_conn *quic; /* NULL after `link_release`. */
  bool has_ended;    /* ngtcp2 has reported an error, and may only write CONNECTION_CLOSE. */
  bool wants_ping;
  TlsBridge tls;
  Buffer events;
  ngtcp2_mem memory;
  size_t library_bytes;
  Chunks datagrams;
  size_t datagram_count;
  Stream *streams;                      /* All open streams. */
  Stream *first_sending, *last_sending; /* The queue of streams that have unsent data or an unsent FIN. */
  uint64_t unsent_bytes;
  int64_t next_ids[2];  /* The next local stream IDs: bidirectional, then unidirectional. */
  size_t closed_unis;   /* Number of the peer's closed unidirectional streams that it has no new credit for. */
} Link;

/* gossip-tls.c */
SSL_CTX *gossip_context(bool is_server, bool checks_peer, Bytes authorities, Bytes chain, Bytes key);
void gossip_tls_callbacks(ngtcp2_callbacks *callbacks);
bool gossip_tls_begin(Link *link, bool offers_alpn);

/* gossip-link.c */
bool link_open(Link *link, const ngtcp2_cid *id, const ngtcp2_cid *original, const ngtcp2_cid *peer, bool offers_alpn);
void link_emit(Link *link, int kind, uint64_t value, const void *bytes, size_t length);
void link_receive(Link *link, Bytes packet);
size_t link_send(Link *link, Bytes into);
void link_expire(Link *link);
size_t link_write_close(Link *link, const ngtcp2_ccerr *error, Bytes into);
void link_release(Link *link);

/* gossip-streams.c */
void gossip_stream_callbacks(ngtcp2_callbacks *callbacks);
int64_t link_stream_send(Link *link, int64_t id, Bytes bytes, bool is_last);
void link_stream_prioritize(Link *link, int64_t id, bool is_urgent);
void link_stream_abort(Link *link, int64_t id, bool is_writing, uint64_t code);
void link_datagram_send(Link *link, Bytes bytes);
size_t link_datagram_bytes_max(const Link *link);
ngtcp2_ssize link_write_packet(Link *link, Bytes into, ngtcp2_tstamp now);
void link_free_queues(Link *link);

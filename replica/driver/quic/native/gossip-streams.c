/*
 * The streams and datagrams of a gossip connection. Received data becomes events. Outgoing data is copied,
 * because ngtcp2 refers to it until it is acknowledged, and is accepted only if flow control and the
 * congestion window allow it to be sent now.
 */
#include "gossip.h"

struct Stream {
  int64_t id;
  Stream *previous, *next, *next_sending;
  Chunks chunks;       /* The data that is not completely acknowledged. */
  size_t acked_bytes;  /* Acknowledged bytes of the first chunk. */
  Chunk *unsent;       /* The first chunk with unsent bytes, or NULL. */
  size_t sent_bytes;   /* Sent bytes of that chunk. */
  uint64_t unsent_bytes;
  bool is_sending, is_urgent;
  bool is_write_done;  /* FIN is queued, or the stream has been reset. */
  bool is_read_done;   /* FIN has been reported, or JavaScript has stopped reading. */
};

/* Largest overhead of a packet with one datagram: first byte, packet number, frame type, length and tag. */
constexpr int DATAGRAM_OVERHEAD_BYTES = 1 + 4 + 1 + 2 + 16;
/* Credit for unidirectional streams is returned in this many steps per limit, because each needs an ACK. */
constexpr int CREDIT_STEPS = 8;

/* Aborts if out of memory, like `buffer_append`. */
static Chunk *chunks_append(Chunks *chunks, const uint8_t *bytes, size_t length) {
  size_t size;
  Chunk *chunk = ckd_add(&size, sizeof *chunk, length) ? nullptr : malloc(size);
  if (chunk == nullptr) abort();
  *chunk = (Chunk){nullptr, length};
  if (length > 0) memcpy(chunk->bytes, bytes, length);
  *(chunks->first == nullptr ? &chunks->first : &chunks->last->next) = chunk;
  return chunks->last = chunk;
}

static void chunks_shift(Chunks *chunks) {
  Chunk *first = chunks->first;
  chunks->first = first->next;
  free(first);
}

static void enqueue(Link *link, Stream *stream) {
  if (stream->is_sending) return;
  stream->is_sending = true;
  if (stream->is_urgent || link->first_sending == nullptr) {
    stream->next_sending = link->first_sending;
    link->first_sending = stream;
  } else {
    stream->next_sending = nullptr;
    link->last_sending->next_sending = stream;
  }
  if (stream->next_sending == nullptr) link->last_sending = stream;
}

/* Removes a stream from the queue and forgets its unsent data. The chunks stay, because ngtcp2 may refer to them. */
static void dequeue(Link *link, Stream *stream) {
  if (!stream->is_sending) return;
  Stream **slot = &link->first_sending, *before = nullptr;
  for (; *slot != stream; slot = &before->next_sending) before = *slot;
  *slot = stream->next_sending;
  if (link->last_sending == stream) link->last_sending = before;
  link->unsent_bytes -= stream->unsent_bytes;
  stream->unsent_bytes = stream->sent_bytes = 0;
  stream->unsent = nullptr;
  stream->is_sending = false;
}

static void stop_writing(Link *link, Stream *stream) {
  dequeue(link, stream);
  stream->is_write_done = true;
}

static Stream *stream_new(Link *link, int64_t id) {
  Stream *stream = malloc(sizeof *stream);
  if (stream == nullptr) abort();
  *stream = (Stream){.id = id, .next = link->streams};
  if (link->streams != nullptr) link->streams->previous = stream;
  ngtcp2_conn_set_stream_user_data(link->quic, id, stream);
  return link->streams = stream;
}

static void stream_free(Link *link, Stream *stream) {
  dequeue(link, stream);
  *(stream->previous == nullptr ? &link->streams : &stream->previous->next) = stream->next;
  if (stream->next != nullptr) stream->next->previous = stream->previous;
  while (stream->chunks.first != nullptr) chunks_shift(&stream->chunks);
  free(stream);
}

/* Returns NULL if the stream has closed. Opens all local streams up to `id`, as far as the peer allows. */
static Stream *stream_of(Link *link, int64_t id) {
  bool is_uni = (id & 2) != 0;
  int64_t *next = &link->next_ids[is_uni], opened;
  for (; ngtcp2_conn_is_local_stream2(link->quic, id) && *next <= id; *next += 4) {
    if ((is_uni ? ngtcp2_conn_open_uni_stream : ngtcp2_conn_open_bidi_stream)(link->quic, &opened, nullptr) != 0) break;
    stream_new(link, opened);
  }
  return ngtcp2_conn_get_stream_user_data2(link->quic, id);
}

static uint64_t limited(uint64_t wanted, uint64_t limit, uint64_t used) {
  uint64_t left = limit > used ? limit - used : 0;
  return wanted < left ? wanted : left;
}

/* Returns the number of bytes accepted, or STREAM_BROKEN. `is_last` applies only if all are accepted. */
int64_t link_stream_send(Link *link, int64_t id, Bytes bytes, bool is_last) {
  ngtcp2_conn *quic = link->quic;
  Stream *stream = stream_of(link, id);
  if (stream == nullptr || stream->is_write_done) return STREAM_BROKEN;
  uint64_t length = limited(bytes.length, ngtcp2_conn_get_max_stream_data_left2(quic, id), stream->unsent_bytes);
  length = limited(length, ngtcp2_conn_get_max_data_left2(quic), link->unsent_bytes);
  length = limited(length, ngtcp2_conn_get_cwnd_left2(quic), link->unsent_bytes);
  if (length > 0) {
    Chunk *chunk = chunks_append(&stream->chunks, bytes.at, length);
    if (stream->unsent == nullptr) stream->unsent = chunk;
    stream->unsent_bytes += length;
    link->unsent_bytes += length;
  }
  stream->is_write_done = is_last && length == bytes.length;
  if (length > 0 || stream->is_write_done) enqueue(link, stream);
  return (int64_t)length;
}

void link_stream_prioritize(Link *link, int64_t id, bool is_urgent) {
  Stream *stream = stream_of(link, id);
  if (stream != nullptr) stream->is_urgent = is_urgent;
}

void link_stream_abort(Link *link, int64_t id, bool is_writing, uint64_t code) {
  Stream *stream = stream_of(link, id);
  if (stream == nullptr) return;
  if (is_writing) stop_writing(link, stream);
  else stream->is_read_done = true;
  // These calls fail only for a direction that the stream does not have, or without memory.
  int error = (is_writing ? ngtcp2_conn_shutdown_stream_write : ngtcp2_conn_shutdown_stream_read)(link->quic, 0, id, code);
  if (error == NGTCP2_ERR_NOMEM) abort();
}

void link_datagram_send(Link *link, Bytes bytes) {
  chunks_append(&link->datagrams, bytes.at, bytes.length);
  link->datagram_count += 1;
}

/* Returns 0 if the peer accepts no datagrams. */
size_t link_datagram_bytes_max(const Link *link) {
  const ngtcp2_transport_params *peer = ngtcp2_conn_get_remote_transport_params2(link->quic);
  if (peer == nullptr) return 0;
  uint64_t packet = limited(link->role.settings.max_tx_udp_payload_size, peer->max_udp_payload_size, 0);
  uint64_t fitting = packet - DATAGRAM_OVERHEAD_BYTES - ngtcp2_conn_get_dcid2(link->quic)->datalen;
  return limited(fitting, peer->max_datagram_frame_size, 1 + 2);
}

static ngtcp2_ssize write_datagram(Link *link, Bytes into, ngtcp2_tstamp now) {
  ngtcp2_vec data = {link->datagrams.first->bytes, link->datagrams.first->length};
  ngtcp2_ssize result = NGTCP2_ERR_WRITE_MORE;
  // A datagram that does not fit into a packet would block the queue, so it is dropped.
  int is_done = data.len == 0 || data.len > link_datagram_bytes_max(link);
  if (!is_done) {
    result = ngtcp2_conn_writev_datagram(link->quic, nullptr, nullptr, into.at, into.length, &is_done,
                                         NGTCP2_WRITE_DATAGRAM_FLAG_MORE, 0, &data, 1, now);
  }
  if (is_done) {
    chunks_shift(&link->datagrams);
    link->datagram_count -= 1;
  }
  return result;
}

static ngtcp2_ssize write_stream(Link *link, Bytes into, ngtcp2_tstamp now) {
  Stream *stream = link->first_sending;
  Chunk *chunk = stream->unsent;
  ngtcp2_vec data = {0};
  if (chunk != nullptr) data = (ngtcp2_vec){chunk->bytes + stream->sent_bytes, chunk->length - stream->sent_bytes};
  bool is_last = stream->is_write_done && data.len == stream->unsent_bytes;
  uint32_t flags = NGTCP2_WRITE_STREAM_FLAG_MORE | (is_last ? NGTCP2_WRITE_STREAM_FLAG_FIN : 0);
  ngtcp2_ssize sent = -1, result = ngtcp2_conn_writev_stream(link->quic, nullptr, nullptr, into.at, into.length, &sent, flags,
                                                             stream->id, &data, chunk != nullptr, now);
  if (result < 0 && result != NGTCP2_ERR_WRITE_MORE) return result;
  if (sent < 0) return result;
  stream->sent_bytes += (size_t)sent;
  stream->unsent_bytes -= (uint64_t)sent;
  link->unsent_bytes -= (uint64_t)sent;
  if (stream->unsent_bytes == 0) {
    dequeue(link, stream);
  } else if (stream->sent_bytes == chunk->length) {
    stream->unsent = chunk->next;
    stream->sent_bytes = 0;
  }
  return result;
}

/* Fills one UDP payload, with datagrams first. Returns its length, or an error of ngtcp2. */
ngtcp2_ssize link_write_packet(Link *link, Bytes into, ngtcp2_tstamp now) {
  ngtcp2_ssize result;
  do {
    result = link->datagrams.first != nullptr  ? write_datagram(link, into, now)
             : link->first_sending != nullptr ? write_stream(link, into, now)
                                           : ngtcp2_conn_write_pkt(link->quic, nullptr, nullptr, into.at, into.length, now);
  } while (result == NGTCP2_ERR_WRITE_MORE);
  return result;
}

void link_free_queues(Link *link) {
  while (link->first_sending != nullptr) dequeue(link, link->first_sending);
  while (link->streams != nullptr) stream_free(link, link->streams);
  while (link->datagrams.first != nullptr) chunks_shift(&link->datagrams);
  link->datagram_count = 0;
}

static int on_open(ngtcp2_conn *quic, int64_t id, void *self) {
  stream_new(self, id);
  return 0;
}

static int on_data(ngtcp2_conn *quic, uint32_t flags, int64_t id, uint64_t offset, const uint8_t *bytes, size_t length,
                   void *self, void *data) {
  Stream *stream = data;
  if (stream->is_read_done) {
    ngtcp2_conn_extend_max_offset(quic, length);
    return 0;
  }
  stream->is_read_done = (flags & NGTCP2_STREAM_DATA_FLAG_FIN) != 0;
  link_emit(self, stream->is_read_done ? STREAM_END : STREAM_DATA, (uint64_t)id, bytes, length);
  return 0;
}

static int on_reset(ngtcp2_conn *quic, int64_t id, uint64_t size, uint64_t code, void *self, void *data) {
  Stream *stream = data;
  if (!stream->is_read_done) link_emit(self, STREAM_RESET, (uint64_t)id, nullptr, 0);
  stream->is_read_done = true;
  return 0;
}

static int on_stop_sending(ngtcp2_conn *quic, int64_t id, uint64_t code, void *self, void *data) {
  stop_writing(self, data);
  return 0;
}

static int on_acknowledged(ngtcp2_conn *quic, int64_t id, uint64_t offset, uint64_t length, void *self, void *data) {
  Stream *stream = data;
  stream->acked_bytes += length;
  while (stream->chunks.first != nullptr && stream->acked_bytes >= stream->chunks.first->length) {
    stream->acked_bytes -= stream->chunks.first->length;
    chunks_shift(&stream->chunks);
  }
  return 0;
}

static int on_close(ngtcp2_conn *quic, uint32_t flags, int64_t id, uint64_t code, void *self, void *data) {
  Link *link = self;
  stream_free(link, data);
  if (ngtcp2_conn_is_local_stream2(quic, id)) return 0;
  if ((id & 2) == 0) {
    ngtcp2_conn_extend_max_streams_bidi(quic, 1);
  } else if (++link->closed_unis * CREDIT_STEPS >= link->role.parameters.initial_max_streams_uni) {
    ngtcp2_conn_extend_max_streams_uni(quic, link->closed_unis);
    link->closed_unis = 0;
  }
  return 0;
}

static int on_datagram(ngtcp2_conn *quic, uint32_t flags, const uint8_t *bytes, size_t length, void *self) {
  link_emit(self, DATAGRAM, 0, bytes, length);
  return 0;
}

void gossip_stream_callbacks(ngtcp2_callbacks *callbacks) {
  callbacks->stream_open = on_open;
  callbacks->recv_stream_data = on_data;
  callbacks->stream_reset = on_reset;
  callbacks->recv_stop_sending = on_stop_sending;
  callbacks->acked_stream_data_offset = on_acknowledged;
  callbacks->stream_close = on_close;
  callbacks->recv_datagram = on_datagram;
}

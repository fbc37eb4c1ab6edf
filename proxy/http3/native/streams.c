/* Connects ngtcp2's streams to nghttp3, turns requests into events, and holds responses until they are acknowledged. */
#include "quic.h"
#include <nghttp3_conn.h>
#include <stddef.h>

/* The memory that a chunk costs here and in the libraries in addition to its bytes. */
constexpr int CHUNK_ADDED_BYTES = 128;
/* A blocked stream becomes writable when it has this much free space. */
constexpr int WRITABLE_BYTES_MIN = 2 * CHUNK_BYTES_MAX;
/* QPACK expands one byte to as many as 80, so a connection's incomplete sections have a common limit. */
constexpr int INCOMPLETE_HEADS_MAX = 4;
constexpr int INCOMPLETE_BYTES_ADDED = 1 << 18;
/* Keeps the numbers of streams within the 32 bits of an event. */
constexpr int STREAM_ID_MAX = 1 << 30;
/* Time for which a request that may have a body waits for it, in case the client waits for a response first. */
constexpr int BODY_WAIT_MS = 500;
/* Number of requests that `release_queued_requests` moves to another connection. */
constexpr int QUEUED_REQUESTS_MAX = 1024;

/* Part of a response body. The libraries refer to its bytes until they are acknowledged or the stream closes. */
typedef struct Chunk {
  struct Chunk *next;
  size_t length;
  uint8_t bytes[];
} Chunk;

struct Stream {
  int64_t id;
  Stream *next, **link;
  Buffer fields; /* The header or trailer section that is being received, in the format of its event. */
  size_t field_bytes;
  int32_t field_flags;
  Chunk *first, *last, *unsent;
  size_t acknowledged_bytes; /* The acknowledged part of `first`. */
  size_t retained_bytes, retained_bytes_max;
  ngtcp2_tstamp start_due; /* Time at which a waiting request starts without its body, or 0 for no limit. */
  bool expects_no_body, announces_body, is_started, has_received_all, has_received_trailers;
  bool is_ignored;       /* Further bytes of the request are dropped. */
  bool is_from_chromium; /* See `stop_request`. */
  bool is_grpc, is_too_large;
  bool is_from_browser, is_from_firefox, is_forwarded, is_safe_method, is_surplus;
  bool has_authority, is_scheme_after_authority;
  uint8_t ordered_fields; /* Number of pseudo-headers that have arrived in Chromium's order. */
  bool has_head, has_ended, has_trailers, is_blocked, is_reset;
};

static int fail(Connection *c, int http_error) {
  if (http_error == 0) return 0;
  c->http_error = http_error;
  return NGTCP2_ERR_CALLBACK_FAILURE;
}

/* ------------------------------------------------------------ requests */

static void emit_fields(Connection *c, Stream *stream, int kind, bool is_last) {
  emit(c, kind, stream->id, stream->field_flags | (is_last ? IS_LAST : 0), stream->fields.at, stream->fields.length);
  c->field_bytes -= stream->fields.length;
  buffer_free(&stream->fields);
  stream->field_flags = 0;
  stream->field_bytes = 0;
}

/* While a request is in progress, PINGs keep the connection and its NAT mapping from expiring. */
static void count_requests(Connection *c, int change) {
  c->request_count += (size_t)change;
  ngtcp2_duration interval = 10 * NGTCP2_SECONDS;
  ngtcp2_duration client_idle = ngtcp2_conn_get_remote_transport_params2(c->quic)->max_idle_timeout;
  if (client_idle >= NGTCP2_SECONDS && client_idle / 2 < interval) interval = client_idle / 2;
  ngtcp2_conn_set_keep_alive_timeout(c->quic, c->request_count > 0 ? interval : UINT64_MAX);
}

/* Returns the part of `streams_max` that the client has used, and for which it has no new credit yet. */
static size_t used_credit(const Connection *c) { return c->opened_streams - c->replaced_streams; }

/* Firefox retries only safe methods after a reset. A proxy or library that copies a browser's headers may not retry. */
static bool can_retry_over_tcp(const Stream *stream) {
  if (!stream->is_from_browser || stream->is_forwarded || stream->is_grpc) return false;
  return stream->ordered_fields == 4 || (stream->is_from_firefox && stream->is_safe_method);
}

static void start_request(Connection *c, Stream *stream, bool is_last) {
  if (stream->is_started) return;
  stream->is_started = true;
  c->expects_response = is_last;
  count_requests(c, 1);
  stream->is_from_chromium &= !stream->is_grpc;
  if (stream->is_from_chromium) stream->field_flags |= IS_FROM_CHROMIUM;
  if (can_retry_over_tcp(stream)) stream->field_flags |= CAN_RETRY_OVER_TCP;
  c->may_have_queue |= stream->is_from_browser && used_credit(c) >= (size_t)c->endpoint->settings.streams_max / 2;
  emit_fields(c, stream, REQUEST, is_last);
}

static int begin_head(nghttp3_conn *http, int64_t id, void *self, void *unset) {
  Stream *stream = ngtcp2_conn_get_stream_user_data2(((Connection *)self)->quic, id);
  if (stream == nullptr) return NGHTTP3_ERR_CALLBACK_FAILURE;
  // All responses share the connection equally. With the client's priorities, one download would starve the rest.
  static const nghttp3_pri ROUND_ROBIN = {.urgency = NGHTTP3_DEFAULT_URGENCY, .inc = 1};
  int error = nghttp3_conn_set_server_stream_priority(http, id, &ROUND_ROBIN);
  return error != 0 ? error : nghttp3_conn_set_stream_user_data(http, id, stream);
}

static bool is_text(nghttp3_vec bytes, const char *text) {
  return bytes.len == strlen(text) && memcmp(bytes.base, text, bytes.len) == 0;
}

static bool has_text(nghttp3_vec bytes, const char *text) {
  return memmem(bytes.base, bytes.len, text, strlen(text)) != nullptr;
}

/* Records what a header reveals about the client and the request's upload. */
static void note_field(Stream *stream, int32_t token, nghttp3_vec name, nghttp3_vec value) {
  static const int32_t CHROMIUM_ORDER[] = {NGHTTP3_QPACK_TOKEN__METHOD, NGHTTP3_QPACK_TOKEN__AUTHORITY,
                                           NGHTTP3_QPACK_TOKEN__SCHEME, NGHTTP3_QPACK_TOKEN__PATH};
  if (stream->ordered_fields < 4 && token == CHROMIUM_ORDER[stream->ordered_fields]) stream->ordered_fields += 1;
  if (token == NGHTTP3_QPACK_TOKEN__METHOD) {
    stream->is_safe_method = is_text(value, "GET") || is_text(value, "HEAD") || is_text(value, "OPTIONS");
    stream->expects_no_body = stream->is_safe_method || is_text(value, "DELETE");
  } else if (token == NGHTTP3_QPACK_TOKEN_CONTENT_LENGTH) {
    stream->announces_body |= !is_text(value, "0");
  } else if (token == NGHTTP3_QPACK_TOKEN_CONTENT_TYPE) {
    stream->is_grpc = has_text(value, "application/grpc") && !has_text(value, "grpc-web");
  } else if (token == NGHTTP3_QPACK_TOKEN_USER_AGENT) {
    stream->is_from_chromium |= has_text(value, "Chrome/") || has_text(value, "Cronet/");
    stream->is_from_firefox = has_text(value, "Firefox/");
  } else if (token == NGHTTP3_QPACK_TOKEN__AUTHORITY) {
    stream->has_authority = true;
  } else if (token == NGHTTP3_QPACK_TOKEN__SCHEME) {
    stream->is_scheme_after_authority = stream->has_authority;
  } else if (is_text(name, "sec-fetch-mode")) {
    stream->is_from_browser = true;
    // Chromium's order of pseudo-headers identifies it even if its User-Agent is overridden.
    stream->is_from_chromium |= stream->is_scheme_after_authority;
  } else if (is_text(name, "via") || is_text(name, "forwarded") || is_text(name, "x-forwarded-for")) {
    stream->is_forwarded = true;
  } else if (is_text(name, "sec-ch-ua")) {
    stream->is_from_chromium = true;
  } else stream->announces_body |= is_text(name, "expect");
}

static int receive_field(nghttp3_conn *http, int64_t id, int32_t token, nghttp3_rcbuf *name_buffer,
                         nghttp3_rcbuf *value_buffer, uint8_t flags, void *self, void *stream_data) {
  Connection *c = self;
  Stream *stream = stream_data;
  nghttp3_vec name = nghttp3_rcbuf_get_buf(name_buffer), value = nghttp3_rcbuf_get_buf(value_buffer);
  size_t bytes_max = (size_t)c->endpoint->settings.head_bytes_max;
  uint32_t lengths[] = {(uint32_t)name.len, (uint32_t)value.len};
  size_t line_bytes;
  bool overflows = ckd_add(&line_bytes, name.len, value.len) || ckd_add(&line_bytes, line_bytes, 4) ||
                   ckd_add(&stream->field_bytes, stream->field_bytes, line_bytes);
  if (overflows || stream->field_bytes > bytes_max || stream->fields.length > bytes_max) {
    stream->field_flags |= IS_TOO_LARGE;
    return NGHTTP3_ERR_CALLBACK_FAILURE;
  }
  // The fields become HTTP/1.1 lines, so this check does not rely on nghttp3 having made it.
  if (!nghttp3_check_header_name(name.base, name.len) || !nghttp3_check_header_value(value.base, value.len)) {
    stream->field_flags |= IS_MALFORMED;
  }
  note_field(stream, token, name, value);
  buffer_append(&stream->fields, lengths, sizeof lengths);
  buffer_append(&stream->fields, name.base, name.len);
  buffer_append(&stream->fields, ": ", 2);
  buffer_append(&stream->fields, value.base, value.len);
  buffer_append(&stream->fields, "\r\n", 2);
  c->field_bytes += sizeof lengths + line_bytes;
  bool is_excessive = c->field_bytes > INCOMPLETE_HEADS_MAX * bytes_max + INCOMPLETE_BYTES_ADDED;
  return is_excessive ? fail(c, NGHTTP3_ERR_H3_EXCESSIVE_LOAD) : 0;
}

/*
 * The end of a stream can arrive in a later packet than its headers. A request that announces no body waits for
 * its end or its first bytes, because it would otherwise reach the machine with an empty chunked body.
 */
static int end_head(nghttp3_conn *http, int64_t id, int is_last, void *self, void *stream_data) {
  Connection *c = self;
  Stream *stream = stream_data;
  if (is_last) return 0;
  if (stream->announces_body || stream->is_grpc) start_request(c, stream, false);
  else if (!stream->expects_no_body) {
    stream->start_due = ngtcp2_conn_get_timestamp(c->quic) + BODY_WAIT_MS * NGTCP2_MILLISECONDS;
    if (stream->start_due < c->start_due) c->start_due = stream->start_due;
  }
  return 0;
}

/* Starts the requests that have waited long enough for their bodies. */
void http_start_overdue(Connection *c, ngtcp2_tstamp now) {
  c->start_due = UINT64_MAX;
  for (Stream *stream = c->streams; stream != nullptr; stream = stream->next) {
    if (stream->start_due == 0 || stream->is_started || stream->is_ignored) continue;
    if (stream->start_due <= now) start_request(c, stream, false);
    else if (stream->start_due < c->start_due) c->start_due = stream->start_due;
  }
}

/*
 * Handles an error of nghttp3 that concerns only one request (RFC 9114 section 4.1.2). Returns false for any other.
 * Such an error leaves the rest of nghttp3's state intact, as long as it gets no more bytes of that stream.
 */
static bool reject_request(Connection *c, Stream *stream, int error) {
  if (error == NGHTTP3_ERR_QPACK_HEADER_TOO_LARGE) stream->field_flags |= IS_TOO_LARGE;
  else if (error == NGHTTP3_ERR_MALFORMED_HTTP_HEADER || error == NGHTTP3_ERR_MALFORMED_HTTP_MESSAGING) {
    stream->field_flags |= IS_MALFORMED;
  } else if (!(stream->field_flags & IS_TOO_LARGE)) return false;
  stream->is_ignored = true;
  stream->is_too_large = stream->field_flags & IS_TOO_LARGE;
  if (stream->is_started) emit(c, MALFORMED, stream->id, 0, nullptr, 0);
  else start_request(c, stream, false);
  return true;
}

static int receive_body(nghttp3_conn *http, int64_t id, const uint8_t *bytes, size_t length, void *self,
                        void *stream) {
  start_request(self, stream, false);
  emit_data(self, id, bytes, length, false);
  return 0;
}

static int begin_trailers(nghttp3_conn *http, int64_t id, void *self, void *stream) {
  start_request(self, stream, false);
  ((Stream *)stream)->has_received_trailers = true;
  return 0;
}

/* A response to Chromium ends only after its upload, because a stream that has ended cannot be reset. */
static bool is_end_delayed(const Stream *stream) { return stream->is_from_chromium && !stream->has_received_all; }

/* Sends the end of the response if `is_end_delayed` has delayed it. Returns an error of nghttp3. */
static int end_upload(Connection *c, Stream *stream) {
  bool should_resume = is_end_delayed(stream) && stream->has_ended && !stream->is_reset;
  stream->has_received_all = true;
  return should_resume ? nghttp3_conn_resume_stream(c->http, stream->id) : 0;
}

static int end_request(nghttp3_conn *http, int64_t id, void *self, void *stream_data) {
  Stream *stream = stream_data;
  if (stream == nullptr || stream->has_received_all) return 0;
  if (!stream->is_started) start_request(self, stream, true);
  else if (stream->has_received_trailers) emit_fields(self, stream, TRAILERS, true);
  else emit_data(self, id, nullptr, 0, true);
  return end_upload(self, stream);
}

/* ------------------------------------------------------------ responses */

size_t stream_retained_bytes(const Stream *stream) { return stream->retained_bytes; }

static void unblock(Connection *c, Stream *stream, bool is_starved) {
  if (stream->is_blocked) emit(c, WRITABLE, stream->id, is_starved, nullptr, 0);
  stream->is_blocked = false;
}

static nghttp3_ssize lend_body(nghttp3_conn *http, int64_t id, nghttp3_vec *vectors, size_t count, uint32_t *flags,
                               void *self, void *stream_data) {
  Stream *stream = stream_data;
  Chunk *chunk = stream->unsent;
  if (chunk != nullptr) {
    vectors[0] = (nghttp3_vec){chunk->bytes, chunk->length};
    stream->unsent = chunk->next;
  }
  if (stream->unsent == nullptr && stream->has_ended && !is_end_delayed(stream)) {
    *flags |= NGHTTP3_DATA_FLAG_EOF | (stream->has_trailers ? NGHTTP3_DATA_FLAG_NO_END_STREAM : 0);
  } else if (chunk == nullptr) {
    ((Connection *)self)->has_body_run_dry = true;
    unblock(self, stream, true);
    return NGHTTP3_ERR_WOULDBLOCK;
  }
  return chunk != nullptr;
}

static void free_first_chunk(Stream *stream) {
  Chunk *chunk = stream->first;
  stream->first = chunk->next;
  stream->retained_bytes -= chunk->length + CHUNK_ADDED_BYTES;
  free(chunk);
}

static int release_body(nghttp3_conn *http, int64_t id, uint64_t length, void *self, void *stream_data) {
  Stream *stream = stream_data;
  stream->acknowledged_bytes += length;
  while (stream->first != stream->unsent && stream->acknowledged_bytes >= stream->first->length) {
    stream->acknowledged_bytes -= stream->first->length;
    free_first_chunk(stream);
  }
  if (stream->retained_bytes + WRITABLE_BYTES_MIN <= stream->retained_bytes_max) unblock(self, stream, false);
  return 0;
}

/* Copies bytes until the stream retains `limit`, and removes them from `bytes`. Returns an error of nghttp3. */
int stream_send(Connection *c, Stream *stream, Bytes *bytes, bool is_last, size_t limit) {
  if (stream->is_reset || stream->has_ended || !stream->has_head) {
    bytes->length = 0;
    return 0;
  }
  stream->retained_bytes_max = limit;
  bool has_progress = bytes->length == 0;
  while (bytes->length > 0 && stream->retained_bytes < limit) {
    size_t length = bytes->length < CHUNK_BYTES_MAX ? bytes->length : CHUNK_BYTES_MAX;
    Chunk *chunk = malloc(sizeof *chunk + length);
    if (chunk == nullptr) return NGHTTP3_ERR_NOMEM;
    *chunk = (Chunk){nullptr, length};
    memcpy(chunk->bytes, bytes->at, length);
    *(stream->first == nullptr ? &stream->first : &stream->last->next) = chunk;
    stream->last = chunk;
    if (stream->unsent == nullptr) stream->unsent = chunk;
    stream->retained_bytes += length + CHUNK_ADDED_BYTES;
    *bytes = (Bytes){bytes->at + length, bytes->length - length};
    has_progress = true;
  }
  stream->is_blocked = bytes->length > 0;
  stream->has_ended = is_last && !stream->is_blocked;
  // Resuming a stream without new bytes would report it as starved again, in an endless loop.
  return has_progress ? nghttp3_conn_resume_stream(c->http, stream->id) : 0;
}

/* nghttp3 copies the fields and converts their names to lower case. Returns an error of nghttp3. */
int stream_send_fields(Connection *c, Stream *stream, const nghttp3_nv *fields, size_t count, int section) {
  static const nghttp3_data_reader BODY = {lend_body};
  bool is_trailers = section == TRAILER_SECTION;
  if (stream->is_reset || stream->has_ended || !stream->is_started || stream->has_head != is_trailers) return 0;
  if (section == INTERIM_HEAD) return nghttp3_conn_submit_info(c->http, stream->id, fields, count);
  stream->has_head = true;
  stream->has_ended = section != FINAL_HEAD;
  stream->has_trailers = is_trailers;
  if (!is_trailers) {
    bool is_last = section == ONLY_HEAD && !is_end_delayed(stream);
    return nghttp3_conn_submit_response(c->http, stream->id, fields, count, is_last ? nullptr : &BODY);
  }
  int error = nghttp3_conn_submit_trailers(c->http, stream->id, fields, count);
  return error != 0 ? error : nghttp3_conn_resume_stream(c->http, stream->id);
}

/*
 * Drops the rest of a request, and lets the response continue. Chromium reads no response before it has sent the
 * complete request, and hangs forever if STOP_SENDING interrupts that. It gets unlimited credit instead, as does
 * a client whose headers were too large to identify it.
 */
static int stop_request(Connection *c, Stream *stream) {
  if (stream->has_received_all) return 0;
  stream->is_ignored = true;
  int error = stream->is_from_chromium || stream->is_too_large
                  ? ngtcp2_conn_extend_max_stream_offset(c->quic, stream->id, 1ULL << 40)
                  : ngtcp2_conn_shutdown_stream_read(c->quic, 0, stream->id, NGHTTP3_H3_NO_ERROR);
  return error == 0 ? 0 : NGHTTP3_ERR_NOMEM;
}

/* With H3_NO_ERROR, only the request is stopped. Returns an error of nghttp3. */
int stream_reset(Connection *c, Stream *stream, uint64_t code) {
  if (stream->is_reset) return 0;
  if (code == NGHTTP3_H3_NO_ERROR) return stop_request(c, stream);
  stream->is_reset = stream->is_ignored = true;
  stream->is_blocked = false;
  nghttp3_conn_shutdown_stream_write(c->http, stream->id);
  return ngtcp2_conn_shutdown_stream(c->quic, 0, stream->id, code) == 0 ? 0 : NGHTTP3_ERR_NOMEM;
}

/* Writes one packet with the data of as many streams as fit. */
ngtcp2_ssize http_write_packet(ngtcp2_conn *quic, ngtcp2_path *path, ngtcp2_pkt_info *info, uint8_t *into,
                               size_t room, ngtcp2_tstamp now, void *self) {
  Connection *c = self;
  for (;;) {
    nghttp3_vec lent[8];
    ngtcp2_vec vectors[8];
    int64_t id = -1;
    int is_last = 0;
    nghttp3_ssize count = 0;
    c->has_body_run_dry = false;
    if (c->http != nullptr && ngtcp2_conn_get_max_data_left2(quic) > 0) {
      count = nghttp3_conn_writev_stream(c->http, &id, &is_last, lent, 8);
    }
    if (count < 0) return fail(c, (int)count);
    // nghttp3 tries only one stream per call, although others may have data.
    if (id < 0 && c->has_body_run_dry) continue;
    for (nghttp3_ssize at = 0; at < count; at++) vectors[at] = (ngtcp2_vec){lent[at].base, lent[at].len};
    uint32_t flags = NGTCP2_WRITE_STREAM_FLAG_MORE | (is_last ? NGTCP2_WRITE_STREAM_FLAG_FIN : 0);
    ngtcp2_ssize accepted = -1;
    ngtcp2_ssize length =
        ngtcp2_conn_writev_stream(quic, path, info, into, room, &accepted, flags, id, vectors, (size_t)count, now);
    if (length == NGTCP2_ERR_STREAM_DATA_BLOCKED) nghttp3_conn_block_stream(c->http, id);
    else if (length == NGTCP2_ERR_STREAM_SHUT_WR) nghttp3_conn_shutdown_stream_write(c->http, id);
    else if (length < 0 && length != NGTCP2_ERR_WRITE_MORE) return length;
    else if (accepted >= 0 && fail(c, nghttp3_conn_add_write_offset(c->http, id, (size_t)accepted)) != 0) {
      return NGTCP2_ERR_CALLBACK_FAILURE;
    }
    if (length >= 0) return length;
  }
}

/* ------------------------------------------------------------ callbacks of ngtcp2 */

/* Each MAX_STREAMS frame costs a packet and its ACK, so it waits while the client has ample credit. */
static void replace_streams(Connection *c) {
  size_t limit = (size_t)c->endpoint->settings.streams_max, owed = c->closed_streams - c->replaced_streams;
  if (c->surplus_id > 0 || (owed < limit / 8 && used_credit(c) < limit / 2)) return;
  ngtcp2_conn_extend_max_streams_bidi(c->quic, owed);
  c->replaced_streams = c->closed_streams;
  nghttp3_conn_set_max_client_streams_bidi(c->http, limit + c->replaced_streams);
}

static int open_stream(ngtcp2_conn *quic, int64_t id, void *self) {
  Connection *c = self;
  if (c->http == nullptr) return NGTCP2_ERR_CALLBACK_FAILURE;
  if (!ngtcp2_is_bidi_stream(id)) return 0;
  Stream *stream = id < STREAM_ID_MAX ? malloc(sizeof *stream) : nullptr;
  if (stream == nullptr) return fail(c, NGHTTP3_ERR_H3_EXCESSIVE_LOAD);
  *stream = (Stream){.id = id, .next = c->streams, .link = &c->streams};
  if (c->streams != nullptr) c->streams->link = &stream->next;
  c->streams = stream;
  stream->is_ignored = stream->is_surplus = c->surplus_id > 0 && id >= c->surplus_id;
  if ((size_t)id / 4 >= c->opened_streams) c->opened_streams = (size_t)id / 4 + 1;
  replace_streams(c);
  int error = ngtcp2_conn_set_stream_user_data(quic, id, stream);
  if (error != 0 || !stream->is_surplus || !c->is_goaway_acknowledged) return error;
  return fail(c, stream_reset(c, stream, NGHTTP3_H3_REQUEST_REJECTED));
}

static void free_stream(Stream *stream) {
  *stream->link = stream->next;
  if (stream->next != nullptr) stream->next->link = stream->link;
  while (stream->first != nullptr) free_first_chunk(stream);
  buffer_free(&stream->fields);
  free(stream);
}

static int close_stream(ngtcp2_conn *quic, uint32_t flags, int64_t id, uint64_t code, void *self, void *stream_data) {
  Connection *c = self;
  Stream *stream = stream_data;
  int error = nghttp3_conn_close_stream(c->http, id, code);
  if (error != 0 && error != NGHTTP3_ERR_STREAM_NOT_FOUND) return fail(c, error);
  if (stream == nullptr) return 0;
  if (stream->is_started) {
    count_requests(c, -1);
    emit(c, FINISHED, id, 0, nullptr, 0);
  }
  c->field_bytes -= stream->fields.length;
  free_stream(stream);
  c->closed_streams += 1;
  replace_streams(c);
  return 0;
}

static int cancel(ngtcp2_conn *quic, int64_t id, uint64_t code, void *self, void *stream_data) {
  Stream *stream = stream_data;
  if (stream == nullptr || stream->is_reset) return 0;
  if (!stream->is_surplus) emit(self, CANCELLED, id, 0, nullptr, 0);
  return fail(self, stream_reset(self, stream, NGHTTP3_H3_REQUEST_CANCELLED));
}

static int end_ignored(Connection *c, Stream *stream) {
  if (stream->is_reset || stream->has_received_all) return 0;
  emit(c, DISCARDED, stream->id, 0, nullptr, 0);
  return fail(c, end_upload(c, stream));
}

/* Credit for the bytes of a body is returned to the stream by JavaScript, after it has forwarded them. */
static int receive_stream(ngtcp2_conn *quic, uint32_t flags, int64_t id, uint64_t offset, const uint8_t *bytes,
                          size_t length, void *self, void *stream_data) {
  Connection *c = self;
  Stream *stream = stream_data;
  bool is_last = flags & NGTCP2_STREAM_DATA_FLAG_FIN;
  ngtcp2_conn_extend_max_offset(quic, length);
  if (stream != nullptr && stream->is_ignored) {
    if (is_last) return end_ignored(c, stream);
    if (stream->is_from_chromium && length > 0) emit(c, DISCARDED, id, (int32_t)length, nullptr, 0);
    return 0;
  }
  // nghttp3 would close the connection for a stream that ends before its first byte.
  if (stream != nullptr && is_last && offset + length == 0) return cancel(quic, id, 0, c, stream);
  nghttp3_ssize framing_bytes = qpack_read_stream(c, id, bytes, length, is_last);
  if (framing_bytes >= 0) return ngtcp2_conn_extend_max_stream_offset(quic, id, (uint64_t)framing_bytes);
  if (c->http_error != 0) return NGTCP2_ERR_CALLBACK_FAILURE;
  if (stream == nullptr || !reject_request(c, stream, (int)framing_bytes)) return fail(c, (int)framing_bytes);
  return is_last ? end_ignored(c, stream) : 0;
}

/* A reset that arrived before the GOAWAY would make a browser retry on this connection, or give up HTTP/3. */
static int reject_surplus(Connection *c) {
  int error = 0;
  c->is_goaway_acknowledged = true;
  for (Stream *stream = c->streams; stream != nullptr && error == 0; stream = stream->next) {
    if (stream->is_surplus) error = stream_reset(c, stream, NGHTTP3_H3_REQUEST_REJECTED);
  }
  return error;
}

static int acknowledge(ngtcp2_conn *quic, int64_t id, uint64_t offset, uint64_t length, void *self, void *stream) {
  Connection *c = self;
  int error = nghttp3_conn_add_ack_offset(c->http, id, length);
  if (error == 0 && c->surplus_id > 0 && c->goaways_sent == 2 && !ngtcp2_is_bidi_stream(id)) error = reject_surplus(c);
  return fail(c, error);
}

static int widen_window(ngtcp2_conn *quic, int64_t id, uint64_t offset_max, void *self, void *stream) {
  return fail(self, nghttp3_conn_unblock_stream(((Connection *)self)->http, id));
}

/* A client that abandons its upload still reads a complete or early response (RFC 9114 section 4.1). */
static int abandon_request(ngtcp2_conn *quic, int64_t id, uint64_t size, uint64_t code, void *self, void *stream_data) {
  Stream *stream = stream_data;
  if (stream == nullptr || !(stream->has_ended || stream->is_ignored)) return cancel(quic, id, code, self, stream);
  return end_ignored(self, stream);
}

void stream_callbacks(ngtcp2_callbacks *callbacks) {
  callbacks->stream_open = open_stream;
  callbacks->stream_close = close_stream;
  callbacks->recv_stream_data = receive_stream;
  callbacks->acked_stream_data_offset = acknowledge;
  callbacks->extend_max_stream_data = widen_window;
  callbacks->recv_stop_sending = cancel;
  callbacks->stream_reset = abandon_request;
}

/* ------------------------------------------------------------ the session */

static int stop_reading(nghttp3_conn *http, int64_t id, uint64_t code, void *self, void *stream) {
  return ngtcp2_conn_shutdown_stream_read(((Connection *)self)->quic, 0, id, code);
}

static int stop_writing(nghttp3_conn *http, int64_t id, uint64_t code, void *self, void *stream) {
  return ngtcp2_conn_shutdown_stream_write(((Connection *)self)->quic, 0, id, code);
}

/* Returns an error of nghttp3. QPACK's dynamic tables are off, so no header section waits for another stream. */
int http_begin(Connection *c) {
  static const nghttp3_callbacks CALLBACKS = {
      .begin_headers = begin_head,      .recv_header = receive_field,  .end_headers = end_head,
      .begin_trailers = begin_trailers, .recv_trailer = receive_field, .recv_data = receive_body,
      .end_stream = end_request,        .stop_sending = stop_reading,  .reset_stream = stop_writing,
      .acked_stream_data = release_body, .rand = random_bytes,
  };
  nghttp3_settings settings;
  nghttp3_settings_default(&settings);
  settings.max_field_section_size = (uint64_t)c->endpoint->settings.head_bytes_max;
  settings.qpack_max_dtable_capacity = settings.qpack_encoder_max_dtable_capacity = 0;
  int64_t ids[3];
  for (int at = 0; at < 3; at++) {
    if (ngtcp2_conn_open_uni_stream(c->quic, &ids[at], nullptr) != 0) return NGHTTP3_ERR_H3_GENERAL_PROTOCOL_ERROR;
  }
  nghttp3_conn *http;
  int error = nghttp3_conn_server_new(&http, &CALLBACKS, &settings, &c->http_memory, c);
  if (error != 0) return error;
  c->http = http;
  nghttp3_conn_set_max_client_streams_bidi(http, (uint64_t)c->endpoint->settings.streams_max);
  nghttp3_conn_set_max_concurrent_streams(http, (size_t)c->endpoint->settings.streams_max);
  error = nghttp3_conn_bind_control_stream(http, ids[0]);
  return error != 0 ? error : nghttp3_conn_bind_qpack_streams(http, ids[1], ids[2]);
}

/*
 * Browsers never move a request that waits for stream credit to another connection, but they do retry one that a
 * GOAWAY rejects. The bytes of the surplus streams are dropped, so they cost no more than their state. Firefox does
 * not retry a POST, so a browser's first `streams_max` queued requests are served.
 */
static void release_queued_requests(Connection *c) {
  size_t limit = (size_t)c->endpoint->settings.streams_max, served = c->may_have_queue ? limit : 0;
  size_t credit = limit + c->replaced_streams + served;
  c->surplus_id = 4 * (int64_t)credit;
  ngtcp2_conn_extend_max_streams_bidi(c->quic, served + QUEUED_REQUESTS_MAX);
  nghttp3_conn_set_max_client_streams_bidi(c->http, credit + QUEUED_REQUESTS_MAX);
}

/* Replaces stage 1 of `http_go_away`. Ignores all further streams, including those that wait for credit. */
void http_hold_requests(Connection *c) {
  if (c->http == nullptr || c->goaways_sent > 0 || c->opened_streams == 0) return;
  size_t credit = (size_t)c->endpoint->settings.streams_max + c->replaced_streams;
  c->goaways_sent = 1;
  c->surplus_id = 4 * (int64_t)c->opened_streams;
  ngtcp2_conn_extend_max_streams_bidi(c->quic, QUEUED_REQUESTS_MAX);
  nghttp3_conn_set_max_client_streams_bidi(c->http, credit + QUEUED_REQUESTS_MAX);
}

/* Rejects exactly the surplus streams, if there is credit for any. nghttp3 derives the ID from a private field. */
static int send_final_goaway(Connection *c) {
  if (c->surplus_id > 0) c->http->rx.max_stream_id_bidi = c->surplus_id - 4;
  return nghttp3_conn_shutdown(c->http);
}

/*
 * Stage 1 asks the client to open no more streams, and stage 2 rejects further streams. Each is sent once. A client
 * that may have queued requests gets credit instead of stage 1, because Firefox ignores credit next to a GOAWAY.
 */
int http_go_away(Connection *c, int stage) {
  if (c->http == nullptr || stage <= c->goaways_sent) return 0;
  c->goaways_sent = stage;
  if (stage == 2) return send_final_goaway(c);
  bool is_blocked = used_credit(c) == (size_t)c->endpoint->settings.streams_max;
  if (!is_blocked && !c->may_have_queue) return nghttp3_conn_submit_shutdown_notice(c->http);
  release_queued_requests(c);
  return 0;
}

void http_free(Connection *c) {
  nghttp3_conn_del(c->http);
  c->http = nullptr;
  while (c->streams != nullptr) free_stream(c->streams);
}

/* The queue of events for JavaScript. `EVENT` in `../binding.ts` describes each kind. */
#include "quic.h"

/* A queue that has grown beyond this size is freed once it is empty. */
constexpr int RETAINED_BYTES_MAX = 1 << 18;

static size_t padded(size_t length) { return (length + 3) & ~(size_t)3; }

static void append_payload(Buffer *buffer, const void *bytes, size_t length) {
  buffer_append(buffer, bytes, length);
  buffer_append(buffer, "\0\0\0", padded(buffer->length) - buffer->length);
}

/* The kinds before REQUEST concern the connection, and are never delayed. */
static Events *queue_of(Connection *c, int kind) {
  return c->is_delaying && kind >= REQUEST ? &c->delayed : &c->endpoint->events;
}

void emit(Connection *c, int kind, int64_t stream_id, int32_t value, const void *bytes, size_t length) {
  Events *events = queue_of(c, kind);
  Event event = {kind, c->id, (int32_t)(stream_id / 4), value, (int32_t)length};
  events->last_at = events->bytes.length;
  buffer_append(&events->bytes, &event, sizeof event);
  append_payload(&events->bytes, bytes, length);
}

/* Joins the data of consecutive packets, so that an upload does not cost one write to the machine for each. */
void emit_data(Connection *c, int64_t stream_id, const uint8_t *bytes, size_t length, bool is_last) {
  Events *events = queue_of(c, DATA);
  for (; length > CHUNK_BYTES_MAX; bytes += CHUNK_BYTES_MAX, length -= CHUNK_BYTES_MAX) {
    emit(c, DATA, stream_id, 0, bytes, CHUNK_BYTES_MAX);
  }
  Event *last = events->read_at < events->bytes.length ? (Event *)(events->bytes.at + events->last_at) : nullptr;
  bool can_join = last != nullptr && last->kind == DATA && last->connection == c->id &&
                  last->stream == stream_id / 4 && last->length + length <= CHUNK_BYTES_MAX;
  if (!can_join) return emit(c, DATA, stream_id, is_last, bytes, length);
  events->bytes.length = events->last_at + sizeof *last + last->length;
  last->length += (int32_t)length;
  last->value = is_last;
  append_payload(&events->bytes, bytes, length);
}

void events_release_delayed(Connection *c) {
  c->is_delaying = false;
  if (c->delayed.bytes.length == 0) return;
  Events *events = &c->endpoint->events;
  events->last_at = events->bytes.length + c->delayed.last_at;
  buffer_append(&events->bytes, c->delayed.bytes.at, c->delayed.bytes.length);
  buffer_free(&c->delayed.bytes);
}

/* Moves as many complete events as fit to `into`, and returns their size. */
size_t events_take(Events *events, Bytes into) {
  size_t start = events->read_at, end = start;
  while (end < events->bytes.length) {
    size_t next = end + sizeof(Event) + padded(((Event *)(events->bytes.at + end))->length);
    if (next - start > into.length) break;
    end = next;
  }
  if (end > start) memcpy(into.at, events->bytes.at + start, end - start);
  events->read_at = end;
  if (end == events->bytes.length) {
    events->read_at = events->bytes.length = 0;
    if (events->bytes.capacity > RETAINED_BYTES_MAX) buffer_free(&events->bytes);
  }
  return end - start;
}

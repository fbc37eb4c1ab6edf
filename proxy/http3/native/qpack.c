/*
 * Builds nghttp3's QPACK code with a configurable limit on a field's size. The library's fixed limits are 256
 * bytes for a name and 64 KiB for a value, which would reject requests that HTTP/2 accepts. The linker uses
 * this copy instead of the one in the archive. This file depends on the internals of the pinned nghttp3.
 */
#include "quic.h"
#include <nghttp3_conn.h>

static thread_local size_t field_bytes_max;

#undef NGHTTP3_QPACK_MAX_NAMELEN
#undef NGHTTP3_QPACK_MAX_VALUELEN
#define NGHTTP3_QPACK_MAX_NAMELEN field_bytes_max
#define NGHTTP3_QPACK_MAX_VALUELEN field_bytes_max
#include <nghttp3_qpack.c>

/* Like `nghttp3_conn_read_stream2`, but the connection stays usable after a field that is too large. */
nghttp3_ssize qpack_read_stream(Connection *c, int64_t id, const uint8_t *bytes, size_t length, bool is_last) {
  // nghttp3 assumes that Huffman decoding expands a field by 8/5.
  field_bytes_max = 2 * (size_t)c->endpoint->settings.head_bytes_max;
  nghttp3_ssize result =
      nghttp3_conn_read_stream2(c->http, id, bytes, length, is_last, ngtcp2_conn_get_timestamp(c->quic));
  // Without a dynamic table, the decoder has no state that an abandoned section could corrupt.
  if (result == NGHTTP3_ERR_QPACK_HEADER_TOO_LARGE && ngtcp2_is_bidi_stream(id)) c->http->qdec.ctx.bad = 0;
  return result;
}

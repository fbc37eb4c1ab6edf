/*
 * Tracks WebSocket frame boundaries while the addon bridges a tunnel. The fields and phases are those of
 * `FrameCursor` in `proxy/exchange/core/websocket-frames.ts`, which continues from this position when
 * the bridge stops. Lengths are doubles so that both cursors round them in the same way.
 */
#pragma once
#include "addon.h"

enum { FRAME_FIRST, FRAME_SECOND, FRAME_LENGTH, FRAME_MASK, FRAME_PAYLOAD };

typedef struct {
  double phase, left, payload, is_masked;
} FrameCursor;

static inline void read_frame_header_byte(FrameCursor *cursor, unsigned char byte) {
  if (cursor->phase == FRAME_FIRST) {
    cursor->phase = FRAME_SECOND;
  } else if (cursor->phase == FRAME_SECOND) {
    int length = byte & 0x7f;
    *cursor = (FrameCursor){.phase = FRAME_LENGTH,
                            .left = length < 126 ? 0 : length == 126 ? 2 : 8,
                            .payload = length < 126 ? length : 0,
                            .is_masked = byte >> 7};
  } else {
    cursor->payload = cursor->payload * 256 + byte;
    cursor->left -= 1;
  }
}

/* Moves past every part of the frame that has no bytes left. */
static inline void skip_finished_parts(FrameCursor *cursor) {
  while (cursor->phase >= FRAME_LENGTH && cursor->left == 0) {
    if (cursor->phase == FRAME_LENGTH) cursor->left = cursor->is_masked ? 4 : 0;
    else if (cursor->phase == FRAME_MASK) cursor->left = cursor->payload;
    cursor->phase = cursor->phase >= FRAME_PAYLOAD ? FRAME_FIRST : cursor->phase + 1;
  }
}

static inline void advance_frames(FrameCursor *cursor, Bytes bytes) {
  for (size_t at = 0; at < bytes.length; skip_finished_parts(cursor)) {
    if (cursor->phase < FRAME_MASK) {
      read_frame_header_byte(cursor, bytes.at[at++]);
      continue;
    }
    size_t available = bytes.length - at;
    size_t skipped = cursor->left < (double)available ? (size_t)cursor->left : available;
    cursor->left -= (double)skipped;
    at += skipped;
  }
}

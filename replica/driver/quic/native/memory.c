/* A growable buffer, and an allocator that counts the memory of one connection. */
#include "quic-common.h"
#include <malloc.h>

/* Aborts if out of memory, as V8 does. A lost event would leak a connection or corrupt a body. */
void buffer_append(Buffer *buffer, const void *bytes, size_t length) {
  if (length == 0) return;
  if (length > buffer->capacity - buffer->length) {
    size_t needed;
    if (ckd_add(&needed, buffer->length, length) || ckd_add(&buffer->capacity, needed, needed / 2 + 256)) abort();
    buffer->at = realloc(buffer->at, buffer->capacity);
    if (buffer->at == nullptr) abort();
  }
  memcpy(buffer->at + buffer->length, bytes, length);
  buffer->length += length;
}

void buffer_free(Buffer *buffer) {
  free(buffer->at);
  *buffer = (Buffer){0};
}

static void *counted(size_t *total, void *memory) {
  *total += malloc_usable_size(memory);
  return memory;
}

void *count_malloc(size_t size, void *total) { return counted(total, malloc(size)); }
void *count_calloc(size_t count, size_t size, void *total) { return counted(total, calloc(count, size)); }

void count_free(void *memory, void *total) {
  *(size_t *)total -= malloc_usable_size(memory);
  free(memory);
}

void *count_realloc(void *memory, size_t size, void *total) {
  size_t before = malloc_usable_size(memory);
  void *moved = realloc(memory, size);
  if (moved != nullptr || size == 0) *(size_t *)total -= before;
  return counted(total, moved);
}

/* Helpers for reading arguments and building results, shared by the native addons. */
#pragma once
#define _GNU_SOURCE
#define NAPI_VERSION 8
#include <node_api.h>
#include <stdckdint.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

constexpr int ARGUMENTS_MAX = 8;

/* One call from JavaScript. An invalid argument throws a TypeError and clears `is_ok`. */
typedef struct {
  napi_env env;
  napi_value args[ARGUMENTS_MAX];
  void *self; /* The data pointer that the function was created with. */
  bool is_ok;
} Call;

typedef struct {
  unsigned char *at;
  size_t length;
} Bytes;

typedef struct {
  const char *name;
  napi_callback function;
} Function;

static inline Call call_of(napi_env env, napi_callback_info info, size_t count) {
  Call call = {.env = env};
  call.is_ok = napi_get_cb_info(env, info, &count, call.args, nullptr, &call.self) == napi_ok;
  return call;
}

static inline void require(Call *call, bool holds, const char *what) {
  if (holds || !call->is_ok) return;
  call->is_ok = false;
  napi_throw_type_error(call->env, nullptr, what);
}

static inline int32_t int_at(Call *call, int index) {
  int32_t value = -1;
  napi_status status = napi_get_value_int32(call->env, call->args[index], &value);
  require(call, status == napi_ok, "expected an integer");
  return value;
}

static inline Bytes bytes_of(Call *call, napi_value value) {
  void *at = nullptr;
  size_t length = 0;
  require(call, napi_get_buffer_info(call->env, value, &at, &length) == napi_ok, "expected bytes");
  return (Bytes){at, length};
}

/* Reads a buffer argument, truncated to the length given in the next argument. */
static inline Bytes first_bytes_at(Call *call, int index) {
  Bytes bytes = bytes_of(call, call->args[index]);
  int32_t length = int_at(call, index + 1);
  require(call, length >= 0 && (size_t)length <= bytes.length, "a length is out of range");
  return (Bytes){bytes.at, (size_t)length};
}

/*
 * Reads a buffer argument and keeps its memory from being garbage-collected until the thread exits.
 */
static inline Bytes kept_bytes_at(Call *call, int index) {
  Bytes bytes = bytes_of(call, call->args[index]);
  napi_value buffer;
  napi_ref kept;
  if (!call->is_ok) return bytes;
  napi_get_typedarray_info(call->env, call->args[index], nullptr, nullptr, nullptr, &buffer, nullptr);
  require(call, napi_create_reference(call->env, buffer, 1, &kept) == napi_ok, "expected a view");
  return bytes;
}

static inline napi_value int_result(Call *call, int64_t value) {
  napi_value result = nullptr;
  napi_create_int32(call->env, (int32_t)value, &result);
  return result;
}

/* Creates an object with the given functions. The list ends with an entry whose name is NULL. */
static inline napi_value object_of(napi_env env, const Function *functions, void *self) {
  napi_value object, function;
  napi_create_object(env, &object);
  for (const Function *one = functions; one->name != nullptr; one++) {
    napi_create_function(env, one->name, NAPI_AUTO_LENGTH, one->function, self, &function);
    napi_set_named_property(env, object, one->name, function);
  }
  return object;
}

/*
 * Grows an array so that `index` is valid, zeroing the new elements. Returns false if out of
 * memory.
 */
static inline bool make_room(void *array, size_t *count, size_t size, size_t index) {
  if (index < *count) return true;
  size_t more, bytes;
  if (ckd_mul(&more, index, 2) || ckd_add(&more, more, 64) || ckd_mul(&bytes, more, size)) return false;
  char *grown = realloc(*(void **)array, bytes);
  if (grown == nullptr) return false;
  memset(grown + *count * size, 0, (more - *count) * size);
  *(void **)array = grown;
  *count = more;
  return true;
}

static inline void *external_of(Call *call, napi_value value, const napi_type_tag *tag) {
  bool is_tagged = false;
  void *pointer = nullptr;
  napi_check_object_type_tag(call->env, value, tag, &is_tagged);
  require(call, is_tagged, "expected a native object of another type");
  if (call->is_ok) napi_get_value_external(call->env, value, &pointer);
  return pointer;
}

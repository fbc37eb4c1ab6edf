/* Gives memory back to the system in ways that Node has no function for. */
#include "addon.h"
#include <malloc.h>

/* `v8::Isolate::GetCurrent` and `MemoryPressureNotification`, of V8's public API, by their names in C++. */
void *current_isolate(void) __asm__("_ZN2v87Isolate10GetCurrentEv");
void notify_pressure(void *isolate, int level) __asm__(
    "_ZN2v87Isolate26MemoryPressureNotificationENS_19MemoryPressureLevelE");

/* `v8::MemoryPressureLevel`. */
enum { NO_PRESSURE, MODERATE_PRESSURE };

napi_value shrink_heap(napi_env env, napi_callback_info info) {
  (void)env, (void)info;
  // Only a rise of the level starts a collection.
  notify_pressure(current_isolate(), NO_PRESSURE);
  notify_pressure(current_isolate(), MODERATE_PRESSURE);
  notify_pressure(current_isolate(), NO_PRESSURE);
  return NULL;
}

napi_value trim_allocator(napi_env env, napi_callback_info info) {
  (void)env, (void)info;
#ifdef __GLIBC__
  malloc_trim(0);
#endif
  return NULL;
}

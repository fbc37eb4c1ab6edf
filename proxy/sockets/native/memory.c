/* Returns memory to the operating system in ways that Node does not expose. */
#include "addon.h"
#include <malloc.h>

/*
 * `v8::Isolate::GetCurrent` and `MemoryPressureNotification` from V8's public API, by their mangled
 * names.
 */
void *current_isolate(void) __asm__("_ZN2v87Isolate10GetCurrentEv");
void notify_pressure(void *isolate, int level) __asm__(
    "_ZN2v87Isolate26MemoryPressureNotificationENS_19MemoryPressureLevelE");

/* Values of `v8::MemoryPressureLevel`. */
enum { NO_PRESSURE, MODERATE_PRESSURE };

napi_value shrink_heap(napi_env, napi_callback_info) {
  // V8 starts a collection only when the pressure level rises.
  notify_pressure(current_isolate(), NO_PRESSURE);
  notify_pressure(current_isolate(), MODERATE_PRESSURE);
  notify_pressure(current_isolate(), NO_PRESSURE);
  return nullptr;
}

napi_value trim_allocator(napi_env, napi_callback_info) {
#ifdef __GLIBC__
  malloc_trim(0);
#endif
  return nullptr;
}

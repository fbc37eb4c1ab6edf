/* Sets scheduling attributes of threads that Node does not expose. */
#include "addon.h"
#include <errno.h>
#include <sched.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The first version of the kernel's `struct sched_attr`, which glibc declares only since 2.41. */
typedef struct {
  uint32_t size, policy;
  uint64_t flags;
  int32_t nice;
  uint32_t priority;
  uint64_t runtime_ns, deadline_ns, period_ns;
} Attributes;

napi_value set_time_slice(napi_env env, napi_callback_info info) {
  Call call = call_of(env, info, 2);
  int thread = int_at(&call, 0), slice_us = int_at(&call, 1);
  require(&call, slice_us >= 0, "expected a duration");
  if (!call.is_ok) return nullptr;
  Attributes attributes = {0};
  if (syscall(SYS_sched_getattr, thread, &attributes, sizeof attributes, 0) != 0) {
    return int_result(&call, -errno);
  }
  // The operator has chosen another policy, in which the field can have a different meaning.
  if (attributes.policy != SCHED_OTHER) return int_result(&call, 0);
  attributes.runtime_ns = (uint64_t)slice_us * 1000;
  return int_result(&call, syscall(SYS_sched_setattr, thread, &attributes, 0) == 0 ? 0 : -errno);
}

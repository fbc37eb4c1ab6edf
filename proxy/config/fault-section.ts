/** Schema of the `[fault]` section. */
import { z } from "zod";
import { hostPort, wholeNumber } from "#replica/config-fields.ts";

const pathOfRequest = z.string().startsWith("/", "a path from /");

/** Schema of `[fault]`, which injects faults for demos and tests. It requires `enabled = true`. */
export const faultSection = z.strictObject({
  enabled: z
    .boolean()
    .default(false)
    .describe(
      "Enables fault injection. The other keys in this section are rejected unless it is true.",
    ),
  udp_rtt_ms: z
    .record(hostPort, wholeNumber)
    .default({})
    .describe(
      "Emulated round-trip times to other replicas in milliseconds, keyed by gossip address.",
    ),
  tcp_rtt_ms: z
    .record(hostPort, wholeNumber)
    .default({})
    .describe("Emulated round-trip times to machines in milliseconds, keyed by `host:port`."),
  stall_row: z
    .strictObject({
      table: z
        .string()
        .min(1, "a table")
        .describe(
          "For fault injection, the SQL table of the row that stalls or crashes the thread" +
            " that builds the routing table.",
        ),
      column: z
        .string()
        .min(1, "a column")
        .describe("Column that identifies the row that triggers the injected fault."),
      value: z
        .string()
        .describe("Value of `fault.stall_row.column` in the row that triggers the injected fault."),
      at: z
        .enum(["apply", "rebuild", "throw", "deadlock", "slow", "memory"])
        .default("apply")
        .describe(
          "The test fault that the matching row triggers. `apply` hangs when the row is" +
            " applied, and `rebuild` when the routing table is rebuilt. `throw` raises an" +
            " exception, `deadlock` blocks forever, `slow` blocks twice as long each time, and" +
            " `memory` exhausts the heap.",
        ),
    })
    .optional(),
  stall_changes: z
    .array(
      z.strictObject({
        table: z.string().min(1, "a table"),
        column: z.string().min(1, "a column"),
        value: z.string(),
        loop: z.enum(["replica", "store"]).default("store"),
        at: z.enum(["loop", "native", "throw"]).default("loop"),
      }),
    )
    .default([])
    .describe(
      "For fault injection, changes from other replicas that stall or crash a thread. In each" +
        " entry, `table`, `column` and `value` match the change. `loop` selects the thread:" +
        " `store` (the default) or `replica`. `at` selects the fault: `loop` (an endless loop," +
        " the default), `native` (a hang in native code) or `throw`.",
    ),
  stall_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that blocks the event loop of the thread that" +
        " handles it forever.",
    ),
  livelock_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that livelocks the thread that handles it: its" +
        " event loop keeps running but makes no progress.",
    ),
  crash_path: pathOfRequest
    .optional()
    .describe(
      "For fault injection, a request path that crashes the thread that handles it with an" +
        " exception.",
    ),
  loop: z
    .string()
    .min(1, "the name of an event loop")
    .optional()
    .describe(
      "Restricts `stall_path`, `livelock_path` and `crash_path` to one thread, such as `main`" +
        " or `data-plane-1`. If unset, they apply to every thread that handles requests.",
    ),
});

/** Schema of the `[watchdog]` section. */
import { z } from "zod";
import { milliseconds, path, wholeNumber } from "#replica/config-fields.ts";

/**
 * Schema of `[watchdog]`: how long an event loop may be unresponsive in each phase before its
 * thread or process is restarted.
 */
export const watchdogSection = z.strictObject({
  steady_ms: milliseconds
    .default(1_000)
    .describe(
      "How long a thread may be unresponsive while serving before it is replaced or the" +
        " edge is restarted. With a higher value, clients wait longer on a hung thread. With" +
        " a lower one, a busy event loop can be mistaken for a stall.",
    ),
  apply_ms: milliseconds
    .default(2_000)
    .describe(
      "How long a thread may be unresponsive while applying changes to the routing table. A" +
        " higher value delays the detection of a change that stalls it. With a lower one, a" +
        " large batch can be mistaken for a stall.",
    ),
  boot_ms: milliseconds
    .default(15_000)
    .describe(
      "How long a thread may block without progress during startup, or while loading a routing" +
        " table or a module. A higher value delays the detection of a hung startup. With a" +
        " lower one, a slow disk can be mistaken for a stall.",
    ),
  store_ms: milliseconds
    .optional()
    .describe(
      "How long the store thread, which runs SQLite, may be unresponsive before it is treated" +
        " as stalled. While it runs a SQL statement, `db.transaction_ms` is added to this limit." +
        " A higher value delays the detection of a hung store. With a lower one, a slow disk can" +
        " be mistaken for a stall. Defaults to `watchdog.boot_ms`.",
    ),
  jitter_ms: wholeNumber
    .default(200)
    .describe(
      "Maximum random delay between detecting a stall and restarting. A higher value" +
        " spreads out the restarts of edges that stall together, but each takes longer to" +
        " recover.",
    ),
  replace_ms: milliseconds
    .default(1_000)
    .describe(
      "How long the replacement for a failed request-handling thread may take to start" +
        " accepting connections, excluding time spent waiting for a CPU. After that, the process" +
        " is restarted. With a higher value, new connections can wait longer. With a lower one," +
        " a slow host can restart the entire edge unnecessarily.",
    ),
  silence_ms: milliseconds
    .default(10_000)
    .describe(
      "The supervisor kills an edge process that has not reported to it for this long. A" +
        " higher value delays the detection of a frozen process. With a lower one, a brief" +
        " pause of the host can get a healthy process killed.",
    ),
  standby_ms: wholeNumber
    .max(86_400_000, "at most a day")
    .default(10_000)
    .describe(
      "Delay after an edge starts before it launches its standby, a spare process that takes" +
        " over if the edge fails. The standby uses about 50 MiB. 0 disables it, which makes" +
        " restarts slower. With a higher value, an early crash has no standby. With a lower one," +
        " the standby competes with startup for CPU. `patina agent` has no standby.",
    ),
  quarantine_ms: milliseconds
    .default(3_600_000)
    .describe(
      "How long a database change that stalled a thread stays quarantined (not applied); see" +
        " docs/operations/quarantine.md. With a higher value, a harmless change is withheld for" +
        " longer. With a lower one, a bad change is retried, and stalls the thread, more often.",
    ),
  allow_fault_injection: z
    .boolean()
    .default(false)
    .describe(
      "Allows injected faults that stall or crash an edge, which is everything in `[fault]`" +
        " except emulated latency. Intended for tests and drills.",
    ),
  state_folder: path
    .optional()
    .describe(
      "Directory for stall reports and runtime files; see" +
        " docs/reference/files.md#the-state-directory. Defaults to `state` next to the" +
        " database.",
    ),
});

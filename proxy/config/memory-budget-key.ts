/** Schema of `proxy.memory_budget_bytes`. `cli/config/memory-budget.ts` divides the budget. */
import { wholeNumber } from "#replica/config-fields.ts";

export const memoryBudgetKey = wholeNumber
  .min(2 ** 26, 'at least 64 MiB; a size needs its unit, as in "512MiB"')
  .optional()
  .describe(
    "Memory for all of the edge's processes, from which the defaults of the thread count, the" +
      " connection limit, the queues, the cache and the buffers are derived; see" +
      " docs/operations/running.md#file-descriptors-and-memory. Defaults to the limit of the" +
      " edge's cgroup, or else the host's total memory. Set it if the edge shares that memory.",
  );

/** Ends the description of each key whose default depends on the budget. */
export const WITHIN_BUDGET = " The default depends on the memory budget.";

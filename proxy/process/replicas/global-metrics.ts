/**
 * Metrics of the replica of the global (cross-region) cluster. It writes the same metrics as the
 * regional one into separate memory, and they are exported as `patina_global_*`. Adding the two
 * together would make timestamps and 0-or-1 gauges meaningless.
 */
import {
  type MetricDeclaration,
  MetricSlots,
  type MetricSlotsPlan,
} from "#base/shared-memory/metric-slots.ts";
import { REPLICA_METRICS } from "#replica/metrics.ts";
import { SERVICE_METRICS } from "../../control/services.ts";

/**
 * Index of the metrics bank (one thread's counters in shared memory) that each writing thread uses.
 */
export const GLOBAL_BANK = { main: 0, replica: 1 } as const;

/** Metrics about the cross-region cluster's replica that have no regional counterpart. */
export const GLOBAL_REPLICA_METRICS: readonly MetricDeclaration[] = [
  {
    name: "patina_global_replica_up",
    help: "1 while the replica in the global cluster is running.",
    type: "gauge",
  },
  {
    name: "patina_global_replica_failures_total",
    help: "Times that the replica in the global cluster failed or could not be opened.",
    type: "counter",
  },
];

export function allocateGlobalMetrics(): MetricSlots {
  return MetricSlots.allocate(
    [...GLOBAL_REPLICA_METRICS, ...REPLICA_METRICS, ...SERVICE_METRICS],
    Object.keys(GLOBAL_BANK).length,
  );
}

/** Returns a view of the global replica's metrics memory under the exported names. */
export function exportedGlobalMetrics({ plan }: MetricSlots): MetricSlotsPlan {
  const declarations = plan.declarations.map((declaration) => ({
    ...declaration,
    name: `patina_global_${declaration.name.replace(/^patina_(?:global_)?/, "")}`,
  }));
  return { ...plan, declarations };
}

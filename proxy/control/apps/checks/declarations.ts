/** Declares the metrics of health checks. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const CHECKS_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_health_checks",
      help: "Machine health checks that this replica runs.",
      type: "gauge",
    },
    {
      name: "patina_health_critical_checks",
      help: "Health checks run by this replica whose status is critical.",
      type: "gauge",
    },
    {
      name: "patina_health_passes_total",
      help: "Health check probes that succeeded.",
      type: "counter",
    },
    {
      name: "patina_health_failures_total",
      help: "Health check probes that failed.",
      type: "counter",
    },
    {
      name: "patina_health_changes_total",
      help: "Health check status changes published.",
      type: "counter",
    },
  ],
};

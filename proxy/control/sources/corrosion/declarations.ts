/** Declares the metrics of the mirror of a Corrosion agent. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const CORROSION_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_corrosion_followed_tables",
      help: "Queries against the external Corrosion that are currently live.",
      type: "gauge",
    },
    {
      name: "patina_corrosion_changes_total",
      help: "Row changes received from the external Corrosion.",
      type: "counter",
    },
    {
      name: "patina_corrosion_failures_total",
      help: "Failed subscriptions and queries to the external Corrosion.",
      type: "counter",
    },
    {
      name: "patina_corrosion_doubted_rows",
      help:
        "Rows missing from the external Corrosion's results but retained, as it may still be" +
        " catching up.",
      type: "gauge",
    },
  ],
};

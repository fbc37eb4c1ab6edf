/** Declares the metric with which alerts distinguish a fault of the platform from that of an app. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const DIAGNOSIS_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_responding_apps",
      help: "Apps whose machines have sent this edge a successful response in the last five minutes, up to 4,000.",
      type: "gauge",
    },
  ],
};

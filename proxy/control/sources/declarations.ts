/** Declares the metrics of the file, Docker, Consul and Kubernetes sources. */
import type { ServiceDeclarations } from "../service-declarations.ts";

const SOURCE_LABELS = { source: ["files", "docker", "consul", "kubernetes"] };

export const SOURCES_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_source_objects",
      help: "Apps, hostnames and machines found in a source, such as files, Docker or Consul.",
      type: "gauge",
      labels: SOURCE_LABELS,
    },
    {
      name: "patina_source_problems",
      help: "Current problems of a source, such as an invalid file or an unreachable Docker engine.",
      type: "gauge",
      labels: SOURCE_LABELS,
    },
  ],
};

/** Declares the metrics of a host's relay. */
import type { MetricDeclaration } from "#base/shared-memory/metric-slots.ts";

export const RELAY_METRICS: readonly MetricDeclaration[] = [
  {
    name: "patina_relay_connections",
    help: "Open connections from edges to this host's relay. Each session counts as one, and so does each of its streams.",
    type: "gauge",
  },
  {
    name: "patina_relay_outbound_connections",
    help: "Open sessions between outbound-only hosts and edges, at either end.",
    type: "gauge",
  },
  {
    name: "patina_relay_opened_total",
    help: "Connections that the relay has opened to this host's services.",
    type: "counter",
  },
  {
    name: "patina_relay_failures_total",
    help: "Connections that the relay has rejected after their handshake, or could not open to their service.",
    type: "counter",
  },
];

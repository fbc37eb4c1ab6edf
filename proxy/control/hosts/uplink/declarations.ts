/** Declares the metrics and errors of both ends of a restricted host's uplink. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const UPLINK_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_uplink_up",
      help: "1 while this restricted host is connected to a member, otherwise 0.",
      type: "gauge",
    },
    {
      name: "patina_uplink_machines",
      help: "Machines of this restricted host that a member has rejected, or has not confirmed yet.",
      type: "gauge",
      labels: { state: ["rejected", "pending"] },
    },
  ],
  errors: {
    UPLINK_REJECTED: {
      meaning:
        "a member rejected a restricted host's machine because of a grant, a quota or the host's removal",
      effect: "the machine is stored on the host, and receives no requests until it is allowed",
      retryable: false,
      httpStatus: 403,
      exit: "refused",
    },
    UPLINK_NO_RESPONSE: {
      meaning: "a restricted host is not connected, or did not send its requests",
      effect: "none",
      retryable: true,
      httpStatus: 502,
    },
    UPLINK_MACHINES_ONLY: {
      meaning: "a restricted host was asked to publish something other than a machine",
      effect: "none",
      retryable: false,
      httpStatus: 403,
      exit: "refused",
    },
  },
};

export const RESTRICTED_HOSTS_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_restricted_connections",
      help: "Restricted hosts that are connected to this member.",
      type: "gauge",
    },
    {
      name: "patina_restricted_probes_total",
      help: "Attempts to connect to the machines of restricted hosts whose member is down, by result.",
      type: "counter",
      labels: { result: ["reachable", "unreachable"] },
    },
    {
      name: "patina_restricted_updates_total",
      help: "Machines that restricted hosts have sent to this member, by result.",
      type: "counter",
      labels: { result: ["published", "delayed", "rejected"] },
    },
  ],
};

/** Declares the metrics of certificate orders. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const ACME_DECLARATIONS: ServiceDeclarations = {
  metrics: [
    {
      name: "patina_acme_certificates_issued_total",
      help: "Certificates that this edge has obtained by ACME.",
      type: "counter",
    },
    {
      name: "patina_acme_orders_failed_total",
      help: "ACME orders of this edge that have failed.",
      type: "counter",
    },
    {
      name: "patina_acme_failing_hostnames",
      help:
        "Hostnames for which this edge cannot obtain a certificate. The cause `platform` includes the" +
        " CA and the account, and `app_limit` is `acme.app_orders_max`.",
      type: "gauge",
      labels: { cause: ["platform", "hostname", "app_limit"] },
    },
  ],
};

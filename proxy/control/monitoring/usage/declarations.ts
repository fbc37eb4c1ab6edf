/** Declares the errors of the usage routes. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const USAGE_DECLARATIONS: ServiceDeclarations = {
  errors: {
    USAGE_DISABLED: {
      meaning: "this host is not an edge, or `usage.enabled` is false",
      effect: "none",
      retryable: false,
      httpStatus: 404,
    },
    USAGE_FILE: {
      meaning: "a file with saved usage totals is unreadable or damaged",
      effect: "no totals are returned; the edge keeps counting",
      retryable: true,
      httpStatus: 503,
    },
  },
};

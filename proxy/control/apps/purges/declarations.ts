/** Declares the errors and the table of cache purges. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const PURGES_DECLARATIONS: ServiceDeclarations = {
  errors: {
    PURGE_RATE: {
      meaning:
        "the app has exceeded `cache.purges_per_minute`, or too many of its purges are waiting",
      effect: "none",
      retryable: true,
      httpStatus: 429,
    },
    PURGE_TIMEOUT: {
      meaning: "the wait timed out before every live edge had confirmed the purge",
      effect: "the purge is stored, and continues to replicate",
      retryable: true,
      httpStatus: 504,
      exit: "refused",
    },
  },
  tables: [
    {
      name: "patina_cache_purges",
      // Operators copy this file to Corrosion nodes from its documented path.
      schema: new URL("../../../../replica/schema/patina_cache_purges.sql", import.meta.url),
      isUrgent: true,
    },
  ],
};

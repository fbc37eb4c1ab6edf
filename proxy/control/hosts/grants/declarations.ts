/** Declares the errors of managing the grants of restricted hosts. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const GRANTS_DECLARATIONS: ServiceDeclarations = {
  errors: {
    GRANT_UNSYNCED: {
      meaning: "the host has not caught up with its cluster since it started",
      effect: "the grant is unchanged",
      retryable: true,
      httpStatus: 503,
      exit: "refused",
    },
  },
};

/** Declares the errors of the reads that cover all edges. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const EDGES_DECLARATIONS: ServiceDeclarations = {
  errors: {
    EDGES_MISSING: {
      meaning:
        "a read with a cluster token lacks the data of the edges that the message names, and has no useful result without it",
      effect: "none; `patina usage` has printed the totals of the other edges",
      retryable: true,
      httpStatus: 503,
      exit: "unreachable",
    },
  },
};

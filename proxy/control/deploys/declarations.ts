/** Declares the errors of a deploy. */
import type { ServiceDeclarations } from "../service-declarations.ts";

export const DEPLOYS_DECLARATIONS: ServiceDeclarations = {
  errors: {
    DEPLOY_REJECTED: {
      meaning: "the deploy cannot start, for example because a file declares the app's machines",
      effect: "none",
      retryable: false,
      httpStatus: 409,
      exit: "refused",
    },
    DEPLOY_BUSY: {
      meaning: "another deploy of the app is in progress on this host",
      effect: "none",
      retryable: true,
      httpStatus: 409,
    },
    DEPLOY_FAILED: {
      meaning: "the new machine did not become or stay healthy, or did not reach the edges in time",
      effect: "the old process must keep running",
      retryable: true,
      httpStatus: 504,
      exit: "refused",
    },
  },
};

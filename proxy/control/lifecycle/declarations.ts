/** Declares the errors of suspending and removing an app, and of draining a host. */
import type { ServiceDeclarations } from "../service-declarations.ts";

export const LIFECYCLE_DECLARATIONS: ServiceDeclarations = {
  errors: {
    EDGES_UNCONFIRMED: {
      meaning:
        "a live edge did not confirm the suspension, resumption or removal of an app in time",
      effect: "the change is stored, and the edge applies it when it arrives",
      retryable: true,
      httpStatus: 504,
      exit: "refused",
    },
    APP_DECLARED: {
      meaning: "a file or another source declares the app, and would publish it again",
      effect: "none",
      retryable: false,
      httpStatus: 409,
      exit: "refused",
    },
    APP_REMAINS: {
      meaning: "a host could not be queried, or a part of the app could not be deleted",
      effect: "if the removal has started, the app stays suspended",
      retryable: true,
      httpStatus: 503,
      exit: "refused",
    },
    DRAIN_UNCONFIRMED: {
      meaning: "the drain of a host would leave an app without a machine, and was not confirmed",
      effect: "none",
      retryable: false,
      httpStatus: 409,
      exit: "refused",
    },
  },
};

/** Declares the errors of deleting an app, of moving a hostname and of draining a machine. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const OBJECTS_DECLARATIONS: ServiceDeclarations = {
  errors: {
    APP_OFFLINE: {
      meaning:
        "deleting the app would end its maintenance or pause while it has hostnames or machines",
      effect: "none",
      retryable: false,
      httpStatus: 409,
    },
    HOSTNAME_SUSPENDED: {
      meaning: "the write would take a hostname away from a suspended app",
      effect: "none",
      retryable: false,
      httpStatus: 409,
      exit: "refused",
    },
    DRAIN_TIMEOUT: {
      meaning:
        "the drain timed out before every edge had confirmed that its requests to the machine" +
        " had finished",
      effect: "the machine remains cordoned",
      retryable: true,
      httpStatus: 504,
      exit: "refused",
    },
    DRAIN_CANCELLED: {
      meaning:
        "the machine was put back into service (uncordoned) or deleted while it was being" +
        " drained",
      effect: "requests to the machine may be in flight",
      retryable: false,
      httpStatus: 409,
    },
    DRAIN_CLOSED: {
      meaning: "the replica began to shut down while a machine was being drained",
      effect: "the machine remains cordoned",
      retryable: true,
      httpStatus: 503,
    },
  },
};

/** Declares the errors of a request that another member must serve. */
import type { ServiceDeclarations } from "../service-declarations.ts";

export const MEMBERS_DECLARATIONS: ServiceDeclarations = {
  errors: {
    MEMBER_UNREACHABLE: {
      meaning: "the member that must serve the request is down or cannot be reached",
      effect: "none",
      retryable: true,
      httpStatus: 503,
      exit: "unreachable",
    },
    MEMBER_NO_RESPONSE: {
      meaning: "the request was sent to another member, whose response did not arrive",
      effect: "unknown; a write may have happened",
      retryable: false,
      httpStatus: 504,
      exit: "unreachable",
    },
    MEMBER_OUTDATED: {
      meaning: "the member that must serve the request runs Corrosion, or Patina 0.8 or earlier",
      effect: "none",
      retryable: false,
      httpStatus: 501,
      exit: "refused",
    },
    MEMBER_REQUIRED: {
      meaning: "the request must name a host in `node`, for example because its address is local",
      effect: "none",
      retryable: false,
      httpStatus: 422,
      exit: "refused",
    },
    MEMBER_UNKNOWN: {
      meaning: "the request names a host that is not in this cluster",
      effect: "none",
      retryable: false,
      httpStatus: 422,
      exit: "refused",
    },
    MEMBER_RESTRICTED: {
      meaning: "the request concerns a restricted host, which accepts only its own API's requests",
      effect: "none",
      retryable: false,
      httpStatus: 409,
      exit: "refused",
    },
  },
};

/** Declares the errors of joining a cluster and renewing a host's certificates. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const ENROLLMENT_DECLARATIONS: ServiceDeclarations = {
  errors: {
    SIGNER_UNREACHABLE: {
      meaning:
        "a signing host (one that issues the cluster's certificates) did not respond, or could" +
        " not prove that it has the cluster's CA key",
      effect: "no certificate was installed; `patina join` can be repeated with the same token",
      retryable: true,
      exit: "unreachable",
    },
    SIGNER_REFUSED: {
      meaning:
        "the host that issues the cluster's certificates rejected the join token or the" +
        " certificate renewal; the message includes the reason",
      effect: "no certificate was issued",
      retryable: false,
      exit: "refused",
    },
    SIGNER_STATE: {
      meaning: "a file in `signer.ca_dir` is missing or damaged",
      effect: "no certificate was issued",
      retryable: false,
      exit: "certificateUnreadable",
    },
  },
};

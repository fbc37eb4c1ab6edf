/** Declares the errors and the table of stored certificates. */
import type { ServiceDeclarations } from "../../service-declarations.ts";

export const CERTIFICATES_DECLARATIONS: ServiceDeclarations = {
  errors: {
    CERTIFICATE_INVALID: {
      meaning: "the certificate, its key or its password cannot be used",
      effect: "none; the previous certificate stays in use",
      retryable: false,
      httpStatus: 422,
      exit: "certificateUnreadable",
    },
    CERTIFICATE_EDGE_KEY: {
      meaning: "this host has no edge key, or not the one that the stored certificates use",
      effect: "none; the previous certificate stays in use",
      retryable: false,
      httpStatus: 409,
      exit: "certificateUnreadable",
    },
  },
  tables: [
    {
      name: "patina_certificates",
      // Operators copy this file to Corrosion nodes from its documented path.
      schema: new URL("../../../../replica/schema/patina_certificates.sql", import.meta.url),
      isUrgent: false,
    },
  ],
};
